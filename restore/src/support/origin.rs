//! What messages call a backup. A snapshot file is read through a temporary vault, of which the
//! operator knows nothing.

use std::fmt;

use holdfast_vault::chain::Chain;

/// Where a state comes from. It is printed as `vault` or `file`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// A vault.
    Vault,
    /// A snapshot file.
    File,
}

impl Origin {
    /// What a chain stands for.
    pub fn of(chain: &Chain) -> Origin {
        if chain.access().store().is_temporary() { Origin::File } else { Origin::Vault }
    }

    /// Chooses between two wordings.
    pub(crate) fn choose(self, vault: &'static str, file: &'static str) -> &'static str {
        match self {
            Origin::Vault => vault,
            Origin::File => file,
        }
    }

    /// The words before `state` or `history`. A file has only one of each.
    pub(crate) fn newest(self) -> &'static str {
        self.choose("the vault's newest", "the file's")
    }

    /// The words before a node's file that was not found. Only a vault could have it.
    pub(crate) fn nobody_has(self) -> &'static str {
        self.choose("neither this machine nor the vault has", "this machine lacks")
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.choose("vault", "file"))
    }
}

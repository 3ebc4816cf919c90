//! The state that `restore` and `recover` put in place, and the proofs that it is the right one.

use super::access::{VaultArguments, VaultPlace};
use super::input::FileArgument;
use super::point::PointArguments;
use super::{newer, now_ms};
use clap::Args;
use holdfast_policies::choice::Candidate;
use holdfast_policies::outcome::{Noted, Outcome};
use holdfast_restore::select::Selected;
use holdfast_restore::text;
use holdfast_vault::Vault;
use holdfast_vault::chain::{Chain, ChainError, Witness};

/// The options that name a vault and a state in it.
#[derive(Args)]
#[command(mut_arg("file", |file| file.conflicts_with_all(["fingerprint", "at_least"])))]
pub(super) struct SourceArguments {
    #[command(flatten)]
    pub(super) vault: VaultArguments,
    #[command(flatten)]
    pub(super) file: FileArgument,
    #[command(flatten)]
    pub(super) which: PointArguments,
    /// The vault's fingerprint as printed by `vault init`; the restore stops if it differs
    #[arg(long, value_name = "TEXT")]
    fingerprint: Option<String>,
    /// Stop if the vault's newest commit is older than this one, which `snapshots`
    /// printed earlier; this detects a store that was rolled back
    #[arg(long, value_name = "COMMIT[:SHA256]")]
    at_least: Option<AtLeast>,
    /// Print the whole plan
    #[arg(short, long)]
    pub(super) verbose: bool,
}

impl SourceArguments {
    /// The newest state of a vault.
    pub(super) fn newest(vault: VaultArguments) -> SourceArguments {
        let (file, which) = Default::default();
        SourceArguments { vault, file, which, fingerprint: None, at_least: None, verbose: false }
    }

    /// Opens the vault, and prints what the operator should know of it.
    pub(super) async fn open(&self, outcome: &Outcome) -> anyhow::Result<(VaultPlace, Vault)> {
        let (place, vault) = self.open_noted(outcome).await?;
        Ok((place, outcome.take(vault)))
    }

    /// The same for a command that may not use the vault's state.
    pub(super) async fn open_noted(
        &self,
        outcome: &Outcome,
    ) -> anyhow::Result<(VaultPlace, Noted<Vault>)> {
        let mut place = self.vault.resolve(outcome)?;
        place.fingerprint = self.fingerprint.clone().or(place.fingerprint);
        let noted = place.open_vault().await?;
        let answers = self.which.answers_to(&noted, noted.peek().chain()).await;
        let noted = noted.answered_by(&answers);
        let vault = noted.peek();
        if self.verbose || place.fingerprint.is_some() {
            explain_fingerprint(vault, place.fingerprint.as_deref());
        }
        if let Some(at_least) = &self.at_least {
            at_least.check(vault.chain()).await?;
        }
        let (cluster, age) =
            (vault.cluster_label(), text::span(now_ms().saturating_sub(vault.head().time_ms)));
        match (self.verbose, &place.fingerprint) {
            (true, _) => errln!("Cluster {cluster}\n{}", head(vault, now_ms())),
            (false, Some(_)) => errln!("Cluster {cluster}, last commit {age} ago"),
            (false, None) => errln!("Cluster {cluster}, last commit {age} ago; no --fingerprint"),
        }
        Ok((place, noted))
    }

    /// Selects the state; see [`newer::select_among`].
    pub(super) async fn select(
        &self,
        place: &VaultPlace,
        vault: &Vault,
    ) -> anyhow::Result<(Noted<Selected>, Vec<Candidate>)> {
        newer::select_among((vault, Some(place)), &self.which).await
    }

    /// The flags that open the same vault on another machine.
    pub(super) fn flags(&self) -> Vec<String> {
        let fingerprint =
            self.fingerprint.iter().flat_map(|it| ["--fingerprint".into(), it.clone()]);
        self.vault.flags().into_iter().chain(fingerprint).collect()
    }
}

/// A commit that the vault must contain.
#[derive(Debug, Clone, PartialEq, Eq)]
struct AtLeast {
    number: u64,
    sha256: Option<[u8; 32]>,
}

impl std::str::FromStr for AtLeast {
    type Err = String;

    fn from_str(text: &str) -> Result<AtLeast, String> {
        let (number, digest) = text.split_once(':').map_or((text, None), |(n, d)| (n, Some(d)));
        let number = number.parse().map_err(|_| format!("`{number}` is not a commit's number"))?;
        let wrong = || "the digest after the colon must have 64 hex digits".to_owned();
        let parse = |digest: &str| {
            data_encoding::HEXLOWER_PERMISSIVE.decode(digest.as_bytes()).ok()?.try_into().ok()
        };
        let sha256 = digest.map(|digest| parse(digest).ok_or_else(wrong)).transpose()?;
        Ok(AtLeast { number, sha256 })
    }
}

impl AtLeast {
    /// Fails if the vault's chain of commits does not contain this commit.
    async fn check(&self, chain: &Chain) -> anyhow::Result<()> {
        let head = chain.head();
        if head.number < self.number {
            let (found, witnessed) = (head.number, self.number);
            return Err(ChainError::RolledBack { found, witnessed }.into());
        }
        if let Some(sha256) = &self.sha256 {
            let cluster = chain.access().cluster().to_string();
            let seen = Witness::new(cluster, head.era, self.number, sha256, 0);
            chain.check_witness(&seen).await?;
        }
        Ok(())
    }
}

/// A line about the newest commit, for a later `--at-least`. A store that was rolled back looks
/// complete otherwise.
pub(super) fn head(vault: &Vault, now_ms: i64) -> String {
    let (head, witness) = (vault.head(), vault.witness());
    format!(
        "The vault's newest commit is {}:{}, {} old.",
        witness.number,
        witness.sha256,
        text::span(now_ms.saturating_sub(head.time_ms))
    )
}

/// Says what is not proven about a vault that `given` has not refused.
fn explain_fingerprint(vault: &holdfast_vault::Vault, given: Option<&str>) {
    let own = vault.fingerprint();
    match given {
        None => errln!(
            "No --fingerprint was given, so only the keys show that this is your vault. Its \
             fingerprint is {own}"
        ),
        Some(given) if !vault.has_fingerprint(given) => errln!(
            "This fingerprint is that of the vault's id. It rules out a mix-up, but a forger can \
             copy the id. If you trust this vault, write down its full fingerprint: {own}"
        ),
        Some(_) if vault.is_unsealed() => errln!(
            "This vault is not encrypted, so its fingerprint rules out a mix-up, but no forgery."
        ),
        Some(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::AtLeast;

    #[test]
    fn at_least_accepts_a_commit_with_or_without_digest() {
        let digest = "0f".repeat(32);
        let with = AtLeast { number: 7, sha256: Some([15; 32]) };
        assert_eq!(format!("7:{digest}").parse(), Ok(with));
        assert_eq!("7".parse(), Ok(AtLeast { number: 7, sha256: None }));
        let wrong =
            [format!("7:{digest}0"), "7:".into(), "7:é".into(), "x:00".into(), String::new()];
        for text in wrong {
            assert!(text.parse::<AtLeast>().is_err(), "{text}");
        }
    }
}

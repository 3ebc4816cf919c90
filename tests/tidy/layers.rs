//! The parts of these crates depend on each other in one direction.

use super::source::Source;

/// Each part may use those before it. The same order as in a `lib.rs` that lists them.
const LAYERS: [(&str, &str); 5] = [
    (
        "appliance/src/",
        "support child state program settings decide volume authentication backups \
         running status context server survey comparison history join founder sidecar commands \
         member process",
    ),
    (
        "agent/src/",
        "stop env config etcd vaults report admission context log stores snapshot failure care daemon",
    ),
    ("vault/src/", "boxed proto format store chain data open maintain"),
    (
        "restore/src/",
        "support node database read member grow objects revert salvage recover verify",
    ),
    ("restore/src/recover/", "contents decide machine files look plan execute tests"),
];

/// The uses of a later part, and the parts that are not in the table. A path through a re-export of
/// `lib.rs` counts too, because it hides the part.
pub(crate) fn breaches(sources: &[Source]) -> Vec<String> {
    LAYERS.iter().flat_map(|(folder, parts)| breaches_in(sources, folder, parts)).collect()
}

fn breaches_in(sources: &[Source], folder: &str, parts: &str) -> Vec<String> {
    let place = |part: &str| parts.split(' ').position(|known| known == part);
    let mut complaints = Vec::new();
    for source in sources {
        let Some(path) = source.name.strip_prefix(folder).filter(|path| *path != "lib.rs") else {
            continue;
        };
        let part = path.split(['/', '.']).next().unwrap();
        let Some(own) = place(part) else {
            complaints.push(format!("{}: {part} is not in the table", source.name));
            continue;
        };
        // A path that leaves the part begins with `crate::`, or with one `super::` too many.
        let upward = "super::".repeat(path.matches('/').count() + 1);
        let module = folder.split_once("src/").unwrap().1.replace('/', "::");
        for start in [&format!("crate::{module}"), &upward] {
            for rest in source.product().split(start).skip(1) {
                let used = rest.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap();
                // The parts of a module share its error type, and the functions that make one.
                let is_shared =
                    !module.is_empty() && ["", "RecoverError", "cannot", "failed"].contains(&used);
                if !is_shared && place(used).is_none_or(|used| used > own) {
                    complaints.push(format!("{} must not use {start}{used}", source.name));
                }
            }
        }
    }
    complaints
}

#[test]
fn a_use_of_a_later_part_is_found() {
    let file = |name: &str, text: &str| Source {
        name: name.into(),
        krate: "agent".into(),
        text: text.into(),
        is_test: false,
    };
    assert!(
        breaches(&[file("agent/src/log/term.rs", "use crate::etcd::x; use super::Log;")])
            .is_empty()
    );
    for text in
        ["use crate::snapshot::Backup;", "use crate::{daemon, etcd};", "super::super::daemon::x()"]
    {
        assert_eq!(breaches(&[file("agent/src/log/term.rs", text)]).len(), 1, "{text}");
    }
    assert_eq!(breaches(&[file("agent/src/other.rs", "")]).len(), 1);
    assert_eq!(breaches(&[file("vault/src/chain/gap.rs", "crate::data::log::Log")]).len(), 1);
    assert_eq!(breaches(&[file("restore/src/read/state.rs", "crate::plan::Host")]).len(), 1);
    for text in ["crate::recover::look::survey::Node", "crate::recover::survey::Node"] {
        assert_eq!(breaches(&[file("restore/src/recover/files/stored.rs", text)]).len(), 1);
    }
}

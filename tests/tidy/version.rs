//! The version: what the build script finds, and the files that repeat the number.

#[path = "../../build/commit.rs"]
mod commit;

use std::fs;

const ID: &str = "0123456789abcdef0123456789abcdef01234567";

#[test]
fn the_commit_is_found_without_git_but_not_in_an_outer_checkout() {
    let checkout = tempfile::tempdir().unwrap();
    let (root, inner) = (checkout.path(), checkout.path().join("unpacked"));
    for folder in [root.join(".git/refs/heads"), root.join(".git/objects"), inner.clone()] {
        fs::create_dir_all(folder).unwrap();
    }
    fs::write(root.join(".git/refs/heads/main"), format!("{ID}\n")).unwrap();
    for head in ["ref: refs/heads/main", ID] {
        fs::write(root.join(".git/HEAD"), format!("{head}\n")).unwrap();
        for git in ["git", "no-such-program"] {
            let found = commit::find(root, git).unwrap();
            assert_eq!(found.id, ID[..12]);
            assert!(found.files.contains(&root.join(".git/HEAD")));
            assert!(commit::find(&inner, git).is_none());
        }
    }
}

#[test]
fn examples_name_this_version() {
    let number = env!("CARGO_PKG_VERSION");
    for (name, text) in [
        ("docs/guide/install.md", format!("holdfast-{number}-linux-amd64.tar.gz")),
        ("docs/runbooks/migration.md", format!("holdfast:{number}")),
        ("etc/kubernetes/holdfast-agent.yaml", format!("holdfast:{number}")),
        ("etc/helm/holdfast/Chart.yaml", format!("appVersion: \"{number}\"")),
    ] {
        let content = fs::read_to_string(crate::source::repository().join(name)).unwrap();
        assert!(content.contains(&text), "{name} lacks {text}");
    }
}

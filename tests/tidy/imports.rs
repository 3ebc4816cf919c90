//! The table of allowed dependencies between the crates, and a check that pure crates do not depend
//! on runtimes or networks.

use super::source::repository;
use serde_json::Value;
use std::path::Path;
use std::process::Command;

/// A row of the table.
pub(crate) struct Row {
    /// Its folder; empty for the binary.
    pub(crate) folder: &'static str,
    /// Its package name.
    pub(crate) package: &'static str,
    /// The workspace packages that it may use. Its tests may use others.
    may_use: &'static [&'static str],
}

const fn row(folder: &'static str, package: &'static str, may_use: &'static [&'static str]) -> Row {
    Row { folder, package, may_use }
}

const API: &str = "holdfast-api";
const BOLT: &str = "holdfast-bolt";
const CONSOLE: &str = "holdfast-console";
const FLEET: &str = "holdfast-fleet";
const CORE: &str = "holdfast-core";
const CTL: &str = "holdfast-ctl";
const KMS: &str = "holdfast-kms";
const KUBE: &str = "holdfast-kube";
const POLICIES: &str = "holdfast-policies";
const RESTORE: &str = "holdfast-restore";
const VAULT: &str = "holdfast-vault";
const AGENT: &str = "holdfast-agent";
const APPLIANCE: &str = "holdfast-appliance";
const SERVER: &str = "holdfast-server";
const PEERS: &str = "holdfast-peers";

/// The same table as in docs/internals/architecture.md.
pub(crate) const CRATES: [Row; 17] = [
    row(
        "",
        "holdfast",
        &[
            AGENT, API, APPLIANCE, BOLT, CONSOLE, CORE, CTL, FLEET, KMS, KUBE, POLICIES, RESTORE,
            SERVER, VAULT,
        ],
    ),
    row("policies", POLICIES, &[]),
    row("vault", VAULT, &[POLICIES]),
    row("vault/kms", KMS, &[VAULT]),
    row("server/api", API, &[]),
    row("server/bolt", BOLT, &[]),
    row("server/core", CORE, &[API, BOLT]),
    row("server", SERVER, &[API, BOLT, CORE, POLICIES]),
    row("ctl", CTL, &[API, BOLT, CORE]),
    row("kube", KUBE, &[API, CORE, POLICIES]),
    row("restore", RESTORE, &[API, BOLT, CORE, KUBE, POLICIES, VAULT]),
    row("agent", AGENT, &[API, BOLT, CORE, CTL, KUBE, POLICIES, RESTORE, VAULT]),
    row("appliance", APPLIANCE, &[AGENT, API, CORE, POLICIES, RESTORE, SERVER, VAULT]),
    row("fleet", FLEET, &[AGENT, POLICIES, RESTORE, VAULT]),
    row("console", CONSOLE, &[API, CORE, FLEET, KUBE, POLICIES, RESTORE, VAULT]),
    row(
        "tests",
        "holdfast-tests",
        &[AGENT, API, BOLT, CORE, KMS, KUBE, PEERS, POLICIES, RESTORE, VAULT],
    ),
    row("tests/peers", PEERS, &[]),
];

/// Crates without any waiting, input or output.
const PURE: [&str; 4] = [POLICIES, API, BOLT, CORE];
/// Packages for runtimes and networks.
const RUNTIME_AND_NETWORK: [&str; 7] =
    ["tokio", "tonic", "object_store", "hyper", "reqwest", "rustls", "async-std"];
/// Packages that the vault must not depend on.
const NOT_UNDER_VAULT: [&str; 5] = ["tonic", BOLT, API, CORE, KMS];

/// The metadata of the workspace's packages.
pub(crate) fn metadata() -> Value {
    let text = cargo(&["metadata", "--format-version", "1", "--locked", "--no-deps"]);
    serde_json::from_str(&text).unwrap()
}

/// Dependencies that the table does not allow.
pub(crate) fn breaches(metadata: &Value) -> Vec<String> {
    let mut complaints = Vec::new();
    for package in members(metadata) {
        let name = text(&package["name"]);
        let Some(row) = CRATES.iter().find(|row| row.package == name) else {
            complaints.push(format!("{name} is not in the table"));
            continue;
        };
        let folder = Path::new(text(&package["manifest_path"])).parent().unwrap().to_owned();
        if folder != repository().join(row.folder).components().as_path() {
            complaints.push(format!("{name} is in {}, not in {}", folder.display(), row.folder));
        }
        for dependency in package["dependencies"].as_array().unwrap() {
            let used = text(&dependency["name"]);
            let is_ours = used.starts_with("holdfast");
            let ships = dependency["kind"].as_str() != Some("dev");
            if is_ours && ships && !row.may_use.contains(&used) {
                complaints.push(format!("{name} must not use {used}"));
            }
        }
    }
    complaints
}

/// Direct and indirect dependencies of pure crates that are not allowed.
pub(crate) fn impurities() -> Vec<String> {
    let mut complaints = Vec::new();
    for krate in PURE {
        complaints.extend(reached(krate, &RUNTIME_AND_NETWORK));
    }
    complaints.extend(reached(VAULT, &NOT_UNDER_VAULT));
    complaints
}

/// Dependencies of workspace packages with their own version.
pub(crate) fn own_versions() -> Vec<String> {
    let mut complaints = Vec::new();
    for row in CRATES {
        let path = repository().join(row.folder).join("Cargo.toml");
        let manifest = std::fs::read_to_string(path).unwrap();
        let mut in_dependencies = false;
        for line in manifest.lines() {
            if line.starts_with('[') {
                in_dependencies = line.ends_with("dependencies]") && !line.contains("workspace");
            } else if in_dependencies && line.contains('=') && !line.starts_with('#') {
                let from_workspace = line.contains("workspace = true");
                if !from_workspace {
                    complaints.push(format!("{}: {line}", row.package));
                }
            }
        }
    }
    complaints
}

fn reached(krate: &str, forbidden: &[&str]) -> Vec<String> {
    let tree = cargo(&["tree", "--locked", "-p", krate, "-e", "normal", "--prefix", "none"]);
    let names: Vec<&str> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
    assert!(names.contains(&krate), "cargo tree shows {krate} itself: {tree}");
    let found = forbidden.iter().filter(|name| names.contains(name));
    found.map(|name| format!("{krate} reaches {name}")).collect()
}

fn members(metadata: &Value) -> impl Iterator<Item = &Value> {
    let members = metadata["workspace_members"].as_array().unwrap();
    let packages = metadata["packages"].as_array().unwrap();
    packages.iter().filter(|package| members.contains(&package["id"]))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn cargo(args: &[&str]) -> String {
    let program = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(program).args(args).current_dir(repository()).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "cargo {args:?}: {errors}");
    String::from_utf8(output.stdout).unwrap()
}

//! Checks the units in `systemd/`: systemd accepts them, they are sandboxed, their commands exist,
//! and they match the example configuration.
//!
//! systemd only reads copies of them. Nothing is installed or started.

use holdfast_policies::duration;
use holdfast_tests::etcd::{BUNDLED, Etcd, run};
use holdfast_tests::holdfast;
use holdfast_tests::pki::Pki;
use holdfast_tests::workload::until;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The maximum exposure level of `systemd-analyze security`, in tenths; 100 means no sandbox.
const EXPOSURE_LIMIT: &str = "25";
/// The path of the binary in the units. The copies use a program that exists on every machine.
const BINARY: &str = "/usr/local/bin/holdfast";
const STAND_IN: &str = "/bin/true";

const SERVER: &str = "holdfast-server.service";
const DROP_IN: &str = "drill-api-server.conf";

struct Unit {
    name: String,
    text: String,
}

impl Unit {
    /// The values of a setting, without comments.
    fn values(&self, setting: &str) -> Vec<&str> {
        let lines = self.text.lines();
        lines.filter_map(|line| line.strip_prefix(setting)?.strip_prefix('=')).collect()
    }
}

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn units() -> Vec<Unit> {
    let mut units = Vec::new();
    for entry in fs::read_dir(repository().join("systemd")).expect("systemd/ is there") {
        let entry = entry.expect("systemd/ can be listed");
        let text = fs::read_to_string(entry.path()).expect("a unit is a text");
        units.push(Unit { name: entry.file_name().to_string_lossy().into_owned(), text });
    }
    units.retain(|unit| unit.name != DROP_IN);
    units.sort_by(|one, other| one.name.cmp(&other.name));
    units
}

fn services() -> Vec<Unit> {
    units().into_iter().filter(|unit| unit.name.ends_with(".service")).collect()
}

/// Copies the units into a separate folder.
fn copies(folder: &str, units: &[Unit]) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(folder);
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder).expect("cargo's folder for tests takes files");
    let copy = |unit: &Unit| {
        let path = folder.join(&unit.name);
        let text = unit.text.replace(BINARY, STAND_IN);
        fs::write(&path, text).expect("cargo's folder for tests takes files");
        path
    };
    units.iter().map(copy).collect()
}

/// The complaints of systemd-analyze; empty if there are none.
fn complaints(verb: &[&str], files: &[PathBuf]) -> String {
    let output = Command::new("systemd-analyze")
        .args(verb)
        .args(files)
        .env("SYSTEMD_LOG_LEVEL", "notice")
        .output()
        .unwrap_or_else(|error| {
            panic!("systemd-analyze: {error}; install the package systemd, as `make check` does")
        });
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    if output.status.success() {
        errors
    } else {
        format!("{}: {errors}{}", output.status, String::from_utf8_lossy(&output.stdout))
    }
}

#[test]
#[ignore = "needs systemd-analyze"]
fn systemd_accepts_every_unit() {
    let units = units();
    assert!(units.iter().any(|unit| unit.name == "holdfast-agent.service"));
    for unit in &units {
        let known = unit.name.ends_with(".service") || unit.name.ends_with(".timer");
        assert!(known, "systemd/{}: neither a service nor a timer", unit.name);
    }
    assert_eq!(complaints(&["verify"], &copies("accepted", &units)), "");
}

#[test]
#[ignore = "needs systemd-analyze"]
fn systemd_rejects_invalid_units() {
    for (good, bad) in [
        ("WatchdogSec=60s", "WatchdogSec=soon"),
        ("LimitCORE=0", "LimitCORE=none of it"),
        ("ProtectHome=yes", "ProtectHouse=yes"),
        (BINARY, "/nowhere/holdfast"),
        ("Type=notify", "Type=notifying"),
    ] {
        let mut units = units();
        units.retain(|unit| unit.name == "holdfast-agent.service");
        assert!(units[0].text.contains(good), "the unit contains {good}");
        units[0].text = units[0].text.replace(good, bad);
        assert_ne!(complaints(&["verify"], &copies("spoiled", &units)), "", "{bad} passes");
    }
}

#[test]
#[ignore = "needs systemd-analyze"]
fn services_are_sandboxed_and_write_no_core_dumps() {
    let services = services();
    for unit in &services {
        for (setting, value) in [
            ("LimitCORE", "0"),
            ("NoNewPrivileges", "yes"),
            ("ProtectSystem", "strict"),
            ("UMask", "0077"),
        ] {
            assert_eq!(unit.values(setting), [value], "{}: {setting}", unit.name);
        }
        let modes = vec!["0700"; unit.values("StateDirectory").len()];
        assert_eq!(unit.values("StateDirectoryMode"), modes, "{}", unit.name);
        if unit.name != SERVER {
            let reads_keys =
                ["holdfast-agent.service", "holdfast-defrag.service"].contains(&&*unit.name);
            let allowed = if reads_keys { "CAP_DAC_READ_SEARCH" } else { "" };
            assert_eq!(unit.values("CapabilityBoundingSet"), [allowed], "{}", unit.name);
        }
    }
    let threshold = format!("--threshold={EXPOSURE_LIMIT}");
    for copy in copies("closed", &services) {
        let verb = ["security", "--offline=yes", "--no-pager", &threshold];
        assert_eq!(complaints(&verb, std::slice::from_ref(&copy)), "", "{}", copy.display());
    }
}

#[test]
#[ignore = "needs systemd-analyze"]
fn drop_in_allows_two_namespaces_and_keeps_the_sandbox() {
    let mut services = services();
    services.retain(|unit| {
        unit.values("ExecStart")[0].split(' ').any(|word| ["agent", "drill"].contains(&word))
    });
    assert_eq!(services.len(), 2);
    for copy in copies("drop-in", &services) {
        let folder = copy.with_extension("service.d");
        fs::create_dir(&folder).unwrap();
        fs::copy(repository().join("systemd").join(DROP_IN), folder.join(DROP_IN)).unwrap();
        assert_eq!(complaints(&["verify"], std::slice::from_ref(&copy)), "");
        let mut analyze = Command::new("systemd-analyze");
        analyze.args(["security", "--offline=yes", "--json=short"]);
        let checks = run(analyze.arg(format!("--threshold={EXPOSURE_LIMIT}")).arg(&copy));
        let checks: Vec<serde_json::Value> = serde_json::from_str(&checks).unwrap();
        let open =
            checks.iter().filter(|it| it["set"] == false).filter_map(|it| it["name"].as_str());
        let open = Vec::from_iter(open);
        let namespaces = open.iter().filter(|it| it.starts_with("RestrictNamespaces="));
        assert_eq!(namespaces.count(), 2, "{open:?}");
        for wanted in ["=~user", "=~net", "=~AF_NETLINK"] {
            assert!(open.iter().any(|it| it.ends_with(wanted)), "{wanted}: {open:?}");
        }
    }
}

#[test]
fn binary_has_the_commands_of_the_units() {
    for unit in services() {
        let commands = unit.values("ExecStart");
        assert_eq!(commands.len(), 1, "{}", unit.name);
        let mut words = commands[0].split_whitespace();
        assert_eq!(words.next(), Some(BINARY), "{}", unit.name);
        let verb: Vec<&str> = words.clone().take_while(|word| !word.starts_with("--")).collect();
        let help = holdfast::succeed(&[&verb[..], &["--help"]].concat());
        for flag in words.filter(|word| word.starts_with("--")) {
            let flag = flag.split('=').next().unwrap();
            assert!(help.contains(flag), "{}: `holdfast {verb:?}` has no {flag}", unit.name);
        }
    }
}

#[test]
fn agent_unit_matches_the_example_configuration() {
    let units = units();
    let unit = units.iter().find(|unit| unit.name == "holdfast-agent.service").unwrap();
    let config = holdfast_agent::Config::load(&repository().join("etc/agent.yaml")).unwrap();
    let state = format!("/var/lib/{}", unit.values("StateDirectory")[0]);
    assert_eq!(config.state_directory.display().to_string(), state);
    for path in [config.spool_directory(), &config.drill.as_ref().unwrap().directory] {
        assert!(path.starts_with(&state), "the unit may not write to {path:?}");
    }
    assert_eq!(unit.values("StartLimitIntervalSec"), ["0"], "systemd must never give up");
    let seconds = |setting| duration::parse(unit.values(setting)[0]).unwrap();
    let grace = config.shutdown_grace;
    assert!(
        seconds("TimeoutStopSec") > grace,
        "systemd must not kill a backup during the grace period"
    );
    assert!(
        seconds("WatchdogSec") >= Duration::from_secs(30),
        "the watchdog interval must allow for a busy machine"
    );
}

/// The settings for a separate user, which are comments in the agent's unit.
fn own_user() -> Vec<String> {
    let units = units();
    let unit = units.iter().find(|unit| unit.name == "holdfast-agent.service").expect("its unit");
    let (_, shown) = unit.text.split_once("#   [Service]\n").expect("it shows a section");
    let lines = shown.lines().map_while(|line| line.strip_prefix("#   "));
    lines.map(str::to_owned).collect()
}

#[test]
#[ignore = "needs systemd-analyze"]
fn systemd_accepts_the_agent_with_its_own_user() {
    let settings = own_user();
    assert!(settings.len() >= 2 && settings[0].starts_with("User="), "{settings:?}");
    let mut units = units();
    units.retain(|unit| unit.name == "holdfast-agent.service");
    // Uses a user that exists on every machine instead of a new one.
    let added = settings.join("\n").replace("User=holdfast", "User=daemon");
    units[0].text = units[0].text.replace("\n[Install]", &format!("\n{added}\n\n[Install]"));
    let copies = copies("own-user", &units);
    assert_eq!(complaints(&["verify"], &copies), "");
    let threshold = format!("--threshold={EXPOSURE_LIMIT}");
    let verb = ["security", "--offline=yes", "--no-pager", &threshold];
    assert_eq!(complaints(&verb, &copies), "");
}

/// systemd copies the files of `LoadCredential=` only once, so the agent would continue with an old
/// certificate. With the capability in the unit, another user can read the current one.
#[test]
#[ignore = "needs root"]
fn agent_user_can_read_renewed_certificates() {
    let capability = own_user()
        .into_iter()
        .find_map(|line| Some(line.strip_prefix("AmbientCapabilities=CAP_")?.to_lowercase()));
    let capability = capability.expect("the unit gives one");
    for unit in services() {
        assert!(unit.values("LoadCredential").is_empty(), "{}", unit.name);
    }
    let pki = Pki::new();
    let folder = pki.ca().parent().unwrap().to_owned();
    assert_eq!(fs::metadata(&folder).unwrap().uid(), 0, "only root may give a capability");
    let client = pki.client("agent");
    let text = "etcd:\n  endpoints: https://127.0.0.1:2379\n  caFile: ca.crt\n  certFile: agent.crt\n  \
         keyFile: agent.key\nvault:\n  url: file:///nowhere\n  sealing: none\nstateDirectory: /tmp\n";
    let config = folder.join("agent.yaml");
    fs::write(&config, text).unwrap();
    for file in [&config, &client.key, &client.cert] {
        fs::set_permissions(file, fs::Permissions::from_mode(0o600)).unwrap();
    }
    let check = |more: &[String]| {
        let mut command = Command::new("setpriv");
        command.args(["--reuid=1", "--regid=1", "--clear-groups"]).args(more);
        command.arg(holdfast_peers::holdfast()).args(["config", "check"]).arg(&config);
        command.output().unwrap()
    };
    let flags = ["inh", "ambient"].map(|set| format!("--{set}-caps=+{capability}"));
    let output = check(&flags);
    let errors = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && errors.contains("certificates and key"), "{errors}");
    assert!(!check(&[]).status.success(), "without the capability it must fail");
}

/// As Debian's package leaves it: owner etcd, mode 0700. That user must be able to take it back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn server_with_its_units_capabilities_takes_over_another_users_directory() {
    let units = units();
    let unit = units.iter().find(|unit| unit.name == SERVER).unwrap();
    assert_eq!(unit.values("ReadWritePaths"), ["-/var/lib/etcd"]);
    let capabilities = unit.values("CapabilityBoundingSet")[0].to_lowercase();
    let capabilities = capabilities.replace(' ', "").replace("cap_", ",+");
    let mut etcd = Etcd::start(BUNDLED).await;
    etcd.stop().await;
    run(Command::new("chown").args(["-R", "1:1"]).arg(etcd.data_dir()));
    let [client, peer] =
        holdfast_peers::free_ports().map(|port| format!("http://127.0.0.1:{port}"));
    let mut server = tokio::process::Command::new("setpriv");
    server.arg(format!("--bounding-set=-all{capabilities}")).arg(holdfast_peers::holdfast());
    server.args(["server", "--snapshot-count=1", "--log-level=error", "--listen-peer-urls", &peer]);
    server.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
    let mut server =
        server.arg("--data-dir").arg(etcd.data_dir()).kill_on_drop(true).spawn().unwrap();
    let ctl = |verb: &[&str]| holdfast::command(&[&["ctl", "--endpoints", &client], verb].concat());
    until("it takes writes", || ctl(&["put", "k", "v"]).output().unwrap().status.success()).await;
    run(&mut ctl(&["defrag"]));
    let found = |test: &[&str]| run(Command::new("find").arg(etcd.data_dir()).args(test));
    until("it has saved a snapshot", || !found(&["-name", "0*.snap"]).is_empty()).await;
    holdfast_peers::signal("TERM", server.id().unwrap());
    server.wait().await.unwrap();
    assert_eq!(found(&["!", "-uid", "1"]), "");
}

//! Gives the same generated configuration files to etcd 3.6 and to the bundled server, and compares
//! the settings that each logs at its start. `HOLDFAST_SEQUENCES` sets their number.

use holdfast_tests::etcd::free_ports;
use holdfast_tests::objects::Random;
use holdfast_tests::pki::Pki;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

const SWITCHES: &[&str] =
    &["true", "False", "yes", "NO", "on", "Off", "y", "N", "~", "!!bool true"];
const NUMBERS: &[&str] = &[
    "1200",
    "1_500",
    "0x7d0",
    "02000",
    "1.5e3",
    "2.0e+03",
    "1e3",
    "+1100",
    "0b11111010000",
    "09000",
];
const SIZES: &[&str] = &["8.589934592e+09", "-1", "0", "4_000_000_000", "0o7777777777"];
const NANOSECONDS: &[&str] = &["60000000000", "6e10", "1_000_000_000", "null"];
const TEXTS: &[&str] =
    &["plain", "'yes'", "\"a b\"", ">-\n  folded", "2001-12-14", "!!str 7", "a#b", "Zürich"];
const KEYS: [(&str, &[&str]); 14] = [
    ("pre-vote", SWITCHES),
    ("initial-election-tick-advance", SWITCHES),
    ("snapshot-count", NUMBERS),
    ("election-timeout", NUMBERS),
    ("max-wals", NUMBERS),
    ("max-learners", NUMBERS),
    ("max-request-bytes", NUMBERS),
    ("max-concurrent-streams", NUMBERS),
    ("quota-backend-bytes", SIZES),
    ("corrupt-check-time", NANOSECONDS),
    ("initial-cluster-token", TEXTS),
    ("cors", &["''", "'*'", "http://a:1", "'http://b:2,http://a:1'"]),
    ("host-whitelist", &["''", "one", "one,two"]),
    ("feature-gates", &["''", "InitialCorruptCheck=true"]),
];
/// The fields of the log that are compared besides those with the name of a key.
const DERIVED: [&str; 2] = ["corrupt-check-time-interval", "tls-info"];

fn pick<'a, T>(random: &mut Random, of: &'a [T]) -> &'a T {
    &of[usize::try_from(random.below(of.len() as u64)).unwrap()]
}

/// A key, now and then in capitals.
fn spelled(random: &mut Random, key: &str) -> String {
    if random.below(6) == 0 { key.to_uppercase() } else { key.to_owned() }
}

/// Settings, some of them twice, some through an alias or a merge.
fn generate(random: &mut Random, pki: &Pki) -> String {
    let mut text = (*pick(random, &["", "---\n", "%YAML 1.1\n---\n", "# comment\n"])).to_owned();
    for number in 0..12 {
        let (key, values) = pick(random, &KEYS);
        let (key, value, other) =
            (spelled(random, key), pick(random, values), pick(random, values));
        let [nested, other] = [value, other].map(|it| it.replace('\n', "\n  "));
        text += &match random.below(6) {
            0 => format!("x{number}: &a{number} {value}\n{key}: *a{number}\n"),
            1 => format!("x{number}: &a{number}\n  {key}: {nested}\n<<: *a{number}\n"),
            2 => format!(
                "x{number}: &a{number}\n  {key}: {nested}\nz{number}: &b{number}\n  {key}: {other}\n\
                 <<: [*a{number}, *b{number}]\n"
            ),
            _ => format!("{key}: {value}\n"),
        };
    }
    let (server, ca) = (pki.server(), pki.ca());
    let (cert, key, ca) = (server.cert.display(), server.key.display(), ca.display());
    let auth = |random: &mut Random| {
        format!("  {}: {}\n", spelled(random, "client-cert-auth"), pick(random, SWITCHES))
    };
    text +=
        &format!("tls: &tls\n  cert-file: {cert}\n  key-file: {key}\n  trusted-ca-file: {ca}\n");
    text += &auth(random);
    text += &format!("{}:\n", spelled(random, "client-transport-security"));
    let mut group = [auth(random), "  <<: *tls\n".to_owned()];
    group.rotate_left(usize::from(random.below(2) == 0));
    text + &group.concat()
}

/// The settings that a server logs; `None` if it refuses the file.
fn logged(mut server: Command, text: &str) -> Option<BTreeMap<String, Value>> {
    let (folder, ports) = (tempfile::tempdir().unwrap(), free_ports());
    let (client, peer) = (ports.client, ports.peer);
    let addresses = format!(
        "listen-client-urls: https://127.0.0.1:{client}\nlisten-peer-urls: http://127.0.0.1:{peer}\n\
         advertise-client-urls: https://127.0.0.1:{client}\nunsafe-no-fsync: true\n---\n"
    );
    std::fs::write(folder.path().join("etcd.yaml"), [text, &addresses].concat()).unwrap();
    server.current_dir(folder.path()).args(["--config-file", "etcd.yaml"]).stderr(Stdio::piped());
    let mut child = server.spawn().unwrap();
    let (mut fields, mut has_started) = (BTreeMap::new(), false);
    for line in BufReader::new(child.stderr.take().unwrap()).lines() {
        let Ok(Value::Object(line)) = serde_json::from_str(&line.unwrap()) else { continue };
        let is_start = line["msg"] == "starting an etcd server";
        has_started |= is_start;
        if is_start || line["msg"] == "starting with client TLS" {
            fields.extend(line);
        }
        if has_started && fields.contains_key("tls-info") {
            break;
        }
    }
    let _ = child.kill();
    child.wait().unwrap();
    let is_compared = |name: &str| DERIVED.contains(&name) || KEYS.iter().any(|it| it.0 == name);
    fields.retain(|name, _| is_compared(name));
    has_started.then_some(fields)
}

#[test]
#[ignore = "needs upstream's etcd"]
fn random_files_mean_the_same_as_to_upstream() {
    let count = super::random::number("HOLDFAST_SEQUENCES", 40);
    let (pki, mut accepted) = (Pki::new(), 0);
    let upstream: &Path = &holdfast_peers::peer("etcd-3.6");
    for seed in 0..count {
        let text = generate(&mut Random::new(seed), &pki);
        let Some(theirs) = logged(Command::new(upstream), &text) else { continue };
        let ours = logged(holdfast_tests::holdfast::command(&["server"]), &text);
        assert_eq!(ours.as_ref(), Some(&theirs), "seed {seed}:\n{text}");
        assert!(theirs.len() > KEYS.len(), "{theirs:?}");
        accepted += 1;
    }
    assert!(accepted * 2 >= count, "upstream accepts only {accepted} of {count} files");
}

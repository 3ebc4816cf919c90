//! Tests of the configuration: every file below etc/ is valid, and mistakes are reported with their
//! place.

mod released;

use super::*;

const SMALL: &str = "
etcd:
  endpoints: [http://127.0.0.1:2379]
vault:
  url: file:///srv/vault
  encryptionConfig: encryption.yaml
stateDirectory: state
";

fn parse(text: &str) -> Result<Config, ConfigError> {
    Config::parse(text, Path::new("/etc/holdfast/agent.yaml"))
}

#[test]
fn the_smallest_file_gets_the_defaults() {
    let config = parse(SMALL).unwrap();
    assert_eq!(config.state_directory, Path::new("/etc/holdfast/state"));
    assert_eq!(config.spool_directory(), config.state_directory);
    assert_eq!(
        config.vault.encryption_config.as_deref(),
        Some(Path::new("/etc/holdfast/encryption.yaml"))
    );
    assert_eq!(config.vault.sensitive_prefixes, ["/registry/secrets/"]);
    assert_eq!(config.agent_policy().retention, RetentionPolicy::default());
    assert_eq!(config.prune.grace, Duration::from_secs(72 * 3600));
    assert_eq!(config.backup_schedule().line(), "@hourly");
    assert!(config.drill.is_some() && config.revision_log.is_some() && config.listen.is_none());
    assert!(config.backup_schedule().jitter() < Duration::from_secs(600));
}

#[test]
fn a_server_binary_without_a_slash_is_looked_up_in_path() {
    for (given, meant) in [
        ("etcd", "etcd"),
        ("./etcd", "/etc/holdfast/./etcd"),
        ("bin/etcd", "/etc/holdfast/bin/etcd"),
        ("/opt/etcd", "/opt/etcd"),
    ] {
        let drill = format!("drill: {{schedule: '@daily', serverBinary: {given}, directory: d}}\n");
        let drill = parse(&format!("{SMALL}{drill}")).unwrap().drill.unwrap();
        assert_eq!(drill.server_binary.as_deref(), Some(Path::new(meant)));
        assert_eq!(drill.directory, Path::new("/etc/holdfast/d"));
    }
    let bundled = parse(&format!("{SMALL}drill: {{schedule: '@daily', directory: d}}\n"));
    assert_eq!(bundled.unwrap().drill.unwrap().server_binary, None);
}

#[test]
fn clusters_and_machines_start_their_backups_at_different_times() {
    let other = SMALL.replace("127.0.0.1", "127.0.0.2");
    let jitter = |text: &str, machine: &str| {
        Config { machine: machine.to_owned(), ..parse(text).unwrap() }.backup_schedule().jitter()
    };
    assert_ne!(jitter(SMALL, "cp-1"), jitter(&other, "cp-1"));
    // Agents on several control planes all ask 127.0.0.1. Without the machine's name they would
    // start at the same second.
    assert_ne!(jitter(SMALL, "cp-1"), jitter(SMALL, "cp-2"));
    assert_eq!(jitter(SMALL, "cp-2"), jitter(SMALL, "cp-2"));
}

#[test]
fn only_false_or_a_written_null_switches_the_log_or_the_drills_off() {
    let on = ["", " # null", " {}", " true", " 'yes'"].map(|value| (value, true));
    let off = [" false", " off", " null", " ~", " NULL # no"].map(|value| (value, false));
    for (value, is_on) in on.into_iter().chain(off) {
        for end in ["\n", "\r\n"] {
            let config = parse(&format!("{SMALL}revisionLog:{value}{end}drill:{value}")).unwrap();
            assert_eq!(
                [config.revision_log.is_some(), config.drill.is_some()],
                [is_on; 2],
                "{value}"
            );
        }
    }
}

#[test]
fn a_time_that_may_be_months_stops_the_prune_and_other_nodes_hear_of_the_longer_one() {
    for (line, field) in [
        ("retention: {within: 2m}", "retention.within"),
        ("retention: {daily: 1, lineages: 2m}", "retention.lineages"),
        ("revisionLog: {window: 2m}", "revisionLog.window"),
    ] {
        let config = parse(&format!("{SMALL}{line}")).unwrap();
        assert!(!config.prune.enabled && config.prune_obstacle().unwrap().contains(field));
        let in_days = parse(&format!("{SMALL}{}", line.replace("2m}", "62d}"))).unwrap();
        assert_eq!(config.node(1).settings, in_days.node(1).settings, "{line}");
        let clear = parse(&format!("{SMALL}{}", line.replace("m}", "min}"))).unwrap();
        assert!(clear.prune.enabled && clear.ambiguous.is_empty(), "{line}");
    }
}

#[test]
fn every_example_is_valid() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../etc");
    let mut agents = 0;
    for entry in std::fs::read_dir(&directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            continue; // For other programs.
        }
        let text = std::fs::read_to_string(&path).unwrap();
        if text.contains("kind: EncryptionConfiguration") {
            serde_yaml::from_str::<serde_yaml::Value>(&text).unwrap();
            continue;
        }
        let config = Config::load(&path).unwrap_or_else(|error| panic!("{error}"));
        agents += 1;
        if path.ends_with("agent.yaml") {
            let certificate = Path::new("/etc/kubernetes/pki/etcd/healthcheck-client.crt");
            assert_eq!(config.etcd.cert_file.as_deref(), Some(certificate));
            let beside = config.vault.encryption_config.unwrap();
            assert!(beside.is_file(), "{} does not exist", beside.display());
        }
    }
    assert!(agents >= 1);
}

/// Words of the parser that no message may contain.
const INTERNALS: [&str; 10] = [
    "invalid type",
    "invalid value",
    "expected",
    "unknown field",
    "missing field",
    "u32",
    "struct",
    "variant",
    "sequence",
    "at line",
];

/// The message for a text that must be refused, without the file's name.
fn refused(text: &str) -> String {
    let error = parse(text).unwrap_err();
    assert!(matches!(error, ConfigError::Syntax { .. }), "{error}");
    let message = error.to_string();
    // What is not YAML is refused in the parser's words.
    let own = message.split("not valid YAML").next().unwrap();
    let words = INTERNALS.iter().find(|words| own.contains(**words));
    assert_eq!(words, None, "{message}");
    let rest = message.strip_prefix("/etc/holdfast/agent.yaml:");
    rest.unwrap_or_else(|| panic!("{message}")).to_owned()
}

#[test]
fn a_mistake_is_reported_with_its_place_and_a_valid_value() {
    for (change, place, says) in [
        ("  endpoint: [x]\n", "3:3", "did you mean endpoints?"),
        ("  endpoints: 7\n", "3:14", "[\"https://127.0.0.1:2379\"]"),
        ("  endpoints: {a: b}\n", "3:14", "a list belongs here"),
        ("  caFile: x\n", "3:3", "endpoints: this field is missing"),
    ] {
        let message = refused(&SMALL.replace("  endpoints: [http://127.0.0.1:2379]\n", change));
        assert!(message.contains(says) && message.starts_with(place), "{change}{message}");
    }
    for (more, says) in [
        ("schedule: {rounds: '61 * * * *'}", "0 */6 * * *"),
        ("schedule: {timeZone: Mars/Olympus}", "Europe/Berlin"),
        ("schedule: {jitter: 10}", "10 has no unit: write 10s for seconds"),
        ("schedule: [\"@hourly\"]", "rounds"),
        ("retention: {hourly: 0}", "keeps nothing"),
        ("retention: {daily: -1}", "whole number"),
        ("retention: {dayly: 3}", "did you mean daily?"),
        ("retention: {keepLast: 3}", "the fields are last, within"),
        ("spool: {sizeLimit: 16G}", "GiB"),
        ("listen: example.com", "127.0.0.1:9979"),
        ("log: {format: xml}", "text or json"),
        ("prune: {enabled: perhaps}", "true or false"),
        ("retention: {daily: \"7\"}", "without quotes: 7"),
        ("schedule: {timeZone: }", "remove the line"),
        ("drill: daily", "schedule"),
        ("drill: false\nlisten: example.com", "127.0.0.1:9979"),
        ("shutdown_grace: 10s", "did you mean shutdownGrace?"),
        ("surprise: 1", "the fields are etcd, vault"),
        ("stateDirectory: twice", "twice"),
        (": [", ""),
        ("drill: {schedule: @daily}", "quotes"),
        ("\tlisten: 127.0.0.1:1", "tab"),
        ("log:\n  level: \"info", "quote"),
    ] {
        let message = refused(&format!("{SMALL}{more}\n"));
        assert!(message.contains(says), "{more}: {message}");
        assert!(message.starts_with(['8', '9', '1']), "{more}: {message}");
    }
}

#[test]
fn a_mistake_in_a_receiver_is_reported_with_its_place() {
    let second = |item: &str| {
        format!("{SMALL}hooks:\n  receivers:\n  - {{format: slack, urlFile: u}}\n  - {item}\n")
    };
    for (item, says) in [
        ("{format: telegram, urlFile: u}", "[1].format: write holdfast or slack or alertmanager"),
        ("{format: heartbeat, urlFile: u}", "[1].format: write holdfast or"),
        ("{format: teams, url_file: u}", "did you mean urlFile?"),
        ("{url: [a, b]}", "[1].url: a single value belongs here"),
        ("https://hooks.example.com/secret-path", "fields belong below it"),
    ] {
        let message = refused(&second(item));
        assert!(message.starts_with("11:") && message.contains(says), "{item}: {message}");
        assert!(!message.contains("secret-path"), "{message}");
    }
    for (item, says) in [
        ("{format: teams}", "number 2 (teams): give either url or urlFile"),
        ("{name: ops, url: example.com/secret-path}", "number 2 (ops): write the whole URL"),
        ("{format: pagerduty, urlFile: u}", "number 2 (pagerduty): the format pagerduty needs"),
        ("{format: slack, urlFile: v}", "two hooks are called slack; give each a name"),
    ] {
        let message = parse(&second(item)).unwrap_err().to_string();
        assert!(message.contains(&format!("hooks.receivers: {says}")), "{item}: {message}");
        assert!(!message.contains("secret-path"), "{message}");
    }
    let message = refused(&format!("{SMALL}hooks:\n  receivers:\n    format: slack\n"));
    assert!(message.contains("hooks.receivers: a list belongs here"), "{message}");
}

#[test]
fn every_field_in_the_table_has_a_valid_example() {
    let mut open: Vec<(String, &fields::Field)> =
        fields::FILE.iter().map(|field| (field.name.to_owned(), field)).collect();
    let mut count = 0;
    while let Some((place, field)) = open.pop() {
        match &field.form {
            fields::Form::Section(fields) | fields::Form::Sections(fields) => {
                open.extend(fields.iter().map(|one| (format!("{place}.{}", one.name), one)));
            }
            fields::Form::Value(check) => {
                count += 1;
                let example = field.example.split([',', ' ']).next().unwrap().trim_matches('"');
                let is_placeholder = example.starts_with("HFPUB-") || example.contains(['*']);
                let example = if field.example.starts_with('"') {
                    field.example.split('"').nth(1).unwrap()
                } else {
                    example
                };
                assert!(is_placeholder || check(example).is_ok(), "{place}: {example}");
            }
            fields::Form::Number => {
                count += 1;
                assert!(field.example.parse::<u32>().is_ok(), "{place}");
            }
            fields::Form::Texts => count += 1,
        }
    }
    assert!(count >= 43, "{count} fields");
}

#[test]
fn common_ways_to_write_a_value_are_accepted() {
    let config =
        parse(&format!("{SMALL}retention:\nschedule:\nlisten: :9979\nprune: {{enabled: no}}\n"))
            .unwrap();
    assert!(!config.prune.enabled);
    assert_eq!(config.retention, None, "an empty field counts as left out");
    assert_eq!(config.listen, Some("0.0.0.0:9979".parse().unwrap()));
    for (endpoints, count) in
        [("http://a:1, http://b:1,", 2), ("[\"http://a:1,http://b:1\", \" http://c:1 \"]", 3)]
    {
        let config = parse(&SMALL.replace("[http://127.0.0.1:2379]", endpoints)).unwrap();
        assert_eq!(config.etcd.endpoints.len(), count, "{endpoints}");
        assert!(config.etcd.endpoints.iter().all(|url| url.ends_with(":1")), "{endpoints}");
    }
    let least = "etcd: {endpoints: http://a:1}\nvault: {url: s3://b, encryptionConfig: e}\n\
                 drill: {schedule: '@daily'}";
    let config = parse(least).unwrap();
    assert_eq!(config.state_directory, Path::new("/var/lib/holdfast"));
    assert_eq!(config.drill.unwrap().directory, Path::new("/var/lib/holdfast/drills"));
}

#[test]
fn a_contradiction_names_the_field() {
    for (from, to, field) in [
        ("[http://127.0.0.1:2379]", "[]", "etcd.endpoints"),
        ("[http://127.0.0.1:2379]", "[https://127.0.0.1:2379]", "etcd.caFile"),
        ("[http://127.0.0.1:2379]", "[x]\n  certFile: a", "etcd.certFile"),
        ("[http://127.0.0.1:2379]", "[x]\n  user: root", "etcd.user"),
        ("[http://127.0.0.1:2379]", "[x]\n  stallTimeout: 0s", "etcd.stallTimeout"),
        ("[http://127.0.0.1:2379]", "[x]\n  snapshotTimeout: 5h", "etcd.snapshotTimeout"),
        ("  encryptionConfig: encryption.yaml\n", "", "vault.encryptionConfig"),
        ("encryption.yaml", "e\n  compressionLevel: 22", "vault.compressionLevel"),
        ("encryption.yaml", "e\n  sensitivePrefixes: ['']", "vault.sensitivePrefixes"),
        ("encryption.yaml", "e\n  uploadLimit: 1KiB", "vault.uploadLimit"),
        ("state\n", "state\nprune: {grace: 5min}\n", "prune.grace"),
        ("state\n", "state\nschedule: {jitter: 2d}\n", "schedule.jitter"),
        ("state\n", "state\nschedule: {longestRetry: 1s}\n", "schedule.longestRetry"),
    ] {
        match parse(&SMALL.replace(from, to)) {
            Err(ConfigError::Contradiction { field: found, .. }) if found == field => {}
            other => panic!("{field}: {other:?}"),
        }
    }
}

#[test]
fn endpoints_are_a_list_or_separated_by_commas() {
    let expected = ["http://10.0.0.1:2379", "http://10.0.0.2:2379"];
    for written in [
        "http://10.0.0.1:2379, http://10.0.0.2:2379,",
        "['http://10.0.0.1:2379 ', 'http://10.0.0.2:2379,']",
        "['http://10.0.0.1:2379,http://10.0.0.2:2379', '']",
    ] {
        let config = parse(&SMALL.replace("[http://127.0.0.1:2379]", written)).unwrap();
        assert_eq!(config.etcd.endpoints, expected, "{written}");
    }
    let socket = parse(&SMALL.replace("[http://127.0.0.1:2379]", "'unix:///run/a, b'")).unwrap();
    assert_eq!(socket.etcd.endpoints, ["unix:///run/a, b"]);
}

#[test]
fn a_missing_file_is_named_in_the_error() {
    let error = Config::load(Path::new("/nowhere/agent.yaml")).unwrap_err().to_string();
    assert!(error.contains("/nowhere/agent.yaml: there is no such file"), "{error}");
}

#[test]
fn utf_8_and_utf_16_files_are_read_with_any_line_ends() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("agent.yaml");
    let text = SMALL.replace("/srv/vault", "/srv/Sicherung für etcd").replace('\n', "\r\n");
    let units = |order: fn(u16) -> [u8; 2]| -> Vec<u8> {
        std::iter::once('\u{feff}'.to_string())
            .chain([text.clone()])
            .collect::<String>()
            .encode_utf16()
            .flat_map(order)
            .collect()
    };
    let marked = format!("\u{feff}{text}").into_bytes();
    for bytes in [marked, units(u16::to_le_bytes), units(u16::to_be_bytes)] {
        std::fs::write(&path, bytes).unwrap();
        let config = Config::load(&path).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(config.vault.url, "file:///srv/Sicherung für etcd");
    }
    std::fs::write(&path, b"etcd:\n  user: J\xfcrgen\n").unwrap();
    let error = Config::load(&path).unwrap_err().to_string();
    assert!(error.contains("agent.yaml:2: ") && error.contains("UTF-8"), "{error}");
    // Refused before the parser reads it, because that would take half a minute.
    std::fs::write(&path, "[".repeat(100_000)).unwrap();
    let error = Config::load(&path).unwrap_err().to_string();
    assert!(error.contains("brackets"), "{error}");
}

#[test]
fn care_and_run_are_read_strictly() {
    let read = |care: &str| Config::parse(format!("{SMALL}{care}").as_bytes(), "a".as_ref());
    let config = read("care: {onNoSpace: off}\nlisten: :1\n").unwrap();
    assert!(config.listen.is_some() && config.care.on_no_space == Some(false));
    let config = read("run: {serverBinary: etcd, installation: a}").unwrap();
    assert!(config.run.installation.is_some() && config.run.server_binary == Some("etcd".into()));
    assert!(read("run:\n").is_ok() && read("serverBinary: etcd").is_err());
    assert!(read("care: {onNospace: true}").unwrap_err().to_string().contains("onNoSpace"));
    assert!(read("care: {reclaim: often}").is_err() && read("care: {}\ncare: {}").is_err());
}

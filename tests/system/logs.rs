//! The agent's log settings: flags take precedence over the configuration.

use holdfast_tests::holdfast::refuse;
use holdfast_tests::site::{Provider, encryption_config};
use serde_json::Value;
use std::fs;

#[test]
fn agent_log_settings_come_from_configuration_and_flags() {
    let folder = tempfile::tempdir().unwrap();
    let (config, keys) = (folder.path().join("agent.yaml"), folder.path().join("keys.yaml"));
    fs::write(&keys, encryption_config(&[Provider::aesgcm()])).unwrap();
    let vault = folder.path().join("no-vault");
    let text = format!(
        "etcd:\n  endpoints: [\"http://127.0.0.1:1\"]\nvault:\n  url: file://{}\n  \
         encryptionConfig: keys.yaml\nstateDirectory: state\nlog:\n  format: json\n  level: trace\n",
        vault.display()
    );
    fs::create_dir(folder.path().join("state")).unwrap();
    fs::write(&config, text).unwrap();
    let config = config.to_string_lossy().into_owned();

    let output = refuse(&["agent", "--once", "--config", &config]);
    let logged: Vec<&str> = output.lines().filter(|line| line.starts_with('{')).collect();
    assert!(!logged.is_empty(), "there is no JSON line:\n{output}");
    for line in logged {
        let line: Value = serde_json::from_str(line).unwrap();
        assert!(line["level"].is_string() && line["timestamp"].is_string(), "{line}");
    }

    let output = refuse(&["agent", "--once", "--config", &config, "--log-format", "text"]);
    assert!(!output.lines().any(|line| line.starts_with('{')), "the flag had no effect:\n{output}");
    let output = refuse(&["agent", "--once", "--config", &config, "--log-level", "off"]);
    assert!(!output.lines().any(|line| line.starts_with('{')), "the flag had no effect:\n{output}");
}

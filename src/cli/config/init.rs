//! `holdfast config init`: writes the daemon's configuration from the flags of `holdfast backup`.

use crate::cli::access::DEFAULT_CONFIG;
use crate::cli::creation::{print_new, write_new};
use crate::cli::document::Document;
use crate::cli::output;
use crate::cli::target::{TargetArguments, user_state_directory};
use anyhow::ensure;
use clap::Args;
use holdfast_agent::Config;
use holdfast_agent::config::sandbox;
use holdfast_policies::outcome::{Kind, Outcome};
use holdfast_restore::plan::shell_line;
use holdfast_vault::store::Address;
use serde_json::json;
use std::path::{Path, PathBuf};

/// Arguments of `holdfast config init`.
#[derive(Args)]
#[command(mut_arg("to", |flag| flag.required(true)), mut_arg("password", |flag| flag.hide(true)))]
pub(crate) struct InitArguments {
    /// The file to write, or - to print it; an existing file is never replaced [default:
    /// /etc/holdfast/agent.yaml for root, else ./agent.yaml]
    #[arg(long, value_name = "FILE", env = "HOLDFAST_CONFIG")]
    config: Option<PathBuf>,
    #[command(flatten)]
    target: TargetArguments,
}

pub(super) fn run(arguments: &InitArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let (mut draft, login) = arguments.target.draft()?;
    ensure!(
        login.is_none(),
        "a configuration holds no password: put it into a file, and give --password-file"
    );
    let is_root = rustix::process::geteuid().is_root();
    let usual = Path::new(if is_root { DEFAULT_CONFIG } else { "agent.yaml" });
    let file = arguments.config.as_deref().unwrap_or(usual);
    let is_printed = output::takes_stdout(file)?;
    let is_for_unit = std::path::absolute(file)? == Path::new(DEFAULT_CONFIG);
    let vault = draft.for_one_backup()?.vault;
    if !(is_for_unit || is_printed && is_root) {
        let subject = format!("agent {} {}", vault.url, vault.cluster_id.unwrap_or_default());
        draft.top.set_path("stateDirectory", Some(&user_state_directory(&subject)?))?;
    }
    let text = draft.for_daemon();
    let config = Config::parse(&text, file)?;
    if is_printed {
        return print_new(&text).map(|()| Document::none());
    }
    write_new(file, &text)?;
    outln!("Wrote {}.", file.display());
    outln!("Take a first backup, and then start the agent:");
    if is_for_unit {
        outln!("  holdfast backup --init\n  holdfast setup");
        note_unit_limits(&config, outcome)?;
    } else {
        let flag = shell_line(&["--config".to_owned(), file.display().to_string()]);
        outln!("  holdfast backup --init {flag}\n  holdfast agent {flag}");
    }
    Ok(Document::object(json!({"file": file.to_string_lossy()})))
}

/// Names the paths that holdfast-agent.service will not see, before a vault or a key is made there.
fn note_unit_limits(Config { etcd, vault, .. }: &Config, outcome: &Outcome) -> anyhow::Result<()> {
    let folder = if let Address::Local(folder) = vault.address()? { Some(folder) } else { None };
    let files = [&etcd.ca_file, &etcd.cert_file, &etcd.key_file, &etcd.password_file];
    let paths = files.into_iter().chain([&vault.encryption_config, &folder]).flatten();
    for path in paths.filter(|path| sandbox::hides(path)) {
        let text = format!(
            "the agent's unit cannot see {}. Move it below /etc or /srv, and correct the \
             configuration",
            path.display()
        );
        outcome.add(Kind::AgentEnvironment, text);
    }
    Ok(())
}

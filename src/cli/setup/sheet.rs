//! The recovery sheet: the vault's key file, with all else that a recovery needs in its comments.
//! So the key is never shown on a terminal, and `--keys` takes the sheet as it is.

use anyhow::{Context, ensure};
use holdfast_agent::Config;
use holdfast_agent::vaults::sheet::Sheet;
use holdfast_policies::outcome::{Kind, Outcome};
use holdfast_restore::control_plane::files::{Disk, Files, absolute, private_file};
use holdfast_restore::plan::shell_line;
use holdfast_restore::recover::journal;
use holdfast_restore::text;
use holdfast_vault::Vault;
use std::path::Path;

/// Writes the sheet unless it is there, and returns what to say about it if it is right.
pub(super) fn write(
    path: &str,
    config: &Config,
    vault: &Vault,
    outcome: &Outcome,
) -> anyhow::Result<Option<String>> {
    let (disk, address, print) = (Disk::own(), vault.store().address(), vault.fingerprint());
    let name = Path::new(path).file_name().unwrap_or_default().to_string_lossy();
    let cluster = Vec::from_iter(config.vault.cluster_id.iter().flat_map(|it| ["--cluster", it]));
    let command = |words: &[&str]| {
        let words = [words, &["--keys", &name], &cluster].concat();
        shell_line(&Vec::from_iter(words.into_iter().map(str::to_owned)))
    };
    let recover = command(&["holdfast", "recover", "--from", address, "--fingerprint", &print]);
    let facts = format!(
        "Vault        {address}\nFingerprint  {print}\n\
         To protect a further control-plane node, run there:\n  {}\n\
         To recover, with the store's credentials in the environment or in --credentials FILE:\n  {recover}",
        command(&["holdfast", "setup", address])
    );
    let keys = config.vault.encryption_config.as_deref().map(absolute);
    let keys = keys.and_then(|path| disk.text(&path)).context("cannot read the key file")?;
    if !disk.has(path) {
        let head = format!(
            "Holdfast recovery sheet, {}. Whoever has it and can read the store owns the cluster.\n{facts}",
            text::time(crate::cli::now_ms())
        );
        let head: String = head.lines().flat_map(|line| ["# ", line, "\n"]).collect();
        journal::write(
            &disk,
            &private_file(path, [head.as_str(), &keys].concat()),
            &journal::destination(&disk, path)?,
        )?;
    }
    let is_current = disk.text(path).is_some_and(|it| it.contains(&print) && it.ends_with(&*keys));
    ensure!(is_current, "{path} is not the sheet of this vault and its keys: give another --sheet");
    if let Some(sheet) = Sheet::read(Path::new(path)).filter(|sheet| sheet.address != address) {
        let text = format!(
            "the recovery sheet {path} names the vault's former address, {}. Run this again with \
             --sheet NEW-FILE, and replace every copy of the old sheet",
            sheet.address
        );
        outcome.add(Kind::SheetNotRenewed, text);
        return Ok(None);
    }
    Ok(Some(format!(
        "The recovery sheet is {path}. It has the key, without which nothing can be restored.\n\
         MOVE IT OFF THE CLUSTER, and keep credentials of the store with it.\n{facts}"
    )))
}

//! `holdfast vault keys`, `recovery-key` and `rewrap`.

use crate::cli::access::VaultArguments;
use crate::cli::contract::Output;
use crate::cli::creation::print_new;
use crate::cli::document::Document;
use crate::cli::table::Table;
use crate::cli::{output, replicas};
use clap::Args;
use holdfast_agent::vaults::keys::{Need, OtherNeeds, misplaces_recovery_key};
use holdfast_policies::outcome::{Failure, Kind, Outcome};
use holdfast_restore::text;
use holdfast_vault::format::SystemEntropy;
use holdfast_vault::keys::RecoveryKey;
use holdfast_vault::rewrap::{KeyUse, RewrapReport};
use serde_json::{Value, json};
use zeroize::Zeroizing;

/// Arguments of `holdfast vault keys`.
#[derive(Args)]
pub(crate) struct KeysArguments {
    #[command(flatten)]
    vault: VaultArguments,
}

pub(crate) async fn keys(arguments: &KeysArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let place = arguments.vault.resolve(outcome)?;
    let configured: Vec<String> =
        place.place.providers.names().iter().map(ToString::to_string).collect();
    let replicas = replicas::of(&place)?;
    let vault = place.open(outcome).await?;
    let uses = vault.key_uses().await?;
    let own_needs = vault.key_needs().await?;
    let mut needs = OtherNeeds::default();
    for replica in &replicas {
        let read = replicas::read(&vault, replica, async |copy| Ok(copy.key_needs().await?)).await;
        needs.add_replica(&replica.address, read, &own_needs);
    }
    let others = OtherNeeds::of_clusters(&place.place, &vault, &own_needs).await?;
    let mut table = Table::new(&[
        "provider",
        "key id",
        "opens",
        "only it opens",
        "data encrypted with it",
        "status",
    ]);
    let mut keys = Vec::new();
    for (line, need) in uses.into_iter().zip(&own_needs) {
        let provider = match (&*line.provider_kind, &*line.provider_name) {
            (kind, "") => kind.to_owned(),
            (kind, name) => format!("{kind} {name}"),
        };
        let need = Need::of(need, &others, &needs);
        let remark = remark(need, &line);
        keys.push(json!({
            "provider": provider,
            "key_id": line.key_id,
            "data_keys": line.sealing_keys,
            "only_data_keys": line.only_sealing_keys,
            "needed": need != Need::Nobody,
            "status": remark,
        }));
        table.add_row([
            provider,
            line.key_id,
            text::count(line.sealing_keys, "data key"),
            text::count(line.only_sealing_keys, "data key"),
            format!("{}, {}", text::count(line.objects, "object"), text::bytes(line.bytes)),
            remark,
        ]);
    }
    outln!("{table}\nConfigured keys, in order: {}", configured.join("; "));
    for remark in others.remarks.iter().chain(&needs.remarks) {
        outln!("{remark}");
    }
    if let Some(problem) = vault.recovery_key_problem(None).await {
        outcome.add(Kind::RecoveryKeyDiffers, problem);
    }
    match vault.recovery_only_keys() {
        0 => {}
        left => outln!(
            "Only the recovery key opens {}. To wrap them with the configured keys too: `holdfast \
             vault rewrap --keys FILE --recovery-key-file FILE`",
            text::count(left, "data key")
        ),
    }
    Ok(Document::object(
        json!({"keys": keys, "configured": configured, "recovery_only": vault.recovery_only_keys()}),
    ))
}

fn remark(need: Need, key: &KeyUse) -> String {
    let text = match need {
        Need::Current => "in use for new data",
        Need::Paper => "on paper",
        Need::UntilRewrap => {
            "still needed: run `holdfast backup` or `holdfast vault rewrap` before you remove it"
        }
        Need::OtherCluster => "still needed by another cluster",
        Need::Replica => "still needed by a replica",
        Need::UnreadCluster => "keep it if another cluster may need it",
        Need::UnreadReplica => "keep it until every replica can be read",
        Need::Nobody if key.sealing_keys > 0 => {
            "not needed; it opens the vault until you run `holdfast vault rewrap`"
        }
        Need::Nobody => {
            let old = text::count(key.condemned_wraps, "old wrapped key");
            return format!("not needed; {old} until the grace period ends");
        }
    };
    text.to_owned()
}

/// Creates a random recovery key.
pub(crate) fn new_recovery() -> RecoveryKey {
    RecoveryKey::random(&mut SystemEntropy)
}

/// Arguments of `holdfast vault recovery-key`.
#[derive(Args)]
pub(crate) struct RecoveryKeyArguments {
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

pub(super) fn recovery_key(arguments: &RecoveryKeyArguments) -> anyhow::Result<Document> {
    let mut fields = json!({});
    give_recovery(&new_recovery(), arguments.output, &mut fields)?;
    Ok(Document::object(fields))
}

/// Prints a recovery key with its instructions, or adds it to the `fields` of the JSON. It exists
/// nowhere else, so `--quiet` does not hold it back.
pub(super) fn give_recovery(
    key: &RecoveryKey,
    format: Output,
    fields: &mut Value,
) -> anyhow::Result<()> {
    output::release();
    let recipient = key.recipient();
    if format == Output::Json {
        fields["recovery_key"] = Value::String(key.to_text().as_str().to_owned());
        fields["recovery_key_id"] = json!(recipient.key_id());
        fields["recovery_recipient"] = json!(recipient.to_text());
        return Ok(());
    }
    outln!(
        "Recovery key {}. Write this on paper; it is shown only now and is not stored:\n",
        recipient.key_id()
    );
    print_new(&Zeroizing::new(["  ", &key.to_text(), "\n\n"].concat()))?;
    outln!(
        "With --recovery-key-file it opens all data that is encrypted from now on. Put its \
         recipient into the agent's configuration, below `vault:`, so that backups continue \
         while the KMS is unavailable. For an existing vault, run \
         `holdfast vault rewrap --config agent.yaml` afterwards. Do not publish the recipient: \
         with it, anybody can make a vault that the paper key opens.\n"
    );
    print_new(&format!("  recoveryRecipient: {}\n", recipient.to_text()))
}

/// Arguments of `holdfast vault rewrap`.
#[derive(Args)]
pub(crate) struct RewrapArguments {
    #[command(flatten)]
    vault: VaultArguments,
    /// Also create a new index key for the data that is written from now on
    #[arg(long)]
    new_index_seed: bool,
}

pub(crate) async fn rewrap(
    arguments: &RewrapArguments,
    outcome: &Outcome,
) -> anyhow::Result<Document> {
    let place = arguments.vault.resolve(outcome)?;
    let mut vault = place.open_to_write(outcome).await?;
    let (old_key, new_key) = (vault.recovery_key(), vault.other_recovery_key());
    if let Some(config) = &place.configured
        && misplaces_recovery_key(config, &place.place.address, &vault)
    {
        anyhow::bail!(Failure::Refused.because(
            "this would give the configuration's recovery key to another cluster. Use that \
             cluster's configuration, or --from and --keys without one"
        ));
    }
    let report = vault.rewrap().await?;
    note_left_out(&report, outcome);
    match report.number {
        Some(number) => outln!(
            "Rewrapped {}; {} already up to date (commit {number})",
            text::count(report.rewrapped, "data key"),
            report.current
        ),
        None => {
            outln!(
                "Nothing to do: {} already wrapped with the first configured key",
                text::count(report.current, "data key")
            );
        }
    }
    if let Some(key) = vault.recovery_key() {
        outln!("The recovery key is {}. Check that you have its paper.", key.key_id());
    }
    if let Some(old) = old_key.filter(|_| new_key.is_some()) {
        outln!(
            "It REPLACES {}, which opens the vault only until the grace period ends.",
            old.key_id()
        );
    }
    if arguments.new_index_seed {
        outln!("Created a new index key (commit {})", vault.rotate_index_key().await?);
    }
    outln!(
        "A rewrap does not revoke the old key: copies of the old wrapped keys (object versions, \
         locked objects, replicas) still open with it. If a key was stolen, create a new vault, \
         back up to it and delete the old one."
    );
    Ok(Document::object(json!({
        "rewrapped": report.rewrapped,
        "current": report.current,
        "skipped": report.locked,
        "lost": report.lost,
        "commit": report.number,
        "recovery_key_id": vault.recovery_key().map(|key| key.key_id()),
    })))
}

fn note_left_out(report: &RewrapReport, outcome: &Outcome) {
    if report.locked > 0 {
        let text = format!(
            "skipped {} that only the recovery key opens: run this again with --recovery-key-file",
            text::count(report.locked, "data key")
        );
        outcome.add(Kind::RewrapSkipped, text);
    }
    if report.lost > 0 {
        let text = format!(
            "all wrapped keys of {} are lost. The next backup stores again what it needs of their data",
            text::count(report.lost, "data key")
        );
        outcome.add(Kind::DataKeyLost, text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rewrap_falls_short_only_if_it_skips_a_key_that_can_be_opened() {
        let outcome = Outcome::new(false);
        note_left_out(&RewrapReport { lost: 1, ..RewrapReport::default() }, &outcome);
        assert!(!outcome.falls_short());
        note_left_out(&RewrapReport { locked: 1, ..RewrapReport::default() }, &outcome);
        assert!(outcome.falls_short());
    }
}

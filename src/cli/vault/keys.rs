//! `holdfast vault keys`, `recovery-key` and `rewrap`.

use crate::cli::access::{self, VaultArguments};
use crate::cli::replicas;
use crate::cli::table::table;
use clap::Args;
use comfy_table::Cell;
use holdfast_agent::vaults::VaultPlace;
use holdfast_restore::text;
use holdfast_vault::Vault;
use holdfast_vault::format::SystemEntropy;
use holdfast_vault::init::VaultOptions;
use holdfast_vault::keys::RecoveryKey;
use holdfast_vault::rewrap::KeyUse;
use std::process::ExitCode;

/// Arguments of `holdfast vault keys`.
#[derive(Args)]
pub(crate) struct KeysArguments {
    #[command(flatten)]
    vault: VaultArguments,
}

pub(crate) async fn keys(arguments: &KeysArguments) -> anyhow::Result<ExitCode> {
    let place = arguments.vault.resolve()?;
    let configured: Vec<String> =
        place.place.providers.names().iter().map(ToString::to_string).collect();
    let replicas = replicas::of(&place)?;
    let vault = place.open().await?;
    let uses = vault.key_uses().await?;
    let needs = OtherNeeds::of_replicas(&vault, &uses, &replicas).await;
    let others = OtherNeeds::of_clusters(&place, &vault, &uses).await?;
    let mut table =
        table(&["provider", "key id", "opens", "only it opens", "data encrypted with it", ""]);
    for line in uses {
        let provider = match (&*line.provider_kind, &*line.provider_name) {
            (kind, "") => kind.to_owned(),
            (kind, name) => format!("{kind} {name}"),
        };
        let remark = match (line.current, line.seeds, line.condemned_wraps) {
            (true, ..) => "in use for new data".to_owned(),
            (_, 1.., _) if &*line.provider_kind == RECOVERY => "on paper".to_owned(),
            (_, 0, _) if others.has(&line) => "still needed by another cluster".to_owned(),
            (_, 0, _) if needs.has(&line) => "still needed by a replica".to_owned(),
            (_, 0, _) if others.is_unknown => "keep it if another cluster may need it".to_owned(),
            (_, 0, _) if needs.is_unknown => "keep it until every replica can be read".to_owned(),
            (_, 0, old) => format!(
                "not needed; {} until the grace period ends",
                text::count(old, "old wrapped key")
            ),
            _ => "still needed: run `holdfast vault rewrap` before you remove it".to_owned(),
        };
        table.add_row(
            [
                provider,
                line.key_id,
                text::count(line.seeds, "seed"),
                text::count(line.only_seeds, "seed"),
                format!("{}, {}", text::count(line.objects, "object"), text::bytes(line.bytes)),
                remark,
            ]
            .map(Cell::new),
        );
    }
    println!("{table}\nConfigured keys, in order: {}", configured.join("; "));
    for remark in others.remarks.iter().chain(&needs.remarks) {
        println!("{remark}");
    }
    if let Some(problem) = vault.recovery_key_problem(None).await {
        println!("WARNING: {problem}");
    }
    match vault.recovery_only_seeds() {
        0 => {}
        left => println!(
            "Only the recovery key opens {}. To wrap them with the configured keys too: `holdfast \
             vault rewrap --keys FILE --recovery-key-file FILE`",
            text::count(left, "seed")
        ),
    }
    Ok(ExitCode::SUCCESS)
}

/// Keys that this chain does not need, but a replica without its rewrap, or another chain.
#[derive(Default)]
struct OtherNeeds {
    keys: Vec<KeyUse>,
    /// One of them could not be read.
    is_unknown: bool,
    remarks: Vec<String>,
}

impl OtherNeeds {
    fn has(&self, key: &KeyUse) -> bool {
        self.keys.iter().any(|needed| is_same_key(needed, key))
    }

    async fn of_clusters(
        place: &access::VaultPlace,
        vault: &Vault,
        uses: &[KeyUse],
    ) -> anyhow::Result<OtherNeeds> {
        let mut needs = OtherNeeds::default();

        for id in vault.other_clusters().await? {
            let reading = async {
                let options =
                    VaultOptions { cluster: Some(id), cluster_text: None, ..place.place.options() };
                anyhow::Ok(Vault::open(vault.store().clone(), options).await?.key_uses().await?)
            };
            match reading.await {
                Ok(keys) => {
                    for key in
                        needed_only_by(keys, uses).filter(|key| key.provider_kind != RECOVERY)
                    {
                        needs.remarks.push(format!(
                            "The cluster {id} in this vault still needs the key {}: run `holdfast \
                             vault rewrap --cluster {id}` with its configuration, or with --from \
                             and --keys. Or keep the key.",
                            key.key_id
                        ));
                        needs.keys.push(key);
                    }
                }
                Err(error) => {
                    needs.is_unknown = true;
                    needs
                        .remarks
                        .push(format!("The cluster {id} in this vault cannot be read: {error}"));
                }
            }
        }
        Ok(needs)
    }

    async fn of_replicas(vault: &Vault, uses: &[KeyUse], replicas: &[VaultPlace]) -> OtherNeeds {
        let mut needs = OtherNeeds::default();
        for replica in replicas {
            let address = &replica.address;
            match replicas::read(vault, replica, async |copy| Ok(copy.key_uses().await?)).await {
                Ok(keys) => {
                    for key in needed_only_by(keys, uses) {
                        needs.remarks.push(format!(
                            "The replica {address} lacks the rewrap and still needs the key {}. The \
                             agent updates it, and so does `holdfast vault copy --to {address}`.",
                            key.key_id
                        ));
                        needs.keys.push(key);
                    }
                }
                Err(error) => {
                    needs.is_unknown = true;
                    needs.remarks.push(format!(
                        "The replica {address} cannot be read, and may need an old key: {error}"
                    ));
                }
            }
        }
        needs
    }
}

/// The keys that `other` needs and `own` does not.
fn needed_only_by(other: Vec<KeyUse>, own: &[KeyUse]) -> impl Iterator<Item = KeyUse> {
    let is_own = |key: &KeyUse| own.iter().any(|own| own.seeds > 0 && is_same_key(own, key));
    other.into_iter().filter(move |key| key.seeds > 0 && !is_own(key))
}

fn is_same_key(a: &KeyUse, b: &KeyUse) -> bool {
    (&a.provider_kind, &a.provider_name, &a.key_id)
        == (&b.provider_kind, &b.provider_name, &b.key_id)
}

const RECOVERY: &str = "recovery";

/// Creates a random recovery key.
pub(crate) fn new_recovery() -> RecoveryKey {
    RecoveryKey::random(&mut SystemEntropy)
}

/// Prints a recovery key with its instructions.
pub(crate) fn print_recovery(key: &RecoveryKey) {
    println!(
        "Recovery key {}. Write this on paper; it is shown only now and is not stored:\n",
        key.recipient().key_id()
    );
    println!("  {}\n", &*key.to_text());
    println!(
        "With --recovery-key-file it opens all data that is encrypted from now on. Put its\n\
         recipient into the agent's configuration, below `vault:`, so that backups continue\n\
         while the key service is unavailable. For an existing vault, run\n\
         `holdfast vault rewrap --config agent.yaml` afterwards. Do not publish the recipient:\n\
         with it, anybody can make a vault that the paper key opens.\n"
    );
    println!("  recoveryRecipient: {}", key.recipient().to_text());
}

/// Arguments of `holdfast vault rewrap`.
#[derive(Args)]
pub(crate) struct RewrapArguments {
    #[command(flatten)]
    vault: VaultArguments,
    /// Also create a new index seed for the data that is written from now on
    #[arg(long)]
    new_index_seed: bool,
}

pub(crate) async fn rewrap(arguments: &RewrapArguments) -> anyhow::Result<ExitCode> {
    let place = arguments.vault.resolve()?;
    let mut vault = place.open_to_write().await?;
    let (old_key, new_key) = (vault.recovery_key(), vault.other_recovery_key());
    let is_other_cluster =
        |text: &String| vault.relief_of().is_none() && !vault.is_selected_by(text);
    if let Some(own) = place.configured.as_ref().filter(|own| own.recovery_recipient.is_some())
        && new_key.is_some()
        && (own.store_number(&place.place.address).is_none()
            || own.cluster_id.as_ref().is_some_and(is_other_cluster))
    {
        anyhow::bail!(
            "this would give the configuration's recovery key to another cluster. Use that \
             cluster's configuration, or --from and --keys without one"
        );
    }
    let report = vault.rewrap().await?;
    match report.number {
        Some(number) => println!(
            "Rewrapped {}; {} already up to date (commit {number})",
            text::count(report.rewrapped, "seed"),
            report.current
        ),
        None => {
            println!(
                "Nothing to do: {} already wrapped with the first configured key",
                text::count(report.current, "seed")
            );
        }
    }
    if let Some(key) = vault.recovery_key() {
        println!("The recovery key is {}. Check that you have its paper.", key.key_id());
    }
    if let Some(old) = old_key.filter(|_| new_key.is_some()) {
        println!(
            "It REPLACES {}, which opens the vault only until the grace period ends.",
            old.key_id()
        );
    }
    if arguments.new_index_seed {
        println!("Created a new index seed (commit {})", vault.rotate_index_seed().await?);
    }
    if report.locked > 0 {
        println!(
            "Skipped {} that only the recovery key opens: run this again with --recovery-key-file",
            text::count(report.locked, "seed")
        );
    }
    if report.lost > 0 {
        println!(
            "All wrapped keys of {} are lost. The next backup stores again what it needs of their data",
            text::count(report.lost, "seed")
        );
    }
    println!(
        "A rewrap does not revoke the old key: copies of the old wrapped keys (object versions,\n\
         locked objects, replicas) still open with it. If a key was stolen, create a new vault,\n\
         back up to it and delete the old one."
    );
    Ok(ExitCode::SUCCESS)
}

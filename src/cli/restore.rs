//! `holdfast restore` and `holdfast undo`.

pub(crate) mod member;

use super::access::VaultArguments;
use super::newer::Elsewhere;
use super::point::PointArguments;
use super::progress::Progress;
use super::{now_ms, runtime};
use clap::Args;
use holdfast_core::versions::EtcdVersion;
use holdfast_restore::node::{EtcdManifest, Node};
use holdfast_restore::plan::{BumpChoice, Host, PlannedSnapshot, RestorePlan, RestoreRequest};
use holdfast_restore::point;
use holdfast_restore::restore::restore;
use holdfast_restore::select::Selected;
use holdfast_restore::server::{ServerProgram, version_of};
use holdfast_restore::state::StateReader;
use holdfast_restore::swap::{self, DurableOps, Place};
use holdfast_restore::text;
use holdfast_vault::Vault;
use holdfast_vault::chain::{Chain, ChainError, Witness};
use holdfast_vault::hidden::LogSearch;
use holdfast_vault::snapshot::ReadOptions;
use member::{Member, MemberArguments};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Arguments of `holdfast restore`.
#[derive(Args)]
pub(crate) struct RestoreArguments {
    #[command(flatten)]
    vault: VaultArguments,
    #[command(flatten)]
    which: PointArguments,
    #[command(flatten)]
    member: MemberArguments,
    /// Cluster token [default: a random one, so that old members cannot rejoin]
    #[arg(long = "initial-cluster-token", value_name = "TOKEN")]
    token: Option<String>,
    /// How far to raise the revision: auto, none, or a number to add
    #[arg(long, default_value = "auto")]
    bump: BumpChoice,
    /// The etcd version that will use the data directory, such as 3.6 [default: the version that
    /// the snapshot was taken from]
    #[arg(long, value_name = "VERSION", conflicts_with = "server")]
    target: Option<EtcdVersion>,
    /// The etcd binary that will use the data directory, to find out its version (a name without a
    /// slash is looked up in PATH)
    #[arg(long, value_name = "FILE")]
    server: Option<PathBuf>,
    /// Do not compare HashKV of the restored database with the source's
    #[arg(long)]
    skip_hash: bool,
    /// The vault's fingerprint as printed by `vault init`; the restore stops if it differs
    #[arg(long, value_name = "TEXT")]
    fingerprint: Option<String>,
    /// Stop if the vault's newest commit is older than this one, which `snapshots` or a restore
    /// printed earlier; this detects a store that was rolled back
    #[arg(long, value_name = "COMMIT[:SHA256]")]
    at_least: Option<AtLeast>,
    /// Print the plan without restoring anything
    #[arg(long, visible_alias = "dry-run")]
    plan_only: bool,
}

/// A commit that the vault must contain.
#[derive(Debug, Clone, PartialEq, Eq)]
struct AtLeast {
    number: u64,
    sha256: Option<[u8; 32]>,
}

impl std::str::FromStr for AtLeast {
    type Err = String;

    fn from_str(text: &str) -> Result<AtLeast, String> {
        let (number, digest) = text.split_once(':').map_or((text, None), |(n, d)| (n, Some(d)));
        let number = number.parse().map_err(|_| format!("`{number}` is not a commit's number"))?;
        let wrong = || "the digest after the colon must have 64 hex digits".to_owned();
        let byte = |at: usize, digest: &str| {
            let pair = digest.get(2 * at..2 * at + 2)?;
            u8::from_str_radix(pair, 16).ok()
        };
        let parse = |digest: &str| {
            let bytes: Option<Vec<u8>> = (0..32).map(|at| byte(at, digest)).collect();
            bytes.filter(|_| digest.len() == 64).and_then(|bytes| bytes.try_into().ok())
        };
        let sha256 = digest.map(|digest| parse(digest).ok_or_else(wrong)).transpose()?;
        Ok(AtLeast { number, sha256 })
    }
}

impl AtLeast {
    /// Fails if the vault's chain of commits does not contain this commit.
    async fn check(&self, chain: &Chain) -> anyhow::Result<()> {
        let head = chain.head();
        if head.number < self.number {
            let (found, witnessed) = (head.number, self.number);
            return Err(ChainError::RolledBack { found, witnessed }.into());
        }
        if let Some(sha256) = &self.sha256 {
            let cluster = chain.access().cluster().to_string();
            let seen = Witness::new(cluster, head.era, self.number, sha256, 0);
            chain.check_witness(&seen).await?;
        }
        Ok(())
    }
}

/// Arguments of `holdfast undo`.
#[derive(Args)]
pub(crate) struct UndoArguments {
    /// The data directory that was restored
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
}

pub(crate) fn run(arguments: &RestoreArguments) -> anyhow::Result<ExitCode> {
    // Long enough to use the buffers of frames again. A whole second of them doubles the peak.
    super::server::restart_with_purge_delay(25);
    let member = match arguments.member.member(&Node::inspect(Path::new("/"))) {
        Ok(member) => member,
        Err(missing) => {
            // clap's exit code for an incomplete command line.
            eprintln!("holdfast: {missing:#}");
            return Ok(ExitCode::from(2));
        }
    };
    if let Some(manifest) = member.manifest.as_ref().filter(|_| !member.from_manifest.is_empty()) {
        eprintln!("Taken from {}: {}", manifest.path.display(), member.from_manifest.join(" "));
    }
    member.warnings.iter().for_each(|warning| eprintln!("{warning}"));
    runtime()?.block_on(async {
        let place = arguments.vault.resolve()?;
        let (fingerprint, elsewhere) = (arguments.fingerprint.clone(), Elsewhere::of(&place)?);
        let mut vault = place.open_with(|options| options.fingerprint = fingerprint).await?;
        explain_fingerprint(&vault, arguments.fingerprint.as_deref());
        if let Some(at_least) = &arguments.at_least {
            at_least.check(vault.chain()).await?;
        }
        eprintln!("{}", head(&vault, now_ms()));
        let which = &arguments.which;
        let hidden = super::access::VaultPlace::warn_of_hidden(&vault, LogSearch::Missing);
        let (selected, newer, _) =
            tokio::join!(which.select(vault.chain()), elsewhere.warn(&vault, which), hidden);
        let mut selected = selected?;
        selected.notes.extend(newer.into_iter().chain(member.warnings.iter().cloned()));
        let state = StateReader::open(&mut vault, &selected).await?;
        let mut place = Place::inspect(&member.data_dir)?;
        if let Some(wal_dir) = &member.wal_dir {
            place = place.with_log_dir(wal_dir)?;
        }
        let host = Host::inspect(place, now_ms())?;
        let facts = state.reader.facts();
        let snapshot = PlannedSnapshot {
            vault: vault.store().address(),
            selected: &selected,
            facts: &facts,
            high_water: point::high_water(vault.chain(), &selected).await,
            size: state.size(),
        };
        let plan =
            RestorePlan::make(&snapshot, &request(arguments, member, &selected).await?, &host)?;
        println!("{plan}\n");
        if arguments.plan_only {
            return Ok(ExitCode::SUCCESS);
        }
        let progress = Progress::reading("Restoring", vault.store(), state.reader.fetch_bytes());
        let report = restore(&state, &plan, ReadOptions::default(), host.now_ms).await?;
        drop(progress);
        println!("{report}");
        Ok(ExitCode::SUCCESS)
    })
}

/// A line about the newest commit, for a later `--at-least`. A store that was rolled back looks
/// complete otherwise.
pub(super) fn head(vault: &Vault, now_ms: i64) -> String {
    let (head, witness) = (vault.head(), vault.witness());
    format!(
        "The vault's newest commit is {}:{}, {} old.",
        witness.number,
        witness.sha256,
        text::span(now_ms.saturating_sub(head.time_ms))
    )
}

async fn request(
    arguments: &RestoreArguments,
    member: Member,
    selected: &Selected,
) -> anyhow::Result<RestoreRequest> {
    let mut export_flags = arguments.which.flags(selected);
    export_flags.extend(["--bump".to_owned(), arguments.bump.to_string()]);
    let image_version = member.manifest.as_ref().and_then(EtcdManifest::version);
    let image_version = image_version.filter(|version| version.check_target().is_ok());
    let target = match &arguments.server {
        Some(server) => Some(version_of(&ServerProgram::from(&**server)).await?.version),
        None => arguments.target.or(image_version),
    };
    Ok(RestoreRequest {
        data_dir: member.data_dir,
        name: member.name,
        peer_urls: member.peer_urls,
        client_urls: member.client_urls,
        tls: member.tls,
        manifest: member.manifest,
        token: arguments.token.clone(),
        target,
        bump: arguments.bump,
        prove_hash: !arguments.skip_hash,
        made_up_ttl_seconds: 0,
        export_flags,
    })
}

pub(crate) fn undo(arguments: &UndoArguments) -> anyhow::Result<ExitCode> {
    let place = Place::inspect(&arguments.data_dir)?;
    let undone = swap::undo(&place, &mut DurableOps, now_ms())?;
    println!("{undone}");
    Ok(ExitCode::SUCCESS)
}

/// Says what is not proven about a vault that `given` has not refused.
fn explain_fingerprint(vault: &holdfast_vault::Vault, given: Option<&str>) {
    let own = vault.fingerprint();
    match given {
        None => eprintln!(
            "No --fingerprint was given, so only the keys show that this is your vault. Its \
             fingerprint is {own}"
        ),
        Some(given) if !vault.has_fingerprint(given) => eprintln!(
            "This fingerprint is that of the vault's id. It rules out a mix-up, but a forger can \
             copy the id. If you trust this vault, write down its full fingerprint: {own}"
        ),
        Some(_) if vault.is_unsealed() => eprintln!(
            "This vault is not encrypted, so its fingerprint rules out a mix-up, but no forgery."
        ),
        Some(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::AtLeast;

    #[test]
    fn at_least_accepts_a_commit_with_or_without_digest() {
        let digest = "0f".repeat(32);
        let with = AtLeast { number: 7, sha256: Some([15; 32]) };
        assert_eq!(format!("7:{digest}").parse(), Ok(with));
        assert_eq!("7".parse(), Ok(AtLeast { number: 7, sha256: None }));
        let wrong =
            [format!("7:{digest}0"), "7:".into(), "7:é".into(), "x:00".into(), String::new()];
        for text in wrong {
            assert!(text.parse::<AtLeast>().is_err(), "{text}");
        }
    }
}

//! `holdfast restore` and `holdfast undo`.

pub(crate) mod member;

use super::newer::{Chosen, print_last_lines};
use super::progress::Progress;
use super::source::SourceArguments;
use super::{now_ms, runtime};
use clap::Args;
use holdfast_core::versions::EtcdVersion;
use holdfast_restore::node::Node;
use holdfast_restore::plan::{BumpChoice, Host, PlannedSnapshot, RestorePlan, RestoreRequest};
use holdfast_restore::point;
use holdfast_restore::restore::restore;
use holdfast_restore::select::Selected;
use holdfast_restore::server::{ServerProgram, version_of};
use holdfast_restore::state::StateReader;
use holdfast_restore::swap::{self, DurableOps, Place};

use holdfast_vault::snapshot::ReadOptions;
use member::{Member, MemberArguments};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Arguments of `holdfast restore`.
#[derive(Args)]
pub(crate) struct RestoreArguments {
    #[command(flatten)]
    source: SourceArguments,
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
    /// Print the plan without changing anything
    #[arg(long = "dry-run", alias = "plan-only")]
    plan_only: bool,
}

/// Arguments of `holdfast undo`.
#[derive(Args)]
pub(crate) struct UndoArguments {
    /// The data directory that `restore` has replaced [default: undo the last `recover`, with its
    /// files, and start the node as it was]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Do not ask before the node is stopped
    #[arg(short, long, conflicts_with = "data_dir")]
    yes: bool,
}

pub(crate) fn run(arguments: &RestoreArguments) -> anyhow::Result<ExitCode> {
    super::server::restart_with_purge_delay(super::server::FRAME_PURGE_DELAY_MS);
    let member = match arguments.member.member(&Node::inspect(Path::new("/"))) {
        Ok(member) => member,
        Err(missing) => {
            // clap's exit code for an incomplete command line.
            errln!("holdfast: {missing:#}");
            return Ok(ExitCode::from(2));
        }
    };
    if let Some(manifest) = member.manifest.as_ref().filter(|_| !member.from_manifest.is_empty()) {
        errln!("Taken from {}: {}", manifest.path.display(), member.from_manifest.join(" "));
    }
    member.warnings.iter().for_each(|warning| errln!("{warning}"));
    runtime()?.block_on(async {
        let source = &arguments.source;
        let file = source.file.import(&source.vault, &std::env::temp_dir()).await?;
        let (Chosen { mut selected, objections }, mut vault) = match file {
            Some(file) => (Chosen::select((&file.vault, None), &source.which).await?, file.vault),
            None => {
                let (place, vault) = source.open().await?;
                (source.select(&place, &vault).await?, vault)
            }
        };
        selected.notes.extend(member.warnings.iter().cloned());
        let state = StateReader::open(&mut vault, &selected).await?;
        let mut place = Place::inspect(&member.data_dir)?;
        place.check_level()?;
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
        outln!("{plan}\n");
        if arguments.plan_only {
            errln!("Nothing was changed. Stop etcd, and run this again without --dry-run.");
            print_last_lines(&objections, state.revision());
            return Ok(ExitCode::SUCCESS);
        }
        let progress = Progress::reading("Restoring", vault.store(), state.reader.fetch_bytes());
        let report = restore(&state, &plan, ReadOptions::default(), host.now_ms).await?;
        drop(progress);
        outln!("{report}");
        print_last_lines(&objections, state.revision());
        Ok(ExitCode::SUCCESS)
    })
}

async fn request(
    arguments: &RestoreArguments,
    member: Member,
    selected: &Selected,
) -> anyhow::Result<RestoreRequest> {
    let mut export_flags = arguments.source.which.flags(selected);
    export_flags.extend(arguments.source.file.flags().unwrap_or_default());
    export_flags.extend(["--bump".to_owned(), arguments.bump.to_string()]);
    let image_version = member.manifest.as_ref().and_then(|it| it.version());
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
    let Some(data_dir) = &arguments.data_dir else { return super::recover::undo(arguments.yes) };
    let place = Place::inspect(data_dir)?;
    let undone = swap::undo(&place, &mut DurableOps, now_ms())?;
    outln!("{undone}");
    Ok(ExitCode::SUCCESS)
}

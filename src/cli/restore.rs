//! `holdfast restore` and `holdfast undo`.

pub(crate) mod member;

use super::consent::{self, Consent};
use super::document::Document;
use super::output::Stream;
use super::point::take_state;
use super::progress::Progress;
use super::source::SourceArguments;
use super::urls::check_peer_urls;
use super::{describe, newer, now_ms, runtime};
use clap::Args;
use holdfast_agent::Config;
use holdfast_agent::etcd::survey::client_config;
use holdfast_api::client::{Pem, Tls};
use holdfast_core::meta::Restored;
use holdfast_core::versions::EtcdVersion;
use holdfast_policies::outcome::{Failure, Outcome};
use holdfast_restore::node::Node;
use holdfast_restore::plan::{BumpChoice, Host, PlannedSnapshot, RestorePlan, RestoreRequest};
use holdfast_restore::point;
use holdfast_restore::recover::leader;
use holdfast_restore::recover::undo::undo_restore;
use holdfast_restore::restore::restore;
use holdfast_restore::select::Selected;
use holdfast_restore::server::{ServerProgram, version_of};
use holdfast_restore::start::TlsFiles;
use holdfast_restore::state::StateReader;
use holdfast_restore::swap::Place;
use member::{Member, MemberArguments};
use serde_json::json;
use std::fmt::Display;
use std::path::{Path, PathBuf};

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
    #[arg(long = "dry-run")]
    plan_only: bool,
}

/// Arguments of `holdfast undo`.
#[derive(Args)]
#[command(after_help = "To undo a write, use `holdfast revert` or `holdfast kube revert`.")]
pub(crate) struct UndoArguments {
    /// The data directory that `restore` has replaced [default: undo the last `recover`, with its
    /// files, and start the node as it was]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// How far to raise the revision of an only member: auto, none, or a number to add
    #[arg(long, default_value = "auto")]
    bump: BumpChoice,
    /// Do not ask before the node is stopped
    #[arg(short, long, conflicts_with = "data_dir")]
    yes: bool,
}

pub(crate) fn run(arguments: &RestoreArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    super::memory::return_freed(super::memory::Keep::Frames);
    let node = Node::inspect(Path::new("/"));
    let data_dir = arguments.member.data_dir(&node).map_err(|error| incomplete(&error))?;
    if !arguments.plan_only {
        Place::inspect(&data_dir)?.check_not_running()?;
    }
    runtime()?.block_on(async {
        let source = &arguments.source;
        let file = source.file.import(&source.vault, &std::env::temp_dir(), outcome).await?;
        let (selected, mut vault, config) = match file {
            Some(file) => {
                (newer::select((&file.vault, None), &source.which).await?, file.vault, None)
            }
            None => {
                let (place, vault) = source.open(outcome).await?;
                (source.select(&place, &vault).await?.0, vault, place.config)
            }
        };
        let selected = take_state(selected, &vault, outcome);
        let state = StateReader::open(&mut vault, &selected).await?;
        let facts = state.reader.facts();
        let member = arguments.member.member(&node, &facts.members);
        let member = outcome.take(member.map_err(|error| incomplete(&error))?);
        let known = facts.members.iter().flat_map(|old| &old.client_urls);
        check_peer_urls(&member.peer_urls, &member.client_urls, known)?;
        print_origin(&member);
        let host = Host::inspect(place_of(&member.data_dir, member.wal_dir.as_deref())?, now_ms())?;
        let snapshot = PlannedSnapshot {
            vault: vault.store().address(),
            selected: &selected,
            facts: &facts,
            served: point::served(vault.chain(), &selected).await,
            size: state.size(),
        };
        let mut request = request(arguments, member, &selected).await?;
        let commit = if vault.store().is_temporary() { 0 } else { vault.head().number };
        request.restored = Some(Restored {
            vault: Some(vault.access().cluster().to_string()),
            moment: Some((commit, host.now_ms)),
            ..Restored::default()
        });
        let plan = outcome.take(RestorePlan::make(&snapshot, &request, &host)?);
        let tls = client_tls(&request.tls, config.as_ref());
        outcome.extend(leader::second_cluster(&plan.member, &facts.members, tls.as_ref()).await);
        print(&plan, source.verbose);
        let kubelet = plan.kubelet.as_ref().filter(|_| arguments.plan_only && !source.verbose);
        kubelet.inspect(|kubelet| outln!("  then start   {kubelet}"));
        let carried_out = async {
            let consent = if arguments.plan_only { Consent::Unattended } else { Consent::Implied };
            let permit = consent::permit(outcome, consent)?;
            if arguments.plan_only {
                errln!("Nothing was changed. Stop etcd, and run this again without --dry-run.");
                return anyhow::Ok(None);
            }
            let _progress =
                Progress::reading("Restoring", vault.store(), state.reader.fetch_bytes());
            Ok(Some(outcome.take(restore(&state, &plan, host.now_ms, &permit).await?)))
        };
        let ended = carried_out.await;
        let report = ended.as_ref().ok().and_then(Option::as_ref);
        report.inspect(|report| {
            Stream::for_people().line("");
            print(report, source.verbose);
        });
        Ok(Document::object(json!({"plan": plan, "result": report})).failed_with(ended.err()))
    })
}

fn place_of(data_dir: &Path, wal_dir: Option<&Path>) -> anyhow::Result<Place> {
    let place = Place::inspect(data_dir)?;
    place.check_level()?;
    Ok(match wal_dir {
        Some(wal_dir) => place.with_log_dir(wal_dir)?,
        None => place,
    })
}

/// A certificate with which the old members can be asked: the agent's, or else the new member's.
fn client_tls(files: &TlsFiles, config: Option<&Config>) -> Option<Tls> {
    let of_agent = config.and_then(|config| client_config(&config.etcd).ok()?.tls);
    let own = files.client.as_ref().or(files.peer.as_ref()).filter(|own| own.key.exists());
    let identity = own.map(|own| (Pem::File(own.cert.clone()), Pem::File(own.key.clone())));
    of_agent.or(Some(Tls { identity, ..Tls::unverified() }))
}

/// What the flags lack is a fault of the command line, as for clap.
fn incomplete(missing: &anyhow::Error) -> anyhow::Error {
    let kind = match super::failure::kind_of(missing) {
        Failure::Refused => Failure::Refused,
        _ => Failure::Usage,
    };
    kind.because(describe(missing)).into()
}

fn print_origin(member: &Member) {
    if let Some(manifest) = member.manifest.as_ref().filter(|_| !member.from_manifest.is_empty()) {
        errln!("Taken from {}: {}", manifest.path.display(), member.from_manifest.join(" "));
    }
}

/// Prints a plan or a result: whole, or the part that fits on a screen.
fn print(text: impl Display, is_whole: bool) {
    match is_whole {
        true => outln!("{text}"),
        false => outln!("{text:#}"),
    }
}

async fn request(
    arguments: &RestoreArguments,
    member: Member,
    selected: &Selected,
) -> anyhow::Result<RestoreRequest> {
    let mut export_flags = arguments.source.which.flags(selected);
    export_flags.extend(arguments.source.file.flags().unwrap_or_default());
    if arguments.bump != BumpChoice::Auto {
        export_flags.extend(["--bump".to_owned(), arguments.bump.to_string()]);
    }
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
        restored: None,
        export_flags,
    })
}

pub(crate) fn undo(arguments: &UndoArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let Some(data_dir) = &arguments.data_dir else {
        return super::recover::undo(arguments.yes, arguments.bump, outcome);
    };
    let (place, permit) = (Place::inspect(data_dir)?, consent::permit(outcome, Consent::Implied)?);
    let undone = outcome.take(runtime()?.block_on(undo_restore(
        &place,
        arguments.bump,
        now_ms(),
        &permit,
    ))?);
    outln!("{undone}");
    Ok(Document::object(json!({
        "changed": true,
        "put_back": undone.swap.as_ref().is_none_or(|swap| swap.put_back),
        "undone_data_dir": undone.swap.as_ref().map(|swap| swap.restored_now_at.to_string_lossy()),
        "raised_to": undone.raised_to,
    })))
}

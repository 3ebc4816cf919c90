//! `holdfast kube`: the Kubernetes objects in a backup. This file has what its commands share.

mod cluster;
mod deleted;
mod diff;
mod get;
mod log;
mod revert;
mod serve;
mod undelete;

use super::access::connect;
use super::input::InputArguments;
use super::point::PointArguments;
use super::progress::Progress;
use super::{Ended, given_flags, runtime};
use crate::cli::document::Document;
use anyhow::ensure;
use clap::{Args, Subcommand};
use holdfast_kube::layout::{Layout, Place};
use holdfast_kube::print::title;
use holdfast_kube::resources::Resources;
use holdfast_kube::secrecy::Secrecy;
use holdfast_kube::selection::{Selection, Target};
use holdfast_kube::selector::Selector;
use holdfast_kube::state::Reader;
use holdfast_kube::{Object, ReadError, State};
use holdfast_policies::moment::MomentError;
use holdfast_policies::outcome::{Failure, Kind, Outcome};
use holdfast_restore::objects::state::{self, Draft};
use holdfast_restore::objects::{keys, search};
use holdfast_restore::past::STALE_MS;
use holdfast_restore::select::Selected;
use holdfast_vault::Vault;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The most problems of one sort that are printed.
const MOST_PRINTED: usize = 10;

/// The commands.
#[derive(Subcommand)]
pub(crate) enum KubeCommand {
    /// Print objects as they were at some moment, as `kubectl get` does
    Get(get::GetArguments),
    /// List the changes of an object, with their times and field managers
    Log(log::LogArguments),
    /// Show how objects differ between two moments
    Diff(diff::DiffArguments),
    /// List what was deleted, with the commands that bring it back
    Deleted(deleted::DeletedArguments),
    /// Create deleted objects again in the running cluster, with all that went with them
    Undelete(undelete::UndeleteArguments),
    /// Undo the last edit of an object in the running cluster, or all since some moment
    Revert(revert::RevertArguments),
    /// Let kubectl and helm read some moment, through a read-only API server on this machine
    Serve(serve::ServeArguments),
}

pub(crate) fn run(command: &KubeCommand, outcome: &Outcome) -> Ended {
    if matches!(command, KubeCommand::Deleted(_) | KubeCommand::Undelete(_)) {
        super::memory::return_freed(super::memory::Keep::Frames);
    }
    let runtime = match runtime() {
        Ok(runtime) => runtime,
        Err(error) => return Ended::Own(Err(error)),
    };
    let result = runtime.block_on(async {
        Ended::Own(match command {
            KubeCommand::Get(arguments) => Box::pin(get::run(arguments, outcome)).await,
            KubeCommand::Log(arguments) => Box::pin(log::run(arguments, outcome)).await,
            KubeCommand::Diff(arguments) => Box::pin(diff::run(arguments, outcome)).await,
            KubeCommand::Deleted(arguments) => Box::pin(deleted::run(arguments, outcome)).await,
            KubeCommand::Undelete(arguments) => Box::pin(undelete::run(arguments, outcome)).await,
            KubeCommand::Revert(arguments) => Box::pin(revert::run(arguments, outcome)).await,
            KubeCommand::Serve(arguments) => match Box::pin(serve::run(arguments, outcome)).await {
                Ok(0) => Ok(Document::none()),
                Ok(code) => return Ended::Tool(code),
                Err(error) => Err(error),
            },
        })
    });
    // A thread may still be writing to a client that has stopped reading.
    runtime.shutdown_background();
    result
}

/// The backup, and what its objects need.
#[derive(Args)]
struct SourceArguments {
    /// The API server's EncryptionConfiguration, for encrypted values [default: the copies that the
    /// vault has]
    #[arg(long, value_name = "FILE")]
    encryption_config: Option<PathBuf>,
    /// The API server's --etcd-prefix [default: /registry, and those of OpenShift]
    #[arg(long, value_name = "PREFIX")]
    etcd_prefix: Option<String>,
    #[command(flatten)]
    backup: InputArguments,
}

/// An open backup.
struct Source {
    vault: Vault,
    reader: Reader,
}

impl SourceArguments {
    /// Opens it for the state `which`, or the history up to that.
    async fn open(&self, which: &PointArguments, outcome: &Outcome) -> anyhow::Result<Source> {
        let given = self.encryption_config.as_deref().map(|path| keys::from_file(path, &connect()));
        let (given, vault) =
            (given.transpose()?, self.backup.open_for(which, outcome).await?.vault);
        let keyring = given.unwrap_or_else(|| keys::from_vault(vault.chain(), &connect())).into();
        let layout = self.etcd_prefix.as_deref().map(Layout::with_prefix).unwrap_or_default();
        Ok(Source { vault, reader: Reader { layout, keyring } })
    }

    /// The flags that name the same in another command.
    fn flags(&self) -> Vec<String> {
        let file = self.encryption_config.as_deref().map(super::repeated_path);
        let own = [("--encryption-config", file), ("--etcd-prefix", self.etcd_prefix.clone())];
        [self.backup.flags(), given_flags(own)].concat()
    }
}

impl Source {
    fn progress(&self) -> Progress {
        Progress::reading("Reading", self.vault.store(), 0)
    }

    /// The warning if the newest state, which has this time, is not that of the running cluster.
    fn age_warning(&self, time_ms: i64) -> Option<String> {
        (super::now_ms() - time_ms > STALE_MS && !self.vault.store().is_temporary()).then(|| {
            let time = holdfast_restore::text::time(time_ms);
            format!("the backup's newest state is from {time}; it has no later change or deletion")
        })
    }

    fn warn_if_old(&self, time_ms: i64, outcome: &Outcome) {
        if let Some(text) = self.age_warning(time_ms) {
            outcome.add(Kind::EarlierState, text);
        }
    }

    /// What tells the objects that a diff hides; `None` if it hides none.
    async fn secrecy(&self, hides: bool, outcome: &Outcome) -> Option<Secrecy> {
        let layout = hides.then(|| self.reader.layout.clone())?;
        let prefixes = super::browse::sensitive_prefixes(self.vault.chain(), outcome).await;
        Some(Secrecy { layout, prefixes })
    }

    fn has_log(&self) -> bool {
        !self.vault.head().log_epochs().is_empty()
    }

    /// The objects that a selection needs.
    async fn state(&self, selected: &Selected, selection: &Selection) -> anyhow::Result<State> {
        let _progress = self.progress();
        Ok(state::read(self.vault.chain(), selected, &self.reader, selection).await?)
    }

    /// What a selection means with the newest definitions.
    async fn targets(&self, selection: &Selection) -> anyhow::Result<Vec<Target>> {
        let _progress = self.progress();
        Ok(search::targets(self.vault.chain(), &self.reader, selection).await?)
    }

    /// Fails if a state has no namespace, so that "nothing" is not said of another kind of data.
    async fn check_is_kubernetes(&self, selected: &Selected) -> anyhow::Result<()> {
        let (chain, reader) = (self.vault.chain(), &self.reader);
        let default = Place::new("namespaces", "", "default");
        if state::find(chain, selected, reader, &default).await?.is_some() {
            return Ok(());
        }
        let draft = Draft::read(chain, selected, reader, Box::new(|_| true)).await?;
        anyhow::ensure!(
            draft.finish(chain, selected, reader)?.all().next().is_some(),
            "this state has no Kubernetes objects below {}; `holdfast ls` lists its keys, and \
             --etcd-prefix names another place",
            reader.layout.prefixes()[0]
        );
        Ok(())
    }
}

/// The options that narrow a selection.
#[derive(Args)]
struct ScopeArguments {
    /// The namespace
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// All namespaces
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    all_namespaces: bool,
    /// Only objects with these labels, such as app=web,tier!=db or "env in (a,b)"
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<Selector>,
}

impl ScopeArguments {
    /// `usual` is the namespace if no option names one; `None`: all.
    fn selection(&self, words: &[String], usual: Option<&str>) -> anyhow::Result<Selection> {
        let namespace = self.namespace.as_deref().or(usual).filter(|_| !self.all_namespaces);
        let mut selection = Selection::parse(words, namespace.map(str::to_owned))?;
        selection.labels = self.selector.clone().unwrap_or_default();
        anyhow::ensure!(
            !selection.has_names() || self.selector.is_none(),
            "give names or --selector, not both"
        );
        Ok(selection)
    }
}

/// Prints what cannot be read, and what is left out of objects.
struct Problems<'a> {
    outcome: &'a Outcome,
    /// That of a field which is left out.
    kind: Kind,
    unreadable: usize,
    lacks_key: bool,
    unknown: BTreeSet<String>,
}

impl Problems<'_> {
    /// `shows_content`: the result has the objects' fields, and not only their names.
    fn new(outcome: &Outcome, shows_content: bool) -> Problems<'_> {
        let kind = if shows_content { Kind::ValueUnreadable } else { Kind::DetailUnreadable };
        Problems { outcome, kind, unreadable: 0, lacks_key: false, unknown: BTreeSet::new() }
    }

    fn check(&mut self, place: &Place, read: Result<Object, ReadError>) -> Option<Object> {
        match &read {
            Ok(object) => {
                for unknown in object.unknown.iter().map(ToString::to_string) {
                    if self.unknown.len() < MOST_PRINTED && self.unknown.insert(unknown.clone()) {
                        self.outcome.add(self.kind, format!("{}: {unknown}", title(place)));
                    }
                }
            }
            Err(error) => {
                self.unreadable += 1;
                self.lacks_key |= error.lacks_key();
                if self.unreadable <= MOST_PRINTED {
                    errln!("holdfast: {}: {error}", title(place));
                }
            }
        }
        read.ok()
    }

    /// Fails if something could not be read.
    fn finish(self) -> anyhow::Result<()> {
        let count = holdfast_restore::text::count(self.unreadable, "value");
        let kind = if self.lacks_key { Failure::WrongKey } else { Failure::Damaged };
        ensure!(self.unreadable == 0, kind.because(format!("{count} cannot be read")));
        Ok(())
    }
}

/// Whether a diff hides the object that a state has in a place.
fn is_secret(secrecy: Option<&Secrecy>, state: &State, place: &Place) -> anyhow::Result<bool> {
    let Some((secrecy, entry)) = secrecy.zip(state.get(place)) else { return Ok(false) };
    let ((key, value), object) = (entry.stored()?, entry.object().ok());
    Ok(secrecy.of(key, &value, object.as_ref().map(|object| &object.json)).is_some())
}

/// A duration such as 1d, or a time; as milliseconds since 1970.
pub(super) fn parse_since(text: &str) -> Result<i64, MomentError> {
    match holdfast_policies::duration::parse(text) {
        Ok(span) => Ok(super::now_ms() - holdfast_policies::duration::millis(span)),
        Err(_) => Ok(super::point::parse_past_time(text)?.timestamp().as_millisecond()),
    }
}

/// A mistyped name of a custom resource would look like one without objects.
fn check_types(targets: &[Target], known: &Resources) -> anyhow::Result<()> {
    for Target { resource, .. } in targets {
        let name = resource.qualified(&resource.plural);
        let is_known = known.in_folder(&resource.folder).is_some();
        let unknown = format!("the backup knows no type {name:?} at that moment");
        ensure!(is_known, Failure::NotFound.because(unknown));
    }
    Ok(())
}

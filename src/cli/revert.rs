//! `holdfast revert`: makes a key or a prefix in the running etcd what it was.

pub(super) mod commands;
mod connection;
mod report;

use super::access::VaultArguments;
use super::browse::{printable, revision};
use super::consent::{self, Consent};
use super::contract::Output;
use super::etcdctl::{EtcdctlArguments, without_to};
use super::point::PointArguments;
use super::progress::Progress;
use super::runtime;
use crate::cli::document::Document;
use anyhow::{bail, ensure};
use clap::{Arg, Args};
use connection::Connection;
use holdfast_policies::outcome::{Caveat, Failure, Kind, Outcome};
use holdfast_restore::browse::{KeyRange, is_kubernetes};
use holdfast_restore::past::Past;
use holdfast_restore::point::Points;
use holdfast_restore::revert::{self, Action, Cover, Extent, Plan, RevertError, Scope};
use holdfast_restore::select::Selected;
use holdfast_restore::text;
use holdfast_vault::Vault;
use report::Report;
use std::ffi::OsString;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Arguments of `holdfast revert`.
#[derive(Args)]
#[command(
    override_usage = "holdfast revert [OPTIONS] <KEY> <--time|--revision|--before-delete>",
    after_help = "Keys with a lease belong to their clients: a revert writes no key that \
    had a lease or has one.\n\
    Exit code 0: etcd has the wanted state, 1: it has not.",
    mut_group("PointArguments", |group| group.required(true)),
    mut_arg("snapshot", |flag| flag.help("The snapshot's number, or `latest`")),
    mut_arg("before_delete", of_own_key),
    mut_arg("before_delete_prefix", |flag| flag.hide(true)),
    mut_args(without_to)
)]
pub(crate) struct RevertArguments {
    /// The key, or with --prefix the beginning of the keys
    #[arg(value_name = "KEY")]
    name: OsString,
    /// Revert all keys that begin with KEY
    #[arg(long)]
    prefix: bool,
    #[command(flatten)]
    which: PointArguments,
    /// Undo only the writes up to this revision, and skip the keys that were written after it
    #[arg(long, value_name = "REVISION", conflicts_with_all = ["before_delete", "before_delete_prefix"])]
    through: Option<i64>,
    /// Undo only the deletions among those writes; each key gets the last value that it had
    #[arg(long, requires = "through", conflicts_with_all = ["prune", "only_missing"])]
    deleted: bool,
    /// Also delete the keys that were made since
    #[arg(long)]
    prune: bool,
    /// Only create the keys that are missing, and change none that exists
    #[arg(long, conflicts_with = "prune")]
    only_missing: bool,
    /// Show in the plan how the values change; they may hold passwords
    #[arg(short, long)]
    patch: bool,
    /// Print the plan with all of its keys, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask
    #[arg(short, long)]
    yes: bool,
    /// How long to wait until the revision log has etcd's latest changes
    #[arg(long, value_name = "DURATION", default_value = "20s", value_parser = holdfast_policies::duration::parse)]
    wait: Duration,
    /// Go on although the cluster is not known to be the one that the backup comes from
    #[arg(long)]
    other_cluster: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(flatten)]
    vault: VaultArguments,
    #[command(flatten)]
    etcd: EtcdctlArguments,
}

fn of_own_key(flag: Arg) -> Arg {
    flag.num_args(0..=1).default_missing_value("").help(
        "Choose the state just before the last deletion of KEY, or with --prefix of keys that \
         begin with it; or before that of another key",
    )
}

/// A plan, and what it was made of.
struct Run<'a> {
    arguments: &'a RevertArguments,
    outcome: &'a Outcome,
    connection: Connection,
    /// The revision to go back to.
    revision: i64,
    /// The flags that name its history, if the cluster was restored since.
    history: Vec<String>,
    /// Whether the plan's revision of etcd can be the `--through` of a command.
    is_nameable: bool,
    plan: Plan,
    /// What the vault held at the time of the plan.
    cover: Cover,
    /// The prefixes of the keys whose values no patch shows.
    sensitive: Vec<Vec<u8>>,
}

pub(crate) fn run(arguments: &RevertArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let key = arguments.name.as_encoded_bytes().to_vec();
    ensure!(arguments.prefix || !key.is_empty(), "the key is empty; for all keys add --prefix");
    if is_kubernetes(&key, &[]) {
        bail!(Failure::Refused.because(RevertError::Kubernetes(key)));
    }
    runtime()?.block_on(async {
        let place = arguments.vault.resolve(outcome)?;
        let mut vault = place.open_for(&arguments.which, outcome).await?;
        let connection = Connection::open(arguments, &place, &vault, outcome).await?;
        let range = KeyRange { key, is_prefix: arguments.prefix };
        let run = Run::plan((arguments, outcome), connection, &mut vault, range).await?;
        run.print_plan()?;
        let mut report = Report::default();
        let done = run.finish(&mut vault, &mut report).await;
        Ok(run.into_document(&report).failed_with(done.err()))
    })
}

impl RevertArguments {
    fn extent(&self) -> Extent {
        match self {
            RevertArguments { deleted: true, .. } => Extent::Deleted,
            RevertArguments { only_missing: true, .. } => Extent::Missing,
            RevertArguments { prune: true, .. } => Extent::All,
            _ => Extent::Changed,
        }
    }

    /// Selects the wanted state. A mistake of a moment ago may not be in the vault yet.
    async fn select(
        &self,
        vault: &mut Vault,
        connection: &Connection,
        range: &KeyRange,
        outcome: &Outcome,
    ) -> anyhow::Result<Selected> {
        let which = self.which.for_range(range);
        which.refuse_future(vault.chain()).await?;
        if let Some(now) = connection.revision
            && let Some(newest) = revert::newest_point(vault.chain()).await?
            && newest.revision < now
            && which.reaches_beyond(newest)
        {
            consent::show(outcome);
            let has_log = self.wait_for_log(vault, now).await?;
            let newest = revert::newest_point(vault.chain()).await?.unwrap_or(newest).revision;
            if newest < now {
                let text = format!(
                    "the vault ends at revision {newest}, and etcd is at {now}; \
                     `holdfast backup` stores the later changes"
                );
                let is_doubt = has_log && which.is_by_deletion();
                outcome.add(if is_doubt { Kind::LogBehind } else { Kind::EarlierState }, text);
            }
        }
        let selected = outcome.take(which.select_whole(vault).await?);
        if outcome.caveats().iter().any(Caveat::stops) && !which.is_numbered() {
            let revision = revision(vault, &selected);
            errln!(
                "If revision {revision} is the state that you mean, give --revision {revision}."
            );
        }
        Ok(selected)
    }

    /// Returns false if the vault has no log.
    async fn wait_for_log(&self, vault: &mut Vault, revision: i64) -> anyhow::Result<bool> {
        let has_log = !vault.head().log_epochs().is_empty();
        if has_log {
            errln!("Waiting until the revision log has revision {revision}.");
            revert::wait_for_log(vault, revision, self.wait).await?;
        }
        Ok(has_log)
    }
}

impl<'a> Run<'a> {
    async fn plan(
        (arguments, outcome): (&'a RevertArguments, &'a Outcome),
        connection: Connection,
        vault: &mut Vault,
        range: KeyRange,
    ) -> anyhow::Result<Run<'a>> {
        let selected = arguments.select(vault, &connection, &range, outcome).await?;
        let revision = revision(vault, &selected);
        let progress = Progress::reading("Comparing", vault.store(), 0);
        let source = (vault.chain(), &selected);
        let scope = Scope { range, extent: arguments.extent(), through: arguments.through };
        let etcd = (&connection.client, connection.is_backed_up());
        let plan = outcome.take(Plan::make(source, etcd, scope).await?);
        let cover = Cover::find(vault.chain(), &plan).await?;
        drop(progress);
        let sensitive = match arguments.patch {
            true => super::browse::sensitive_prefixes(vault.chain(), outcome).await,
            false => Vec::new(),
        };
        let earlier = selected.is_from_earlier_history(vault.chain()).then_some(selected.number);
        let history =
            super::given_flags([("--snapshot", earlier.map(|number| number.to_string()))]);
        // The revisions of another cluster mean nothing in the vault.
        let mut is_nameable = connection.is_backed_up();
        if is_nameable && earlier.is_some() {
            let points = Points::find(vault.chain()).await?;
            let past = Past::new(vault.chain(), &points, None);
            is_nameable = revert::can_end_at(&past, &selected, plan.etcd_revision);
        }
        let run = Run {
            arguments,
            outcome,
            connection,
            history,
            is_nameable,
            revision,
            plan,
            cover,
            sensitive,
        };
        run.check_choice()?;
        Ok(run)
    }

    /// Refuses keys or a state that the user can hardly mean.
    fn check_choice(&self) -> anyhow::Result<()> {
        let (arguments, revision) = (self.arguments, self.revision);
        if let Some(key) = &self.cover.deleted_since
            && arguments.which.is_by_deletion()
            && self.connection.is_backed_up()
        {
            bail!(Failure::Refused.because(format!(
                "nothing was changed: the vault does not know yet that {} was deleted. Run \
                 `holdfast backup` first, or give --revision {}, its newest state",
                printable(key),
                self.cover.revision
            )));
        }
        if arguments.which.for_range(&self.plan.scope.range).is_by_deletion_of_prefix()
            && self.plan.count(Action::Delete) > 0
        {
            bail!(Failure::Refused.because(format!(
                "nothing was changed: --prune would make a newer deletion, which the same command \
                 would then undo. Give {} instead of --before-delete",
                [&[format!("--revision {revision}")], &self.history[..]].concat().join(" ")
            )));
        }
        let key = printable(&self.plan.scope.range.key);
        let none = match arguments.prefix {
            true => format!("no key began with {key} in revision {revision}"),
            false => format!("{key} did not exist in revision {revision}"),
        };
        if !arguments.prefix && key.ends_with('/') {
            let text =
                format!("this reverts only the key {key} itself; for those below it, add --prefix");
            self.outcome.add(Kind::AsRequested, text);
        }
        if let Some(through) = arguments.through {
            let (keys, during) = (self.keys(), self.revisions(through));
            let done = if arguments.deleted { "deleted" } else { "changed" };
            let text = format!("nothing has {done} {keys} {during}");
            ensure!(!self.plan.is_empty(), Failure::NotFound.because(text));
            let text = format!("keys were only created {during}. Add --prune to delete them");
            ensure!(arguments.prune || !self.plan.wants_nothing(), Failure::NotFound.because(text));
            return Ok(());
        }
        if self.plan.is_empty() {
            let hint = if arguments.prefix { "" } else { "; for a prefix, add --prefix" };
            // That is also the state after a printed command that only deletes.
            let may_be_done = arguments.prune && arguments.which.is_numbered();
            let text = format!("{none}, and etcd has no such key now{hint}");
            ensure!(may_be_done, Failure::NotFound.because(text));
            self.outcome.add(Kind::AsRequested, text);
        }
        let text = format!("{none}. Add --prune to delete what was made since");
        ensure!(arguments.prune || !self.plan.wants_nothing(), Failure::NotFound.because(text));
        Ok(())
    }

    /// Everything after the plan. It succeeds if etcd has the wanted state, or after a dry run.
    async fn finish(&self, vault: &mut Vault, report: &mut Report) -> anyhow::Result<()> {
        let (arguments, client) = (self.arguments, &self.connection.client);
        if self.plan.writes() == 0 {
            if !arguments.which.is_numbered() && !arguments.which.is_by_deletion() {
                outln!("Printed times are rounded up, so choose one before the change's own.");
            }
            return self.judge(&self.plan, report);
        }
        let cover = self.cover(vault).await?;
        if cover.lacking > 0 {
            self.outcome.add(Kind::ContentUnsaved, self.lacking(&cover));
        }
        if arguments.dry_run {
            if let left @ 1.. = self.plan.differing() - self.plan.writes() {
                let text = format!("the revert would leave out {}", text::count(left, "key"));
                self.outcome.add(Kind::NotAllBack, text);
            }
            consent::permit(self.outcome, Consent::Unattended)?;
            outln!("Nothing was changed (--dry-run).");
            return Ok(());
        }
        // A refusal has no use for the commands.
        let is_clear = self.outcome.permit().is_ok();
        if is_clear {
            self.print_resume(&cover, report);
        }
        let question = format!("Change {}?", text::count(self.plan.writes(), "key"));
        let permit = consent::permit(self.outcome, Consent::unless(arguments.yes, &question))?;
        if !is_clear {
            self.print_resume(&cover, report);
        }

        let (sent, total) = (Arc::new(AtomicU64::new(0)), self.plan.write_bytes);
        let shown = Arc::clone(&sent);
        let progress = Progress::start("Writing", move || (shown.load(Ordering::Relaxed), total));
        let compared = async {
            revert::write((&self.plan, &permit), client, &mut report.written, &sent).await?;
            self.plan.again(client).await
        };
        let compared = compared.await;
        drop(progress);
        let changed = text::count(report.written.keys, "key");
        outln!("Changed {changed} of {}.", self.plan.writes());
        self.print_undo(&cover, report).await;
        let after = compared.map_err(|error| {
            let advice = "The revert may be incomplete; the first command above resumes it";
            super::failure::reword(&error.into(), |text| format!("{text}. {advice}"))
        })?;
        self.judge(&after, report)
    }

    /// Gives the revision log the time to catch up.
    async fn cover(&self, vault: &mut Vault) -> anyhow::Result<Cover> {
        if self.connection.is_backed_up()
            && !self.cover.is_exact
            && (self.cover.lacking > 0 || !self.arguments.dry_run)
            && self.arguments.wait_for_log(vault, self.plan.etcd_revision).await?
        {
            let _progress = Progress::reading("Comparing", vault.store(), 0);
            return Ok(Cover::find(vault.chain(), &self.plan).await?);
        }
        Ok(self.cover.clone())
    }

    fn lacking(&self, cover: &Cover) -> String {
        let advice = match self.connection.is_backed_up() {
            true => "Run `holdfast backup`, and then this command again",
            false => {
                "If the vault belongs to this cluster, run `holdfast backup`; otherwise save and \
                 delete these keys yourself"
            }
        };
        format!(
            "the vault lacks {} that the revert would replace, such as that of {}. {advice}",
            text::count(cover.lacking, "value"),
            printable(&cover.first_lacking)
        )
    }
}

//! What a person asks of a running member, through a socket in its state directory.
//!
//! A command checks that it can work, and writes the record. The member's steps do the rest.

mod report;

pub use report::Report;

use crate::backups::Backups;
use crate::context::Context;
use crate::decide::{Step, View, decide};
use crate::founder;
use crate::join;
use crate::sidecar;
use crate::state::{Data, Disk, Order, Promise, Record, Server, Source};
use crate::support::describe;
use crate::survey;
use crate::volume;
use anyhow::{Context as _, anyhow, bail, ensure};
use holdfast_agent::daemon::socket::{
    self, Answer, AskError, Listener, MEMBER_SOCKET, PendingRequest,
};
use holdfast_agent::report::state::Lock;
use holdfast_policies::outcome::{Caveat, Failure, Kind, Noted, Outcome};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::path::Path;
use std::rc::Rc;
use tokio::sync::mpsc;
use tokio::task::spawn_local;

const OLD_PASSWORD: &str = "passwords go back too. The others can join, and backups work, only if \
     etcd.passwordFile has the password of that time";

/// A command. The answer is a text, except for `Status` and `Recover`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "ask", rename_all = "camelCase")]
pub enum Request {
    /// Gives a [`Report`].
    Status,
    /// Begins a new cluster. Gives an [`Ordered`].
    Recover {
        /// Its data.
        source: Source,
        /// The members that need not answer.
        lost: Vec<String>,
        /// Whether the doubts about that data are accepted. `None`: the asker is of a release that
        /// understands only a text.
        #[serde(default)]
        accepts_partial: Option<bool>,
    },
    /// Moves this member's data aside, and joins the cluster that serves.
    Join,
    /// Takes this member out of the cluster.
    Leave,
    /// Deletes the data that was moved aside.
    Clean,
    /// Makes the agent forget which vault and which commits it has seen.
    ForgetVault,
}

/// The answer to [`Request::Recover`].
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Ordered {
    /// From or for an earlier release: what the members do.
    Text(String),
    /// With caveats.
    Noted {
        /// What the members do; `None`: a caveat was not accepted, and nothing was changed.
        text: Option<String>,
        /// The kind and the text of each caveat.
        caveats: Vec<(Kind, String)>,
    },
}

impl Ordered {
    /// What the members do, for a request with this source.
    pub fn noted(self, source: Source) -> Noted<Option<String>> {
        match self {
            Ordered::Text(text) => Noted::new(Some(text)),
            Ordered::Noted { text, caveats } => {
                let caveats = caveats.into_iter().map(|(kind, text)| Caveat::new(kind, text));
                Noted::new(text).with(caveats).answered_by(source.answers())
            }
        }
    }

    fn of(text: Option<String>, outcome: &Outcome, has_caveats: bool) -> anyhow::Result<Ordered> {
        let caveats = outcome.caveats();
        if has_caveats {
            let caveats = caveats.iter().map(|it| (it.kind(), it.text().to_owned())).collect();
            return Ok(Ordered::Noted { text, caveats });
        }
        let lines = Vec::from_iter(text.iter().cloned().chain(caveats.iter().map(Caveat::line)));
        let lines = lines.join("\n");
        ensure!(text.is_some(), "{lines}\nTo go on anyway, use the member's own `holdfast`");
        Ok(Ordered::Text(lines))
    }
}

/// Sends a command to the member with this state directory.
///
/// # Errors
/// No member runs there, or it has refused.
pub async fn ask<T: DeserializeOwned>(directory: &Path, request: &Request) -> anyhow::Result<T> {
    match socket::ask_at(directory, MEMBER_SOCKET, request).await {
        Ok(Answer::Member(answer)) => Ok(serde_json::from_value(answer)?),
        Ok(Answer::Refused(reason)) => bail!(Failure::Refused.because(reason)),
        Err(AskError::NoAgent(error)) => {
            bail!(
                "no `holdfast run` answers at {}: {error}",
                directory.join(MEMBER_SOCKET).display()
            )
        }
        Err(silent @ AskError::Silent(..)) => bail!(silent),
        _ => bail!("the member has restarted before it answered; see `holdfast member status`"),
    }
}

/// Answers commands until the process ends.
pub(crate) fn listen(context: &Rc<Context>) {
    let (requests, mut pending) = mpsc::channel::<PendingRequest<Request>>(1);
    match Listener::bind_as(&context.settings.agent.state_directory, MEMBER_SOCKET) {
        Ok(listener) => drop(tokio::spawn(socket::serve(listener, requests))),
        Err(error) => tracing::warn!(%error, "`holdfast member` will not work here."),
    }
    let context = context.clone();
    spawn_local(async move {
        while let Some(PendingRequest { request, mut answer }) = pending.recv().await {
            let context = context.clone();
            spawn_local(async move {
                let outcome = tokio::select! {
                    outcome = carry_out(&context, request) => outcome,
                    () = answer.closed() => return,
                };
                let refusal = |error| Answer::Refused(describe(&error));
                drop(answer.send(outcome.map_or_else(refusal, Answer::Member)));
            });
        }
    });
}

async fn carry_out(context: &Context, request: Request) -> anyhow::Result<Value> {
    let _turn = match request {
        Request::Status => None,
        _ => Some(context.turn.lock().await),
    };
    if matches!(request, Request::Recover { .. }) {
        // Nobody is declared lost after only a short wait.
        context.silent.take();
    }
    let view = survey::members(context).await;
    let text = match request {
        Request::Status => return Ok(json!(Report::of(context, &view).await)),
        Request::Clean => clean(context)?,
        Request::ForgetVault => forget_vault(context).await?,
        // Its record may not have been read.
        _ if view.own.disk == Disk::Unknown && view.own.server == Server::Stopped => {
            bail!("this member {}", view.own.activity)
        }
        Request::Recover { source, lost, accepts_partial } => {
            let outcome = Outcome::new(accepts_partial == Some(true));
            let order =
                Order { number: 0, source, lost, accepts_partial: accepts_partial == Some(true) };
            let text = recover(context, view, order, &outcome).await?;
            text.iter().for_each(log_command);
            return Ok(json!(Ordered::of(text, &outcome, accepts_partial.is_some())?));
        }
        Request::Join => rejoin(context, &view)?,
        Request::Leave => leave(context, &view).await?,
    };
    log_command(&text);
    Ok(json!(text))
}

fn log_command(answer: impl std::fmt::Display) {
    tracing::warn!(%answer, "Accepted a person's command.");
}

/// Records the order, and says what follows. `None`: a caveat stands against it.
async fn recover(
    context: &Context,
    mut view: View,
    Order { source, mut lost, accepts_partial, .. }: Order,
    outcome: &Outcome,
) -> anyhow::Result<Option<String>> {
    if let Some((member, _)) = view.serving().next().filter(|_| !source.is_moment()) {
        bail!(
            "{} has a quorum. To go back in time, give --time or --revision; to replace only this \
             member's data, run `holdfast member join`",
            member.name
        );
    }
    survey::add_vault(context, &mut view).await;
    let vault = view.vault.clone().transpose().map_err(|reason| anyhow!("the vault: {reason}"))?;
    if let Some(reason) = vault.as_ref().and_then(|vault| vault.unwritable.as_ref()) {
        bail!("the vault: {reason}");
    }
    for name in &lost {
        ensure!(view.members().all(|member| member.name != *name), "--lost {name}: it answers");
        ensure!(view.others.contains_key(name), "--lost {name}: there is no such member");
    }
    let mut backups = Backups::open(&context.settings).await?;
    let origin = outcome.take(origin(&view, &mut backups, source).await?);
    if let Source::Time(time_ms) = source {
        outcome.extend(backups.newer_before(&context.settings, time_ms).await?);
    }
    if view.serving().next().is_none() {
        founder::check_no_rival(&context.settings, &mut backups, false).await?;
    }
    let earlier = view.order().map(|(_, order)| order);
    lost.extend(earlier.iter().flat_map(|order| order.lost.clone()));
    lost.sort();
    lost.dedup();
    let mut silent =
        view.others.iter().filter(|(name, answer)| answer.is_err() && !lost.contains(name));
    if let Some((name, _)) = silent.next() {
        bail!(
            "{name} gives no answer. If it will never start with its data again, name it in --lost"
        );
    }
    let number = earlier.map_or(0, |order| order.number + 1);
    let order = Some(Order { number, source, lost, accepts_partial });
    let promise =
        Promise { timeline: vault.unwrap_or_default().timeline, nonce: getrandom::u64()?, order };
    let record = view.own.retired(Some(promise));
    (view.own.record.promise, view.own.server) = (record.promise.clone(), Server::Stopped);
    if let Step::Ask(question) = decide(&view) {
        bail!(question);
    }
    if source.is_moment() && context.settings.agent.etcd.user.is_some() {
        outcome.add(Kind::OldPasswords, OLD_PASSWORD);
    }
    if outcome.permit().is_err() {
        return Ok(None);
    }
    context.save(record)?;
    Ok(Some(format!("The members begin a new cluster from {origin}.")))
}

/// Checks that the source exists, and describes it.
async fn origin(
    view: &View,
    backups: &mut Backups,
    source: Source,
) -> anyhow::Result<Noted<String>> {
    Ok(Noted::new(match source {
        Source::Newest => "the newest data".to_owned(),
        Source::Survivor => {
            let own = view
                .own
                .data()
                .filter(|data| data.revision > 0)
                .context("this member has no data")?;
            let is_better = |data: &Data| {
                data.cluster_id == own.cluster_id
                    && data.revision > own.revision
                    && !data.is_partial
                    && !data.differs
            };
            if let Some(other) = view.members().find(|member| member.data().is_some_and(is_better))
            {
                bail!(
                    "{} has later revisions: run this there, or stop it and name it in --lost",
                    other.name
                );
            }
            format!("this member's revision {}", own.revision)
        }
        Source::Vault if !backups.has_data() => "run.restoreFrom, or else without data".to_owned(),
        _ => {
            let (selected, state) = backups.read(source).await?;
            return Ok(selected.map(|_| format!("revision {} of the vault", state.revision())));
        }
    }))
}

/// Fails unless the others have a quorum without this member.
fn check_dispensable(view: &View) -> anyhow::Result<()> {
    let has_quorum = view.others_serving().any(|(_, cluster)| {
        let serving =
            view.others_serving().filter(|(_, data)| data.cluster_id == cluster.cluster_id);
        serving.count() * 2 > cluster.voters().count()
    });
    ensure!(
        has_quorum,
        "the others have no quorum without this member; see `holdfast member status`"
    );
    Ok(())
}

fn rejoin(context: &Context, view: &View) -> anyhow::Result<String> {
    check_dispensable(view)?;
    context.save(Record { has_left: false, ..view.own.retired(None) })?;
    Ok("This member moves its data aside, and joins the others.".to_owned())
}

/// The server runs until the entry is removed, because two voters need it for that.
async fn leave(context: &Context, view: &View) -> anyhow::Result<String> {
    let own = &view.own;
    let (_, cluster) = view.others_serving().next().context("no other member serves")?;
    ensure!(
        view.others_serving().count() * 2
            > cluster.voters().filter(|voter| !own.is_at(voter)).count(),
        "the others would have no quorum; see `holdfast member status`"
    );
    let mark = |has_left| context.save(Record { has_left, ..context.status.get().state.record });
    mark(true)?;
    if let Some(entry) = cluster.members.iter().find(|entry| own.is_at(entry)) {
        let removed = join::remove(context, view, entry.id).await;
        removed.or_else(|error| mark(own.record.has_left).and(Err(error)))?;
        join::persist_removal(context, view).await;
    }
    Ok(format!("{} has left the cluster. Stop it, and take it out of --initial-cluster.", own.name))
}

async fn forget_vault(context: &Context) -> anyhow::Result<String> {
    context.restart_agent.notify_waiters();
    let _state = context.agent_state.lock().await;
    let _lock = Lock::take(&context.settings.agent.state_directory)?;
    sidecar::forget_state(context).context("cannot move the agent's state aside")?;
    context.wake.notify_one();
    Ok("This member accepts the vault as it is. Run this on the others too.".to_owned())
}

fn clean(context: &Context) -> anyhow::Result<String> {
    let mut lines = Vec::new();
    for path in volume::moved_aside(&context.settings) {
        std::fs::remove_dir_all(&path)
            .with_context(|| format!("cannot delete {}", path.display()))?;
        lines.push(format!("Deleted {}", path.display()));
    }
    context.wake.notify_one();
    Ok(if lines.is_empty() { "No data was moved aside.".to_owned() } else { lines.join("\n") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_answers_no_doubt_and_a_revision_its_own() {
        let outcome = Outcome::new(false);
        outcome.add(Kind::LogHole, "text");
        let sent = json!(Ordered::of(None, &outcome, true).unwrap());
        let noted = |source| serde_json::from_value::<Ordered>(sent.clone()).unwrap().noted(source);
        assert!(noted(Source::Time(1)).obstacle().is_some());
        assert!(noted(Source::Vault).obstacle().is_some());
        assert!(noted(Source::Revision(1)).obstacle().is_none());
    }

    #[test]
    fn an_earlier_release_asks_without_the_field_and_gets_a_text_or_a_refusal() {
        let asked = json!({"ask": "recover", "source": "vault", "lost": []});
        let asked = serde_json::from_value(asked).unwrap();
        assert!(matches!(asked, Request::Recover { accepts_partial: None, .. }));
        let outcome = Outcome::new(false);
        let sent = json!(Ordered::of(Some("done".into()), &outcome, false).unwrap());
        assert_eq!(sent, "done");
        assert_eq!(serde_json::from_value::<Ordered>(sent).unwrap(), Ordered::Text("done".into()));
        assert!(Ordered::of(None, &outcome, false).is_err());
    }
}

//! Notices that a unit or a static pod keeps failing while a recovery waits for it.
//!
//! systemd tells it of a unit. A pod has a log file for each start, which can be read without the
//! API server and with any container runtime.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::{Duration, Instant, SystemTime};

use futures::future::{Either, select};

use super::Progress;
use crate::node::Command;
use crate::recover::RecoverError;
use crate::recover::files::prepare::Prepared;
use crate::recover::machine::services::{Services, processes, run};

const INTERVAL: Duration = Duration::from_secs(1);
/// After this time, a pod that has not begun and a unit that waits for its restart are reported.
const SILENCE: Duration = Duration::from_secs(25);
/// How much of a log is read, and shown.
const TAIL_BYTES: u64 = 256 << 10;
const LINES: usize = 8;
const LINE_LENGTH: usize = 600;

/// The programs that a recovery has started.
pub(crate) struct Watch<'a> {
    units: Vec<String>,
    pods: Vec<Pod>,
    pod_logs: PathBuf,
    /// When they were started; `None` before that.
    started: Option<SystemTime>,
    last_look: Instant,
    progress: Progress<'a>,
}

struct Pod {
    command: Command,
    /// Its log files that were seen, each with its time of creation. kubelet deletes old ones.
    logs: BTreeSet<(SystemTime, PathBuf)>,
    /// Since when all that it depends on works; `None` before that.
    expected: Option<SystemTime>,
    is_reported: bool,
}

impl<'a> Watch<'a> {
    pub(crate) fn of(node: &Prepared, progress: Progress<'a>) -> Watch<'a> {
        let layout = node.layout();
        let folder = layout
            .kubelet
            .as_ref()
            .and_then(|kubelet| kubelet.setting(&node.files, "pod-logs-dir", "podLogsDir"));
        let pod = |(_, command): &(String, Command)| Pod {
            command: command.clone(),
            logs: BTreeSet::new(),
            expected: None,
            is_reported: false,
        };
        let balancers = layout.balancers.iter().map(|service| service.unit.clone());
        Watch {
            units: Services::of(&layout)
                .units()
                .into_iter()
                .map(str::to_owned)
                .chain(balancers)
                .collect(),
            pods: layout.pods.iter().map(pod).collect(),
            pod_logs: folder.unwrap_or_else(|| "/var/log/pods".to_owned()).into(),
            started: None,
            last_look: Instant::now(),
            progress,
        }
    }

    /// The units are about to be started.
    pub(crate) fn begin(&mut self) {
        self.started = Some(SystemTime::now());
        self.expect(&["etcd"]);
    }

    /// From now on, the pods of these programs have no reason to fail.
    pub(crate) fn expect(&mut self, programs: &[&str]) {
        for pod in
            self.pods.iter_mut().filter(|pod| programs.iter().any(|name| pod.command.runs(name)))
        {
            pod.expected = Some(SystemTime::now());
        }
    }

    /// The result of `work`, unless something keeps failing first.
    pub(crate) async fn during<T>(
        &mut self,
        work: impl Future<Output = T>,
    ) -> Result<T, RecoverError> {
        let failure = async {
            loop {
                tokio::time::sleep(INTERVAL).await;
                if let Err(error) = self.look().await {
                    return error;
                }
            }
        };
        match select(Box::pin(work), pin!(failure)).await {
            Either::Left((result, _)) => Ok(result),
            Either::Right((error, _)) => Err(error),
        }
    }

    /// Fails if something keeps failing.
    pub(crate) async fn look(&mut self) -> Result<(), RecoverError> {
        let Some(started) = self.started.filter(|_| self.last_look.elapsed() >= INTERVAL) else {
            return Ok(());
        };
        self.last_look = Instant::now();
        for unit in &self.units {
            let shown =
                run(&["systemctl", "show", "--property=ActiveState,SubState,NRestarts", unit])
                    .await;
            if unit_fails(&shown.unwrap_or_default(), is_overdue(started)) {
                let log =
                    excerpt(journal(unit, started).await.lines().filter(|line| !is_routine(line)));
                return Err(RecoverError::Failing {
                    what: format!("{unit}.service"),
                    source_of_log: format!("journalctl -u {unit}"),
                    log,
                });
            }
        }
        for pod in &mut self.pods {
            pod.logs.extend(
                logs_of(&self.pod_logs, &pod.command.container)
                    .filter(|(made, _)| *made >= started),
            );
            // The log is read first: a pod that has written to it has had a process.
            let (Some(expected), failure) = (pod.expected, pod.repeated_failure()) else {
                continue;
            };
            if !processes(|process| process.program == pod.command.program).is_empty() {
                continue;
            }
            match failure {
                Some(failure) if pod.logs.last().is_some_and(|(made, _)| *made >= expected) => {
                    return Err(failure);
                }
                _ if pod.is_reported || !is_overdue(expected) => {}
                Some(failure) => (self.progress)(&failure.to_string(), None),
                None => (self.progress)(&absence(&pod.command.container, started).await, None),
            }
            pod.is_reported |= is_overdue(expected);
        }
        Ok(())
    }

    /// The pods beside the control plane, such as kube-vip, that were started again and again.
    pub(crate) fn restarted_pods(&self) -> impl Iterator<Item = RecoverError> {
        self.pods.iter().filter(|pod| pod.expected.is_none()).filter_map(Pod::repeated_failure)
    }
}

impl Pod {
    fn repeated_failure(&self) -> Option<RecoverError> {
        let (_, path) = self.logs.last().filter(|_| self.logs.len() > 1)?;
        let text = tail(path).ok().filter(|text| !text.is_empty())?;
        // A line begins with its time, its stream and a tag.
        let log = excerpt(text.lines().map(|line| line.splitn(4, ' ').last().unwrap_or(line)));
        Some(RecoverError::Failing {
            what: format!("the pod {}", self.command.container),
            source_of_log: path.display().to_string(),
            log,
        })
    }
}

/// The end of a log file, for a message.
pub(crate) fn excerpt_of(path: &Path) -> String {
    excerpt(tail(path).unwrap_or_default().lines())
}

fn is_overdue(since: SystemTime) -> bool {
    since.elapsed().is_ok_and(|waited| waited > SILENCE)
}

/// Judges the output of `systemctl show`.
fn unit_fails(shown: &str, is_overdue: bool) -> bool {
    let has = |property| shown.lines().any(|line| line == property);
    has("ActiveState=failed") || has("SubState=auto-restart") && (is_overdue || !has("NRestarts=0"))
}

/// What systemd says at every restart.
fn is_routine(line: &str) -> bool {
    let starts = ["Starting ", "Started ", "Stopping ", "Stopped ", "Failed to start "];
    let parts = [
        ": Scheduled restart",
        ": Start request repeated",
        ": Failed with result 'exit-code'",
        ": Consumed ",
    ];
    starts.iter().any(|start| line.starts_with(start)) && line.ends_with('.')
        || parts.iter().any(|part| line.contains(part))
}

async fn journal(unit: &str, since: SystemTime) -> String {
    let seconds = since.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    let words = [
        "journalctl",
        "--no-pager",
        "-q",
        "-o",
        "cat",
        "-n",
        "1000",
        "-u",
        unit,
        &format!("--since=@{seconds}"),
    ];
    run(&words).await.unwrap_or_else(|error| error.to_string())
}

/// What kubelet says of a pod that has no process.
async fn absence(container: &str, since: SystemTime) -> String {
    let log = journal("kubelet", since).await;
    let is_relevant = |line: &&str| {
        line.starts_with('E') && line.contains(container) && !line.contains("https://")
    };
    let lines = excerpt(log.lines().rfind(is_relevant).into_iter());
    format!("the pod {container} does not run yet; see `journalctl -u kubelet`\n{lines}")
        .trim_end()
        .to_owned()
}

/// The log files of a static pod's container. Only the ids of other pods have dashes.
fn logs_of(folder: &Path, container: &str) -> impl Iterator<Item = (SystemTime, PathBuf)> {
    let entries = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten();
    let is_static = |pod: &fs::DirEntry| {
        pod.file_name().to_string_lossy().rsplit('_').next().is_some_and(|id| !id.contains('-'))
    };
    let files =
        entries(folder).filter(is_static).flat_map(move |pod| entries(&pod.path().join(container)));
    files
        .map(|file| file.path())
        .filter(|path| path.extension().is_some_and(|end| end == "log"))
        .filter_map(|path| Some((path.metadata().ok()?.created().ok()?, path)))
}

fn tail(path: &Path) -> std::io::Result<String> {
    let (mut file, mut bytes) = (File::open(path)?, Vec::new());
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(TAIL_BYTES)))?;
    file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The last lines. A text of usage or a stack trace may follow the cause, which then comes first.
fn excerpt<'a>(lines: impl Iterator<Item = &'a str>) -> String {
    let lines = Vec::from_iter(lines.filter(|line| !line.trim().is_empty()));
    let (earlier, last) = lines.split_at(lines.len().saturating_sub(LINES));
    let causes =
        ["Error:", "panic:", "flag provided but", "invalid value", "\"fatal\"", "command failed"];
    let is_cause = |line: &&&str| causes.iter().any(|cause| line.contains(cause));
    let cause = earlier.iter().rfind(is_cause).filter(|_| !last.iter().any(|line| is_cause(&line)));
    let shown = |line: &str| {
        let mut letters = Vec::from_iter(line.replace(char::is_control, " ").chars());
        // A chain of errors ends with its cause.
        if letters.len() > LINE_LENGTH {
            letters.splice(LINE_LENGTH / 2..=letters.len() - LINE_LENGTH / 2, ['…']);
        }
        format!("  {}\n", String::from_iter(letters))
    };
    cause.into_iter().flat_map(|line| [line, "…"]).chain(last.iter().copied()).map(shown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_restart_of_a_unit_is_no_failure() {
        let waiting = |restarts| {
            format!("NRestarts={restarts}\nActiveState=activating\nSubState=auto-restart\n")
        };
        assert!(
            !unit_fails(&waiting(0), false)
                && unit_fails(&waiting(0), true)
                && unit_fails(&waiting(1), false)
        );
        assert!(
            unit_fails("ActiveState=failed", false)
                && !unit_fails("NRestarts=9\nSubState=running", true)
        );
    }

    #[test]
    fn the_cause_is_shown_although_a_text_of_usage_follows_it() {
        let log =
            format!("flag provided but not defined: -typo\n{}\u{1b}[2Jend", "usage\n".repeat(50));
        let shown = excerpt(log.lines());
        assert!(shown.contains("-typo") && shown.ends_with(" [2Jend\n"), "{shown}");
        assert_eq!(shown.lines().count(), LINES + 2);
        let shown = excerpt([&*format!("start {} cause", "é".repeat(5000))].into_iter());
        assert!(shown.starts_with("  start") && shown.ends_with("cause\n"), "{shown}");
        assert_eq!(shown.trim().chars().count(), LINE_LENGTH);
    }
}

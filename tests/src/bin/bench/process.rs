//! Runs programs and measures them.
//!
//! The values come from /proc (proc(5)): anonymous memory is read every few milliseconds, processor
//! time and bytes read after the process has ended, before it is reaped. If a program fails, the
//! error contains its output.

use crate::figures::Result;
use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The time between two reads of a process's state; also the accuracy of its duration.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The maximum length of a program's output in an error.
const TAIL_CHARS: usize = 2_000;
/// Units of the times in /proc/<pid>/stat per second: USER_HZ, 100 on every Linux.
const TICKS: u32 = 100;

/// The resources that a run used.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Run {
    /// Elapsed time.
    pub(crate) took: Duration,
    /// Processor time, user and system.
    pub(crate) processor: Duration,
    /// Highest anonymous memory, in bytes.
    pub(crate) peak_anonymous: u64,
    /// Bytes returned by read calls, without mapped files.
    pub(crate) read_bytes: u64,
}

/// The resources that a process used while another one ran.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Beside {
    /// Processor time, user and system.
    pub(crate) processor: Duration,
    /// Highest anonymous memory, in bytes.
    pub(crate) peak_anonymous: u64,
}

/// Runs a program to its end and writes its output to `log`.
pub(crate) fn measure(command: &mut Command, log: &Path) -> Result<Run> {
    measured(command, log, |_| Ok(()))
}

/// The time in milliseconds since 1970, the processor time and the anonymous memory of a process.
pub(crate) struct Samples(Vec<(i64, Duration, u64)>);

impl Samples {
    /// What the process used in a period.
    pub(crate) fn between(&self, from_ms: i64, to_ms: i64) -> Run {
        let inside = || self.0.iter().filter(|sample| (from_ms..=to_ms).contains(&sample.0));
        let ends = inside().next().zip(inside().next_back());
        Run {
            took: Duration::from_millis(to_ms.abs_diff(from_ms)),
            processor: ends.map_or(Duration::ZERO, |(first, last)| last.1.saturating_sub(first.1)),
            peak_anonymous: inside().map(|sample| sample.2).max().unwrap_or(0),
            read_bytes: 0,
        }
    }
}

/// The same as [`measure`], and keeps each sample.
pub(crate) fn measure_over_time(command: &mut Command, log: &Path) -> Result<(Run, Samples)> {
    let mut samples = Vec::new();
    let run = measured(command, log, |process| {
        let memory = anonymous(&std::fs::read_to_string(format!("/proc/{process}/status"))?);
        let now_ms = jiff::Timestamp::now().as_millisecond();
        samples.push((now_ms, processor_time_of(process)?, memory));
        Ok(())
    })?;
    Ok((run, Samples(samples)))
}

/// The same as [`measure`], and also measures the process `other` meanwhile.
pub(crate) fn measure_beside(
    command: &mut Command,
    log: &Path,
    other: u32,
) -> Result<(Run, Beside)> {
    let before = processor_time_of(other)?;
    let (mut beside, status) = (Beside::default(), format!("/proc/{other}/status"));
    let run = measured(command, log, |_| {
        let anonymous = anonymous(&std::fs::read_to_string(&status)?);
        beside.peak_anonymous = beside.peak_anonymous.max(anonymous);
        Ok(())
    })?;
    beside.processor = processor_time_of(other)?.saturating_sub(before);
    Ok((run, beside))
}

fn measured(
    command: &mut Command,
    log: &Path,
    mut on_poll: impl FnMut(u32) -> Result<()>,
) -> Result<Run> {
    let output = File::create(log)?;
    command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
    let started = Instant::now();
    let mut child = command.spawn().map_err(|error| format!("{command:?}: {error}"))?;
    let folder = format!("/proc/{}", child.id());
    let mut run = Run::default();
    loop {
        let status = std::fs::read_to_string(format!("{folder}/status"))?;
        if field(&status, "State:").is_some_and(|state| state.starts_with('Z')) {
            break;
        }
        run.peak_anonymous = run.peak_anonymous.max(anonymous(&status));
        on_poll(child.id())?;
        std::thread::sleep(POLL_INTERVAL);
    }
    run.took = started.elapsed();
    // Some kernels let only root read this file of a process that has ended.
    let counted = std::fs::read_to_string(format!("{folder}/io"))?;
    run.read_bytes = field(&counted, "rchar:").and_then(number).unwrap_or(0);
    run.processor = processor_time(&std::fs::read_to_string(format!("{folder}/stat"))?);
    let status = child.wait()?;
    if !status.success() {
        let output = std::fs::read_to_string(log).unwrap_or_default();
        let tail: Vec<char> = output.chars().rev().take(TAIL_CHARS).collect();
        let tail: String = tail.into_iter().rev().collect();
        return Err(format!("{command:?}: {status}\n{tail}").into());
    }
    Ok(run)
}

/// The highest anonymous memory of a process that keeps running.
pub(crate) struct MemoryPeak {
    process: u32,
    bytes: Arc<AtomicU64>,
}

impl MemoryPeak {
    /// Watches until it is dropped.
    pub(crate) fn watch(process: u32) -> MemoryPeak {
        let bytes = Arc::<AtomicU64>::default();
        let (shared, file) = (Arc::downgrade(&bytes), format!("/proc/{process}/status"));
        std::thread::spawn(move || {
            while let (Some(bytes), Ok(status)) = (shared.upgrade(), std::fs::read_to_string(&file))
            {
                bytes.fetch_max(anonymous(&status), Ordering::Relaxed);
                std::thread::sleep(POLL_INTERVAL);
            }
        });
        MemoryPeak { process, bytes }
    }

    /// What the process has used so far, with the time since `began`.
    pub(crate) fn run(&self, began: Instant) -> Result<Run> {
        let (took, peak_anonymous) = (began.elapsed(), self.bytes.load(Ordering::Relaxed));
        Ok(Run { took, processor: processor_time_of(self.process)?, peak_anonymous, read_bytes: 0 })
    }
}

/// Processor time of a process so far, user and system.
pub(crate) fn processor_time_of(process: u32) -> Result<Duration> {
    Ok(processor_time(&std::fs::read_to_string(format!("/proc/{process}/stat"))?))
}

/// RssAnon in bytes.
fn anonymous(status: &str) -> u64 {
    field(status, "RssAnon:").and_then(number).unwrap_or(0) * 1024
}

fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}

fn number(text: &str) -> Option<u64> {
    text.split_whitespace().next()?.parse().ok()
}

/// The sum of the fields 14 and 15. The second field, the name, may contain any character, but it
/// ends at the last parenthesis.
fn processor_time(stat: &str) -> Duration {
    let fields = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
    let ticks: u32 = fields
        .split_whitespace()
        .skip(11)
        .take(2)
        .filter_map(|ticks| ticks.parse::<u32>().ok())
        .sum();
    Duration::from_secs(u64::from(ticks)) / TICKS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn program_is_measured_and_failure_includes_its_output() {
        let folder = tempfile::tempdir().expect("a folder");
        let log = folder.path().join("log");
        std::fs::write(folder.path().join("data"), vec![0; 1 << 20]).expect("a file");
        let script = "x=0; while [ $x -lt 20000 ]; do x=$((x+1)); done; exec cat data >/dev/null";
        let run = measure(Command::new("sh").args(["-c", script]).current_dir(folder.path()), &log)
            .expect("it works");
        assert!((1 << 20..2 << 20).contains(&run.read_bytes), "{run:?}");
        assert!(run.peak_anonymous > 0 && run.took > Duration::ZERO, "{run:?}");
        let error = measure(Command::new("sh").args(["-c", "echo no luck; exit 3"]), &log)
            .expect_err("it fails");
        assert!(error.to_string().contains("no luck"), "{error}");
    }

    #[test]
    #[ignore = "needs root"]
    fn other_process_is_measured_too() {
        let folder = tempfile::tempdir().expect("a folder");
        let busy = "x=0; while :; do x=$((x+1)); done";
        let mut other = Command::new("sh").args(["-c", busy]).spawn().expect("it starts");
        let mut waiting = Command::new("sleep");
        let outcome = measure_beside(waiting.arg("0.5"), &folder.path().join("log"), other.id());
        other.kill().expect("it runs");
        other.wait().expect("it ends");
        let (run, beside) = outcome.expect("it works");
        assert!(beside.processor > Duration::ZERO && beside.peak_anonymous > 0, "{beside:?}");
        assert!(beside.processor > run.processor, "{beside:?}, {run:?}");
    }

    #[test]
    fn period_counts_only_its_own_samples() {
        let sample = |(at, spent, memory)| (at, Duration::from_secs(spent), memory);
        let all = [(10, 1, 90), (20, 2, 5), (30, 4, 7), (40, 5, 6), (50, 9, 80)];
        let run = Samples(all.map(sample).into()).between(15, 45);
        assert_eq!((run.took.as_millis(), run.processor.as_secs(), run.peak_anonymous), (30, 3, 7));
    }

    #[test]
    fn processor_time_is_read_after_any_process_name() {
        let stat = "7 (a) b) S 1 1 1 0 -1 0 0 0 0 0 250 50 0 0 20";
        assert_eq!(processor_time(stat), Duration::from_secs(3));
    }
}

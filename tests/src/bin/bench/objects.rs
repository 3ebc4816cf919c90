//! `holdfast kube` and a drill on a cluster of real Kubernetes objects.
//!
//! `get`, `serve` and the drill read a snapshot and an hour of log from a folder. `deleted` reads a
//! day from an S3 server that is far away; that vault is made as in [`far`]. A wrong answer is an
//! error: objects must equal those of a real API server, and deletions those that were made.

mod activity;
mod templates;
mod upstream;

use crate::Setup;
use crate::cluster::{self, FLAGS};
use crate::far::{self, BUCKET, Window};
use crate::figures::{self, Result, against, mebibytes, median, median_ratio, seconds};
use crate::process::{MemoryPeak, Run, measure, measure_over_time, processor_time_of};
use crate::proxy::{DELAY, Proxy};
use crate::vault::Vault;
use activity::{Activity, QUIET_NAMESPACES};
use holdfast_peers::peer;
use holdfast_tests::console::Console;
use holdfast_tests::contents;
use holdfast_tests::etcd::{Etcd, Options, run};
use holdfast_tests::pki::Pki;
use holdfast_tests::recorder::Recorder;
use holdfast_tests::s3::{self, S3};
use holdfast_vault::log::Bundler;
use serde_json::Value;
use std::collections::BTreeMap;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};
use templates::{APPLICATIONS, Id, Kind, PER_NAMESPACE, PODS, Templates};
use upstream::Upstream;

/// The bounds in seconds for one object, for a namespace, and for the deletions of a day.
const OBJECT: f64 = 1.0;
const NAMESPACE: f64 = 3.0;
const DELETED: f64 = 2.5;
/// The bound in seconds for `top`.
const TOP: f64 = 5.0;
/// The bound in seconds for a page of the console, after the first.
const PAGE: f64 = 1.0;
/// The bound for the first answer of `kube serve`, as a ratio to upstream's programs.
const SERVE: f64 = 0.2;
/// The bound for the memory of each command.
const PEAK_MIB: u64 = 256;
/// The types of an application's objects.
const TYPES: &str = "deployments,replicasets,pods,services,configmaps,secrets,widgets";
const HEADER: [&str; 5] = ["", "time", "seconds or ratio", "CPU time", "peak RssAnon"];
/// The file in the vault's folder with the output of the last command.
const OUTPUT: &str = "kube.log";

type Row = [String; HEADER.len()];

/// One size of cluster.
struct Bench<'a> {
    setup: &'a Setup,
    pki: &'a Pki,
    vault: Vault,
    namespaces: u64,
    runs: usize,
}

/// Measures and prints everything for each number of objects.
pub(crate) async fn compare(
    setup: &Setup,
    counts: &[u64],
    window: Window,
    runs: usize,
) -> Result<()> {
    let pki = Pki::new();
    let templates = Templates::create(&setup.dir, &pki).await?;
    for count in counts {
        let namespaces = (count / PER_NAMESPACE).max(QUIET_NAMESPACES + 1);
        let options = Options { folders: Some(setup.dir.clone()), ..Options::new("3.6") };
        let etcd = Etcd::start_with(options.with_flags(&FLAGS)).await;
        contents::put(&cluster::slow_client(&etcd)?, templates.cluster(namespaces), 64).await?;
        let vault = Vault::of(setup, "objects", &etcd.endpoint(), "1d")?;
        let bench = Bench { setup, pki: &pki, vault, namespaces, runs };
        bench.day(etcd, &templates, window).await?;
        bench.vault.remove()?;
    }
    Ok(())
}

impl Bench<'_> {
    /// Measures after the first hour and after the last.
    async fn day(&self, mut etcd: Etcd, templates: &Templates, window: Window) -> Result<()> {
        let (vault, client) = (&self.vault, cluster::slow_client(&etcd)?);
        vault.backup()?;
        let (folder, keys) = (vault.path("store"), vault.path("keys.yaml"));
        let length = Duration::from_secs(3600 * window.hours.max(24));
        let mut recorder = Recorder::begin(&folder, &keys, client.clone(), length).await;
        recorder.bundler = Some(Bundler::default());
        let mut activity = Activity::new(templates, client.clone(), recorder, self.namespaces);
        activity.delete_namespace().await?;
        for hour in 1..=window.hours {
            if hour > 1 {
                activity.recorder.compact().await;
                vault.backup()?;
                vault.pack()?;
            }
            activity.write(window.objects_per_hour).await?;
            if hour == 1 {
                cluster::save(&etcd, &vault.path("plain.db"));
                let stored = contents::read(&client).await?.records.into_keys();
                let objects = stored.filter(|key| is_object(key)).count();
                let mut rows =
                    [self.read().await?, self.pages().await?, self.drill(objects)?].concat();
                rows.push(self.top(objects)?);
                let title = format!(
                    "{} objects: a snapshot file of {}; with 1 h of log, a vault of {}",
                    self.namespaces * PER_NAMESPACE,
                    mebibytes(vault.path("plain.db").metadata()?.len()),
                    mebibytes(vault.stored()?.bytes)
                );
                figures::print(&title, HEADER, &rows);
            }
            if hour == window.hours.div_ceil(2) {
                activity.delete_deployment().await?;
            }
        }
        activity.delete_secret().await?;
        etcd.kill().await;
        activity.recorder.write_status().await;
        self.deleted(&activity, window).await
    }

    /// `get` and `serve`, in turns with upstream's programs.
    async fn read(&self) -> Result<Vec<Row>> {
        let id =
            Id::of(Kind::Deployment, self.namespaces.midpoint(QUIET_NAMESPACES) * APPLICATIONS);
        let (namespace, name) = (id.namespace(), format!("deployment/{}", id.name()));
        let questions = [name.as_str(), TYPES, "pods"];
        let questions = questions.map(|what| ["get", what, "-n", &namespace, "-o", "json"]);
        let (mut expected, mut runs) = (Vec::new(), <[Vec<Run>; 5]>::default());
        // The first round fills the page cache and is not measured.
        for round in 0..=self.runs {
            run(&mut Command::new("sync"));
            let plain = self.vault.path("plain.db");
            let mut upstream = Upstream::start(self.setup, self.pki, &plain, &questions[2]).await?;
            for question in questions.iter().filter(|_| round == 0) {
                expected.push(objects_in(upstream.answer(question)?));
            }
            runs[3].extend((round > 0).then_some(upstream.run));
            upstream.remove().await?;
            for (at, count) in [1, PER_NAMESPACE, APPLICATIONS * PODS].into_iter().enumerate() {
                let mut command = self.command(&["kube"]);
                if at == 2 {
                    command.args(["serve", "--"]).arg(peer("kubectl"));
                    command.env("HOME", self.vault.path("home"));
                }
                run(&mut Command::new("sync"));
                let started = SystemTime::now();
                let mut run = measure(command.args(questions[at]), &self.vault.path(OUTPUT))?;
                if at == 2 {
                    // Upstream's time also ends with the answer, while its servers still run.
                    runs[4].extend((round > 0).then_some(run));
                    run.took =
                        self.vault.path(OUTPUT).metadata()?.modified()?.duration_since(started)?;
                }
                let found = objects_in(self.output()?);
                if found != expected[at] || found.len() as u64 != count {
                    let (found, due) = (found.len(), expected[at].len());
                    let problem = format!("its {found} objects are not the API server's {due}");
                    return Err(format!("{command:?}: {problem}, or not {count}").into());
                }
                runs[at].extend((round > 0).then_some(run));
            }
        }
        let [object, namespace, serve, theirs, ended] = &runs;
        let ratio = against(median_ratio(&times(serve), &times(theirs)), Some(SERVE));
        Ok(vec![
            bounded("kube get, one object", object, within(object, OBJECT)),
            bounded("kube get, a namespace", namespace, within(namespace, NAMESPACE)),
            bounded("kube serve, first answer", serve, ratio),
            row("kube serve, until it has ended", ended),
            row("etcdutl, etcd and kube-apiserver", theirs),
        ])
    }

    /// Pages of the console. Each run has a new process, so no page is asked for twice.
    async fn pages(&self) -> Result<Vec<Row>> {
        let id =
            Id::of(Kind::Deployment, self.namespaces.midpoint(QUIET_NAMESPACES) * APPLICATIONS);
        let (namespace, name) = (id.namespace(), id.name());
        let key = format!("/registry/deployments/{namespace}/{name}");
        let pages = [
            ("the first page", "browse".to_owned(), "▸"),
            ("a namespace", format!("browse?ns={namespace}"), &name),
            ("an object and its history", format!("browse?key={key}"), "replicas"),
            ("a search", format!("browse?q={namespace}+{name}"), &key),
            ("raw keys", "browse?raw=1&prefix=/registry/pods/".to_owned(), "▸"),
            ("another moment", format!("browse?at=latest&ns={namespace}"), &name),
            ("a diff of two moments", "browse?from=latest&changed=1".to_owned(), "▸"),
            ("deletions", "deletions".to_owned(), "undelete"),
            ("timeline", "timeline".to_owned(), "holdfast recover"),
        ];
        let mut runs = vec![Vec::new(); pages.len()];
        for _ in 0..self.runs {
            let console = Console::logged_in(self.command(&["console"])).await;
            let (cluster, peak) =
                (console.first_cluster().await, MemoryPeak::watch(console.process()));
            for ((_, path, expected), runs) in pages.iter().zip(&mut runs) {
                let (began, before) = (Instant::now(), processor_time_of(console.process())?);
                let (_, page) = console.get(&format!("{cluster}{path}")).await;
                let run = peak.run(began)?;
                runs.push(Run { processor: run.processor.saturating_sub(before), ..run });
                if !page.contains(expected) {
                    return Err(format!("the page {path} lacks {expected}: {page}").into());
                }
            }
        }
        let rows = pages.iter().zip(&runs).enumerate().map(|(at, ((name, ..), runs))| {
            let time = against(median(&times(runs)).as_secs_f64(), (at > 0).then_some(PAGE));
            bounded(&format!("console, {name}"), runs, time)
        });
        Ok(rows.collect())
    }

    /// A drill, and its step that decodes the objects.
    fn drill(&self, objects: usize) -> Result<Vec<Row>> {
        let (mut drills, mut steps) = (Vec::new(), Vec::new());
        for _ in 0..self.runs {
            let mut command = self.command(&["drill", "--no-record", "-o", "json", "--directory"]);
            run(&mut Command::new("sync"));
            let (drill, samples) =
                measure_over_time(command.arg(&self.setup.dir), &self.vault.path(OUTPUT))?;
            let report = self.output()?;
            let kinds = report["kubernetes"]["kinds"].as_object().into_iter().flatten();
            let decoded: u64 = kinds.filter_map(|(_, count)| count.as_u64()).sum();
            if report["level"] != "L7" || decoded != objects as u64 {
                return Err(format!("the drill has not proven {objects} objects: {report}").into());
            }
            let (from_ms, to_ms) = period(&report, "decode objects").ok_or("no such step")?;
            drills.push(drill);
            steps.push(samples.between(from_ms, to_ms));
        }
        Ok(vec![row("drill, without its server", &drills), row("its step decode objects", &steps)])
    }

    /// `top` with the whole hour of the log.
    fn top(&self, objects: usize) -> Result<Row> {
        let mut runs = Vec::new();
        for _ in 0..self.runs {
            let mut command = self.command(&["top", "--since", "2d", "-o", "json"]);
            runs.push(measure(&mut command, &self.vault.path(OUTPUT))?);
            let report = self.output()?;
            if report["keys"].as_u64() < Some(objects as u64) || report["busiest_keys"][0].is_null()
            {
                return Err(format!("top has not counted {objects} objects: {report}").into());
            }
        }
        Ok(bounded("top", &runs, within(&runs, TOP)))
    }

    /// `deleted` from the store that is far away.
    async fn deleted(&self, activity: &Activity<'_>, window: Window) -> Result<()> {
        let s3 = S3::start(s3::Kind::Minio, &[BUCKET]).await;
        far::upload("vault", &self.vault, &s3, &mut BTreeMap::new()).await?;
        let (proxy, mut runs, mut requests) = (Proxy::start(&s3.endpoint())?, Vec::new(), 0);
        for _ in 0..self.runs {
            let arguments = ["kube", "deleted", "--since", "1d", "--all", "-o", "json"];
            let mut command = far::command(&self.vault, (&s3, &proxy), &arguments);
            run(&mut Command::new("sync"));
            runs.push(measure(&mut command, &self.vault.path(OUTPUT))?);
            requests = proxy.take_requests().len();
            activity.check(&self.output()?)?;
        }
        let title = format!(
            "{} objects: {} h of log ({} objects, {} deletions) in MinIO, {DELAY:?} away",
            self.namespaces * PER_NAMESPACE,
            window.hours,
            activity.objects,
            activity.deletions.len()
        );
        let name = format!("kube deleted, {requests} requests");
        figures::print(&title, HEADER, &[bounded(&name, &runs, within(&runs, DELETED))]);
        Ok(())
    }

    /// The holdfast binary on the vault in the folder.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.vault.command(arguments);
        command.env("HOLDFAST_CONFIG", "agent.yaml").env("HOLDFAST_LOG", "warn");
        command
    }

    /// The JSON among the messages of the last command.
    fn output(&self) -> Result<Value> {
        let text = std::fs::read_to_string(self.vault.path(OUTPUT))?;
        let json = text.split_inclusive('\n').skip_while(|line| !line.starts_with(['{', '[']));
        let json = String::from_iter(json);
        let first = serde_json::Deserializer::from_str(&json).into_iter().next();
        Ok(first.ok_or_else(|| format!("the command has printed no JSON: {text}"))??)
    }
}

/// The API server keeps a few notes of its own beside the objects.
fn is_object(key: &[u8]) -> bool {
    key.starts_with(b"/registry/") && !key.starts_with(b"/registry/ranges/")
}

/// When a step of a drill began and ended, in milliseconds since 1970. Steps follow each other.
fn period(report: &Value, name: &str) -> Option<(i64, i64)> {
    let mut began = report["started_ms"].as_i64()?;
    for step in report["steps"].as_array()? {
        let ended = began + step["milliseconds"].as_i64()?;
        if step["name"] == name {
            return Some((began, ended));
        }
        began = ended;
    }
    None
}

/// The items of a list, or the one object.
fn objects_in(mut answer: Value) -> Vec<Value> {
    match answer.get_mut("items").map(Value::take) {
        Some(Value::Array(items)) => items,
        _ => vec![answer],
    }
}

fn times(runs: &[Run]) -> Vec<Duration> {
    runs.iter().map(|run| run.took).collect()
}

fn peak(runs: &[Run]) -> u64 {
    runs.iter().map(|run| run.peak_anonymous).max().unwrap_or(0)
}

fn within(runs: &[Run], seconds: f64) -> String {
    against(median(&times(runs)).as_secs_f64(), Some(seconds))
}

fn row(name: &str, runs: &[Run]) -> Row {
    let processor = median(&Vec::from_iter(runs.iter().map(|run| run.processor)));
    let (time, memory) = (seconds(median(&times(runs))), mebibytes(peak(runs)));
    [name.to_owned(), time, String::new(), seconds(processor), memory]
}

/// A row with the comparison of its time, and with the bound for memory.
fn bounded(name: &str, runs: &[Run], comparison: String) -> Row {
    let [name, time, _, processor, memory] = row(name, runs);
    let above = if peak(runs) <= PEAK_MIB << 20 { "" } else { " ABOVE" };
    [name, time, comparison, processor, memory + above]
}

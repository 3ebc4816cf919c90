//! Metrics of the process: `process_*` and `os_fd_*` from /proc, and `go_*` names.
//!
//! Dashboards and upstream's tests expect `go_*`. Values with an equivalent here are reported:
//! threads, memory, and tasks as goroutines. Values that only a Go runtime has are 0, and their
//! help says so.

use super::Metrics;
use prometheus::proto::{LabelPair, Metric, MetricFamily, MetricType};
use std::fs;

/// Clock ticks per second in /proc; always 100 for user programs on Linux.
const TICKS: f64 = 100.0;
/// Metrics that only a Go runtime has; always 0.
const GO_RUNTIME_ONLY: [(&str, MetricType); 20] = [
    ("go_gc_gogc_percent", MetricType::GAUGE),
    ("go_gc_gomemlimit_bytes", MetricType::GAUGE),
    ("go_memstats_alloc_bytes_total", MetricType::COUNTER),
    ("go_memstats_buck_hash_sys_bytes", MetricType::GAUGE),
    ("go_memstats_frees_total", MetricType::COUNTER),
    ("go_memstats_gc_sys_bytes", MetricType::GAUGE),
    ("go_memstats_heap_idle_bytes", MetricType::GAUGE),
    ("go_memstats_heap_objects", MetricType::GAUGE),
    ("go_memstats_heap_released_bytes", MetricType::GAUGE),
    ("go_memstats_heap_sys_bytes", MetricType::GAUGE),
    ("go_memstats_last_gc_time_seconds", MetricType::GAUGE),
    ("go_memstats_mallocs_total", MetricType::COUNTER),
    ("go_memstats_mcache_inuse_bytes", MetricType::GAUGE),
    ("go_memstats_mcache_sys_bytes", MetricType::GAUGE),
    ("go_memstats_mspan_inuse_bytes", MetricType::GAUGE),
    ("go_memstats_mspan_sys_bytes", MetricType::GAUGE),
    ("go_memstats_next_gc_bytes", MetricType::GAUGE),
    ("go_memstats_other_sys_bytes", MetricType::GAUGE),
    ("go_memstats_stack_inuse_bytes", MetricType::GAUGE),
    ("go_memstats_stack_sys_bytes", MetricType::GAUGE),
];

/// Numbers from the tokio runtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Runtime {
    /// Number of live tasks.
    pub tasks: usize,
    /// Number of worker threads.
    pub workers: usize,
}

impl Metrics {
    /// Adds the process's metrics to the page; `runtime` is called each time.
    pub(crate) fn watch_process(&self, runtime: impl Fn() -> Runtime + Send + Sync + 'static) {
        self.refresh(Box::new(move |page| {
            write_process(page);
            write_runtime(page, runtime());
        }));
    }
}

#[expect(clippy::cast_precision_loss, reason = "Prometheus values are floats")]
fn write_process(page: &mut Vec<MetricFamily>) {
    let mut gauge = |name, help: &str, value: f64| {
        page.push(family(name, MetricType::GAUGE, help, value));
    };
    let limits = fs::read_to_string("/proc/self/limits").unwrap_or_default();
    let limit = |name: &str| {
        let line = limits.lines().find_map(|line| line.strip_prefix(name));
        line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok())
            .unwrap_or(u64::MAX as f64)
    };
    let open = fs::read_dir("/proc/self/fd").map_or(0, Iterator::count) as f64;
    gauge("os_fd_limit", "Maximum number of open files.", limit("Max open files"));
    gauge("os_fd_used", "Number of open files.", open);
    gauge("process_max_fds", "Maximum number of open files.", limit("Max open files"));
    gauge("process_open_fds", "Number of open files.", open);
    let most = limit("Max address space");
    gauge("process_virtual_memory_max_bytes", "Maximum size of virtual memory in bytes.", most);
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The program's name may contain spaces, so the fields are counted after its closing bracket.
    let fields: Vec<f64> = stat
        .rsplit_once(") ")
        .map(|(_, rest)| rest.split(' ').map(|field| field.parse().unwrap_or(0.0)).collect())
        .unwrap_or_default();
    let field = |index: usize| fields.get(index - 3).copied().unwrap_or(0.0);
    gauge("process_virtual_memory_bytes", "Virtual memory in bytes.", field(23));
    let page_bytes = rustix::param::page_size() as f64;
    gauge("process_resident_memory_bytes", "Resident memory in bytes.", field(24) * page_bytes);
    let boot = fs::read_to_string("/proc/stat").unwrap_or_default();
    let boot = boot.lines().find_map(|line| line.strip_prefix("btime "));
    let boot: f64 = boot.and_then(|text| text.trim().parse().ok()).unwrap_or(0.0);
    gauge(
        "process_start_time_seconds",
        "Start time of the process as Unix time in seconds.",
        boot + field(22) / TICKS,
    );
    let cpu = (field(14) + field(15)) / TICKS;
    let mut counter = |name, help: &str, value: f64| {
        page.push(family(name, MetricType::COUNTER, help, value));
    };
    counter("process_cpu_seconds_total", "CPU time in seconds.", cpu);
    let (received, sent) = network();
    counter("process_network_receive_bytes_total", "Bytes received over the network.", received);
    counter("process_network_transmit_bytes_total", "Bytes sent over the network.", sent);
}

/// Bytes received and sent in the process's network namespace.
fn network() -> (f64, f64) {
    let text = fs::read_to_string("/proc/self/net/netstat").unwrap_or_default();
    let mut lines = text.lines().filter_map(|line| line.strip_prefix("IpExt: "));
    let (Some(names), Some(values)) = (lines.next(), lines.next()) else { return (0.0, 0.0) };
    let of = |name: &str| {
        let index = names.split(' ').position(|found| found == name)?;
        values.split(' ').nth(index)?.parse().ok()
    };
    (of("InOctets").unwrap_or(0.0), of("OutOctets").unwrap_or(0.0))
}

#[expect(clippy::cast_precision_loss, reason = "Prometheus values are floats")]
fn write_runtime(page: &mut Vec<MetricFamily>, runtime: Runtime) {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let of = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok()).unwrap_or(0.0)
    };
    let anonymous = of("RssAnon") * 1024.0;
    for (name, help, value) in [
        ("go_goroutines", "Number of async tasks; there is no Go runtime.", runtime.tasks as f64),
        ("go_threads", "Number of threads.", of("Threads")),
        (
            "go_sched_gomaxprocs_threads",
            "Number of threads that run async tasks.",
            runtime.workers as f64,
        ),
        ("go_memstats_alloc_bytes", "Anonymous resident memory in bytes.", anonymous),
        ("go_memstats_heap_alloc_bytes", "Anonymous resident memory in bytes.", anonymous),
        ("go_memstats_heap_inuse_bytes", "Anonymous resident memory in bytes.", anonymous),
        ("go_memstats_sys_bytes", "Data segments of the process in bytes.", of("VmData") * 1024.0),
    ] {
        page.push(family(name, MetricType::GAUGE, help, value));
    }
    for (name, kind) in GO_RUNTIME_ONLY {
        page.push(family(name, kind, "Always 0: there is no Go runtime.", 0.0));
    }
    let help = "Always 0: there is no garbage collector.";
    page.push(family("go_gc_duration_seconds", MetricType::SUMMARY, help, 0.0));
    let help = "Go version; none, this server is written in Rust.";
    let (mut info, mut version) =
        (family("go_info", MetricType::GAUGE, help, 1.0), LabelPair::default());
    version.set_name("version".to_owned());
    version.set_value(crate::version::RUNTIME.to_owned());
    info.mut_metric()[0].set_label(vec![version]);
    page.push(info);
}

/// A family with one sample. A summary stays empty.
fn family(name: &str, kind: MetricType, help: &str, value: f64) -> MetricFamily {
    let (mut family, mut sample) = (MetricFamily::default(), Metric::default());
    let (mut gauge, mut counter) = (sample.get_gauge().clone(), sample.get_counter().clone());
    gauge.set_value(value);
    counter.set_value(value);
    sample.set_gauge(gauge);
    sample.set_counter(counter);
    family.set_name(name.to_owned());
    family.set_help(help.to_owned());
    family.set_field_type(kind);
    family.set_metric(vec![sample]);
    family
}

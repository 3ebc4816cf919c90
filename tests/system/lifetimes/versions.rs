//! Runs upstream's etcdctl of three versions against the bundled server and against upstream, and
//! compares the output of the usual commands.

use holdfast_peers::peer;
use holdfast_tests::etcd::{BUNDLED, Etcd};
use std::io::Write;
use std::process::{Command, Stdio};

/// A member, and values in the tool's output that only this member has.
struct Side {
    etcd: Etcd,
    tool: std::path::PathBuf,
    /// Names for these values: ids, ports, the lease.
    names: Vec<(String, String)>,
    lease: String,
}

impl Side {
    async fn new(server: &str, tool: &str) -> Side {
        let etcd = Etcd::start(server).await;
        let tool = peer(&format!("etcdctl-{tool}"));
        let mut side = Side { etcd, tool, names: Vec::new(), lease: String::new() };
        let (_, list) = side.run("member list -w json", "");
        for (mark, name) in [("\"cluster_id\":", "CLUSTER"), ("\"ID\":", "MEMBER")] {
            let at = list.find(mark).unwrap() + mark.len();
            let id: u64 = list[at..].split([',', '}']).next().unwrap().parse().unwrap();
            side.names.push((id.to_string(), name.to_owned()));
            side.names.push((format!("{id:x}"), name.to_owned()));
        }
        for url in list.split('"').filter(|part| part.starts_with("http://")) {
            side.names.push((url.to_owned(), "URL".to_owned()));
        }
        side
    }

    fn own(&self, name: &str) -> &str {
        let (own, _) = self.names.iter().find(|(_, stands)| stands == name).unwrap();
        own
    }

    /// Runs a command. Returns its exit code, and its standard output and standard error.
    fn run(&mut self, line: &str, input: &str) -> (Option<i32>, String) {
        let mut command = Command::new(&self.tool);
        command.arg("--endpoints").arg(self.etcd.endpoint());
        for word in line.split(' ') {
            command.arg(match word {
                "LEASE" => self.lease.clone(),
                "MEMBER" => format!("{:x}", self.own("MEMBER").parse::<u64>().unwrap()),
                word => word.to_owned(),
            });
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.spawn().unwrap();
        process.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = process.wait_with_output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if let Some(id) = text.strip_prefix("lease ").filter(|_| line.starts_with("lease grant")) {
            id.split(' ').next().unwrap().clone_into(&mut self.lease);
            let decimal = i64::from_str_radix(&self.lease, 16).unwrap().to_string();
            self.names.push((self.lease.clone(), "LEASE".to_owned()));
            self.names.push((decimal, "LEASE".to_owned()));
        }
        let differences = String::from_utf8_lossy(&output.stderr).into_owned();
        let differences = differences.lines().filter(|line| !line.starts_with('{'));
        let all: Vec<&str> = text.lines().chain(differences).collect();
        (output.status.code(), all.join("\n"))
    }

    /// The same, with names instead of the member's own values, and without times.
    fn named(&mut self, line: &str, input: &str) -> (Option<i32>, String) {
        let (code, mut text) = self.run(line, input);
        for (own, name) in &self.names {
            text = text.replace(own, name);
        }
        let timeless = text.lines().map(|line| {
            let cut = line.find("took ").or_else(|| line.find("remaining(")).unwrap_or(line.len());
            without_widths(&line[..cut])
        });
        (code, timeless.collect::<Vec<_>>().join("\n"))
    }
}

/// A line without the parts that depend on the length of an id: repeated blanks, and lines of a
/// table.
fn without_widths(line: &str) -> String {
    let mut out = String::new();
    for letter in line.trim_end().chars() {
        if !(matches!(letter, ' ' | '-' | '─') && out.ends_with(letter)) {
            out.push(letter);
        }
    }
    out
}

/// Few ids have fewer than sixteen digits. etcdctl 3.7 draws the lines of its tables with another
/// character.
#[test]
fn short_ids_do_not_affect_the_comparison() {
    let table = |id: &str, rule: &str| {
        let rules = rule.repeat(id.len() + 2);
        format!("┌{rules}┐\n│ {id:^20} │\n").replace(id, "MEMBER")
    };
    let squeeze = |table: &str| table.lines().map(without_widths).collect::<Vec<_>>();
    for rule in ["-", "─"] {
        let (long, short) = (table("8e9e05c52164694d", rule), table("91bc3c398fb3c14", rule));
        assert_ne!(long, short);
        assert_eq!(squeeze(&long), squeeze(&short));
    }
}

async fn compare(tool: &str) {
    let (mut theirs, mut ours) = tokio::join!(Side::new("3.6", tool), Side::new(BUNDLED, tool));
    let mut differences = Vec::new();
    let table = include_str!("verbs.txt");
    for line in table.lines() {
        let (line, input) = line.split_once(" <<< ").unwrap_or((line, ""));
        let input = input.replace("\\n", "\n");
        let (want, got) = std::thread::scope(|scope| {
            let theirs = scope.spawn(|| theirs.named(line, &input));
            let got = ours.named(line, &input);
            (theirs.join().unwrap(), got)
        });
        if want != got {
            differences.push(format!("{line}\n  upstream's {want:?}\n  ours       {got:?}"));
        }
    }
    assert!(table.lines().count() > 60, "the list of commands is complete");
    assert!(differences.is_empty(), "etcdctl {tool}:\n{}", differences.join("\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn etcdctl_output_matches_upstream_for_three_versions() {
    for tool in holdfast_peers::VERSIONS {
        compare(tool).await;
    }
}

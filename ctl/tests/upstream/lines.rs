//! Runs lists of etcdctl commands, upstream's tool on one member and ours on another, so that both
//! stores stay equal.

use crate::member::Member;
use crate::tools::{Output, Tool, ours, theirs, words};

/// A tool with its member, and the ids and ports in its output that differ from the other member's.
struct TestedTool {
    member: Member,
    version: Option<&'static str>,
    /// Ids, ports and leases with the names that replace them.
    names: Vec<(String, String)>,
    lease: String,
    /// The member added last.
    added: String,
}

impl TestedTool {
    /// A member whose ids have all sixteen digits, since their length changes the width of tables.
    fn new(server: &str, version: Option<&'static str>) -> TestedTool {
        for _ in 0..8 {
            let side = TestedTool::with(Member::start(server), version);
            if side.names.iter().all(|(own, name)| !name.starts_with('X') || own.len() == 16) {
                return side;
            }
        }
        panic!("eight members in a row have short ids");
    }

    fn with(member: Member, version: Option<&'static str>) -> TestedTool {
        let (names, lease, added) = (Vec::new(), "0".to_owned(), "0".to_owned());
        let mut side = TestedTool { member, version, names, lease, added };
        let list = side.run("member list -w json", "").good();
        let number = |name: &str| {
            let at = list.find(name).unwrap() + name.len();
            list[at..].chars().take_while(char::is_ascii_digit).collect::<String>()
        };
        for (name, id) in [("CLUSTER", number("\"cluster_id\":")), ("MEMBER", number("\"ID\":"))] {
            let hex = format!("{:x}", id.parse::<u64>().unwrap());
            side.names.push((id, name.to_owned()));
            side.names.push((hex, format!("{name:X>16}")));
        }
        for (name, port) in [("11111", side.member.client_port), ("22222", side.member.peer_port)] {
            side.names.push((format!(":{port}"), format!(":{name}")));
        }
        side
    }

    /// Runs a line; `LEASE` in it is the lease granted last, `MEMBER_ID` the member, `ADDED` the
    /// one added last.
    fn run(&mut self, line: &str, input: &str) -> Output {
        let member_id = self.names.get(3).map_or("", |(hex, _)| hex).to_owned();
        let line = line.replace("LEASE", &self.lease).replace("MEMBER_ID", &member_id);
        let line = line.replace("ADDED", &self.added);
        let endpoint = self.member.endpoint();
        let mut all = vec!["--endpoints".to_owned(), endpoint];
        if line.contains("--endpoints") {
            all.clear();
        }
        all.extend(words(&line));
        let output = match self.version {
            None => ours(Tool::Ctl, &all, input.as_bytes(), &[]),
            Some(version) => theirs(Tool::Ctl, version, &all, input.as_bytes(), &[]),
        };
        if line.contains("lease grant") && output.code == 0 {
            self.note_lease(&output.text());
        }
        if let Some((id, _)) = output.text().split_once(" added") {
            let id = id.trim_start_matches("Member").trim();
            let number = u64::from_str_radix(id, 16).unwrap();
            self.added = id.to_owned();
            self.names.push((format!("{number:16x}"), "A".repeat(16)));
            self.names.push((number.to_string(), "ADDED".to_owned()));
        }
        output
    }

    fn note_lease(&mut self, output: &str) {
        let after = |mark: &str| {
            let at = output.find(mark)? + mark.len();
            Some(output[at..].chars().take_while(char::is_ascii_alphanumeric).collect::<String>())
        };
        let id = match (after("lease "), after("\"ID\":"), after("\"ID\" : ")) {
            (Some(hex), ..) => i64::from_str_radix(&hex, 16).unwrap(),
            (_, Some(decimal), _) | (_, _, Some(decimal)) => decimal.parse().unwrap(),
            _ => return,
        };
        self.lease = format!("{id:x}");
        self.names.push((format!("{id:016x}"), "L".repeat(16)));
        self.names.push((id.to_string(), "LEASE".to_owned()));
    }

    /// The output with names in the place of ids, ports and leases.
    fn named(&self, output: &Output) -> (i32, Vec<u8>, Vec<String>) {
        let mut out = output.text();
        let mut errors = output.errors().join("\n");
        for (own, name) in &self.names {
            out = out.replace(own, name);
            errors = errors.replace(own, name);
        }
        if self.added != "0" && (out.contains("ADDED") || out.contains("ETCD_NAME")) {
            // Members are sorted by their ids, which are computed from the time.
            let mut parts: Vec<&str> = out.split(['{', '}', ',', '"', '\n']).collect();
            parts.sort_unstable();
            out = parts.join("|");
        }
        if out.starts_with("NAME:\n") {
            // The text of help pages is our own.
            out.truncate(5);
        }
        (output.code, without_times(&out).into_bytes(), vec![errors])
    }
}

/// Removes durations and the remaining seconds of leases, which may change between the two tools'
/// requests.
fn without_times(text: &str) -> String {
    let text = ["remaining(", "\"ttl\":"]
        .iter()
        .fold(text.to_owned(), |text, mark| without_numbers_behind(&text, mark));
    let mut out = String::new();
    for line in text.split_inclusive('\n') {
        let cut = ["took = ", "took ", "\"Took\" : ", "\"took\":\""]
            .iter()
            .find_map(|mark| line.find(mark).map(|at| at + mark.len()));
        match cut {
            Some(at) => {
                let rest = line[at..].find(['"', '\n']).map_or("", |end| &line[at + end..]);
                out.push_str(&line[..at]);
                out.push_str(rest);
            }
            None => out.push_str(line),
        }
    }
    out
}

/// Removes the number behind each mark, unless it is negative.
fn without_numbers_behind(text: &str, mark: &str) -> String {
    let mut pieces = text.split(mark);
    let mut out = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        out.push_str(mark);
        out.push_str(piece.trim_start_matches(|letter: char| letter.is_ascii_digit()));
    }
    out
}

#[test]
fn the_remaining_seconds_of_leases_are_not_compared() {
    for (one, other) in [
        ("TTL(300s), remaining(299s), keys", "TTL(300s), remaining(298s), keys"),
        ("{\"ttl\":100,\"granted-ttl\":100}", "{\"ttl\":99,\"granted-ttl\":100}"),
    ] {
        assert_eq!(without_times(one), without_times(other));
    }
    for (one, other) in [
        ("TTL(300s), remaining(299s)", "TTL(301s), remaining(299s)"),
        ("{\"ttl\":100,\"granted-ttl\":100}", "{\"ttl\":100,\"granted-ttl\":99}"),
        ("{\"ttl\":1}", "{\"ttl\":-1}"),
    ] {
        assert_ne!(without_times(one), without_times(other));
    }
}

/// Runs every line with both tools, and fails with all lines whose output differs.
fn compare(server: &str, table: &str) {
    let (mut upstream, mut own) =
        (TestedTool::new(server, Some("3.6")), TestedTool::new(server, None));
    let mut complaints = Vec::new();
    let mut count = 0;
    for line in table.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (line, input) = line.split_once(" <<< ").unwrap_or((line, ""));
        let input = input.replace("\\n", "\n");
        let (their_output, our_output) = (upstream.run(line, &input), own.run(line, &input));
        let (want, got) = (upstream.named(&their_output), own.named(&our_output));
        count += 1;
        if want != got {
            let show = |(code, out, errors): &(i32, Vec<u8>, Vec<String>)| {
                format!("{code} {:?} {errors:?}", String::from_utf8_lossy(out))
            };
            complaints.push(format!("{line}\n  theirs {}\n  ours   {}", show(&want), show(&got)));
        }
    }
    assert!(count > 10, "the table is read");
    let differ = complaints.len();
    assert!(complaints.is_empty(), "{differ} of {count} lines:\n{}", complaints.join("\n"));
}

#[test]
#[ignore = "needs upstream's etcd"]
fn keys_and_transactions_match_upstream() {
    compare("3.6", include_str!("keys.txt"));
}

/// Leases with a time to live of a second come last in the table. On a busy machine they may expire
/// before the next line runs.
#[test]
#[ignore = "needs upstream's etcd"]
fn leases_and_members_match_upstream() {
    compare("3.6", include_str!("cluster.txt"));
}

#[test]
#[ignore = "needs upstream's etcd"]
fn users_and_roles_match_upstream() {
    compare("3.6", include_str!("accounts.txt"));
}

#[test]
#[ignore = "needs upstream's etcd"]
fn invalid_arguments_are_refused_like_upstream() {
    compare("3.6", include_str!("arguments.txt"));
}

#[test]
#[ignore = "needs upstream's etcd"]
fn servers_of_other_versions_are_supported() {
    for server in ["3.5", "3.7"] {
        compare(server, include_str!("versions.txt"));
    }
}

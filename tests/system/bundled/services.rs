//! Compares locks, elections, member changes and downgrades with upstream. The calls use the JSON
//! gateway, and the answers must be equal except for ids.

use std::time::Duration;

use holdfast_tests::etcd::{BUNDLED, Etcd, Options};
use holdfast_tests::{contents, objects::object};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

/// Long, because the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(90);
const PAUSE: Duration = Duration::from_millis(50);

pub async fn begin(etcd: &Etcd, path: &str, body: &Value) -> TcpStream {
    begin_with(etcd, path, body, "").await
}

/// `header`: an additional header line, with its line end.
pub async fn begin_with(etcd: &Etcd, path: &str, body: &Value, header: &str) -> TcpStream {
    let endpoint = etcd.endpoint();
    let address = endpoint.trim_start_matches("http://").to_owned();
    let mut stream = TcpStream::connect(&address).await.unwrap();
    let body = body.to_string();
    let request = format!(
        "POST /v3/{path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{header}\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

pub async fn finish(mut stream: TcpStream) -> (u16, Value) {
    let mut text = String::new();
    let read = tokio::time::timeout(TIMEOUT, stream.read_to_string(&mut text)).await;
    read.expect("an answer in time").unwrap();
    let status = text.split(' ').nth(1).unwrap().parse().unwrap();
    let (first, last) = (text.find('{').unwrap(), text.rfind('}').unwrap());
    let mut answer: Value = serde_json::from_str(&text[first..=last]).unwrap();
    if let Some(header) = answer.get_mut("header").and_then(Value::as_object_mut) {
        for id in ["cluster_id", "member_id"] {
            header.remove(id);
        }
    }
    // These fields repeat the error in an older form.
    answer.as_object_mut().unwrap().remove("error");
    answer.as_object_mut().unwrap().remove("details");
    (status, answer)
}

pub async fn post(etcd: &Etcd, path: &str, body: Value) -> (u16, Value) {
    finish(begin(etcd, path, &body).await).await
}

/// A page of the server, with its HTTP header.
pub async fn page(etcd: &Etcd, path: &str) -> String {
    page_at(etcd.endpoint().trim_start_matches("http://"), path).await
}

/// The same at any address.
pub async fn page_at(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET /{path} HTTP/1.0\r\nHost: {address}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    text
}

async fn keys(etcd: &Etcd) -> u64 {
    let all = json!({ "key": "AA==", "range_end": "AA==", "count_only": true });
    let (_, answer) = post(etcd, "kv/range", all).await;
    answer["count"].as_str().map_or(0, |count| count.parse().unwrap())
}

pub async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds().await {
        assert!(Instant::now() < deadline, "never: {what}");
        sleep(PAUSE).await;
    }
}

/// "name", "a" and "b" in base64.
const NAME: &str = "bmFtZQ==";
const A: &str = "YQ==";
const B: &str = "Yg==";

async fn locks(etcd: &Etcd) -> Vec<(u16, Value)> {
    let mut answers = Vec::new();
    for id in [7, 8, 9] {
        post(etcd, "lease/grant", json!({ "ID": id, "TTL": 600 })).await;
    }
    answers.push(post(etcd, "lock/lock", json!({ "name": NAME, "lease": 7 })).await);
    answers.push(post(etcd, "lock/lock", json!({ "name": NAME, "lease": 7 })).await);
    let key = answers[0].1["key"].clone();
    let second = begin(etcd, "lock/lock", &json!({ "name": NAME, "lease": 8 })).await;
    until("the second waits", async || keys(etcd).await == 2).await;
    let third = begin(etcd, "lock/lock", &json!({ "name": NAME, "lease": 9 })).await;
    until("the third waits", async || keys(etcd).await == 3).await;
    drop(third);
    until("the closed call ends", async || keys(etcd).await == 2).await;
    answers.push(post(etcd, "lock/unlock", json!({ "key": key })).await);
    answers.push(finish(second).await);
    answers.push((0, json!(keys(etcd).await)));
    answers
}

async fn elections(etcd: &Etcd) -> Vec<(u16, Value)> {
    let mut answers = Vec::new();
    answers.push(post(etcd, "election/leader", json!({ "name": B })).await);
    answers.push(post(etcd, "election/resign", json!({})).await);
    answers.push(post(etcd, "election/proclaim", json!({ "value": A })).await);
    let campaign = |lease| json!({ "name": B, "lease": lease, "value": A });
    answers.push(post(etcd, "election/campaign", campaign(7)).await);
    let leader = answers[3].1["leader"].clone();
    let second = begin(etcd, "election/campaign", &campaign(8)).await;
    until("the second waits", async || keys(etcd).await == 3).await;
    answers.push(post(etcd, "election/proclaim", json!({ "leader": leader, "value": B })).await);
    answers.push(post(etcd, "election/leader", json!({ "name": B })).await);
    let again = json!({ "name": B, "lease": 7, "value": A });
    answers.push(post(etcd, "election/campaign", again).await);
    answers.push(post(etcd, "election/resign", json!({ "leader": leader })).await);
    answers.push(finish(second).await);
    answers.push(post(etcd, "election/proclaim", json!({ "leader": leader, "value": B })).await);
    answers.push(post(etcd, "election/leader", json!({ "name": B })).await);
    answers
}

async fn members(etcd: &Etcd) -> Vec<(u16, Value)> {
    let (_, list) = post(etcd, "cluster/member/list", json!({})).await;
    let own = list["members"][0]["ID"].clone();
    let mut answers = Vec::new();
    answers.push(post(etcd, "cluster/member/remove", json!({ "ID": own })).await);
    answers.push(post(etcd, "cluster/member/remove", json!({ "ID": "4711" })).await);
    let lead = json!({ "targetID": own });
    answers.push(post(etcd, "maintenance/transfer-leadership", lead).await);
    answers.push(post(etcd, "cluster/member/promote", json!({ "ID": own })).await);
    let add = json!({ "peerURLs": ["http://127.0.0.1:1"], "isLearner": true });
    let (_, added) = post(etcd, "cluster/member/add", add).await;
    let learner = added["member"]["ID"].clone();
    answers.push(post(etcd, "cluster/member/promote", json!({ "ID": learner })).await);
    let (status, _) = post(etcd, "cluster/member/remove", json!({ "ID": learner })).await;
    answers.push((status, json!({})));
    answers.push(post(etcd, "maintenance/defragment", json!({})).await);
    answers
}

async fn downgrades(etcd: &Etcd) -> Vec<(u16, Value)> {
    let mut answers = Vec::new();
    for (action, version) in [(0, "x"), (0, "3.4.0"), (0, "3.6.0"), (0, "3.5.0"), (2, "")] {
        let body = json!({ "action": action, "version": version });
        answers.push(post(etcd, "maintenance/downgrade", body).await);
    }
    answers
        .push(post(etcd, "maintenance/downgrade", json!({ "action": 1, "version": "3.5" })).await);
    // The cluster's version follows in the background, and the next answer depends on it.
    until("the storage version is lowered", async || storage(etcd).await.0 == "3.5.0").await;

    answers.push(post(etcd, "maintenance/downgrade", json!({ "version": "3.5.0" })).await);
    answers.push(post(etcd, "maintenance/downgrade", json!({ "action": 2 })).await);
    answers
}

/// Calls without a login while authentication is on. They must fail even where there is nothing to
/// list, such as alarms.
async fn calls_without_login(etcd: &Etcd) -> Vec<(u16, Value)> {
    post(etcd, "auth/user/add", json!({ "name": "root", "password": "secret" })).await;
    post(etcd, "auth/role/add", json!({ "name": "root" })).await;
    post(etcd, "auth/user/grant", json!({ "user": "root", "role": "root" })).await;
    assert_eq!(post(etcd, "auth/enable", json!({})).await.0, 200);
    let mut answers = Vec::new();
    for path in ["maintenance/alarm", "maintenance/status", "cluster/member/list", "lock/lock"] {
        answers.push(post(etcd, path, json!({})).await);
    }
    answers
}

/// Revisions and terms are compared too, so neither server may write more entries than the other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn locks_elections_members_and_downgrades_match_upstream() {
    let (ours, theirs) = tokio::join!(Etcd::start(BUNDLED), Etcd::start("3.6"));
    let (our, their) = tokio::join!(locks(&ours), locks(&theirs));
    assert_eq!(our, their, "locks");
    let (our, their) = tokio::join!(elections(&ours), elections(&theirs));
    assert_eq!(our, their, "elections");
    let (our, their) = tokio::join!(members(&ours), members(&theirs));
    assert_eq!(our, their, "members");
    let (our, their) = tokio::join!(downgrades(&ours), downgrades(&theirs));
    let texts = |answers: &[(u16, Value)]| -> Vec<_> {
        answers.iter().map(|(status, answer)| (*status, answer["message"].clone())).collect()
    };
    assert_eq!(texts(&our), texts(&their), "downgrades");
    let (our, their) = tokio::join!(calls_without_login(&ours), calls_without_login(&theirs));
    assert_eq!(texts(&our), texts(&their), "strangers");
}

/// The storage version, and whether a downgrade is active.
async fn storage(etcd: &Etcd) -> (String, bool) {
    let (_, status) = post(etcd, "maintenance/status", json!({})).await;
    let version = status["storageVersion"].as_str().unwrap_or_default().to_owned();
    (version, status["downgradeInfo"]["enabled"].as_bool().unwrap_or_default())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn member_can_be_downgraded_to_3_5_and_upgraded_again() {
    // 3.5 logs the end of the downgrade with the level info.
    let options = Options::new(BUNDLED).with_flags(&["--log-level", "info"]);
    let mut etcd = Etcd::start_with(options).await;
    contents::put(&etcd.client(), (0..20).map(|at| object(1, at, 1)), 4).await.unwrap();
    let before = contents::read(&etcd.client()).await.unwrap();
    // The cluster sets its version shortly after the start.
    let enable = json!({ "action": 1, "version": "3.5.0" });
    until("the downgrade is accepted", async || {
        post(&etcd, "maintenance/downgrade", enable.clone()).await.0 == 200
    })
    .await;
    until("the storage version is lowered", async || {
        storage(&etcd).await == ("3.5.0".to_owned(), true)
    })
    .await;
    // The storage version stays lowered after a crash.
    etcd.kill().await;
    etcd.boot().await;
    assert_eq!(storage(&etcd).await, ("3.5.0".to_owned(), true));
    etcd.stop().await;
    etcd.boot_as("3.5").await;
    assert_eq!(contents::read(&etcd.client()).await.unwrap().records, before.records);
    // 3.5 ends the downgrade by itself once all members are of its version.
    let ended = "the cluster has been downgraded";
    until("3.5 ends it", async || etcd.log_tail().contains(ended)).await;
    etcd.stop().await;
    etcd.boot_as(BUNDLED).await;
    until("the storage version is raised again", async || {
        storage(&etcd).await == ("3.6.0".to_owned(), false)
    })
    .await;
    assert_eq!(contents::read(&etcd.client()).await.unwrap().records, before.records);
}

/// 3.6 panics at a log entry with the version 3.7, and refuses a storage version of 3.7.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs upstream's etcd"]
async fn data_directory_of_3_7_can_be_downgraded_to_3_6() {
    let mut etcd = Etcd::start("3.7").await;
    contents::put(&etcd.client(), (0..20).map(|at| object(1, at, 1)), 4).await.unwrap();
    // The storage version is 3.7 from the start; the cluster version follows shortly after.
    let validate = json!({ "version": "3.6.0" });
    until("3.7 sets both versions", async || {
        let is_valid = post(&etcd, "maintenance/downgrade", validate.clone()).await.0 == 200;
        is_valid && storage(&etcd).await.0 == "3.7.0"
    })
    .await;
    etcd.kill().await;
    etcd.boot_as(BUNDLED).await;
    let before = contents::read(&etcd.client()).await.unwrap();
    let enable = json!({ "action": 1, "version": "3.6.0" });
    let (code, answer) = post(&etcd, "maintenance/downgrade", enable).await;
    assert_eq!(code, 200, "{answer}");
    until("the storage version is lowered", async || {
        storage(&etcd).await == ("3.6.0".to_owned(), false)
    })
    .await;
    etcd.kill().await;
    etcd.boot_as("3.6").await;
    let after = contents::read(&etcd.client()).await.unwrap();
    assert_eq!(after.records, before.records);
}

/// curl sends one request and closes its side of the call. The watch must continue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateway_watch_continues_after_its_request_ends() {
    let etcd = Etcd::start(BUNDLED).await;
    let mut watch = begin(&etcd, "watch", &json!({ "create_request": { "key": NAME } })).await;
    let mut text = Vec::new();
    let wait_for = async |watch: &mut TcpStream, text: &mut Vec<u8>, what: &str| {
        let found = async {
            while !String::from_utf8_lossy(text).contains(what) {
                assert_ne!(watch.read_buf(text).await.unwrap(), 0, "the watch ended");
            }
        };
        tokio::time::timeout(TIMEOUT, found).await.expect(what);
    };
    wait_for(&mut watch, &mut text, "\"created\":true").await;
    post(&etcd, "kv/put", json!({ "key": NAME, "value": B })).await;
    wait_for(&mut watch, &mut text, "\"value\":\"Yg==\"").await;
}

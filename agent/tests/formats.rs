//! The requests of each format of webhook, against what its receiver's documentation demands.

use crate::support::Site;
use crate::support::receiver::{Call, Receiver};
use holdfast_agent::config::Config;
use holdfast_agent::report::health::Problem;
use holdfast_agent::report::hooks::{self, HookStatus};
use holdfast_agent::report::problems::Kind;
use holdfast_agent::report::shared::Shared;
use holdfast_agent::report::state::AgentState;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

/// What the name of a key in etcd can bring into the text of a problem.
const MARKUP: &str =
    "<!channel> <@U1> <https://a.example|b> @everyone ``` *c* [d](https://e.example) &lt; \"\\";
const ROUTING_KEY: &str = "0123456789abcdef0123456789abcdef";

/// One hook and its receiver.
struct Hooked {
    site: Site,
    config: Config,
    receiver: Receiver,
    shared: Shared,
}

impl Hooked {
    async fn format(format: &str) -> Hooked {
        Hooked::new(&format!("{{format: {format}, url: URL}}"), &[(200, "OK")]).await
    }

    async fn new(hooks: &str, answers: &'static [(u16, &str)]) -> Hooked {
        let (site, receiver) = (Site::new().await, Receiver::start(answers).await);
        std::fs::create_dir(site.path("state")).unwrap();
        std::fs::write(site.path("key"), ROUTING_KEY).unwrap();
        let hooks = format!("hooks: {}\n", hooks.replace("URL", &receiver.url));
        let config = site.config("http://127.0.0.1:1", &hooks);
        Hooked { site, config, receiver, shared: Shared::default() }
    }

    /// The requests that these problems cause.
    async fn report(&self, problems: &[(Kind, &str)]) -> Vec<Call> {
        let problem =
            |(kind, text): &(Kind, &str)| Problem { kind: *kind, text: text.to_string(), agent: 0 };
        let state = AgentState { last_backup_ms: 1, ..AgentState::default() };
        let status = HookStatus::of(&state, problems.iter().map(problem).collect(), &self.config);
        let before = self.receiver.calls().len();
        hooks::notify_once(&self.config, &self.shared, &status).await;
        self.receiver.calls().split_off(before)
    }

    /// The requests for alarms with markup, and with long texts that are cut at every place in a
    /// character or grow when they are escaped.
    async fn hostile(&self) -> Vec<Call> {
        let shifted = (0..4).map(|shift| "x".repeat(shift) + &"🔑".repeat(200_000));
        let growing = ["&", "`", "\u{1}"].map(|char| char.repeat(600_000));
        let mut calls = Vec::new();
        for rest in [String::new()].into_iter().chain(shifted).chain(growing) {
            self.shared.lock().state.notified.clear();
            calls.extend(self.report(&[(Kind::Other, &format!("{MARKUP}{rest}"))]).await);
        }
        assert_eq!(calls.len(), 8);
        calls
    }

    async fn test(&self) -> Result<String, String> {
        hooks::test(&self.config, &AgentState::default()).await.remove(0).answer
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("no text: {value}"))
}

/// The length as JavaScript counts it, which is at least the number of characters.
fn length(value: &Value) -> usize {
    text(value).encode_utf16().count()
}

fn time(value: &Value) -> Timestamp {
    text(value).parse().unwrap()
}

#[tokio::test]
async fn the_default_payload_has_the_bytes_of_the_release() {
    let hooked = Hooked::new("{url: URL}", &[(200, "")]).await;
    let call = hooked.report(&[(Kind::Other, "a <nil> & ü"), (Kind::Drill, "b")]).await.remove(0);
    let (vault, body) = (hooked.site.url(), call.json());
    let (host, sent) = (text(&body["host"]), time(&body["time"]));
    let expected = format!(
        concat!(
            r#"{{"event":"failure","state":"failing","#,
            r#""text":"Holdfast on {0}, cluster {1}: a <nil> & ü; b","#,
            r#""cluster":"","vault":"{1}","host":"{0}","time":"{2:.0}","#,
            r#""problems":["a <nil> & ü","b"],"snapshot":null,"commit":null}}"#
        ),
        host, vault, sent
    );
    assert_eq!(call.body, expected);
    // This payload may go to Slack, which shows `text`.
    let body = hooked.report(&[(Kind::Damage, MARKUP)]).await[0].json();
    assert!(!text(&body["text"]).contains('<'), "{body}");
    assert_eq!(body["problems"], json!([MARKUP]));
}

#[tokio::test]
async fn slack_gets_escaped_text_of_at_most_40_000_characters() {
    for call in Hooked::format("slack").await.hostile().await {
        let body = call.json();
        let sent = text(&body["text"]);
        assert!(length(&body["text"]) <= 40_000 && !sent.contains(['<', '>']));
        let shown = sent.replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&");
        assert!(shown.contains(MARKUP));
        assert_eq!(body["mrkdwn"], false);
    }
}

#[tokio::test]
async fn discord_gets_one_code_block_of_at_most_2_000_characters_without_mentions() {
    for call in Hooked::format("discord").await.hostile().await {
        let body = call.json();
        assert!(length(&body["content"]) <= 2000);
        let inner = text(&body["content"]).strip_prefix("```\n").unwrap();
        let inner = inner.strip_suffix("\n```").unwrap();
        assert!(!inner.contains("``") && inner.replace('\u{200b}', "").contains(MARKUP), "{inner}");
        assert_eq!(body["allowed_mentions"], json!({"parse": []}));
    }
}

#[tokio::test]
async fn teams_gets_an_adaptive_card_of_at_most_28_kb_without_markdown() {
    for call in Hooked::format("teams").await.hostile().await {
        let body = call.json();
        assert!(call.body.len() <= 28_000, "{}", call.body.len());
        let attachment = &body["attachments"][0];
        assert_eq!(body["type"], "message");
        assert_eq!(attachment["contentType"], "application/vnd.microsoft.card.adaptive");
        let card = &attachment["content"];
        assert_eq!([&card["type"], &card["version"]], ["AdaptiveCard", "1.2"]);
        let run = &card["body"][0]["inlines"][0];
        assert_eq!([&card["body"][0]["type"], &run["type"]], ["RichTextBlock", "TextRun"]);
        assert!(text(&run["text"]).contains(MARKUP));
    }
}

#[tokio::test]
async fn pagerduty_gets_a_trigger_and_a_resolve_for_each_kind_of_problem() {
    let hooks = "{format: pagerduty, url: URL, routingKeyFile: key}";
    let hooked = Hooked::new(hooks, &[(202, "")]).await;
    let events = async |problems: &[(Kind, &str)]| -> Vec<String> {
        let event = |call: Call| {
            let body = call.json();
            assert!(body["routing_key"] == ROUTING_KEY && length(&body["dedup_key"]) <= 255);
            format!("{} {}", text(&body["event_action"]), text(&body["dedup_key"]))
        };
        hooked.report(problems).await.into_iter().map(event).collect()
    };
    let both = events(&[(Kind::Other, "a"), (Kind::Drill, "b")]).await;
    let [alarm, drill] = [0, 1].map(|at| both[at].strip_prefix("trigger ").unwrap());
    assert_ne!(alarm, drill);
    assert_eq!(events(&[(Kind::Other, "a"), (Kind::Drill, "b")]).await, [""; 0]);
    let one = events(&[(Kind::Drill, "other words")]).await;
    assert_eq!(one, [format!("trigger {drill}"), format!("resolve {alarm}")]);
    assert_eq!(events(&[]).await, [format!("resolve {drill}")]);
    assert_eq!(events(&[]).await, [""; 0]);
    for call in hooked.hostile().await {
        let payload = &call.json()["payload"];
        assert!(call.body.len() <= 512_000 && length(&payload["summary"]) <= 1024);
        assert!(text(&payload["summary"]).contains(MARKUP) && length(&payload["source"]) > 0);
        assert_eq!(payload["severity"], "critical");
        assert!(time(&payload["timestamp"]) <= Timestamp::now());
    }
}

/// Alertmanager ignores an end that lies in its future, if it knows a later one.
#[tokio::test]
async fn an_alert_also_ends_in_an_alertmanager_whose_clock_is_behind() {
    let hooked = Hooked::format("alertmanager").await;
    let firing = hooked.report(&[(Kind::Drill, MARKUP)]).await.remove(0);
    assert_eq!(firing.target(), "POST /hooks/secret-path/api/v2/alerts");
    let ended = &hooked.report(&[]).await[0].json()[0];
    assert_eq!(ended["labels"], firing.json()[0]["labels"]);
    assert!(time(&ended["startsAt"]) <= time(&ended["endsAt"]), "{ended}");
    assert!(time(&ended["endsAt"]) < Timestamp::now() - SignedDuration::from_mins(2), "{ended}");
}

#[tokio::test]
async fn healthchecks_gets_fail_for_a_problem_and_log_for_a_test() {
    let hooks = "{format: healthchecks, url: 'URL/?create=1'}";
    let hooked = Hooked::new(hooks, &[(200, "OK")]).await;
    for call in hooked.hostile().await {
        assert_eq!(call.target(), "POST /hooks/secret-path/fail?create=1");
        assert!(call.body.len() <= 100_000 && call.body.contains(MARKUP));
    }
    for _each_time in 0..2 {
        assert_eq!(hooked.report(&[]).await[0].target(), "POST /hooks/secret-path/?create=1");
    }
    hooked.test().await.unwrap();
    let last = hooked.receiver.calls().pop().unwrap();
    assert_eq!(last.target(), "POST /hooks/secret-path/log?create=1");
    let unknown = Hooked::new(hooks, &[(200, "OK (not found)")]).await;
    assert!(unknown.test().await.unwrap_err().contains("ignored the ping"));
}

#[tokio::test]
async fn files_with_a_url_or_a_key_are_read_as_people_save_them() {
    let hooks = "{receivers: [{format: pagerduty, urlFile: url, routingKeyFile: key}]}";
    let hooked = Hooked::new(hooks, &[(202, "")]).await;
    let forms: [fn(&str) -> Vec<u8>; 4] = [
        |line| format!(" {line} \n\n").into(),
        |line| format!("\u{feff}{line}\r\n").into(),
        |line| format!("\u{feff}{line}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |line| format!("\u{feff}{line}").encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    for (number, saved) in forms.into_iter().enumerate() {
        let (url, key) = (format!("{}/{number}", hooked.receiver.url), format!("key{number}"));
        std::fs::write(hooked.site.path("url"), saved(&url)).unwrap();
        std::fs::write(hooked.site.path("key"), saved(&key)).unwrap();
        hooked.test().await.unwrap();
        let call = hooked.receiver.calls().pop().unwrap();
        assert_eq!(call.target(), format!("POST /hooks/secret-path/{number}"));
        assert_eq!(call.json()["routing_key"], key);
    }
    let twice = format!("{0}\n{0}\n", hooked.receiver.url);
    for (content, says) in [("", "one line"), (&twice, "one line"), ("secret-path", "not valid")] {
        std::fs::write(hooked.site.path("url"), content).unwrap();
        let error = hooked.test().await.unwrap_err();
        assert!(error.contains(says) && !error.contains("secret-path"), "{error}");
    }
}

#[tokio::test]
async fn an_alert_whose_answer_was_lost_is_ended_too() {
    let hooks = "{format: pagerduty, url: URL, routingKeyFile: key}";
    let hooked = Hooked::new(hooks, &[(504, ""), (504, ""), (504, ""), (202, "")]).await;
    let trigger = hooked.report(&[(Kind::Drill, "a")]).await[0].json();
    let resolve = hooked.report(&[]).await[0].json();
    assert_eq!(resolve["event_action"], "resolve");
    assert_eq!(resolve["dedup_key"], trigger["dedup_key"]);
    assert!(hooked.report(&[]).await.is_empty());
}

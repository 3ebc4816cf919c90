//! The requests that each kind of receiver expects. No input or output happens here.
//!
//! A problem's text may quote etcd, so each format gets it in a form that mentions nobody and is no
//! markup, and cut to the receiver's limit.
//!
//! Resolutions for Alertmanager are backdated five minutes to allow for clock skew.

use super::message::{Event, Message, URGENT};
use crate::config::Format;
use holdfast_vault::access::sha256;
use holdfast_vault::format::hex;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

/// How long Alertmanager keeps an alert that is not repeated. An agent that dies must not end it.
const ALERT_LASTS: SignedDuration = SignedDuration::from_hours(7 * 24);
const TEST_LASTS: SignedDuration = SignedDuration::from_mins(5);
const EVENT_LASTS: SignedDuration = SignedDuration::from_hours(1);
/// The end of an alert is dated back by this. If it lay in Alertmanager's future, because the
/// clocks differ, Alertmanager would keep the later end that it has.
const CLOCKS_DIFFER: SignedDuration = SignedDuration::from_mins(5);

/// One request.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Request {
    /// A POST of JSON.
    Json(Value),
    /// The default payload, with its fields in their order.
    Whole(Box<Message>),
    /// A POST of text to the URL with this further part, if any.
    Text(Option<&'static str>, String),
    Get,
}

impl Format {
    /// Whether the receiver is told the state again and again, and not only of changes.
    pub(super) fn is_repeated(self) -> bool {
        matches!(self, Format::Alertmanager | Format::Healthchecks | Format::Heartbeat)
    }

    /// Whether the receiver keeps one alert for each kind of problem, and ends each separately.
    pub(super) fn has_alerts(self) -> bool {
        matches!(self, Format::Alertmanager | Format::Pagerduty)
    }

    /// The requests for a message. `notified`: the kinds of problems that the receiver knows.
    pub(super) fn requests(
        self,
        message: &Message,
        notified: &[String],
        now: Timestamp,
    ) -> Vec<Request> {
        let text = &message.text;
        let one = match self {
            Format::Holdfast => Request::Whole(Box::new(Message {
                text: without_mentions(text),
                ..message.clone()
            })),
            Format::Slack => {
                let text =
                    cut(text, 7000).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
                Request::Json(
                    json!({"text": text, "mrkdwn": false, "unfurl_links": false, "unfurl_media": false}),
                )
            }
            Format::Discord => {
                let text = cut(&text.replace('`', "`\u{200b}"), 1990);
                Request::Json(
                    json!({"content": format!("```\n{text}\n```"), "allowed_mentions": {"parse": []}}),
                )
            }
            Format::Teams => Request::Json(card(&cut(text, 4000))),
            Format::Healthchecks => {
                let part = match message.event {
                    Event::Failure => Some("fail"),
                    Event::Recovery => None,
                    Event::Test
                    | Event::Deletion
                    | Event::Restore
                    | Event::Key
                    | Event::Shortfall
                    | Event::Care
                    | Event::CareEnded => Some("log"),
                };
                Request::Text(part, cut(text, 10_000))
            }
            Format::Heartbeat if message.event == Event::Recovery => Request::Get,
            Format::Heartbeat => return Vec::new(),
            Format::Alertmanager => {
                let alerts: Vec<_> = alerts(message, notified)
                    .map(|it| for_alertmanager(message, &it, now))
                    .collect();
                return Vec::from_iter((!alerts.is_empty()).then(|| Request::Json(alerts.into())));
            }
            Format::Pagerduty => {
                return alerts(message, notified)
                    .map(|it| Request::Json(for_pagerduty(message, &it)))
                    .collect();
            }
        };
        vec![one]
    }
}

/// One kind of problem.
struct Alert<'m> {
    kind: &'m str,
    /// What the alert says; `None` if it has ended.
    text: Option<String>,
}

/// The current alerts, then those that have ended.
fn alerts<'m>(message: &'m Message, notified: &'m [String]) -> impl Iterator<Item = Alert<'m>> {
    let single = match message.event {
        Event::Test => Some("test"),
        Event::Deletion => Some("deletion"),
        Event::Restore => Some("restore"),
        Event::Key => Some("key"),
        Event::Shortfall => Some("shortfall"),
        Event::Failure | Event::Recovery | Event::Care | Event::CareEnded => None,
    };
    let single = single.map(|kind| Alert { kind, text: Some(message.text.clone()) });
    let current =
        message.by_kind.iter().map(|(kind, text)| Alert { kind, text: Some(message.about(text)) });
    let ended = notified.iter().filter(|kind| !message.by_kind.contains_key(*kind));
    single.into_iter().chain(current).chain(ended.map(|kind| Alert { kind, text: None }))
}

fn severity(message: &Message, alert: &Alert<'_>) -> &'static str {
    match message.event {
        Event::Test => "info",
        Event::Deletion | Event::Restore | Event::Key | Event::Shortfall => "warning",
        Event::Care | Event::CareEnded if !alert.kind.ends_with(URGENT) => "warning",
        Event::Failure | Event::Recovery | Event::Care | Event::CareEnded => "critical",
    }
}

/// An alert for Alertmanager. The cluster is not a label, because its id is unknown before the
/// first backup.
fn for_alertmanager(message: &Message, alert: &Alert<'_>, now: Timestamp) -> Value {
    let (name, lasts) = match (message.event, &alert.text) {
        (Event::Test, _) => ("HoldfastTest", TEST_LASTS),
        (Event::Deletion, _) => ("HoldfastObjectsDeleted", EVENT_LASTS),
        (Event::Restore, _) => ("HoldfastClusterRestored", EVENT_LASTS),
        (Event::Key, _) => ("HoldfastNewKey", EVENT_LASTS),
        (Event::Shortfall, _) => ("HoldfastShortfall", EVENT_LASTS),
        (Event::Care, Some(_)) => ("HoldfastEtcdNeedsCare", ALERT_LASTS),
        (Event::Care | Event::CareEnded, _) => ("HoldfastEtcdNeedsCare", -CLOCKS_DIFFER),
        (_, Some(_)) => ("HoldfastNotProtected", ALERT_LASTS),
        (_, None) => ("HoldfastNotProtected", -CLOCKS_DIFFER),
    };
    let ends = now.checked_add(lasts).unwrap_or(now);
    let summary = alert.text.clone().unwrap_or_else(|| message.about("this problem has ended"));
    let mut body = json!({
        "labels": {
            "alertname": name,
            "kind": alert.kind,
            "severity": severity(message, alert),
            "instance": message.host,
            "vault": message.vault,
        },
        "annotations": {"summary": cut(&summary, 10_000), "cluster": message.cluster},
        "startsAt": format!("{:.3}", now.min(ends)),
        "endsAt": format!("{ends:.3}"),
    });
    if matches!(message.event, Event::Deletion | Event::Restore | Event::Key | Event::Shortfall) {
        // Otherwise a second event would count as the first one again.
        body["labels"]["time"] = message.time.clone().into();
    }
    body
}

/// An event for PagerDuty, without the routing key.
fn for_pagerduty(message: &Message, alert: &Alert<'_>) -> Value {
    let agent = sha256(format!("{}\n{}", message.host, message.vault).as_bytes());
    let time = if matches!(
        message.event,
        Event::Deletion | Event::Restore | Event::Key | Event::Shortfall
    ) {
        &message.time
    } else {
        ""
    };
    let key = format!("holdfast-{}-{}{time}", hex(&agent[..8]), alert.kind);
    let Some(text) = &alert.text else {
        return json!({"event_action": "resolve", "dedup_key": key});
    };
    json!({
        "event_action": "trigger",
        "dedup_key": key,
        "payload": {
            "summary": cut(text, 1024),
            "source": message.host,
            "severity": severity(message, alert),
            "timestamp": message.time,
            "component": message.vault,
            "class": alert.kind,
            "custom_details": {"text": cut(text, 50_000), "cluster": message.cluster},
        },
    })
}

/// An Adaptive Card. Unlike a `TextBlock`, a `TextRun` has no Markdown.
fn card(text: &str) -> Value {
    let block = json!({"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": text}]});
    let card = json!({
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.2",
        "body": [block],
    });
    let kind = "application/vnd.microsoft.card.adaptive";
    json!({"type": "message", "attachments": [{"contentType": kind, "content": card}]})
}

/// The default payload may go to Slack, where `<!channel>` and `<https://…|name>` are commands.
fn without_mentions(text: &str) -> String {
    let mut parts = text.split('<');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, rest| {
        let is_command = rest.starts_with(['!', '@', '#'])
            || rest.split('>').next().is_some_and(|inner| inner.contains([':', '|']));
        format!("{text}{}{rest}", if is_command { "&lt;" } else { "<" })
    })
}

/// Cuts a text to `limit` bytes, which is short enough however a receiver counts characters.
fn cut(text: &str, limit: usize) -> String {
    if text.len() <= limit {
        return text.to_owned();
    }
    let end = (0..=limit - '…'.len_utf8()).rev().find(|end| text.is_char_boundary(*end));
    format!("{}…", &text[..end.unwrap_or(0)])
}

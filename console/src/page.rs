//! What a view gives, and the frame around it.

use askama::Template;
use axum::http::{StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use holdfast_fleet::{Line, State};
use holdfast_restore::readiness::verdict_name;
use holdfast_restore::text;
use holdfast_vault::care::{Finding, Report};

use crate::{Console, Level};

/// The answer of a view.
pub(crate) enum Page {
    /// A rendered template, for the frame.
    Content(StatusCode, String),
    /// A whole HTML document to save. Its name must be plain ASCII without quotes.
    Download { name: String, html: String },
}

#[derive(Template)]
#[template(path = "error.html")]
struct ErrorCard<'a> {
    title: &'a str,
    text: &'a str,
}

/// The header, and the cluster's name and verdict.
#[derive(Template, Default)]
#[template(path = "frame.html")]
pub(crate) struct Frame {
    base: String,
    pub(crate) title: String,
    pub(crate) tabs: Vec<Link>,
    pub(crate) heading: Option<Heading>,
    pub(crate) care: Vec<String>,
    /// What the pages leave out.
    limit: &'static str,
    pub(crate) time: String,
    pub(crate) content: String,
}

pub(crate) struct Link {
    pub(crate) text: String,
    pub(crate) href: String,
    pub(crate) is_current: bool,
}

pub(crate) struct Heading {
    pub(crate) name: String,
    pub(crate) badge: Option<Badge>,
    pub(crate) detail: String,
}

/// A state as colour, sign and words.
#[derive(Template)]
#[template(
    ext = "html",
    source = r#"<span class="pill {{ class }}" data-verdict="{{ verdict }}">{{ label }}</span>"#
)]
pub(crate) struct Badge {
    class: &'static str,
    verdict: &'static str,
    label: String,
}

/// A finding's text may name a prefix, so the lower level shows only its kind.
pub(crate) fn care_texts(report: &Report, level: Level) -> Vec<String> {
    let text = |found: &Finding| match level {
        Level::Browse => format!("etcd needs care: {found}"),
        Level::Status => format!("etcd needs care: {}", found.kind),
    };
    report.needs().map(text).collect()
}

impl Page {
    pub(crate) fn of(template: &impl Template) -> anyhow::Result<Page> {
        Ok(Page::Content(StatusCode::OK, template.render()?))
    }

    /// A view whose form has a mistake, which the view names.
    pub(crate) fn rejected(template: &impl Template) -> anyhow::Result<Page> {
        Ok(Page::Content(StatusCode::UNPROCESSABLE_ENTITY, template.render()?))
    }

    pub(crate) fn error(status: StatusCode, title: &str, text: &str) -> Page {
        Page::Content(status, ErrorCard { title, text }.to_string())
    }

    pub(crate) fn failed(error: &anyhow::Error) -> Page {
        let text = text::causes(error.as_ref());
        Page::error(StatusCode::UNPROCESSABLE_ENTITY, "This page cannot be shown", &text)
    }
}

impl Frame {
    pub(crate) fn new(title: &str, console: &Console, now_ms: i64) -> Frame {
        let home = format!("{}/", console.base);
        Frame {
            base: console.base.clone(),
            title: title.to_owned(),
            tabs: vec![Link { text: "Clusters".into(), href: home, is_current: false }],
            limit: match console.settings.level {
                Level::Status => "Health only",
                Level::Browse if console.settings.shown_prefixes.is_empty() => "Free text hidden",
                Level::Browse => "Some values shown",
            },
            time: text::time(now_ms),
            ..Frame::default()
        }
    }

    pub(crate) fn around(self, page: Page) -> Response {
        match page {
            Page::Content(status, content) => {
                (status, Html(Frame { content, ..self }.to_string())).into_response()
            }
            Page::Download { name, html } => {
                let disposition = format!("attachment; filename=\"{name}\"");
                ([(header::CONTENT_DISPOSITION, disposition)], Html(html)).into_response()
            }
        }
    }
}

impl Badge {
    pub(crate) fn of(line: &Line) -> Badge {
        let (class, sign) = match line.state {
            State::NotRecoverable | State::Problem | State::Unreadable => ("bad", '✕'),
            State::Warning => ("warn", '▲'),
            State::Unproven => ("unknown", '?'),
            State::Reading => ("unknown", '…'),
            State::Protected => ("ok", '✓'),
        };
        Badge {
            class,
            verdict: verdict_name(line.verdict.outcome()),
            label: format!("{sign} {}", line.title()),
        }
    }
}

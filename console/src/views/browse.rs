//! The view `browse`: a list of names, and one key or folder with its history.
//!
//! | parameters | choose |
//! |---|---|
//! | `at`, `from`, `changed` | the state, one to compare it with, only differences |
//! | `ns`, `kind`; or `raw`, `prefix` | objects, or keys |
//! | `q`, `page` | names that contain these words, and a page of the list |
//! | `key` | the etcd key that is opened |
//! | `change`, `older`, `status` | a change of it, a page of its history, status changes too |
//! | `further` | no time limit for the history of a folder |

mod commands;
mod detail;
mod folder;
mod list;
mod names;

use askama::Template;
use holdfast_kube::layout::Layout;
use holdfast_restore::{Origin, text};

use crate::cluster::Request;
use crate::page::{Link, Page};
use crate::point::{Field, Point};
use crate::query::Query;
use detail::Detail;
use folder::Folder;
use list::List;
pub(crate) use names::IndexCache;
use names::Names;

const STATES: [&str; 4] = ["at", "from", "changed", "zone"];
/// The value of `ns` for objects without a namespace. No namespace can have this name.
const CLUSTER_WIDE: &str = "-";

#[derive(Template)]
#[template(path = "browse.html")]
struct Browse<'a> {
    query: &'a Query,
    has_times: bool,
    modes: Vec<Link>,
    from: Field,
    at: Field,
    /// The label of each state, and what it is.
    states: Vec<(&'static str, String)>,
    warnings: Vec<String>,
    /// `None`: a state cannot be selected or read, which a warning says.
    list: Option<List>,
    detail: Option<Detail>,
    folder: Option<Folder>,
    shows_values: bool,
}

pub(super) async fn show(request: &Request<'_>) -> anyhow::Result<Page> {
    let mut page = Browse {
        query: request.query,
        has_times: Origin::of(request.chain()) == Origin::Vault,
        modes: Vec::new(),
        from: Field::new(request.query, "from", None),
        at: Field::new(request.query, "at", None),
        states: Vec::new(),
        warnings: Vec::new(),
        list: None,
        detail: None,
        folder: None,
        shows_values: !request.console.settings.shown_prefixes.is_empty(),
    };
    // The form stays on the page, so that a mistyped moment can be corrected.
    let Err(error) = page.read(request).await else { return Page::of(&page) };
    page.warnings.push(text::causes(error.as_ref()));
    Page::rejected(&page)
}

/// The query that opens a key beside its neighbours.
pub(super) fn query_for(layout: &Layout, key: &[u8]) -> Query {
    let query = Query::default().with("key", key);
    let folder = key.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
    match layout.parts(key) {
        Some([kind, "", _]) => query.with("ns", CLUSTER_WIDE).with("kind", kind),
        Some([_, namespace, _]) => query.with("ns", namespace),
        None => query.with("raw", "1").with("prefix", &key[..folder]),
    }
}

/// The query with only its states and these parameters.
fn keeping(query: &Query, names: &[&str]) -> Query {
    STATES
        .iter()
        .chain(names)
        .fold(Query::default(), |kept, name| kept.with(name, query.bytes(name).unwrap_or_default()))
}

impl Browse<'_> {
    async fn read(&mut self, request: &Request<'_>) -> anyhow::Result<()> {
        let query = self.query;
        let from = match query.text("from").trim() {
            "" => None,
            word => Some(self.select(request, "From", word).await?),
        };
        let at = self.select(request, "To", query.text("at")).await?;
        (self.from, self.at) =
            (Field::new(query, "from", from.as_ref()), Field::new(query, "at", Some(&at)));
        if from.is_none() && query.bytes("changed").is_some() {
            self.warnings.push(
                "All names are listed: \"Changed only\" needs a moment to compare with.".to_owned(),
            );
        }
        let names = Names::read(request, from.as_ref(), &at).await?;
        self.warnings.extend_from_slice(names.warnings());
        let layout = &request.console.settings.layout;
        let has_objects = names.iter().any(|(key, _)| layout.parts(key).is_some());
        let is_raw = query.bytes("raw").is_some() || !has_objects;
        let modes = [("Objects", ""), ("Raw keys", "1")].map(|(text, raw)| Link {
            text: text.to_owned(),
            href: keeping(query, &["q"]).with("raw", raw).to_string(),
            is_current: is_raw != raw.is_empty(),
        });
        self.modes.extend(modes.into_iter().filter(|_| has_objects));
        self.list = Some(match is_raw {
            true => List::of_keys(query, &names),
            false => List::of_objects(query, &names, layout),
        });
        if let Some(key) = query.bytes("key") {
            self.detail = Some(Detail::read(request, key, from.as_ref(), &at).await?);
        } else if is_raw && query.bytes("q").is_none() {
            self.folder = Folder::read(request, (from.as_ref(), &at), has_objects).await?;
        }
        Ok(())
    }

    async fn select(
        &mut self,
        request: &Request<'_>,
        label: &'static str,
        word: &str,
    ) -> anyhow::Result<Point> {
        let point = request.point(word).await;
        let point =
            point.map_err(|error| error.context(format!("\"{label}\" cannot be selected")))?;
        let time = point.time_ms.map(|ms| format!("{}, ", text::time(ms))).unwrap_or_default();
        let history = match point.selected.is_from_earlier_history(request.chain()) {
            true => ", before the cluster was restored",
            false => "",
        };
        self.states.push((label, format!("{time}revision {}{history}", point.revision)));
        self.warnings.extend(point.warnings.iter().map(|text| format!("{label}: {text}")));
        Ok(point)
    }

    /// The hidden fields of a form. A browser would change line breaks and other bytes in them.
    fn fields(&self, names: &'static str) -> Vec<(&str, &str)> {
        let all = names.split(' ').map(|name| (name, self.query.text(name)));
        all.filter(|(_, value)| !value.is_empty() && !value.contains(char::is_control)).collect()
    }
}

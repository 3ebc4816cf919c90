//! Answers one request of the Kubernetes API from a state.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::discovery::{AGGREGATED, Discovery};
use super::{Warn, review};
use crate::print::columns::Columns;
use crate::print::title;
use crate::selection::{Selection, Target};
use crate::selector::Selector;
use crate::state::Entry;
use crate::{Object, ReadError, State};

/// So many objects of a list are read before its first byte is sent, so that their problems can be
/// in its status and its headers. kubectl asks for 500 at a time.
const READ_AHEAD: usize = 500;
const READ_AHEAD_BYTES: usize = 32 << 20;
const MOST_WARNINGS: usize = 8;
pub(super) const JSON: &str = "application/json";

pub(super) struct Request {
    pub(super) is_read: bool,
    pub(super) path: String,
    pub(super) query: BTreeMap<String, String>,
    pub(super) accept: String,
    pub(super) authorization: Zeroizing<String>,
    /// It speaks for another user, as with `kubectl --as`.
    pub(super) impersonates: bool,
    pub(super) body: Vec<u8>,
}

impl Request {
    /// An API server takes any word but these for "on". Python sends `True`.
    fn is_on(&self, parameter: &str) -> bool {
        let value = self.query.get(parameter);
        value.is_some_and(|value| value != "0" && !value.eq_ignore_ascii_case("false"))
    }
}

type Writer<'a> = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + 'a>;

pub(super) struct Answer<'a> {
    pub(super) code: u16,
    pub(super) media_type: &'static str,
    pub(super) warnings: BTreeSet<String>,
    /// The connection stays open after the body.
    pub(super) is_watch: bool,
    pub(super) write: Writer<'a>,
}

impl Answer<'_> {
    fn of(code: u16, body: Value) -> Self {
        let write = Box::new(move |out: &mut dyn Write| writeln!(out, "{body}"));
        Answer { code, media_type: JSON, warnings: BTreeSet::new(), is_watch: false, write }
    }

    fn failure(code: u16, reason: &str, message: &str) -> Self {
        let status = json!({"kind": "Status", "apiVersion": "v1", "metadata": {},
            "status": "Failure", "reason": reason, "message": message, "code": code});
        Answer::of(code, status)
    }
}

pub(super) struct Api {
    state: State,
    discovery: Discovery,
    authorization: Zeroizing<String>,
    warn: Warn,
}

/// How a client wants objects.
struct Form {
    /// Set for a table.
    columns: Option<Columns>,
    /// An object, or the one in a row, has only its metadata.
    is_partial: bool,
    now_ms: i64,
}

impl Form {
    fn item(&self, mut object: Object) -> Value {
        let cells = self.columns.as_ref().map(|columns| columns.cells(&object, self.now_ms));
        if self.is_partial {
            let metadata = object.json["metadata"].take();
            object.json = json!({"apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadata"});
            object.json["metadata"] = metadata;
        }
        let Some(cells) = cells else { return object.json };
        Value::from_iter([("cells", cells.into()), ("object", object.json)])
    }

    /// The fields of a list beside its items and its metadata, and the name of its items.
    fn frame(&self, api_version: &str, kind: &str) -> (Value, &'static str) {
        let Some(columns) = &self.columns else {
            let (api_version, kind) = if self.is_partial {
                ("meta.k8s.io/v1", "PartialObjectMetadata")
            } else {
                (api_version, kind)
            };
            return (json!({"apiVersion": api_version, "kind": format!("{kind}List")}), "items");
        };
        let definitions = Vec::from_iter(columns.iter().map(|it| {
            let format = if it.name == "Name" { "name" } else { "" };
            json!({"name": it.name, "type": "string", "format": format, "description": "", "priority": u8::from(it.is_wide)})
        }));
        (
            json!({"apiVersion": "meta.k8s.io/v1", "kind": "Table", "columnDefinitions": definitions}),
            "rows",
        )
    }

    /// One item, outside of a list.
    fn alone(&self, item: Value) -> Value {
        if self.columns.is_none() {
            return item;
        }
        let (mut table, rows) = self.frame("", "");
        table["metadata"] =
            json!({"resourceVersion": item["object"]["metadata"]["resourceVersion"]});
        table[rows] = json!([item]);
        table
    }
}

impl Api {
    pub(super) fn new(state: State, token: Zeroizing<String>, warn: Warn) -> Api {
        let authorization = Zeroizing::new(["Bearer ", &token].concat());
        drop(token);
        Api { discovery: Discovery::of(&state), state, authorization, warn }
    }

    pub(super) fn answer<'a>(&'a self, request: &'a Request) -> Answer<'a> {
        if verify_slices_are_equal(request.authorization.as_bytes(), self.authorization.as_bytes())
            .is_err()
        {
            return Answer::failure(401, "Unauthorized", "Unauthorized");
        }
        let path = Vec::from_iter(request.path.split('/').filter(|it| !it.is_empty()));
        if !request.is_read {
            return match review::answer(&path, &request.body) {
                Some(_) if request.impersonates => Answer::failure(
                    403,
                    "Forbidden",
                    "a backup does not know what other users may do",
                ),
                Some(Ok(review)) => Answer::of(201, review),
                Some(Err(message)) => Answer::failure(400, "BadRequest", &message),
                None => Answer::failure(
                    405,
                    "MethodNotAllowed",
                    "this is a backup, and it is read-only",
                ),
            };
        }
        if let ["healthz" | "livez" | "readyz"] = path[..] {
            let write = Box::new(|out: &mut dyn Write| out.write_all(b"ok"));
            return Answer { media_type: "text/plain", write, ..Answer::of(200, Value::Null) };
        }
        if request.accept.split(',').any(|it| it.trim() == AGGREGATED)
            && let Some(document) = self.discovery.aggregated(&path)
        {
            return Answer { media_type: AGGREGATED, ..Answer::of(200, document) };
        }
        if let Some(document) = self.discovery.document(&path) {
            return Answer::of(200, document);
        }
        let Some((target, version)) = self.target(&path) else {
            let message =
                "a backup has objects in their stored version, but no logs, metrics or schemas";
            return Answer::failure(404, "NotFound", message);
        };
        let wants = |word| request.accept.split(',').next().is_some_and(|it| it.contains(word));
        let columns = wants("as=Table").then(|| Columns::of(&target.resource, version));
        let has_objects = request.query.get("includeObject").is_some_and(|it| it == "Object");
        let is_partial = columns.is_some() && !has_objects
            || request.accept.contains("as=PartialObjectMetadata");
        let form = Form { columns, is_partial, now_ms: self.state.time_ms };
        match target.place() {
            Some(_) => self.get(&target, version, &form),
            None => self.list(request, &target, version, form).unwrap_or_else(|it| it),
        }
    }

    fn target<'p>(&self, path: &[&'p str]) -> Option<(Target, &'p str)> {
        let (group, version, rest) = match path {
            ["api", version, rest @ ..] => ("", *version, rest),
            ["apis", group, version, rest @ ..] => (*group, *version, rest),
            _ => return None,
        };
        let (namespace, plural, name) = match rest {
            ["namespaces", _, "status"] => (None, &rest[0], &rest[1..]),
            ["namespaces", namespace, plural, name @ ..] => (Some(namespace), plural, name),
            [plural, name @ ..] => (None, plural, name),
            [] => return None,
        };
        let resource =
            self.discovery.resources(group, version)?.iter().find(|it| it.plural == *plural)?;
        let (namespace, own) =
            (namespace.map(|it| (*it).to_owned()), name.first().map(|it| (*it).to_owned()));
        // The subresource `status` is the whole object.
        let fits = matches!(name, [] | [_] | [_, "status"])
            && (resource.is_namespaced || namespace.is_none());
        fits.then(|| (Target { resource: resource.clone(), namespace, name: own }, version))
    }

    fn unreadable(&self, entry: &Entry<'_>, error: &ReadError) -> String {
        let message = format!("{}: {error}", title(&entry.place()));
        (self.warn)(&message);
        message
    }

    fn get(&self, target: &Target, version: &str, form: &Form) -> Answer<'_> {
        let (resource, name) = (&target.resource, target.name.as_deref().unwrap_or_default());
        let Some(entry) = target.entries(&self.state).next() else {
            let status = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
                "message": format!("{} {name:?} not found", resource.qualified(&resource.plural)),
                "reason": "NotFound", "code": 404,
                "details": {"name": name, "group": resource.group, "kind": resource.plural}});
            return Answer::of(404, status);
        };
        match self.state.view(resource, Some(version))(&entry) {
            Ok(object) => {
                let warnings = object.unknown.iter().map(ToString::to_string).collect();
                Answer { warnings, ..Answer::of(200, form.alone(form.item(object))) }
            }
            Err(error) => Answer::failure(500, "InternalError", &self.unreadable(&entry, &error)),
        }
    }

    /// The objects of a list from its `continue` on, each after its key.
    fn select<'a>(
        &'a self,
        request: &'a Request,
        target: &Target,
        version: &str,
    ) -> Result<impl Iterator<Item = Result<(String, Object), String>> + use<'a>, Answer<'a>> {
        let parameter = |name| request.query.get(name).map_or("", String::as_str);
        let selector = |name| {
            parameter(name)
                .parse::<Selector>()
                .map_err(|it| Answer::failure(400, "BadRequest", &it.to_string()))
        };
        let mut selection = Selection::default();
        (selection.labels, selection.fields) =
            (selector("labelSelector")?, selector("fieldSelector")?);
        let (after, view) =
            (parameter("continue"), self.state.view(&target.resource, Some(version)));
        let rest = target
            .entries(&self.state)
            .skip_while(move |it| !after.is_empty() && it.key != after.as_bytes());
        Ok(rest.skip(usize::from(!after.is_empty())).filter_map(move |entry| {
            if !selection.may_match(&entry) {
                return None;
            }
            match view(&entry) {
                Ok(it) => selection
                    .matches(&it)
                    .then(|| Ok((String::from_utf8_lossy(entry.key).into_owned(), it))),
                Err(error) => Some(Err(self.unreadable(&entry, &error))),
            }
        }))
    }

    fn list<'a>(
        &'a self,
        request: &'a Request,
        target: &Target,
        version: &str,
        form: Form,
    ) -> Result<Answer<'a>, Answer<'a>> {
        let parameter = |name| request.query.get(name).map_or("", String::as_str);
        let is_watch = request.is_on("watch");
        if request.is_on("sendInitialEvents") {
            return Err(Answer::failure(400, "BadRequest", "sendInitialEvents is not supported"));
        }
        let limit = match parameter("limit").parse() {
            _ if is_watch && !["", "0"].contains(&parameter("resourceVersion")) => 0,
            Ok(limit @ 1..) if !is_watch => limit,
            _ => usize::MAX,
        };
        let (mut head, items) =
            form.frame(&target.resource.api_version(version), &target.resource.kind);
        let text = move |object| match form.item(object) {
            item if is_watch => format!("{{\"type\":\"ADDED\",\"object\":{}}}\n", form.alone(item)),
            item => item.to_string(),
        };
        let mut objects = self.select(request, target, version)?.take(limit);
        let (mut ahead, mut bytes, mut warnings) = (Vec::new(), 0, BTreeSet::new());
        while ahead.len() < READ_AHEAD
            && bytes < READ_AHEAD_BYTES
            && let Some(read) = objects.next()
        {
            let (key, object) =
                read.map_err(|message| Answer::failure(500, "InternalError", &message))?;
            warnings.extend(
                object.unknown.iter().map(ToString::to_string).take(MOST_WARNINGS - warnings.len()),
            );
            let text = text(object);
            bytes += text.len();
            ahead.push(Ok((key, text)));
        }
        head["metadata"] = json!({"resourceVersion": self.state.revision.to_string()});
        let write = move |out: &mut dyn Write| {
            let rest = objects.map(|read| read.map(|(key, object)| (key, text(object))));
            let [start, comma] = if is_watch {
                [String::new(), String::new()]
            } else {
                [format!("{{\"{items}\":["), ",".into()]
            };
            write!(out, "{start}")?;
            for (at, read) in ahead.into_iter().chain(rest).enumerate() {
                let (key, text) = read.map_err(io::Error::other)?;
                write!(out, "{}{text}", if at > 0 { &comma } else { "" })?;
                if at + 1 == limit {
                    head["metadata"]["continue"] = key.into();
                }
            }
            if is_watch { Ok(()) } else { writeln!(out, "],{}", &head.to_string()[1..]) }
        };
        Ok(Answer { code: 200, media_type: JSON, warnings, is_watch, write: Box::new(write) })
    }
}

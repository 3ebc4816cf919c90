//! What the cluster has, as far as a plan needs it.
//!
//! The planner is pure, and looks things up here. A question without an answer is noted, and counts
//! as unreadable. The caller reads those answers and plans again, until no question is left. So
//! this is the only place where a plan's failed request gets its meaning.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use serde_json::Value;

use super::cluster::{self, collection, member};
use super::context::Context;
use super::present::{Present, digest};
use super::{AT_ONCE, rules};
use crate::Object;
use crate::client::{ApiError, Client};
use crate::layout::Place;

/// The pauses before a request that the server could not answer is repeated.
const RETRIES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];
const UNANSWERED: &str = "it was not read";

/// What is known of something in the cluster.
#[derive(Debug, Clone, Copy)]
pub(super) enum Lookup<'l, T> {
    Found(T),
    Absent,
    /// With the API server's message. It may exist or not.
    Unreadable(&'l str),
}

/// One request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Question {
    /// An object of the plan, in an API version.
    Step(Place, String),
    /// Any other object, in the preferred version.
    Object(Place),
    /// The objects of a folder in a namespace, and their label selector.
    List(Place, &'static str),
    /// Whether the user may do this with the objects of a folder in a namespace.
    Right(Place, &'static str),
}

/// The server's answer. No answer has the content of a Secret, and those for steps are small, so
/// that a plan needs little memory for each object.
pub(super) enum Answer {
    Present(Box<Present>),
    Objects(Vec<Object>),
    Absent,
    Denied,
    Unreadable(String),
}

/// The answers so far.
#[derive(Default)]
pub(super) struct Live {
    answers: BTreeMap<Question, Answer>,
    unanswered: RefCell<BTreeSet<Question>>,
}

impl Live {
    fn ask(&self, question: Question) -> Lookup<'_, &Answer> {
        match self.answers.get(&question) {
            Some(Answer::Absent) => Lookup::Absent,
            Some(Answer::Unreadable(message)) => Lookup::Unreadable(message),
            Some(answer) => Lookup::Found(answer),
            None => {
                self.unanswered.borrow_mut().insert(question);
                Lookup::Unreadable(UNANSWERED)
            }
        }
    }

    /// What has the name of a step's object.
    pub(super) fn present(&self, place: &Place, api_version: &str) -> Lookup<'_, &Present> {
        match self.ask(Question::Step(place.clone(), api_version.to_owned())) {
            Lookup::Found(Answer::Present(present)) => Lookup::Found(present),
            Lookup::Unreadable(message) => Lookup::Unreadable(message),
            _ => Lookup::Absent,
        }
    }

    pub(super) fn object(&self, place: &Place) -> Lookup<'_, &Object> {
        match self.objects(Question::Object(place.clone())) {
            Ok(found) => found.first().map_or(Lookup::Absent, Lookup::Found),
            Err(message) => Lookup::Unreadable(message),
        }
    }

    /// The objects of a folder in a namespace, or why they are unreadable.
    pub(super) fn list(
        &self,
        folder: &str,
        namespace: &str,
        selector: &'static str,
    ) -> Result<&[Object], &str> {
        self.objects(Question::List(Place::new(folder, namespace, ""), selector))
    }

    fn objects(&self, question: Question) -> Result<&[Object], &str> {
        match self.ask(question) {
            Lookup::Found(Answer::Objects(objects)) => Ok(objects),
            Lookup::Unreadable(message) => Err(message),
            _ => Ok(&[]),
        }
    }

    /// Whether the user is known to lack a right. If the server does not tell, the write will.
    pub(super) fn is_denied(&self, verb: &'static str, place: &Place) -> bool {
        let question = Question::Right(Place::new(&place.folder, &place.namespace, ""), verb);
        matches!(self.ask(question), Lookup::Found(Answer::Denied))
    }

    pub(super) fn is_complete(&self) -> bool {
        self.unanswered.borrow().is_empty()
    }

    pub(super) fn take_questions(&mut self) -> BTreeSet<Question> {
        self.unanswered.take()
    }

    pub(super) fn extend(&mut self, answers: impl IntoIterator<Item = (Question, Answer)>) {
        self.answers.extend(answers);
    }
}

impl Answer {
    /// Keeps what is needed of the objects that the server has returned.
    pub(super) fn of(question: &Question, mut found: Vec<Object>, context: &Context<'_>) -> Answer {
        if let Question::Step(place, api_version) = question {
            let old = context.version(place, api_version).ok();
            let present = |live: &Object| Present::of(context, place, old.as_ref(), live);
            return found
                .first()
                .map_or(Answer::Absent, |live| Answer::Present(present(live).into()));
        }
        for Object { json, .. } in &mut found {
            let applied = "kubectl.kubernetes.io/last-applied-configuration";
            rules::remove(json, "/metadata", &["managedFields"]);
            rules::remove(json, "/metadata/annotations", &[applied]);
            rules::remove(json, "", &["binaryData"]);
            if let Some(data) = json.get_mut("data") {
                *data = digest(data).into();
            }
        }
        Answer::Objects(found)
    }
}

/// Asks the cluster.
///
/// # Errors
/// The API server does not answer at all, or does not know the user.
pub(super) async fn read(
    client: &Client,
    context: &Context<'_>,
    questions: BTreeSet<Question>,
) -> Result<Vec<(Question, Answer)>, ApiError> {
    let each = |question: Question| async move {
        let mut pauses = RETRIES.into_iter();
        loop {
            let error = match request(client, context, &question).await {
                Ok(answer) => return Ok((question, answer)),
                Err(error) => error,
            };
            match (error.code, pauses.next()) {
                (0 | 429 | 500.., Some(pause)) => tokio::time::sleep(pause).await,
                (0 | 401, _) => return Err(error),
                _ => return Ok((question, Answer::Unreadable(error.message))),
            }
        }
    };
    futures::stream::iter(questions).map(each).buffer_unordered(AT_ONCE).try_collect().await
}

async fn request(
    client: &Client,
    context: &Context<'_>,
    question: &Question,
) -> Result<Answer, ApiError> {
    let state = context.state;
    let found = match question {
        Question::Step(Place { folder, namespace, name }, api_version) => {
            let path = member(&collection(&state.resource(folder), api_version, namespace), name);
            Vec::from_iter(cluster::get(client, &path).await?)
        }
        Question::Object(place) => Vec::from_iter(cluster::get_at(client, state, place).await?),
        Question::List(place, selector) => cluster::list(client, state, place, selector).await?,
        Question::Right(Place { folder, namespace, .. }, verb) => {
            let review = cluster::review(client, &state.resource(folder), namespace, verb).await;
            let is_denied = review.is_ok_and(|review: Value| review["status"]["allowed"] == false);
            return Ok(if is_denied { Answer::Denied } else { Answer::Absent });
        }
    };
    Ok(Answer::of(question, found, context))
}

//! Chooses the endpoint that a client of several uses: the first that answers, has a leader and is
//! no learner.
//!
//! A frozen member accepts connections and then says nothing, so a write that was sent to it could
//! go nowhere else. Therefore the endpoints are asked for their status first.

use super::login::Direct;
use super::route::Route;
use crate::etcdserverpb::StatusRequest;
use crate::etcdserverpb::maintenance_client::MaintenanceClient;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tonic::Code;

/// How long an endpoint has before the next one is asked too.
const HEAD_START: Duration = Duration::from_millis(250);
/// How long the last one has once another has answered that it cannot serve.
const PATIENCE: Duration = Duration::from_secs(1);

/// The endpoint in use, by its place in the list.
#[derive(Debug, Default)]
pub(super) struct Choice {
    at: AtomicUsize,
    is_valid: AtomicBool,
}

/// A call under way. Unless it gets an answer, the endpoint is chosen again for the next call.
pub(super) struct Unanswered<'a>(Option<&'a Choice>);

enum Answer {
    Serves,
    /// It is a learner, or has no leader.
    CannotServe,
    None,
}

impl Choice {
    pub(super) fn get(&self) -> usize {
        self.at.load(Ordering::Relaxed)
    }

    pub(super) fn set(&self, at: usize) {
        self.at.store(at, Ordering::Relaxed);
    }

    /// Makes sure that an endpoint is chosen, for a call that follows.
    pub(super) async fn begin_call(&self, routes: &[Route]) -> Unanswered<'_> {
        if routes.len() > 1 && !self.is_valid.load(Ordering::Relaxed) {
            let (at, serves) = choose(routes, self.get()).await;
            self.set(at);
            self.is_valid.store(serves, Ordering::Relaxed);
        }
        Unanswered(Some(self))
    }
}

impl Unanswered<'_> {
    pub(super) fn answered(mut self) {
        self.0 = None;
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        if let Some(choice) = self.0 {
            choice.is_valid.store(false, Ordering::Relaxed);
        }
    }
}

/// The best endpoint from `first` on, and whether it serves.
async fn choose(routes: &[Route], first: usize) -> (usize, bool) {
    let mut order = (0..routes.len()).map(|step| (first + step) % routes.len());
    let (mut asked, mut second_best) = (JoinSet::new(), None);
    loop {
        let next = order.next();
        if let Some(at) = next {
            let route = Arc::new(routes[at].clone());
            asked.spawn(async move { (at, ask(route).await) });
        }
        let wait = if next.is_some() { HEAD_START } else { PATIENCE };
        match timeout_at(Instant::now() + wait, asked.join_next()).await {
            Ok(Some(Ok((at, Answer::Serves)))) => return (at, true),
            Ok(Some(Ok((at, Answer::CannotServe)))) => second_best = second_best.or(Some(at)),
            Ok(Some(_)) => {}
            Err(_) if next.is_some() || second_best.is_none() => {}
            Ok(None) | Err(_) => return (second_best.unwrap_or(first), false),
        }
    }
}

async fn ask(route: Arc<Route>) -> Answer {
    match MaintenanceClient::new(Direct(route)).status(StatusRequest {}).await {
        Ok(status) if status.get_ref().is_learner || status.get_ref().leader == 0 => {
            Answer::CannotServe
        }
        Err(status) if status.code() == Code::Unavailable => Answer::None,
        // With authentication, some versions give their status only after a login.
        Ok(_) | Err(_) => Answer::Serves,
    }
}

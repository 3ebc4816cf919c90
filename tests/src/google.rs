//! A server for one bucket that follows the documentation of Google Cloud Storage's XML API, and
//! fails on demand. It checks credentials on demand too. No emulator completes object_store's puts.

mod bucket;
mod token;

use crate::objects::Random;
use bucket::{Bucket, failure};
use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::net::TcpListener;

/// What goes wrong, in percent of the calls.
#[derive(Debug, Clone, Copy, Default)]
pub struct Faults {
    /// In equal parts: refused, throttled, failed after the effect, cut after the effect.
    pub failing: u64,
    /// One bit changes in an object that is read, or in a log object that is written.
    pub corrupting: u64,
    /// The answer takes up to half a second.
    pub late: u64,
    /// Every call is refused without effect.
    pub away: bool,
    /// After this many calls, the next one has this fault.
    pub once: Option<(u64, Fault)>,
}

/// What happens to one call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// It is refused for good, because the quota is used up.
    Full,
    /// It takes effect, and the connection ends without an answer.
    Cut,
    /// It is refused, and takes effect after the next call.
    Late,
    /// As [`Faults::corrupting`].
    Corrupt,
}

struct State {
    bucket: Bucket,
    faults: Faults,
    random: Random,
    delayed: Option<Request<Bytes>>,
    account: Option<token::Account>,
}

/// A running server. It ends with the test's runtime.
#[derive(Clone)]
pub struct Google {
    endpoint: String,
    state: Arc<Mutex<State>>,
}

impl Google {
    /// Starts it; `seed` decides which calls fail.
    ///
    /// # Panics
    /// There is no free port.
    pub async fn start(seed: u64) -> Google {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let endpoint = format!("http://{}", listener.local_addr().expect("its address"));
        let state = State {
            bucket: Bucket::default(),
            faults: Faults::default(),
            random: Random::new(seed),
            delayed: None,
            account: None,
        };
        let google = Google { endpoint, state: Arc::new(Mutex::new(state)) };
        let server = google.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let server = server.clone();
                let service =
                    hyper::service::service_fn(move |request| server.clone().serve(request));
                tokio::spawn(
                    hyper::server::conn::http1::Builder::new()
                        .serve_connection(TokioIo::new(socket), service),
                );
            }
        });
        google
    }

    /// The variables for a client. With this account it asks nobody for a token.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        let account =
            r#"{"disable_oauth":true,"client_email":"","private_key":"","private_key_id":""}"#;
        vec![
            ("GOOGLE_BASE_URL", self.endpoint.clone()),
            ("GOOGLE_SERVICE_ACCOUNT_KEY", account.to_owned()),
        ]
    }

    /// From now on, only a new service account may call. Gives the text of its key file.
    pub fn demand_new_account(&self) -> String {
        self.lock().account.insert(token::Account::new()).key_file()
    }

    /// Applies to the calls from now on.
    pub fn set(&self, faults: Faults) {
        self.lock().faults = faults;
    }

    /// Ends the faults, and gives those that were still to come.
    pub fn heal(&self) -> Faults {
        std::mem::take(&mut self.lock().faults)
    }

    /// The objects with this text in their name, in order.
    pub fn names(&self, part: &str) -> Vec<String> {
        self.lock().bucket.names().filter(|name| name.contains(part)).cloned().collect()
    }

    /// Loses an object.
    pub fn lose(&self, name: &str) {
        self.lock().bucket.remove(name);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic while it is held")
    }

    async fn serve(
        self,
        request: Request<Incoming>,
    ) -> Result<Response<Full<Bytes>>, &'static str> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(|_| "the request was cut")?.to_bytes();
        let (answer, delay) = {
            let mut state = self.lock();
            (state.answer(Request::from_parts(head, body)), state.delay())
        };
        tokio::time::sleep(delay).await;
        Ok(answer.ok_or("cut on purpose")?.map(Full::new))
    }
}

impl State {
    fn answer(&mut self, request: Request<Bytes>) -> Option<Response<Bytes>> {
        if self.account.as_mut().is_some_and(|account| !account.has_signed(&request)) {
            return Some(failure(401, "AuthenticationRequired"));
        }
        let due = self.faults.once.take_if(|(calls, _)| *calls == 0);
        self.faults.once.iter_mut().for_each(|(calls, _)| *calls -= 1);
        let delayed = self.delayed.take();
        let answer = match due.map(|(_, fault)| fault) {
            Some(Fault::Full) => Some(failure(403, "QuotaExceeded")),
            Some(Fault::Cut) => self.by_chance(request, 0).and(None),
            Some(Fault::Late) => {
                self.delayed = Some(request);
                Some(failure(504, "GatewayTimeout"))
            }
            Some(Fault::Corrupt) => self.by_chance(request, 100),
            None => self.by_chance(request, self.faults.corrupting),
        };
        if let Some(delayed) = delayed {
            self.bucket.answer(&delayed);
        }
        answer
    }

    fn by_chance(
        &mut self,
        mut request: Request<Bytes>,
        corrupting: u64,
    ) -> Option<Response<Bytes>> {
        let fault = (self.random.below(100) < self.faults.failing).then(|| self.random.below(4));
        if self.faults.away || fault == Some(0) {
            return Some(failure(503, "ServiceUnavailable"));
        }
        if fault == Some(1) {
            return Some(failure(429, "SlowDown"));
        }
        let name = bucket::object_name(&request);
        if name.contains("/log/") {
            self.corrupt(request.body_mut(), corrupting);
        }
        let mut answer = self.bucket.answer(&request);
        if request.method() == Method::GET && !name.is_empty() && answer.status().is_success() {
            self.corrupt(answer.body_mut(), corrupting);
        }
        match fault {
            None => Some(answer),
            Some(2) => Some(failure(500, "InternalError")),
            Some(_) => None,
        }
    }

    fn corrupt(&mut self, bytes: &mut Bytes, percent: u64) {
        if !bytes.is_empty() && self.random.below(100) < percent {
            let mut changed = bytes.to_vec();
            changed[usize::try_from(self.random.below(bytes.len() as u64)).unwrap_or(0)] ^= 1;
            *bytes = changed.into();
        }
    }

    fn delay(&mut self) -> Duration {
        Duration::from_millis(if self.random.below(100) < self.faults.late {
            self.random.below(500)
        } else {
            0
        })
    }
}

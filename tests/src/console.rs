//! A running `holdfast console`, and plain HTTP requests to it. Every method panics if it fails.

use reqwest::header::{COOKIE, SET_COOKIE};
use reqwest::{Client, ClientBuilder, RequestBuilder, Response};
use std::process::{Command, Stdio};
use tokio::io::{AsyncBufReadExt, BufReader};

/// A console. Killed when dropped.
pub struct Console {
    /// The link that it has printed.
    pub link: String,
    /// Its URL without a path.
    pub url: String,
    /// The session, as `name=value`.
    pub cookie: String,
    /// Makes the requests.
    pub client: Client,
    process: tokio::process::Child,
}

/// A client that follows no redirection, and keeps no connection that the server could close.
pub fn client() -> ClientBuilder {
    Client::builder()
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .pool_max_idle_per_host(0)
}

/// The targets of a page's links.
pub fn links(page: &str) -> Vec<String> {
    let values = page.split(" href=\"").skip(1).filter_map(|rest| rest.split('"').next());
    values.map(|value| value.replace("&amp;", "&").replace("&#38;", "&")).collect()
}

impl Console {
    /// Runs a `holdfast console` command, on a free port of loopback unless it names an address.
    pub async fn start(mut command: Command) -> Console {
        if !command.get_args().any(|word| word == "--listen") {
            command.args(["--listen", "127.0.0.1:0"]);
        }
        command.env("HOLDFAST_LOG", "error").stdin(Stdio::null()).stdout(Stdio::piped());
        let process = tokio::process::Command::from(command).kill_on_drop(true).spawn();
        let mut process = process.expect("the binary starts");
        let mut lines = BufReader::new(process.stdout.as_mut().expect("a pipe")).lines();
        let link = lines.next_line().await.expect("its output").expect("it prints a link");
        let url = link.split("/login").next().unwrap_or_default().to_owned();
        let client = client().build().expect("a client");
        Console { link, url, cookie: String::new(), client, process }
    }

    /// The same, and uses its link.
    pub async fn logged_in(command: Command) -> Console {
        let mut console = Console::start(command).await;
        console.keep_session(&console.client.get(&console.link).send().await.expect("an answer"));
        console
    }

    /// Takes the cookie from the answer to a login.
    pub fn keep_session(&mut self, answer: &Response) {
        let cookie = answer.headers()[SET_COOKIE].to_str().expect("text");
        self.cookie = cookie.split(';').next().unwrap_or_default().to_owned();
    }

    /// A GET request with the session.
    pub fn request(&self, path: &str) -> RequestBuilder {
        self.client.get(format!("{}{path}", self.url)).header(COOKIE, &self.cookie)
    }

    /// The status and the text of a page.
    pub async fn get(&self, path: &str) -> (u16, String) {
        let answer = self.request(path).send().await.expect("an answer");
        (answer.status().as_u16(), answer.text().await.expect("a body"))
    }

    /// Waits until a page has a text, and gives the page.
    pub async fn shows(&self, path: &str, text: &str) -> String {
        crate::workload::eventually(async || match self.get(path).await.1 {
            page if page.contains(text) => Ok(page),
            page => Err(format!("no {text:?} in {path}: {page}")),
        })
        .await
    }

    /// The path of the first cluster, to which the name of a view can be added.
    pub async fn first_cluster(&self) -> String {
        let links = links(&self.shows("/", "/drills\"").await);
        links.iter().find_map(|link| link.strip_suffix("drills")).expect("a cluster").to_owned()
    }

    /// Its process id.
    pub fn process(&self) -> u32 {
        self.process.id().expect("it runs")
    }
}

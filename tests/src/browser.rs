//! Headless Chromium, through `chromedriver`. Elements are named by XPath.
//! Every method panics if it fails.

use crate::etcd::free_ports;
use crate::workload::eventually;
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

/// The key Enter, for [`Browser::keys`].
pub const ENTER: &str = "\u{e007}";
const FLAGS: &str = "--headless --disable-gpu --disable-quic --no-first-run --disable-sync \
    --disable-background-networking --disable-component-update --disable-dev-shm-usage \
    --no-proxy-server --hide-scrollbars";

/// A phone, a large screen and a laptop, which a test goes on with. Each has its colours.
const SCREENS: [(u32, &str); 3] = [(400, "dark"), (2560, "light"), (1280, "light")];

/// A browser with one tab. Killed when dropped.
pub struct Browser {
    driver: Child,
    client: reqwest::Client,
    url: String,
    _folder: TempDir,
}

impl Browser {
    /// Starts it with an empty profile.
    pub async fn start() -> Browser {
        let (folder, port) = (TempDir::new().expect("a folder"), free_ports().client);
        let mut command = Command::new("chromedriver");
        command
            .arg(format!("--port={port}"))
            .env("TMPDIR", folder.path())
            .env("HOME", folder.path());
        command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut flags = Vec::from_iter(FLAGS.split(' '));
        flags.push("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1");
        let is_root = folder.path().metadata().is_ok_and(|own| own.uid() == 0);
        flags.extend(is_root.then_some("--no-sandbox"));
        let mut browser = Browser {
            driver: command.spawn().expect("chromedriver is installed: run `make packages`"),
            client: crate::console::client().build().expect("a client"),
            url: format!("http://127.0.0.1:{port}"),
            _folder: folder,
        };
        let wanted = json!({"capabilities": {"alwaysMatch": {
            "goog:chromeOptions": {"args": flags},
            "acceptInsecureCerts": true,
            "goog:loggingPrefs": {"browser": "ALL"},
        }}});
        let session = eventually(async || browser.attempt("session", &wanted).await).await;
        browser.url += &format!("/session/{}", session["sessionId"].as_str().expect("its id"));
        browser.resize(1280, "light").await;
        browser
    }

    async fn attempt(&self, path: &str, body: &Value) -> Result<Value, String> {
        let request = self.client.post(format!("{}/{path}", self.url)).body(body.to_string());
        let answer = request.send().await.map_err(|error| error.to_string())?;
        let (status, text) = (answer.status(), answer.text().await.expect("a body"));
        let value = serde_json::from_str::<Value>(&text).expect("JSON")["value"].take();
        if status.is_success() { Ok(value) } else { Err(format!("{body}: {}", value["message"])) }
    }

    async fn call(&self, path: &str, body: Value) -> Value {
        self.attempt(path, &body).await.unwrap_or_else(|error| panic!("{path} {error}"))
    }

    async fn devtools(&self, command: &str, parameters: Value) -> Value {
        self.call("goog/cdp/execute", json!({"cmd": command, "params": parameters})).await
    }

    async fn evaluate(&self, expression: &str) -> Value {
        let script = json!({"script": format!("return {expression}"), "args": []});
        eventually(async || self.attempt("execute/sync", &script).await).await
    }

    /// A page may replace the element meanwhile, so this tries again.
    async fn on_element(&self, xpath: &str, action: &str, body: Value) {
        eventually(async || {
            let found = self.attempt("element", &json!({"using": "xpath", "value": xpath})).await?;
            let id = found.as_object().and_then(|fields| fields.values().next()?.as_str());
            self.attempt(&format!("element/{}/{action}", id.expect("its id")), &body).await
        })
        .await;
    }

    /// Puts the reader into a time zone.
    pub async fn live_in(&self, zone: &str) {
        self.devtools("Emulation.setTimezoneOverride", json!({"timezoneId": zone})).await;
    }

    /// Loads a page.
    pub async fn open(&self, url: &str) {
        self.call("url", json!({"url": url})).await;
    }

    /// The address of the page.
    pub async fn address(&self) -> String {
        self.evaluate("location.href").await.as_str().expect("an address").to_owned()
    }

    /// Clicks with the mouse.
    pub async fn click(&self, xpath: &str) {
        self.on_element(xpath, "click", json!({})).await;
    }

    /// Gives an element the focus, and types.
    pub async fn keys(&self, xpath: &str, text: &str) {
        self.on_element(xpath, "value", json!({"text": text})).await;
    }

    /// Does what leads to another page, and waits for that.
    async fn navigate(&self, xpath: &str, action: impl Future<Output = ()>) {
        self.evaluate("window.isOld = true").await;
        action.await;
        let is_new = "!window.isOld && document.readyState == 'complete'";
        eventually(async || (self.evaluate(is_new).await == true).then_some(()).ok_or(xpath)).await;
    }

    /// Types what leads to another page, and waits for that.
    pub async fn submit(&self, xpath: &str, text: &str) {
        self.navigate(xpath, self.keys(xpath, &format!("{text}{ENTER}"))).await;
    }

    /// Follows the first link with this text, by keyboard. The key goes to the focus, because a
    /// list that refreshes itself can replace its links faster than a busy driver types into one.
    pub async fn follow(&self, text: &str) {
        let xpath = format!("//a[contains(., '{text}')]");
        let focus = format!(
            "(link => (link?.focus(), document.activeElement === link))\
             (document.evaluate({xpath:?}, document).iterateNext())"
        );
        eventually(async || (self.evaluate(&focus).await == true).then_some(()).ok_or(&xpath))
            .await;
        let strokes = ["keyDown", "keyUp"].map(|kind| json!({"type": kind, "value": ENTER}));
        let press = json!({"actions": [{"type": "key", "id": "keyboard", "actions": strokes}]});
        self.navigate(&xpath, async { drop(self.call("actions", press).await) }).await;
    }

    /// Waits until the page shows all these texts.
    pub async fn shows(&self, texts: &[&str]) {
        eventually(async || {
            let page =
                self.evaluate("document.readyState == 'complete' && document.body.innerText").await;
            let missing = texts.iter().find(|text| !page.as_str().unwrap_or("").contains(**text));
            missing.map_or(Ok(()), |text| Err(format!("no {text:?} in {page}")))
        })
        .await;
    }

    /// Loads the page again for as long as it shows this text.
    pub async fn reload_while(&self, text: &str) {
        eventually(async || {
            let page = self.evaluate("document.body.innerText").await;
            if !page.as_str().unwrap_or("").contains(text) {
                return Ok(());
            }
            self.call("refresh", json!({})).await;
            Err(format!("still {text:?} in {page}"))
        })
        .await;
    }

    /// Clicks the button beside the command with this text on each screen, and gives the clipboard.
    /// A click on the command must select the same line.
    pub async fn copy(&self, text: &str) -> String {
        let permissions = ["clipboardReadWrite", "clipboardSanitizedWrite"];
        self.devtools("Browser.grantPermissions", json!({"permissions": permissions})).await;
        let (code, mut line) = (format!("//code[contains(., '{text}')]"), String::new());
        for (width, scheme) in SCREENS {
            self.resize(width, scheme).await;
            self.evaluate("navigator.clipboard.writeText('')").await;
            // The driver moves the mouse there, and fails if another element lies on top.
            self.click(&format!("{code}/../button[@data-copy]")).await;
            line = eventually(async || {
                let copied = self.evaluate("navigator.clipboard.readText()").await;
                let copied = copied.as_str().filter(|line| !line.is_empty());
                copied.map(str::to_owned).ok_or("nothing was copied")
            })
            .await;
            self.click(&code).await;
            assert_eq!(self.evaluate("getSelection().toString()").await, *line, "at {width}");
            self.evaluate("getSelection().removeAllRanges()").await;
        }
        line
    }

    /// Follows a link or presses a button with the mouse, and waits for the next page.
    pub async fn click_through(&self, xpath: &str) {
        self.navigate(xpath, self.click(xpath)).await;
    }

    async fn resize(&self, width: u32, scheme: &str) {
        let size = json!({"width": width, "height": 600, "deviceScaleFactor": 1, "mobile": false});
        self.devtools("Emulation.setDeviceMetricsOverride", size).await;
        let media = json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]});
        self.devtools("Emulation.setEmulatedMedia", media).await;
    }

    /// Checks that the page fits each screen, and that no script has failed and no policy was
    /// violated. Saves pictures if `HOLDFAST_SCREENSHOTS` names a folder.
    pub async fn inspect(&self, name: &str) {
        for (width, scheme) in SCREENS {
            self.resize(width, scheme).await;
            if let Ok(folder) = std::env::var("HOLDFAST_SCREENSHOTS") {
                let whole = json!({"captureBeyondViewport": true});
                let picture = self.devtools("Page.captureScreenshot", whole).await;
                let bytes = BASE64_STANDARD.decode(picture["data"].as_str().expect("a picture"));
                let file = format!("{folder}/{name}-{width}.png");
                std::fs::write(file, bytes.expect("base64")).expect("the folder exists");
            }
            assert_eq!(
                self.evaluate("document.documentElement.scrollWidth").await,
                width,
                "{name}"
            );
        }
        let log = self.call("se/log", json!({"type": "browser"})).await;
        for entry in log.as_array().expect("a list") {
            assert!(entry["level"] != "SEVERE" || entry["source"] == "network", "{name}: {entry}");
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let group = format!("kill -KILL -{}", self.driver.id());
        drop(Command::new("sh").args(["-c", &group]).status());
        drop(self.driver.wait());
    }
}

//! Who gets an answer.

use crate::daemon::recorded::on_vault;
use crate::fleet::{METRICS_TOKEN, console_command};
use holdfast_tests::console::{Console, client};
use holdfast_tests::pki::Pki;
use holdfast_tests::site::Site;
use reqwest::RequestBuilder;

const TOKEN: &str = "the+token/of=the&people";

/// Every answer has the headers, and no refusal names the vault.
async fn status(request: RequestBuilder) -> u16 {
    let answer = request.send().await.unwrap();
    let (status, headers) = (answer.status().as_u16(), answer.headers());
    let policy = headers["content-security-policy"].to_str().unwrap();
    assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
    assert_eq!(headers["cache-control"], "no-store");
    assert!(status == 200 || !answer.text().await.unwrap().contains("file://"));
    status
}

#[tokio::test]
async fn nothing_is_served_without_a_login_or_to_another_site() {
    let site = Site::on_disk();
    site.init().await;
    let console = Console::logged_in(console_command(&site, &site.on_vault(&["console"]))).await;
    let (cluster, name) =
        (console.first_cluster().await, console.cookie.split('=').next().unwrap());
    let views =
        ["timeline", "deletions", "drills", "browse"].map(|view| format!("{cluster}{view}"));
    let others = ["/", "/console.css", "/console.js", "/metrics", "/metrics/", "/login", "/other"];
    for path in views.iter().map(String::as_str).chain(others) {
        let bare = || console.client.get(format!("{}{path}", console.url));
        assert_eq!(status(bare()).await, 401, "{path}");
        assert_eq!(
            status(bare().header("cookie", format!("{name}=")).bearer_auth("wrong")).await,
            401
        );
        let scraped = status(bare().bearer_auth(METRICS_TOKEN)).await;
        assert_eq!(scraped, if path == "/metrics" { 200 } else { 401 }, "{path}");
        for (header, value, expected) in [
            ("host", "example.com", 421),
            ("host", "127.0.0.1.example.com", 421),
            ("host", "example.com@localhost", 421),
            ("origin", "http://127.0.0.1:1", 403),
            ("origin", "null", 403),
            ("sec-fetch-site", "same-site", 403),
        ] {
            let request = console.request(path).bearer_auth(METRICS_TOKEN).header(header, value);
            assert_eq!(status(request).await, expected, "{path} {value}");
        }
    }
    assert_eq!(status(console.client.get(&console.link)).await, 401, "the link is used up");
    assert_eq!(
        status(console.request("/").header("host", "localhost:8000")).await,
        200,
        "a tunnel"
    );
    assert_eq!(
        status(console.client.post(&console.url).header("cookie", &console.cookie)).await,
        405
    );
    let log_out = || console.client.post(format!("{}/logout", console.url));
    let foreign =
        log_out().header("cookie", &console.cookie).header("origin", "http://127.0.0.1:1");
    assert_eq!((status(foreign).await, status(console.request("/")).await), (403, 200));
    assert_eq!(status(log_out().header("cookie", &console.cookie)).await, 303);
    assert_eq!(status(console.request("/")).await, 401, "the old cookie opens nothing");
}

#[tokio::test]
async fn another_address_needs_tls_and_a_token() {
    let (site, pki) = (Site::on_disk(), Pki::new());
    site.init().await;
    std::fs::write(site.path("token"), format!("{TOKEN}\n")).unwrap();
    let (pair, token) = (pki.server(), format!("--token-file {}", site.path("token").display()));
    let tls = format!("--cert-file {} --key-file {}", pair.cert.display(), pair.key.display());
    for half in [&tls, &token] {
        // No machine has this address, so it would not listen in any case.
        let refused = on_vault(&site, &format!("console --listen 192.0.2.1:0 {half}")).await;
        assert!(refused.err.contains("so it needs --cert-file"), "{}", refused.err);
    }
    let line = format!("console --level status {tls} {token}");
    let mut console =
        Console::start(site.command(&site.on_vault(&Vec::from_iter(line.split(' '))))).await;
    let authority = reqwest::Certificate::from_pem(&std::fs::read(pki.ca()).unwrap()).unwrap();
    console.client = client().tls_certs_only([authority]).build().unwrap();
    let log_in =
        |form: &'static str| console.client.post(format!("{}/login", console.url)).body(form);
    assert_eq!(status(log_in("token=")).await, 401);
    let answer =
        log_in("token=the%2Btoken/of%3Dthe%26people&next=//example.com").send().await.unwrap();
    assert_eq!(answer.headers()["location"], "/");
    assert!(answer.headers()["set-cookie"].to_str().unwrap().ends_with("; Secure"));
    console.keep_session(&answer);
    let cluster = console.first_cluster().await;
    for (view, expected) in
        [("timeline", 200), ("drills", 200), ("browse", 404), ("deletions", 404)]
    {
        assert_eq!(status(console.request(&format!("{cluster}{view}"))).await, expected, "{view}");
    }
    assert_eq!(status(console.request("/metrics").bearer_auth(TOKEN)).await, 401);
    assert_eq!(status(console.request("/").header("host", "example.com")).await, 421);
}

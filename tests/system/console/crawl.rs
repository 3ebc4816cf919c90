//! Follows the links of all pages, on a vault with planted secrets and awkward names.

use super::{commands, pasted};
use crate::daemon::logged::{active, delete, put, switch_log_on, write};
use crate::daemon::node_files::{save, save_control_plane, switch_on};
use crate::daemon::recorded::{Damage, files, on_vault};
use crate::daemon::running::configure;
use base64::prelude::{BASE64_STANDARD, Engine};
use holdfast_tests::console::{Console, links};
use holdfast_tests::contents;
use holdfast_tests::etcd::{BUNDLED, Etcd, run};
use holdfast_tests::site::Site;
use holdfast_vault::proto::Report;
use reqwest::Url;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

const SECRET: &str = "planted-credential";
const MARKUP: &str = "<img src=x>\"'$(touch injected);`touch injected`&*";

/// Keys and values that hold a secret, and some that may be shown.
fn planted(version: u32) -> Vec<(String, String)> {
    let secret = format!("{SECRET}-{version}");
    let (encoded, visible) =
        (BASE64_STANDARD.encode(&secret), format!("visible-{version} {MARKUP}"));
    let object = |kind: &str, name: &str, mut json: Value| {
        json["apiVersion"] = if kind == "Deployment" { "apps/v1" } else { "v1" }.into();
        json["kind"] = kind.into();
        for (field, value) in [("name", name), ("uid", name), ("namespace", "shop")] {
            json["metadata"][field] = value.into();
        }
        (format!("/registry/{}s/shop/{name}", kind.to_lowercase()), json.to_string())
    };
    let container = json!({"name": "web", "env": [{"name": "PASSWORD", "value": secret}]});
    let spec = json!({"template": {"spec": {"containers": [container]}}});
    let applied = json!({"kubectl.kubernetes.io/last-applied-configuration": spec.to_string()});
    vec![
        object(
            "Secret",
            "db",
            json!({"metadata": {"annotations": {"note": secret}}, "data": {"login": encoded}}),
        ),
        object("Deployment", "web", json!({"metadata": {"annotations": applied}, "spec": spec})),
        object("ConfigMap", "sh.helm.release.v1.web.v1", json!({"data": {"release": encoded}})),
        object("ConfigMap", "private", json!({"data": {"text": secret}})),
        object("ConfigMap", MARKUP, json!({"data": {"text": format!("object-{visible}")}})),
        ("/registry/configmaps/shop/broken".into(), format!("{{\"kind\": {secret}")),
        ("/apisix/consumer".into(), secret.clone()),
        ("/open/private".into(), secret.clone()),
        ("/open/sealed".into(), format!("k8s:enc:aescbc:v1:gone:{secret}")),
        (format!("/open/{MARKUP}"), format!("raw-{visible}")),
        (format!("-{MARKUP}"), secret),
    ]
}

/// Writes two versions, deletes some keys, and gives the revision of the first.
async fn fill(site: &Site, etcd: &Etcd) -> i64 {
    let client = etcd.client();
    let plant = async |version| {
        write(&client, planted(version).iter().map(|(key, value)| put(key, value, 0))).await
    };
    let first = plant(1).await;
    switch_log_on(site, etcd);
    configure(
        site,
        "",
        "  sensitivePrefixes: [/open/private, /registry/configmaps/shop/private]\n",
    );
    save_control_plane(site);
    save(site, "etc/kubernetes/pki/ca.key", SECRET);
    switch_on(site);
    site.init().await;
    site.back_up().await;
    let mut agent = active(site).await;
    let mut last = plant(2).await;
    for (key, _) in
        planted(2).iter().filter(|(key, _)| key.contains(MARKUP) || key.ends_with("/db"))
    {
        last = write(&client, [delete(key)]).await;
    }
    agent.stored(last).await;
    agent.signal("TERM");
    agent.ended().await;
    on_vault(site, "drill").await;
    let mut vault = holdfast_tests::recorder::open(&site.path("vault"), &site.keys()).await;
    let (snapshot, finished_ms) =
        (vault.snapshots()[0].number, jiff::Timestamp::now().as_millisecond());
    let failure = format!("level L7 failed: shop/{MARKUP}");
    vault
        .report(&Report { snapshot, finished_ms, failure, level: 6, ..Report::default() })
        .await
        .unwrap();
    first
}

/// All pages together. Moments are without number, so of links that differ only in those, and in
/// the list beside a key, it follows one.
async fn crawl(console: &Console, starts: &[String]) -> String {
    let root = Url::parse(&console.url).unwrap();
    let mut waiting = VecDeque::from_iter(starts.iter().map(|path| root.join(path).unwrap()));
    let (mut seen, mut all) = (BTreeSet::new(), String::new());
    while let Some(url) = waiting.pop_front() {
        let query = BTreeMap::from_iter(url.query_pairs().into_owned());
        let names: &[&str] = match query.contains_key("key") {
            true => &["key", "change"],
            false => &["ns", "raw", "prefix", "q", "range", "since", "first", "change"],
        };
        let values = Vec::from_iter(names.iter().map(|name| query.get(*name).cloned()));
        let view = url.path().rsplit('/').next().unwrap().to_owned();
        if !seen.insert((view, values, query.contains_key("from"), query.contains_key("at"))) {
            continue;
        }
        let path = url.as_str().strip_prefix(&console.url).expect("no link leads elsewhere");
        let (status, page) = console.get(path).await;
        assert!(status == 200 && !page.contains("<img"), "{url}: {status} {page}");
        let encoded = (0..3).map(|shift| BASE64_STANDARD.encode(&SECRET[shift..shift + 15]));
        for form in encoded.chain([SECRET.to_owned()]) {
            assert!(!page.contains(&form), "{url} has {form}: {page}");
        }
        waiting.extend(links(&page).iter().map(|link| url.join(link).unwrap()));
        all += &page;
    }
    all
}

/// The names in the commands of some pages must reach the program as they are.
async fn run_commands(site: &Site, etcd: &Etcd, pages: &str) {
    for line in commands(pages) {
        let runnable = match line.split(' ').nth(1).unwrap() {
            // The other reverts would overtake these.
            "revert" if line.contains("--deleted") && !line.contains("--prefix") => {
                line.replacen(" revert ", " revert --yes ", 1)
            }
            "vault" | "drills" | "restore" | "get" => format!("rm -f *.db; {line} > out"),
            // These need a node or an API server, so they are only parsed.
            _ => line.replacen(" --", " --help --", 1),
        };
        run(pasted(site, &runnable).env("ETCDCTL_ENDPOINTS", etcd.endpoint()));
    }
    let keys = contents::read(&etcd.client()).await.unwrap().records;
    for key in [format!("/open/{MARKUP}"), format!("-{MARKUP}")] {
        assert!(keys.contains_key(key.as_bytes()), "{key}: {:?}", commands(pages));
    }
    assert!(!site.path("shell/injected").exists());
}

#[tokio::test]
async fn no_page_writes_or_shows_a_secret_and_names_stay_text() {
    let (etcd, site) = (Etcd::start(BUNDLED).await, Site::on_disk());
    let first = fill(&site, &etcd).await;
    let stored = || {
        let all = files(&site.path("vault"), "").into_keys();
        let folders = all.flat_map(|file| [file.parent().unwrap().to_owned(), file]);
        Vec::from_iter(folders.map(|path| (path.metadata().unwrap().modified().unwrap(), path)))
    };
    let before = stored();
    let start = async |line: &str| {
        Console::logged_in(site.command(&site.on_vault(&Vec::from_iter(line.split(' '))))).await
    };
    let console = start(
        "console --show-values /open/ --show-values /registry/secrets/ --show-values /registry/c",
    )
    .await;
    let (cluster, today) = (console.first_cluster().await, jiff::Timestamp::now().strftime("%F"));
    let health = ["/".to_owned(), format!("{cluster}drills?first={today}&last={today}")];
    let forms = [format!("from=@{first}"), "q=e".into(), "q=e&raw=1".into(), "q=\"><img".into()];
    let starts = [&forms.map(|form| format!("{cluster}browse?{form}"))[..], &health].concat();
    let pages = crawl(&console, &starts).await;
    for shown in [
        "object-visible-1",
        "raw-visible-2",
        "PASSWORD",
        "login",
        "• changed",
        "L7 failed: shop/",
        "holdfast kube revert",
    ] {
        assert!(pages.contains(shown), "no page has {shown}");
    }
    let shared = start("console --level status").await;
    shared.first_cluster().await;
    let health = crawl(&shared, &health).await;
    assert!(!health.contains("shop/") && !health.contains("/open/"), "{health}");
    assert_eq!(stored(), before);

    run_commands(&site, &etcd, &pages).await;

    let _damaged =
        Damage::Flipped.to(&files(&site.path("vault"), "/status").pop_first().unwrap().0);
    let (_, page) = console.get(&format!("{cluster}browse?key=/open/private")).await;
    assert!(page.contains("--sensitive-prefix") && !page.contains(SECRET), "{page}");

    let file = site.export("a file.db").await;
    let line = [
        "console",
        "--show-values=/registry/configmaps/",
        "--sensitive-prefix=/registry/configmaps/shop/private",
        "--file",
        file.to_str().unwrap(),
    ];
    let console = Console::logged_in(site.command(&line)).await;
    assert!(
        crawl(&console, &["/clusters/file/timeline".into()]).await.contains("object-visible-2")
    );
}

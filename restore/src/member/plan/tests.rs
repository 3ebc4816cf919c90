//! Plans for all options, and their texts.

use super::*;
use holdfast_core::versions::{V3_6, V3_7};
use holdfast_policies::outcome::{Caveat, Kind};

fn facts() -> Facts {
    Facts {
        revision: 900,
        compact_revision: 100,
        server_version: "3.7.3".to_owned(),
        record_count: 1000,
        live_bytes: 1 << 20,
        source_bytes: 50 << 20,
        alarms: vec!["NOSPACE of member 7".to_owned()],
        ..Facts::default()
    }
}

fn request() -> RestoreRequest {
    RestoreRequest {
        data_dir: "/nowhere/etcd".into(),
        name: "cp1".to_owned(),
        peer_urls: vec!["https://10.0.0.1:2380".to_owned()],
        client_urls: vec!["https://10.0.0.1:2379".to_owned()],
        ..RestoreRequest::default()
    }
}

fn host() -> Host {
    let data_dir = PathBuf::from("/nowhere/etcd");
    let place = Place {
        target: data_dir.clone(),
        build_dir: "/nowhere/etcd.partial".into(),
        data_dir,
        occupied: true,
        owner: None,
        mode: None,
        log_dir: None,
        log_elsewhere: false,
    };
    let random_token = "holdfast-00".to_owned();
    Host { place, free_bytes: Some(1 << 40), revision: 0, now_ms: 1_800_000_000_000, random_token }
}

fn make(
    request: &RestoreRequest,
    facts: &Facts,
    trim_to: Option<i64>,
) -> Result<RestorePlan, PlanError> {
    let selected = Selected {
        number: 42,
        trim_to,
        reason: "the newest snapshot".to_owned(),
        ..Selected::default()
    };
    let (vault, served) = ("file:///backup", Served { revision: 950, ..Served::default() });
    let size =
        StateSize { database_bytes: facts.live_bytes, compact_revision: facts.compact_revision };
    RestorePlan::make(
        &PlannedSnapshot { vault, selected: &selected, facts, served, size },
        request,
        &host(),
    )
    .map(|plan| plan.peek().clone())
}

#[test]
fn printed_plan_is_complete() {
    let plan = make(&request(), &facts(), None).unwrap();
    assert_eq!((plan.target, plan.revision), (V3_7, 900));
    let text = plan.to_string();
    for piece in [
        "snapshot 42 from file:///backup",
        "raised to    3277440000000",
        "cp1 (",
        "renamed to /nowhere/etcd.holdfast-20270115-080000",
        "alarm NOSPACE",
        "token holdfast-00",
        "--initial-advertise-peer-urls https://10.0.0.1:2380",
        "--listen-client-urls https://10.0.0.1:2379",
    ] {
        assert!(text.contains(piece), "{piece} is not in\n{text}");
    }
    let json = serde_json::to_value(&plan).unwrap();
    assert_eq!(json["bump"]["to"], 3_277_440_000_000_i64);
    assert_eq!(json["target"], "3.7.0");
    let trimmed = make(&request(), &facts(), Some(500)).unwrap();
    assert_eq!(trimmed.revision, 500);
}

#[test]
fn plan_shows_how_other_members_join() {
    let member = |name: &str, host: u8| holdfast_vault::proto::Member {
        name: name.to_owned(),
        peer_urls: vec![format!("https://10.0.0.{host}:2380")],
        ..Default::default()
    };
    let three =
        Facts { members: vec![member("cp2", 2), member("cp1", 1), member("cp3", 3)], ..facts() };
    let plan = make(&request(), &three, None).unwrap();
    let cp2 = "cp1=https://10.0.0.1:2380,cp2=https://10.0.0.2:2380";
    let cp3 = format!("{cp2},cp3=https://10.0.0.3:2380");
    let want = [("cp2".to_owned(), cp2.to_owned()), ("cp3".to_owned(), cp3.clone())];
    assert_eq!(plan.joining.clusters, want);
    let text = plan.to_string();
    for piece in [
        format!("cp3: --initial-cluster={cp3} --initial-cluster-state=existing"),
        "holdfast grow --endpoints https://10.0.0.1:2379".to_owned(),
        "--add cp2=https://10.0.0.2:2380 --add cp3=https://10.0.0.3:2380".to_owned(),
    ] {
        assert!(text.contains(&piece), "{piece} is not in\n{text}");
    }
    let (name, peer_urls) = ("staging".to_owned(), vec!["https://10.9.0.1:2380".to_owned()]);
    let copy = make(&RestoreRequest { name, peer_urls, ..request() }, &three, None).unwrap();
    assert_eq!(copy.joining.grow, None);
    let alone = make(&request(), &facts(), None).unwrap().to_string();
    assert!(alone.contains("--initial-cluster-state=existing"), "{alone}");
}

#[test]
fn plan_shows_how_kubelet_starts_the_member() {
    let text = "spec: {containers: [{image: 'etcd:3.6.4-0', command: [etcd, --name=cp1, \
                --data-dir=/nowhere/etcd, '--initial-advertise-peer-urls=https://10.0.0.1:2380']}]}";
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("etcd.yaml");
    std::fs::write(&path, text).unwrap();
    let mut manifest = EtcdManifest::read(&path).unwrap();
    manifest.kubelet_dir = "/etc/kubernetes/manifests".into();
    let fits = RestoreRequest { manifest: Some(manifest), ..request() };
    let kubelet = make(&fits, &facts(), None).unwrap().kubelet.unwrap();
    let want = format!("mv {} /etc/kubernetes/manifests/etcd.yaml ", path.display());
    assert!(kubelet.starts_with(&want) && kubelet.contains("needs no change"), "{kubelet}");
    let renamed = RestoreRequest { name: "other".to_owned(), ..fits.clone() };
    let kubelet = make(&renamed, &facts(), None).unwrap().kubelet.unwrap();
    assert!(kubelet.contains("to other and https://10.0.0.1:2380"), "{kubelet}");
}

#[test]
fn plan_warns_of_problems_at_the_first_start() {
    let mut host = host();
    host.place.log_elsewhere = true;
    let selected =
        Selected { number: 1, trim_to: None, reason: String::new(), ..Selected::default() };
    let facts = Facts {
        encryption_key_ids: vec![
            "aescbc:v1:k-2021-12-09T14".to_owned(),
            "aescbc:v1:a:b".to_owned(),
        ],
        ..facts()
    };
    let snapshot = PlannedSnapshot {
        vault: "v",
        selected: &selected,
        facts: &facts,
        served: Served::default(),
        size: StateSize::default(),
    };
    let plan = RestorePlan::make(&snapshot, &request(), &host).unwrap();
    assert_eq!(plan.obstacle().map(Caveat::kind), Some(Kind::OldWal));
    let text = plan.peek().to_string();
    for piece in ["--peer-cert-file", "T14:… (the rest", "v1:a:b"] {
        assert!(text.contains(piece), "{piece} is not in\n{text}");
    }
    host.place.data_dir = "/var/lib/rancher/k3s/server/db/etcd".into();
    let plan = RestorePlan::make(&snapshot, &request(), &host).unwrap();
    let obstacle = plan.obstacle().unwrap();
    assert_eq!(obstacle.kind(), Kind::EmbeddedDataDir);
    assert!(obstacle.text().contains("k3s server --cluster-reset"), "{obstacle:?}");
}

#[test]
fn plan_warns_of_reused_revisions_and_missing_hashkv() {
    let none = RestoreRequest { bump: BumpChoice::None, prove_hash: true, ..request() };
    let text = make(&none, &facts(), None).unwrap().to_string();
    assert!(text.contains("restart etcd's clients"), "{text}");
    assert!(
        text.contains("HashKV cannot be compared with the source's: the source returned none"),
        "{text}"
    );
}

#[test]
fn impossible_restores_are_refused() {
    let refuse = |request: &RestoreRequest, facts: &Facts| make(request, facts, None).unwrap_err();
    let named = RestoreRequest { target: Some(V3_6), ..request() };
    assert_eq!(make(&named, &facts(), None).unwrap().target, V3_6);
    let odd = Facts { server_version: "2.3".to_owned(), ..facts() };
    assert!(matches!(refuse(&request(), &odd), PlanError::NoTarget { .. }));
    assert!(make(&named, &odd, None).is_ok());
    let no_url = RestoreRequest { peer_urls: vec![], ..request() };
    assert_eq!(refuse(&no_url, &facts()), PlanError::NoPeerUrl);
    let bad_url = RestoreRequest { peer_urls: vec!["10.0.0.1:2380".to_owned()], ..request() };
    assert!(matches!(refuse(&bad_url, &facts()), PlanError::Member(_)));
    let huge = Facts { live_bytes: 1 << 42, source_bytes: 1 << 42, ..facts() };
    assert!(matches!(refuse(&request(), &huge), PlanError::Space { .. }));
}

#[test]
fn commands_are_quoted_for_a_shell() {
    let line = shell_line(&["etcd".to_owned(), "a b".to_owned(), "it's".to_owned(), String::new()]);
    assert_eq!(line, "etcd 'a b' 'it'\\''s' ''");
}

#[test]
fn the_plan_warns_near_the_quota_and_prints_the_flag_for_the_sources() {
    let plan = |live_bytes, quota_bytes| {
        make(&request(), &Facts { live_bytes, quota_bytes, ..facts() }, None).unwrap()
    };
    let (near, roomy) = (plan(1900 << 20, 0).to_string(), plan(1900 << 20, 8 << 30).to_string());
    assert!(near.contains("the database has 1.9 GiB, and etcd's default quota is 2.0 GiB"));
    assert!(near.contains("--quota-backend-bytes 4294967296"));
    assert!(!roomy.contains("the database has") && roomy.contains("-bytes 8589934592"), "{roomy}");
    let small = plan(1 << 30, 0);
    assert!(!small.to_string().contains("--quota-backend-bytes"));
    let kinds = [1024, 1900, 2100].map(|mib| small.quota.caveat(mib << 20).map(|it| it.kind()));
    assert_eq!(kinds, [None, Some(Kind::QuotaNear), Some(Kind::QuotaExceeded)]);
}

#[test]
fn a_copy_of_a_cluster_with_tls_serves_plain_http_only_on_loopback_or_at_a_typed_url() {
    let client_urls = vec!["https://10.0.0.1:2379".to_owned()];
    let closed = holdfast_vault::proto::Member { client_urls, ..Default::default() };
    let urls = |peer: &str, typed: Option<&str>, members| {
        let client_urls = Vec::from_iter(typed.map(str::to_owned));
        let request = RestoreRequest { peer_urls: vec![peer.to_owned()], client_urls, ..request() };
        make(&request, &Facts { members, ..facts() }, None).unwrap().member.client_urls.concat()
    };
    assert_eq!(urls("http://a:2380", None, vec![closed.clone()]), "https://a:2379");
    assert_eq!(urls("http://[::1]:2380", None, vec![closed.clone()]), "http://[::1]:2379");
    assert_eq!(urls("http://a:2380", Some("http://a:1"), vec![closed]), "http://a:1");
    assert_eq!(urls("http://a:2380", None, Vec::new()), "http://a:2379");
}

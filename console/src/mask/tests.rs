//! Plants secrets, and compares all that a page could show.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_kube::print::yaml;
use proptest::prelude::*;
use serde_json::json;

use super::*;

const WIDGET: &str = "/registry/example.com/widgets/shop/a";

fn entry(key: &str, value: &impl ToString) -> KeyEntry {
    KeyEntry { key: key.into(), value: value.to_string().into(), ..KeyEntry::default() }
}

fn of_kind(kind: &str, mut fields: Value) -> Value {
    (fields["apiVersion"], fields["kind"]) = ("v1".into(), kind.into());
    fields
}

fn mask<'a>(reader: &'a Reader, allowed: &'a [Vec<u8>]) -> Mask<'a> {
    let prefixes = ["/app/keys/", "/registry/configmaps/bank/"].map(Vec::from).into();
    Mask {
        reader,
        allowed,
        secrecy: Secrecy { layout: reader.layout.clone(), prefixes },
        definition: Value::Null,
    }
}

/// Its lines, with the marked parts in brackets.
fn lines(masked: &Masked) -> Vec<String> {
    let part = |(is_marked, text): &(bool, String)| match is_marked {
        true => format!("[{text}]"),
        false => text.clone(),
    };
    masked.lines().iter().map(|line| line.parts.iter().map(part).collect()).collect()
}

/// Each version, their diffs and their summary, with these prefixes of `--show-values`.
fn shown_with(allowed: &[&str], old: &KeyEntry, new: &KeyEntry) -> String {
    let (reader, allowed) =
        (Reader::default(), Vec::from_iter(allowed.iter().copied().map(Vec::from)));
    let (mask, both) = (mask(&reader, &allowed), [Some(old), Some(new)]);
    let diffs = [both, [Some(old), None], [Some(new); 2]].map(|entries| mask.diff(entries));
    let mut all = vec![mask.pair(both).summary().unwrap_or_default()];
    for masked in diffs.iter().chain([&mask.whole(new)]) {
        all.extend(lines(masked).into_iter().chain(masked.notes().iter().map(ToString::to_string)));
    }
    all.join("\n")
}

/// Only `/other/` is not allowed.
fn shown(old: &KeyEntry, new: &KeyEntry) -> String {
    shown_with(&["/app/", "/registry/c", "/registry/e", "/registry/s"], old, new)
}

/// What is hidden wherever it stands.
fn fragments(secret: &str) -> Vec<Value> {
    let gzip = [&b"\x1f\x8b\x08\0\0\0\0\0\0\0"[..], secret.as_bytes()].concat();
    let encoded = STANDARD.encode(secret);
    vec![
        json!({"containers": [{"env": [{"name": "PASSWORD", "value": secret}]}]}),
        json!({"extraEnvVars": {"name": secret}}),
        json!({"environment": [format!("PASSWORD={secret}")]}),
        json!({"kubernetes.io/change-cause": format!("kubectl set env deploy/a P={secret}")}),
        json!({"kind": "SecretList", "items": [{"data": {"password": secret}}]}),
        json!({"prod.env": format!("PASSWORD={secret}")}),
        json!([{"op": "add", "path": "/spec/containers/0/env/0/value", "value": secret}]),
        json!([{"name": "env.PASSWORD", "value": secret}]),
        json!({"message": format!("invalid: []core.EnvVar{{Name:\"A\", Value:\"{secret}\"}}")}),
        json!({"copy": STANDARD.encode(gzip)}),
        json!({"DB_PASSWORD": secret, "clientSecret": secret, "plugins": {"key-auth": {"key": secret}}}),
        json!({"httpHeaders": [{"name": "Authorization", "value": secret}]}),
        json!({"a": format!("-----BEGIN RSA PRIVATE KEY-----\n{encoded}\n-----END RSA PRIVATE KEY-----")}),
        json!({"url": format!("postgres://app:{}@db/shop", encoded.replace('=', ""))}),
        json!({"app.properties": format!("level=1\napi.token = {encoded}\n")}),
        of_kind("Secret", json!({"data": {"password": STANDARD.encode(secret)}})),
        of_kind("Secret", json!({"metadata": {"annotations": {"helm.sh/hook": secret}}})),
    ]
}

fn wrapped(inner: Value, way: &u8) -> Value {
    match way {
        0 => json!({"spec": inner}),
        1 => Value::Array(vec![1.into(), inner]),
        2 => json!({"metadata": {"annotations": {"copy": inner.to_string()}}}),
        3 => json!({"values": yaml::to_string(&inner)}),
        _ => json!({"raw": STANDARD.encode(inner.to_string())}),
    }
}

fn planted(secret: &str, ways: &[u8]) -> Vec<KeyEntry> {
    let map = |metadata| of_kind("ConfigMap", json!({"metadata": metadata, "data": {"a": secret}}));
    let copies = json!({"checksum/secret": secret, "banzaicloud.com/last-applied": secret});
    let mut entries = vec![
        entry("/registry/secrets/shop/a", &map(json!({"labels": {"token": secret}}))),
        entry("/registry/secrets/shop/damaged", &secret),
        entry("/registry/configmaps/shop/sh.helm.release.v1.web.v1", &map(json!({}))),
        entry("/registry/configmaps/shop/web.v1", &map(json!({"labels": {"OWNER": "TILLER"}}))),
        entry("/registry/configmaps/bank/a", &map(json!({"annotations": {"note": secret}}))),
        entry(WIDGET, &of_kind("Widget", json!({"metadata": {"annotations": copies}}))),
        entry(WIDGET, &format!("{{\"cut\" \"{secret}")),
        entry("/app/encrypted", &format!("k8s:enc:aescbc:v1:{secret}:{secret}")),
        entry("/app/binary", &format!("\0{secret}")),
        entry("/app/keys/a", &secret),
        entry("/app/db/password", &secret),
        entry("/app/tokens/ci", &secret),
        entry("/registry/configmaps/shop/db-password", &map(json!({}))),
        entry("/other/a", &secret),
        entry("/other/object", &map(json!({"uid": "1"}))),
    ];
    for fragment in fragments(secret) {
        let nested = ways.iter().fold(fragment, wrapped);
        entries.extend([entry("/app/a", &nested), entry("/app/a", &yaml::to_string(&nested))]);
        entries.push(entry(WIDGET, &of_kind("Widget", json!({"data": nested}))));
    }
    entries
}

/// Texts that do not read as the name of a credential, for which more is hidden.
fn secrets(pattern: &'static str) -> impl Strategy<Value = String> {
    let is_name = |text: &str| names::names_credential(text) || names::names_environment(text);
    pattern.prop_filter("a name", move |text| !is_name(text))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// This rules out the secret in any encoding, and also its length and its hash.
    #[test]
    fn what_is_shown_does_not_depend_on_the_secrets(
        secrets in ["a[ -~é]{8,40}", "b[ -~é]{8,40}", "c[a-z]{8,40}", "d[a-z]{8,40}"].map(secrets),
        ways in proptest::collection::vec(0u8..5, 0..4),
    ) {
        let [a, b, c, d] = secrets.map(|secret| planted(&secret, &ways));
        for at in 0..a.len() {
            prop_assert_eq!(shown(&a[at], &b[at]), shown(&c[at], &d[at]));
        }
    }
}

/// Documents with any names, also those that are safe in a built-in kind. Each value is a number.
fn documents() -> impl Strategy<Value = Value> {
    let name = "name|image|kind|type|key|labels|metadata|replicas|resources|[a-z]{1,6}";
    Just(json!(0)).prop_recursive(4, 24, 4, move |inner| {
        prop_oneof![
            proptest::collection::vec(inner.clone(), 1..3).prop_map(Value::from),
            proptest::collection::vec((name, inner), 1..4).prop_map(Value::from_iter),
        ]
    })
}

fn filled(document: &Value, secret: &Value) -> Value {
    match document {
        Value::Array(items) => items.iter().map(|item| filled(item, secret)).collect(),
        Value::Object(fields) => {
            fields.iter().map(|(name, own)| (name, filled(own, secret))).collect()
        }
        _ => secret.clone(),
    }
}

proptest! {
    /// A prefix that was given for plain keys, or for all objects, reveals no object either.
    #[test]
    fn by_default_nothing_shown_depends_on_a_custom_resource(
        document in documents(),
        allowed in proptest::sample::subsequence(vec!["", "/", "/registry/", "/registry/pods/"], 0..3),
        is_number: bool,
    ) {
        let version = |pin: u32| {
            let secret = if is_number { json!(pin) } else { json!(format!("p{pin}")) };
            let named = json!({format!("token-{pin}"): true});
            let metadata = json!({"annotations": {"a": secret}, "labels": {"b": secret}});
            let keys = json!({format!("sk-{}", "abcdefgh".repeat(pin as usize % 5)): 1});
            let fields = json!({"metadata": metadata, "spec": filled(&document, &secret),
                "users": named, "status": {"keys": keys}});
            entry(WIDGET, &of_kind("Widget", fields))
        };
        let [one, other] = [(1234, 5678), (4321, 8765)]
            .map(|(old, new)| shown_with(&allowed, &version(old), &version(new)));
        prop_assert!(one.contains("changed"));
        prop_assert_eq!(one, other);
    }
}

#[test]
fn by_default_a_pod_shows_its_image_and_only_the_names_of_its_texts() {
    let pod = |image: &str, word: &str| {
        let container = json!({"name": "web", "image": image, "args": [word], "later": word,
            "env": [{"name": "MODE", "value": word}], "ports": [{"containerPort": 8080}],
            "resources": {"limits": {"cpu": "500m"}}});
        let spec = json!({"containers": [container], "nodeSelector": {"disk": "ssd"}});
        entry("/registry/pods/shop/web", &of_kind("Pod", json!({"spec": spec})))
    };
    let text = shown_with(&[], &pod("web:1", "hunter1"), &pod("web:2", "hunter2"));
    for part in
        ["image: web:2", "8080", "cpu: 500m", "disk: ssd", "MODE", "later: •••••••• changed"]
    {
        assert!(text.contains(part), "no {part} in {text}");
    }
    assert!(!text.contains("hunter"), "{text}");
    let typed = ["https://bob:hunter1@example.com/web", "bob:hunter2@example.com/web"];
    assert!(!shown_with(&[], &pod(typed[0], ""), &pod(typed[1], "")).contains("hunter"));
    let allowed = shown_with(&["/registry/pods/shop/"], &pod("a", "first"), &pod("a", "second"));
    assert!(allowed.contains("- second") && !allowed.contains("value: second"), "{allowed}");
}

#[test]
fn a_hidden_value_is_changed_or_the_same_also_after_an_insertion() {
    let pod = |variables: &[(&str, &str)]| {
        let env = variables.iter().map(|(name, value)| json!({"name": name, "value": value}));
        entry(WIDGET, &of_kind("Pod", json!({"env": Value::from_iter(env)})))
    };
    let old = pod(&[("A", "1"), ("B", "2")]);
    let text = shown(&old, &pod(&[("NEW", "0"), ("A", "1"), ("B", "3")]));
    let lines = "  - name: A\n    value: •••••••• same\n  - name: B\n-   value: ••••••••\n\
        +   value: •••••••• changed";
    assert!(text.contains(lines), "{text}");
    assert!(shown(&old, &pod(&[("A", "1"), ("B", "3")])).starts_with("B changed\n"));
}

#[test]
fn harmless_fields_stay_visible() {
    let widget = |replicas: u8| {
        let fields = json!({"metadata": {"labels": {"env": "prod"}}, "replicas": replicas,
            "image": "build-env:1.2", "script": "#!/usr/bin/env bash", "envoy": "proxy",
            "tolerations": [{"key": "a"}], "topologyKey": "zone", "automountServiceAccountToken": false,
            "volumes": [{"secret": {"secretName": "tls", "items": [{"key": "a", "path": "b"}]}}],
            "ref": {"kind": "Secret", "name": "tls"},
            "env": [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "db", "key": "a"}}}],
            "envFrom": [{"secretRef": {"name": "db"}}]});
        entry(WIDGET, &of_kind("Widget", fields))
    };
    let text = shown(&widget(6), &widget(2));
    assert!(text.starts_with("replicas 6 → 2\n") && !text.contains(fields::HIDDEN), "{text}");
    let text = shown(&entry("/app/a", &r#"{"z":1.10}"#), &entry("/app/a", &r#"{"z":1.20}"#));
    assert!(text.contains("-   \"z\": 1.10\n+   \"z\": 1.20"), "{text}");
}

#[test]
fn only_the_credentials_of_a_file_are_hidden() {
    for (text, expected) in [
        ("global:\n  external_labels:\n    env: prod\n  key_file: /a\n", None),
        ("image: example.com/auth/token:1.2\nproxy_pass http://a:80/b;\nuseToken: true\n", None),
        ("a:\n  password: |\n    X\n\n    X\n  user: b\n", Some("a:\n  password: *\n  user: b\n")),
        ("env:\n- name: A\n  value: X\nimage: b", Some("env:*\nimage: b")),
        ("- token: X\n  user: b\r\n", Some("- token: *\n  user: b\r\n")),
        ("db.password=X\\\nX\r\nuser=b", Some("db.password=*\r\nuser=b")),
        ("key = \"\"\"\nX\n\"\"\"\nuser = b", Some("key = *\nuser = b")),
        ("amqp://app:X@X@mq:5672/a", Some("amqp://app:*@mq:5672/a")),
        ("run --db-password X", Some("run --db-password *")),
        ("port 1\nrequirepass X", Some("port 1\nrequirepass *")),
        ("<password>X</password>\n<a>b</a>", Some("<password>*\n<a>b</a>")),
        (r#"{"apiKey":"X","level":2}"#, Some(r#"{"apiKey":"*","level":2}"#)),
        (r#"["--token","X","--port","1"]"#, Some(r#"["--token","*","--port","1"]"#)),
    ] {
        let [_, masked] = fields::mask(Rule::Known, [None, Some(&text.into())], &Value::Null);
        let masked = masked.unwrap().as_str().unwrap().replace(fields::HIDDEN, "*");
        assert_eq!(masked, expected.unwrap_or(text));
    }
    let file = |password: &str| entry("/app/a", &format!("token=1\npassword={password}\n"));
    let text = shown(&file("X"), &file("Y"));
    assert!(
        text.contains("password=•••••••• changed") && !text.contains("token=•••••••• changed"),
        "{text}"
    );
}

#[test]
fn a_credential_is_found_as_people_write_it() {
    let texts = [
        "  env:\n  # the database\n  - name: DSN\n    value: Planted",
        "env: # variables\n- name: DB\n  value: Planted",
        "env: &shared\n- name: DB\n  value: Planted",
        "env:\n{{- range .X }}\n  - name: A\n    value: Planted\n{{- end }}",
        "env {\nDB = \"Planted\"\n}",
        "{\n\"env\": {\n\"A\": {\n},\n\"DB\": \"Planted\",\n}\n}",
        "stringData = {\n a = \"Planted\"\n}",
        "ENV_DB=Planted",
        "a: cGFzc3dvcmQ6IFBsYW50ZWQK\npassword=Planted",
        "args:\n- --password\n- Planted",
        "args: [\"--password\", \"Planted\"]",
        "app.config[\"SECRET_KEY\"] = \"Planted\"",
        "define('DB_PASSWORD', 'Planted');",
        "<name>db.password</name>\n<value>Planted</value>",
        "<password encrypted=\"no\">Planted</password>",
        "password\tPlanted",
        "password Planted # prod\n",
        "FROM a\nENV DB_PASSWORD Planted",
        "proxy_set_header Authorization \"Bearer Planted\";\n",
        "tokens = [\n\"Planted\",\n]",
        "PASSWORD=\"abc\nPlanted\"",
        "password:\n# c\n  Planted",
        "secret_id: Planted",
        "shop/db/password:Planted",
        "shop/db/password:1.5Planted",
        "image=web@sha256:0a1b,db=postgres://app:Planted@db/shop",
        r#"{"secret": {"items": [{"name": "a", "key": "Planted"}]}}"#,
        "oci://app:Planted@example.com/shop/web:1@sha256:0a1b",
        r#"{"apiKeys": [{"name": "ci", "key": "Planted"}], "secret": {"path": "a", "key": "Planted"}}"#,
        r#"[{"key": "DB_PASSWORD", "value": "Planted"}, {"Name": "API_KEY", "Value": "Planted"}]"#,
        r#"[{"name": "X-Api-Key", "values": ["Planted"]}, {"name": "password", "default": "Planted"}]"#,
        r#"{"postgres://a:Planted@db": 1}"#,
        "https://Planted@example.com/a/b jdbc:oracle:thin:app/Planted@db:1521/x app:Planted@unix(/s)/db",
    ];
    let masked = |text: &str| {
        fields::mask(Rule::Known, [None, Some(&text.into())], &Value::Null)[1].take().unwrap()
    };
    for text in texts {
        assert!(!masked(text).to_string().contains("Planted"), "{text}");
    }
    for text in [
        "kind: SecretStore\nmetadata:\n  name: a",
        "ssh://git@example.com/a",
        "oci://example.com/web:1@sha256:0a1b",
    ] {
        assert_eq!(masked(text), text);
    }
    // Each of these would take minutes if a line were searched again for each of its words.
    for word in [" ", "a ", "PRIVATE KEY", "env=a #", "token", "\"", "\n", "é:"] {
        masked(&(" ".repeat(100_000) + &word.repeat(50_000)));
    }
}

proptest! {
    #[test]
    fn any_text_is_masked_without_a_panic(
        text in "(env|--token|password|key|value|kind:Secret|://|PRIVATE KEY|-----BEGIN |[-:=@<>{}\\[\\]\"'\\\\#, \t\r\né\u{a0}a]){0,30}",
    ) {
        fields::mask(Rule::Known, [Some(&"token=a".into()), Some(&text.into())], &Value::Null);
    }
}

#[test]
fn a_diff_hides_both_versions_if_one_is_encrypted() {
    let (reader, allowed) = (Reader::default(), [WIDGET.into()]);
    let old = entry(WIDGET, &of_kind("Widget", json!({"spec": "hunter2"})));
    let new = entry(WIDGET, &"k8s:enc:aescbc:v1:key1:x");
    let masked = mask(&reader, &allowed).diff([Some(&old), Some(&new)]);
    assert_eq!(lines(&masked), ["- ••••••••", "+ •••••••• changed"]);
}

#[test]
fn a_large_value_is_cut() {
    let (reader, allowed) = (Reader::default(), [Vec::new()]);
    let value = entry("a", &("é".repeat(200_000) + &"\n.".repeat(3_000)));
    let masked = mask(&reader, &allowed).whole(&value);
    let lines = lines(&masked);
    assert_eq!((lines.len(), lines[0].chars().count(), masked.notes().len()), (2_000, 100_001, 1));
}

#[test]
fn each_difference_in_a_long_line_is_marked() {
    let (reader, allowed) = (Reader::default(), [Vec::new()]);
    // Only the part between the changes costs time, of which a comparison has little.
    let [outer, inner] = [12_000, 200].map(|count| "10.20.30.0/24,".repeat(count));
    let list = |[first, last]: [&str; 2]| format!("{outer}{first},{inner}{last},{outer}");
    let (old, new) = (list(["alpha", "beta"]), format!("new line\n{}", list(["gamma", "delta"])));
    let masked = mask(&reader, &allowed).diff([Some(&entry("a", &old)), Some(&entry("a", &new))]);
    let text = lines(&masked).join("\n");
    let marks = ["[alpha,]", "[be]", "+ new line\n", "[gamma,]", "[del]"];
    assert!(marks.iter().all(|mark| text.contains(mark)) && text.len() < 2_000, "{text}");
}

#[test]
fn a_custom_resource_shows_the_names_that_its_definition_declares() {
    let user = json!({"properties": {"role": {}, "keys": {"additionalProperties": {}}}});
    let schema = json!({"properties": {"spec": {"properties": {"users": {"items": user}}}}});
    let versions = json!([{"name": "v1", "schema": {"openAPIV3Schema": schema}}]);
    let reader = Reader::default();
    let mask = Mask { definition: json!({"spec": {"versions": versions}}), ..mask(&reader, &[]) };
    let users = json!([{"role": "admin", "keys": {"hunter": true}}]);
    let widget = entry(WIDGET, &of_kind("Widget", json!({"spec": {"users": users}})));
    let text = lines(&mask.whole(&widget)).join("\n");
    assert!(text.ends_with("  users:\n  - keys: ••••••••\n    role: ••••••••"), "{text}");
}

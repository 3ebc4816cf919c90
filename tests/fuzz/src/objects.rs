//! The fuzz target for Kubernetes objects: whatever decodes is also printed in every form.

use holdfast_kube::print::{Format, Options, Printer, diff};
use holdfast_kube::resources::{Resource, Resources};
use holdfast_kube::undelete::portable;
use holdfast_kube::{Keyring, Object};

/// A stored value.
pub fn run(data: &[u8]) {
    let keyring = Keyring::default();
    let _ = holdfast_kube::is_well_formed(data);
    let _ = Object::read_metadata(b"key", data, 1, &keyring);
    let Ok(object) = Object::read(b"key", data, 1, &keyring) else { return };
    let built_in = Resources::built_in().of_kind(object.api_version(), object.kind());
    let resource = built_in.map_or_else(|| Resource::of_definition(&object), |it| (**it).clone());
    let _ = diff::unified(Some(&object), Some(&portable(&object).into()), true);
    for format in [Format::Wide, Format::Yaml] {
        let mut out = std::io::sink();
        let mut printer = Printer::new(&mut out, Options { format, ..Options::default() });
        let _ = printer.push(&resource, object.clone()).and_then(|()| printer.finish());
    }
}

/// A Secret, a custom resource in JSON and in CBOR, and Kubernetes' fixtures where they are.
pub fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = vec![
        include_bytes!("../../../kube/tests/encrypted/kms.plain").to_vec(),
        include_bytes!("../../../kube/tests/encrypted/kms-widget.plain").to_vec(),
        include_bytes!("../../../kube/tests/encrypted/kms.value").to_vec(),
        b"\xd9\xd9\xf7\xa3\x44kind\x41K\x4aapiVersion\x44a/v1\x44spec\x82\xf9\x38\x00\xd6\x41a"
            .to_vec(),
    ];
    let peers = std::path::PathBuf::from(std::env::var_os("HOLDFAST_PEERS").unwrap_or_default());
    let newest =
        include_str!("../../../kube/schema/releases.txt").lines().last().unwrap_or_default();
    let fixtures = std::fs::read_dir(peers.join("k8s-fixtures").join(newest));
    let files = fixtures.into_iter().flatten();
    seeds.extend(files.filter_map(|it| std::fs::read(it.ok()?.path()).ok()));
    seeds
}

//! What a recovery needs to know of certificates, in files of their own and in kubeconfigs.

use std::net::IpAddr;

use base64::Engine;
use bytes::Bytes;
use holdfast_policies::document::{Node, read_document};
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::pem::Pem;

use super::files::{Files, resolve, secret};

/// One certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    /// When it expires, milliseconds since 1970.
    pub until_ms: i64,
    /// The host names and addresses that it is valid for.
    pub names: Vec<String>,
    /// Its public key, which stays the same when it is renewed.
    pub public_key: Vec<u8>,
    is_authority: bool,
    /// The ids of its own key and of its issuer's, if it has them.
    key_id: Option<Vec<u8>>,
    issuer_key_id: Option<Vec<u8>>,
}

impl Certificate {
    /// All certificates in a PEM file.
    pub(crate) fn all_in(pem: &[u8]) -> Vec<Certificate> {
        let blocks = Pem::iter_from_buffer(pem).map_while(Result::ok);
        blocks.filter(|it| it.label == "CERTIFICATE").filter_map(|it| Self::of(&it)).collect()
    }

    /// The one that counts in a file: the first, or of several authorities the one that lasts.
    pub(crate) fn main_in(pem: &[u8]) -> Option<Certificate> {
        let all = Certificate::all_in(pem);
        match all.first()?.is_authority {
            true => all.into_iter().max_by_key(|it| it.until_ms),
            false => all.into_iter().next(),
        }
    }

    fn of(block: &Pem) -> Option<Certificate> {
        let parsed = block.parse_x509().ok()?;
        let name = |name: &GeneralName<'_>| match *name {
            GeneralName::DNSName(name) => Some(name.to_owned()),
            GeneralName::IPAddress(bytes) => {
                let short = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                let long = <[u8; 16]>::try_from(bytes).map(IpAddr::from);
                Some(short.or(long).ok()?.to_string())
            }
            _ => None,
        };
        let names = parsed.subject_alternative_name().ok().flatten();
        let (mut key_id, mut issuer_key_id) = (None, None);
        for extension in parsed.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => key_id = Some(id.0.to_vec()),
                ParsedExtension::AuthorityKeyIdentifier(it) => {
                    issuer_key_id = it.key_identifier.as_ref().map(|id| id.0.to_vec());
                }
                _ => {}
            }
        }
        Some(Certificate {
            until_ms: parsed.validity().not_after.timestamp().saturating_mul(1000),
            names: names.iter().flat_map(|it| &it.value.general_names).filter_map(name).collect(),
            public_key: parsed.public_key().raw.to_vec(),
            is_authority: parsed.is_ca(),
            key_id,
            issuer_key_id,
        })
    }

    /// Whether it names another key as its issuer's than those of these authorities.
    pub(crate) fn is_foreign_to(&self, authorities: &[Certificate]) -> bool {
        let differs = |it: &Certificate| it.key_id.is_some() && it.key_id != self.issuer_key_id;
        self.issuer_key_id.is_some() && !authorities.is_empty() && authorities.iter().all(differs)
    }

    /// Whether it is valid for a host name or an address.
    pub fn is_for(&self, host: &str) -> bool {
        let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
        self.names.iter().any(|it| it.eq_ignore_ascii_case(host) || Some(it) == wildcard.as_ref())
    }
}

/// The first cluster and user of a kubeconfig. It has no `Debug`, because of the key.
#[derive(Clone, Default)]
pub struct Kubeconfig {
    /// The API server's URL.
    pub server: String,
    /// The authority, as PEM. Each of these is empty if it cannot be read.
    pub authority: Bytes,
    /// The client's certificate.
    pub certificate: Bytes,
    /// Its key.
    pub key: Bytes,
}

impl Kubeconfig {
    /// Reads it, and the files that it names.
    pub fn read(files: &dyn Files, path: &str) -> Option<Kubeconfig> {
        let document = read_document(&files.content(path)?).ok()?;
        let cluster = document.root.field("clusters").items().first()?.field("cluster");
        let user = document.root.field("users").items().first()?.field("user");
        let pem = |section: &Node, name: &str| {
            let embedded = section.field(&format!("{name}-data")).scalar();
            let decode = |text| base64::engine::general_purpose::STANDARD.decode(text).ok();
            let named = || files.content(&resolve(path, section.field(name).scalar()?));
            embedded.and_then(decode).map(secret).or_else(named).unwrap_or_default()
        };
        Some(Kubeconfig {
            server: cluster.field("server").scalar()?.to_owned(),
            authority: pem(cluster, "certificate-authority"),
            certificate: pem(user, "client-certificate"),
            key: pem(user, "client-key"),
        })
    }
}

/// The certificate in a file or in a kubeconfig.
pub fn in_file(files: &dyn Files, path: &str) -> Option<Certificate> {
    match path.rsplit('.').next()? {
        "crt" | "pem" => Certificate::main_in(&files.content(path)?),
        "conf" => Certificate::main_in(&Kubeconfig::read(files, path)?.certificate),
        _ => None,
    }
}

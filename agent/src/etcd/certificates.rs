//! Reads for how long certificates are valid, and who has issued them.

use holdfast_api::client::Pem as PemSource;
use std::path::Path;
use x509_parser::extensions::ParsedExtension;
use x509_parser::pem::Pem;
use zeroize::Zeroizing;

/// When a certificate is valid, in milliseconds since 1970. Ordered by the time of expiry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Validity {
    pub(crate) until_ms: i64,
    pub(crate) from_ms: i64,
}

/// A certificate's place in a chain of trust.
#[derive(Clone)]
pub(crate) struct Link {
    pub(crate) validity: Validity,
    subject: Name,
    issuer: Name,
}

/// A distinguished name, and the id of its key if the certificate tells that.
#[derive(Clone, PartialEq)]
struct Name(Vec<u8>, Option<Vec<u8>>);

/// The most authorities above a certificate that are followed.
const MAX_DEPTH: usize = 8;

impl Link {
    /// Parses a certificate in DER; `None` if it is none.
    pub(crate) fn of_der(der: &[u8]) -> Option<Link> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
        let [from_ms, until_ms] = [parsed.validity().not_before, parsed.validity().not_after]
            .map(|time| time.timestamp().saturating_mul(1000));
        let [mut subject, mut issuer] =
            [parsed.subject(), parsed.issuer()].map(|name| Name(name.as_raw().to_vec(), None));
        for extension in parsed.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => subject.1 = Some(id.0.to_vec()),
                ParsedExtension::AuthorityKeyIdentifier(own) => {
                    issuer.1 = own.key_identifier.as_ref().map(|id| id.0.to_vec());
                }
                _ => {}
            }
        }
        Some(Link { validity: Validity { until_ms, from_ms }, subject, issuer })
    }

    /// All certificates in a PEM file, which may hold a private key too.
    pub(crate) fn of_file(path: &Path) -> Result<Vec<Link>, String> {
        let content = PemSource::File(path.to_owned()).read().map_err(|error| error.to_string())?;
        let blocks = Pem::iter_from_buffer(&content).filter_map(Result::ok);
        Ok(blocks.filter_map(|block| Link::of_der(&Zeroizing::new(block.contents))).collect())
    }

    /// Whether `other` names this certificate as its issuer. No signature is checked.
    fn has_issued(&self, other: &Link) -> bool {
        let (Name(own, own_key), Name(named, named_key)) = (&self.subject, &other.issuer);
        own == named && own_key.as_ref().zip(named_key.as_ref()).is_none_or(|(a, b)| a == b)
    }

    /// The `authorities` that this certificate depends on. If an authority was renewed, the version
    /// that expires last counts.
    pub(crate) fn issuers<'a>(&'a self, authorities: &'a [Link]) -> impl Iterator<Item = &'a Link> {
        let issuer = |link: &&'a Link| {
            let all = authorities.iter().filter(|it| it.has_issued(link) && !link.has_issued(link));
            all.max_by_key(|authority| authority.validity)
        };
        std::iter::successors(Some(self), issuer).skip(1).take(MAX_DEPTH)
    }
}

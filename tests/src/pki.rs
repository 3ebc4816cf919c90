//! Test certificates as PEM files: an authority, a server certificate, and client certificates.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose,
};
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// Hosts in the server certificate: this machine, and the three nodes of the documentation.
const SERVERS: [&str; 5] = ["127.0.0.1", "localhost", "10.0.0.1", "10.0.0.2", "10.0.0.3"];

/// An authority and the certificates it signed. Dropping it removes the files.
pub struct Pki {
    folder: TempDir,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

/// A certificate and its key.
#[derive(Debug, Clone)]
pub struct Pair {
    /// Certificate, PEM.
    pub cert: PathBuf,
    /// Private key, PEM.
    pub key: PathBuf,
}

impl Pki {
    /// Creates an authority, and a certificate for servers on this machine.
    ///
    /// # Panics
    /// The folder for the files cannot be written.
    pub fn new() -> Pki {
        let folder = TempDir::new().expect("a folder for certificates");
        let mut params = named("holdfast test authority", &[]);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().expect("a key");
        let issuer = CertifiedIssuer::self_signed(params, key).expect("a self-signed certificate");
        std::fs::write(folder.path().join("ca.crt"), issuer.pem()).expect("the folder is ours");
        let pki = Pki { folder, issuer };
        let usages = [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        pki.sign("server", &SERVERS, &usages, None);
        pki
    }

    /// Replaces the server certificate by one that expired on 2021-01-01. Servers read the file
    /// again for each connection.
    pub fn expire_server(&self) {
        let usages = [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.sign("server", &["127.0.0.1", "localhost"], &usages, Some(2021));
    }

    /// A client certificate that expired on 2021-01-01.
    pub fn expired_client(&self, common_name: &str) -> Pair {
        self.sign(common_name, &[], &[ExtendedKeyUsagePurpose::ClientAuth], Some(2021));
        pair(self.folder.path(), common_name)
    }

    /// A peer's certificate for one host.
    pub fn peer(&self, common_name: &str, host: &str) -> Pair {
        self.sign(
            common_name,
            &[host],
            &[ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
            None,
        );
        pair(self.folder.path(), common_name)
    }

    /// The authority's certificate.
    pub fn ca(&self) -> PathBuf {
        self.folder.path().join("ca.crt")
    }

    /// The certificate for servers and peers.
    pub fn server(&self) -> Pair {
        pair(self.folder.path(), "server")
    }

    /// A client certificate, created on first use. etcd uses its common name as the user name.
    pub fn client(&self, common_name: &str) -> Pair {
        let made = pair(self.folder.path(), common_name);
        if !made.cert.exists() {
            self.sign(common_name, &[], &[ExtendedKeyUsagePurpose::ClientAuth], None);
        }
        made
    }

    /// `expired`: the year on whose first day it expired.
    fn sign(
        &self,
        name: &str,
        hosts: &[&str],
        usages: &[ExtendedKeyUsagePurpose],
        expired: Option<i32>,
    ) {
        let mut params = named(name, hosts);
        if let Some(year) = expired {
            params.not_before = rcgen::date_time_ymd(year - 1, 1, 1);
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
        }
        params.use_authority_key_identifier_extension = true;
        params.extended_key_usages = usages.to_vec();
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        let key = KeyPair::generate().expect("a key");
        let cert = params.signed_by(&key, &self.issuer).expect("the authority signs");
        let pair = pair(self.folder.path(), name);
        std::fs::write(&pair.cert, cert.pem()).expect("the folder is ours");
        std::fs::write(&pair.key, key.serialize_pem()).expect("the folder is ours");
    }
}

impl Default for Pki {
    fn default() -> Self {
        Pki::new()
    }
}

fn named(common_name: &str, hosts: &[&str]) -> CertificateParams {
    let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let mut params = CertificateParams::new(hosts).expect("hosts are ASCII");
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

fn pair(folder: &Path, name: &str) -> Pair {
    Pair { cert: folder.join(format!("{name}.crt")), key: folder.join(format!("{name}.key")) }
}

//! TLS of the client's connections: verifies the server and shows the client's certificate.
//!
//! What must hold: a server is trusted if a CA of [`Tls::ca`] signed its certificate, or if its
//! certificate is itself one of those (as `etcd --auto-tls` makes them). In both cases the
//! certificate must name the requested host. Only [`Tls::unverified`] accepts any server; then a
//! man in the middle can read and change everything.

use super::config::{Pem, Tls};
use super::error::ClientError;
use super::fault::{ClientCertificate, Fault, NoCertificate, Observed};
use crate::anchors::{Anchors, Side, has_signed, parse};
use crate::version1;
use http::Uri;
use hyper_util::rt::TokioIo;
use std::io;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{WebPkiServerVerifier, verify_server_name};
use tokio_rustls::rustls::crypto::{CryptoProvider, aws_lc_rs};
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use tower::Service;

/// The name of HTTP/2 in the TLS handshake (ALPN).
const HTTP_2: &[u8] = b"h2";

/// Connects to a host and port with TLS. Cheap to clone.
#[derive(Clone)]
pub(super) struct Connector {
    tls: TlsConnector,
    /// The expected name in the server's certificate. Without it, the host of the address.
    server_name: Option<ServerName<'static>>,
    own: ClientCertificate,
    fault: Fault,
}

impl Connector {
    /// The same connector for one endpoint, which records its failures in `fault`.
    pub(super) fn recording_to(&self, fault: &Fault) -> Connector {
        Connector { fault: fault.clone(), ..self.clone() }
    }
}

/// A connector for these settings. Reads the certificate files.
pub(super) fn connector(settings: &Tls) -> Result<Connector, ClientError> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let authorities =
        (!settings.takes_any_server).then(|| certificates(&settings.ca)).transpose()?;
    let verifier = server_verifier(authorities, Arc::clone(&provider))?;
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(wrong)?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let (mut own, wanted) = (ClientCertificate::Given, Arc::new(AtomicBool::new(false)));
    let mut config = match &settings.identity {
        None => {
            own = ClientCertificate::None(Arc::clone(&wanted));
            builder.with_client_cert_resolver(Arc::new(NoCertificate(wanted)))
        }
        Some((cert, key)) => {
            let certs = certificates(cert)?;
            let private = PrivateKeyDer::from_pem_slice(&key.read()?).map_err(|why| match why {
                pem::Error::NoItemsFound => in_file(key, "it holds no private key"),
                why => in_file(key, why),
            })?;
            let pair = version1::certified_key(certs, private, &provider)
                .map_err(|why| in_file(cert, format!("it does not match its key: {why}")))?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(pair)))
        }
    };
    config.alpn_protocols = vec![HTTP_2.to_vec()];
    let named = |name: &String| ServerName::try_from(name.clone()).map_err(wrong);
    let server_name = settings.server_name.as_ref().map(named).transpose()?;
    let tls = TlsConnector::from(Arc::new(config));
    Ok(Connector { tls, server_name, own, fault: Fault::default() })
}

/// A connection for HTTP/1, with the checks of these settings.
pub(super) async fn connect_http1(settings: &Tls, uri: &Uri) -> io::Result<TlsStream<TcpStream>> {
    connect_with(settings, uri, |_| ()).await
}

/// The server's certificates, also if it refuses ours before the handshake ends.
pub(super) async fn shown_certificates(settings: &Tls, uri: &Uri) -> io::Result<Vec<Vec<u8>>> {
    let (provider, shown) = (Arc::new(aws_lc_rs::default_provider()), Arc::new(OnceLock::new()));
    let verifier = Arc::new(Verifier { provider, trust: ServerTrust::Recorded(shown.clone()) });
    let record = |config: &mut ClientConfig| config.dangerous().set_certificate_verifier(verifier);
    let connected = connect_with(settings, uri, record).await;
    shown.get().cloned().map_or_else(|| connected.map(|_| Vec::new()), Ok)
}

async fn connect_with(
    settings: &Tls,
    uri: &Uri,
    adjust: impl FnOnce(&mut ClientConfig),
) -> io::Result<TlsStream<TcpStream>> {
    let Connector { tls, server_name, fault, .. } =
        connector(settings).map_err(io::Error::other)?;
    let mut config = ClientConfig::clone(tls.config());
    config.alpn_protocols.clear();
    adjust(&mut config);
    let (host, stream) = dial(uri, &fault).await?;
    let name = server_name.map_or_else(|| host.try_into().map_err(io::Error::other), Ok)?;
    TlsConnector::from(Arc::new(config)).connect(name, stream).await
}

fn wrong(why: impl std::fmt::Display) -> ClientError {
    ClientError::BadTls { reason: why.to_string() }
}

/// The error for a file's content.
fn in_file(pem: &Pem, why: impl std::fmt::Display) -> ClientError {
    match pem {
        Pem::File(path) => wrong(format!("{}: {why}", path.display())),
        Pem::Text(_) => wrong(why),
    }
}

fn certificates(pem: &Pem) -> Result<Vec<CertificateDer<'static>>, ClientError> {
    let text = pem.read()?;
    let found = CertificateDer::pem_slice_iter(&text).collect::<Result<Vec<_>, _>>();
    match found {
        Ok(found) if found.is_empty() => Err(in_file(pem, "it holds no certificate")),
        found => found.map_err(|why| in_file(pem, why)),
    }
}

/// Accepts the server certificates that these CAs signed, and the CAs' own; with `None`, any.
///
/// # Errors
/// A CA's certificate is not valid, or the list is empty.
pub fn server_verifier(
    authorities: Option<Vec<CertificateDer<'static>>>,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ServerCertVerifier>, ClientError> {
    let trust =
        authorities.map_or(Ok(ServerTrust::Any), |list| trusted(list, Arc::clone(&provider)))?;
    Ok(Arc::new(Verifier { provider, trust }))
}

/// Checks that a server's certificate is for this host, whoever has signed it. Nothing is sent, so
/// this trusts nobody. A self-signed one passes: members with `--peer-auto-tls` check no names.
///
/// # Errors
/// It is for other hosts, or the server does not speak TLS.
pub async fn check_server_name(stream: TcpStream, host: &str) -> io::Result<()> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = Verifier { provider: Arc::clone(&provider), trust: ServerTrust::Named };
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(io::Error::other)?.dangerous();
    let config = builder.with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth();
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let Err(error) = TlsConnector::from(Arc::new(config)).connect(name, stream).await else {
        return Ok(());
    };
    // Over TLS 1.2 the server misses our certificate before the handshake ends.
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    if matches!(cause, Some(Error::AlertReceived(_))) { Ok(()) } else { Err(error) }
}

fn trusted(
    authorities: Vec<CertificateDer<'static>>,
    provider: Arc<CryptoProvider>,
) -> Result<ServerTrust, ClientError> {
    let mut roots = RootCertStore::empty();
    for authority in &authorities {
        roots.add(authority.clone()).map_err(wrong)?;
    }
    let signed = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider)
        .build()
        .map_err(wrong)?;
    Ok(ServerTrust::Signed { signed, anchors: Anchors::new(authorities) })
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Observed<TlsStream<TcpStream>>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, io::Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), io::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Connector { tls, server_name, own, fault } = self.clone();
        Box::pin(async move {
            let (host, stream) = dial(&uri, &fault).await?;
            let name = match server_name {
                Some(name) => name,
                None => ServerName::try_from(host).map_err(io::Error::other)?,
            };
            let stream = tls.connect(name, stream).await;
            let stream = stream.inspect_err(|error| fault.record_handshake_error(error, &own))?;
            if stream.get_ref().1.alpn_protocol() != Some(HTTP_2) {
                return Err(io::Error::other("the server speaks TLS, but not HTTP/2"));
            }
            Ok(TokioIo::new(Observed::new(stream, fault, Some(own))))
        })
    }
}

/// Connects to the host of an endpoint. Returns the host as well.
pub(super) async fn dial(uri: &Uri, fault: &Fault) -> io::Result<(String, TcpStream)> {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
    let stream = TcpStream::connect((host.as_str(), uri.port_u16().unwrap_or(443))).await;
    let stream = stream.inspect_err(|_| fault.clear())?;
    stream.set_nodelay(true)?;
    Ok((host, stream))
}

/// Connects to a host and port without TLS.
#[derive(Clone)]
pub(super) struct PlainConnector(pub(super) Fault);

impl Service<Uri> for PlainConnector {
    type Response = TokioIo<Observed<TcpStream>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, io::Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), io::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let fault = self.0.clone();
        Box::pin(async move {
            let (_, stream) = dial(&uri, &fault).await?;
            Ok(TokioIo::new(Observed::new(stream, fault, None)))
        })
    }
}

/// Which server certificates are accepted.
#[derive(Debug)]
enum ServerTrust {
    /// Those that a CA signed, and the CA certificates themselves.
    Signed { signed: Arc<WebPkiServerVerifier>, anchors: Anchors },
    /// Those that name the host, and self-signed ones.
    Named,
    /// All.
    Any,
    /// All, and they are kept here.
    Recorded(Arc<OnceLock<Vec<Vec<u8>>>>),
}

/// Verifies a server's certificate. The signatures of the handshake are always checked.
#[derive(Debug)]
struct Verifier {
    provider: Arc<CryptoProvider>,
    trust: ServerTrust,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        if let ServerTrust::Recorded(shown) = &self.trust {
            let chain = [certificate].into_iter().chain(intermediates);
            shown.get_or_init(|| chain.map(|der| der.to_vec()).collect());
        }
        let is_self_signed =
            || parse(certificate).is_some_and(|it| has_signed(&it, &it, algorithms));
        if matches!(self.trust, ServerTrust::Named) && !is_self_signed() {
            verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
        }
        let ServerTrust::Signed { signed, anchors } = &self.trust else {
            return Ok(ServerCertVerified::assertion());
        };
        let of_library =
            || signed.verify_server_cert(certificate, intermediates, name, ocsp, now).map(drop);
        let chain = (certificate, intermediates);
        anchors.verify(chain, (Side::Server, now), algorithms, of_library)?;
        verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        version1::verify_tls12_signature(message, cert, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        version1::verify_tls13_signature(message, cert, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

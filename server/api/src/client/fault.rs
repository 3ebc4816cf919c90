//! Explains why a connection could not be made, or broke before the first answer: the cause, what
//! to do, and the setting of the agent with its command-line flag.
//!
//! What must hold: each message names a flag in parentheses, because `error.rs` adds no advice of
//! its own to these messages. A message stays until the next connection succeeds or
//! fails, since many calls read it. With TLS 1.3 a server checks the client's certificate after the
//! handshake, so its refusal arrives in the place of the first answer.

use super::mark::Mark;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::rustls::client::ResolvesClientCert;
use tokio_rustls::rustls::pki_types::UnixTime;
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{AlertDescription, CertificateError, Error, SignatureScheme};
use tonic::Status;

/// DecryptError: the server's CA has the same name but another key, as after a second
/// `kubeadm init`.
const UNKNOWN_AUTHORITY: [AlertDescription; 2] =
    [AlertDescription::UnknownCA, AlertDescription::DecryptError];

const NO_CERTIFICATE: &str = "the server requires a client certificate and none is given: set \
    etcd.certFile and etcd.keyFile (--cert and --key); kubeadm's are \
    /etc/kubernetes/pki/etcd/healthcheck-client.crt and .key";
const SPEAKS_TLS: &str = "the server speaks TLS: write https:// in etcd.endpoints (--endpoints) and \
    set its CA in etcd.caFile (--cacert)";
const MAY_SPEAK_TLS: &str = "the server closed the connection without an answer: if it speaks TLS, \
    write https:// in etcd.endpoints (--endpoints) and set its CA in etcd.caFile (--cacert)";
const NO_ETCD: &str = "the server speaks HTTP/1 only, so this is not a client URL of etcd: correct \
    etcd.endpoints (--endpoints); kubeadm's port for clients is 2379, 2381 is the one for metrics";
const NO_TLS: &str = "the server does not speak TLS: write http:// in etcd.endpoints (--endpoints) \
    and leave out the certificates";
const MAY_BE_NO_TLS: &str = "the server ended the connection in the TLS handshake: if it does not \
    speak TLS, write http:// in etcd.endpoints (--endpoints) and leave out the certificates";

/// The cause of a failed connection, with advice.
#[derive(Debug, Clone)]
struct Reason {
    message: String,
    mark: Option<Mark>,
}

impl Reason {
    fn certain(message: &str) -> Reason {
        Reason { message: message.to_owned(), mark: None }
    }

    fn guessed(message: &str) -> Reason {
        Reason { message: message.to_owned(), mark: Some(Mark::Guessed) }
    }

    fn of_tls(error: &Error, own: &ClientCertificate) -> Reason {
        let is_unknown = !own.is_missing()
            && matches!(error, Error::AlertReceived(alert) if UNKNOWN_AUTHORITY.contains(alert));
        Reason { message: explain(error, own), mark: is_unknown.then_some(Mark::UnknownAuthority) }
    }
}

/// Why the last connection to an endpoint failed, if it did and the reason is known.
#[derive(Debug, Clone, Default)]
pub(super) struct Fault(Arc<Mutex<Option<Reason>>>);

impl Fault {
    /// Clears the message after a connection that works, or one that failed for an unknown reason.
    pub(super) fn clear(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// Why the last connection failed, if that is known.
    pub(super) fn status(&self, endpoint: &str) -> Option<Status> {
        let Reason { message, mark } =
            self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        let status = Mark::Advised.on(Status::unavailable(format!("{endpoint}: {message}")));
        Some(match mark {
            Some(mark) => mark.on(status),
            None => status,
        })
    }

    fn set(&self, reason: Reason) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(reason);
    }

    /// Records why a TLS handshake failed.
    pub(super) fn record_handshake_error(&self, error: &io::Error, own: &ClientCertificate) {
        match tls_error(error) {
            Some(error) => self.set(Reason::of_tls(error, own)),
            None if error.kind() == io::ErrorKind::UnexpectedEof => {
                self.set(Reason::guessed(MAY_BE_NO_TLS));
            }
            None => self.clear(),
        }
    }
}

fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

/// The client's certificate in a connection.
#[derive(Debug, Clone)]
pub(super) enum ClientCertificate {
    /// There is one; it was sent if the server requested it.
    Given,
    /// There is none. The flag is set if the server requested one.
    None(Arc<AtomicBool>),
}

/// Sends no certificate, and records whether the server requested one.
#[derive(Debug)]
pub(super) struct NoCertificate(pub(super) Arc<AtomicBool>);

impl ResolvesClientCert for NoCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.0.store(true, Ordering::Relaxed);
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}

impl ClientCertificate {
    fn is_missing(&self) -> bool {
        matches!(self, ClientCertificate::None(wanted) if wanted.load(Ordering::Relaxed))
    }
}

/// The message for a TLS error of either side.
fn explain(error: &Error, own: &ClientCertificate) -> String {
    match error {
        Error::AlertReceived(alert) => refused_by_server(*alert, own),
        Error::InvalidCertificate(error) => untrusted_server(error),
        Error::InvalidMessage(_) => NO_TLS.to_owned(),
        other => format!(
            "TLS fails: {other}; compare the server's --cipher-suites and --tls-min-version, and \
             etcd.caFile (--cacert)"
        ),
    }
}

/// The message for a server that refuses the client.
fn refused_by_server(alert: AlertDescription, own: &ClientCertificate) -> String {
    if own.is_missing() {
        return NO_CERTIFICATE.to_owned();
    }
    match alert {
        AlertDescription::CertificateExpired => {
            "the server refuses our client certificate because \
            it has expired: renew the file of etcd.certFile (--cert), with kubeadm by `kubeadm \
            certs renew`"
                .to_owned()
        }
        alert if UNKNOWN_AUTHORITY.contains(&alert) => {
            "the server does not know the CA that signed our client certificate: etcd.certFile \
            (--cert) needs a certificate that is signed by a CA of the server's --trusted-ca-file"
                .to_owned()
        }
        alert => format!(
            "the server refuses the connection ({alert:?}): read its log, and check that the \
             certificate of etcd.certFile (--cert) is valid and allowed for clients"
        ),
    }
}

/// The message for a server certificate that is not trusted.
fn untrusted_server(error: &CertificateError) -> String {
    match error {
        CertificateError::ExpiredContext { time, not_after } => format!(
            "the server's certificate expired {} ago: renew it there (`kubeadm certs renew \
             etcd-server`), or set this machine's clock; nothing is wrong with etcd.caFile \
             (--cacert)",
            span(*not_after, *time)
        ),
        CertificateError::NotValidYetContext { time, not_before } => format!(
            "the server's certificate becomes valid in {}: compare the clocks of both machines; \
             nothing is wrong with etcd.caFile (--cacert)",
            span(*time, *not_before)
        ),
        CertificateError::NotValidForNameContext { expected, presented } => format!(
            "the server's certificate is for {}, not for {}: use one of its names in \
             etcd.endpoints (--endpoints), or set the expected name with etcd.serverName",
            names(presented),
            expected.to_str()
        ),
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "the server's certificate is signed by a CA that is not in etcd.caFile (--cacert): \
             set the file of the CA that signed it; kubeadm's is /etc/kubernetes/pki/etcd/ca.crt"
                .to_owned()
        }
        other => format!(
            "the server's certificate cannot be trusted ({other}): renew it on the server, or \
             correct etcd.caFile (--cacert)"
        ),
    }
}

/// The names in `DnsName("cp1")` and `IpAddress(10.0.0.1)`.
fn names(presented: &[String]) -> String {
    let plain = presented.iter().map(|name| {
        let inner = name.split_once('(').map_or(&**name, |(_, inner)| inner);
        inner.trim_end_matches(')').trim_matches('"')
    });
    let plain: Vec<&str> = plain.collect();
    if plain.is_empty() { "no name at all".to_owned() } else { plain.join(", ") }
}

fn span(from: UnixTime, to: UnixTime) -> String {
    let seconds = Duration::from_secs(to.as_secs().saturating_sub(from.as_secs())).as_secs();
    match seconds {
        0..3_600 => format!("{} min", seconds.div_ceil(60)),
        3_600..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// A connection that records why it broke before the first answer.
pub(super) struct Observed<S> {
    stream: S,
    fault: Fault,
    /// The client's certificate; `None` without TLS.
    own: Option<ClientCertificate>,
    has_received: bool,
    /// Whether a reason was recorded. Later ones are only consequences of the first.
    has_reason: bool,
}

impl<S> Observed<S> {
    pub(super) fn new(stream: S, fault: Fault, own: Option<ClientCertificate>) -> Self {
        Observed { stream, fault, own, has_received: false, has_reason: false }
    }

    /// Checks the first received bytes.
    fn check_first_bytes(&mut self, bytes: &[u8]) {
        self.has_received = true;
        let text = String::from_utf8_lossy(bytes);
        // A TLS alert, or the HTTP/1 answer of Go's TLS server to a plain request.
        if bytes.starts_with(&[0x15, 0x03]) || text.contains("to an HTTPS server") {
            self.record_reason(Reason::certain(SPEAKS_TLS));
        } else if text.starts_with("HTTP/1.") {
            self.record_reason(Reason::certain(NO_ETCD));
        } else {
            self.fault.clear();
        }
    }

    fn record_break(&mut self, error: Option<&io::Error>) {
        let reason = match (&self.own, error.and_then(tls_error)) {
            (Some(own), Some(error)) => Reason::of_tls(error, own),
            _ if self.has_received => return,
            (Some(own), None) if own.is_missing() => Reason::certain(NO_CERTIFICATE),
            (None, _) => Reason::guessed(MAY_SPEAK_TLS),
            _ => return self.fault.clear(),
        };
        self.record_reason(reason);
    }

    fn record_reason(&mut self, reason: Reason) {
        if !self.has_reason {
            self.fault.set(reason);
        }
        self.has_reason = true;
    }
}

impl<S: AsyncRead + Unpin> Observed<S> {
    /// After a failed write, reads what the server sent before it closed the connection, since it
    /// may contain the reason and nothing else would read it. A closed connection can be read at
    /// once, but the runtime may notice that later than the failed write.
    fn read_last_bytes(&mut self, context: &mut Context<'_>, error: &io::Error) -> Poll<()> {
        use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset};
        let is_closed = [BrokenPipe, ConnectionAborted, ConnectionReset].contains(&error.kind());
        while is_closed && !self.has_reason {
            let mut last = [0; 64];
            let mut last = ReadBuf::new(&mut last);
            let read = ready!(Pin::new(&mut *self).poll_read(context, &mut last));
            if read.is_err() || last.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Observed<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (before, room) = (buffer.filled().len(), buffer.remaining());
        let read = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        match &read {
            Err(error) => self.record_break(Some(error)),
            Ok(()) if buffer.filled().len() > before => {
                if !self.has_received {
                    self.check_first_bytes(&buffer.filled()[before..]);
                }
            }
            Ok(()) if room > 0 => self.record_break(None),
            Ok(()) => {}
        }
        Poll::Ready(read)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Observed<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes));
        if let Err(error) = &written {
            ready!(self.read_last_bytes(context, error));
        }
        Poll::Ready(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = ready!(Pin::new(&mut self.stream).poll_flush(context));
        if let Err(error) = &flushed {
            ready!(self.read_last_bytes(context, error));
        }
        Poll::Ready(flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, parts));
        if let Err(error) = &written {
            ready!(self.read_last_bytes(context, error));
        }
        Poll::Ready(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_message_names_a_flag_and_shows_no_parser_types() {
        let (given, wanted) =
            (ClientCertificate::Given, ClientCertificate::None(Arc::new(AtomicBool::new(true))));
        let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        let presented = vec!["DnsName(\"cp9\")".to_owned(), "IpAddress(10.0.0.9)".to_owned()];
        let expected = "cp1".try_into().unwrap();
        let certificate = Error::InvalidCertificate;
        let expired = CertificateError::ExpiredContext { time: at(864_000), not_after: at(0) };
        let early = CertificateError::NotValidYetContext { time: at(0), not_before: at(7_200) };
        let name = CertificateError::NotValidForNameContext { expected, presented };
        for (error, own, says) in [
            (Error::AlertReceived(AlertDescription::BadCertificate), &wanted, "none is given"),
            (Error::AlertReceived(AlertDescription::BadCertificate), &given, "refuses"),
            (Error::AlertReceived(AlertDescription::CertificateExpired), &given, "has expired"),
            (Error::AlertReceived(AlertDescription::UnknownCA), &given, "does not know"),
            (certificate(expired), &given, "expired 10 days ago"),
            (certificate(early), &given, "becomes valid in 2 h"),
            (certificate(name), &given, "is for cp9, 10.0.0.9, not for cp1"),
            (certificate(CertificateError::UnknownIssuer), &given, "not in etcd.caFile"),
            (certificate(CertificateError::Revoked), &given, "cannot be trusted"),
            (Error::General("odd".to_owned()), &given, "odd"),
        ] {
            let words = explain(&error, own);
            assert!(words.contains(says) && words.contains(" (--"), "{words}");
            assert!(!words.contains("DnsName") && !words.contains("  "), "{words}");
        }
        for words in [SPEAKS_TLS, MAY_SPEAK_TLS, NO_ETCD, NO_TLS, MAY_BE_NO_TLS] {
            assert!(words.contains(" (--") && !words.contains("  "), "{words}");
        }
    }
}

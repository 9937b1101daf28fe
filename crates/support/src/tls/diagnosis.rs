//! Explains failed handshakes: only one side speaks TLS, the remote side rejects this node's certificate, or
//! a certificate fails verification.
//!
//! If only one side speaks TLS, neither can parse the other's error response, so each has
//! to diagnose the mismatch itself.

use std::error::Error as StdError;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::defect::CertificateDefect;
use super::own_certificate::describe_expired;
use crate::logging::{DistinctLogThrottle, LogThrottle};
use crate::runtime::lock;
use crate::stream::{HookedStream, PollIo, StreamHook};

/// Whether the first bytes of a connection are a TLS handshake or alert record.
pub fn is_tls(first: &[u8]) -> bool {
    matches!(first, [21 | 22, 3, ..])
}

/// Whether the handshake failed because the remote side sent plaintext.
pub fn is_plaintext_peer(error: &(dyn std::error::Error + 'static)) -> bool {
    matches!(tls_error(error), Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)))
}

/// Finds a rustls error in an error's source chain.
pub fn tls_error<'e>(error: &'e (dyn std::error::Error + 'static)) -> Option<&'e Error> {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if let Some(found) = error.downcast_ref() {
            return Some(found);
        }
        // `io::Error::source` skips the wrapped error, so use `get_ref` instead.
        cause = match error.downcast_ref::<io::Error>().and_then(|error| error.get_ref()) {
            Some(wrapped) => Some(wrapped),
            None => error.source(),
        };
    }
    None
}

/// Wraps a plaintext stream and passes the bytes of the first read to `check`. If `check` fails, so does the
/// read.
pub fn sniff<S, F>(stream: S, check: F) -> impl AsyncRead + AsyncWrite + Unpin
where
    S: AsyncRead + AsyncWrite + Unpin,
    F: FnOnce(&[u8]) -> io::Result<()> + Unpin,
{
    HookedStream { stream, hook: FirstReadCheck(Some(check)) }
}

struct FirstReadCheck<F>(Option<F>);

impl<S, F> StreamHook<S> for FirstReadCheck<F>
where
    S: AsyncRead + AsyncWrite + Unpin,
    F: FnOnce(&[u8]) -> io::Result<()> + Unpin,
{
    fn poll_read(&mut self, stream: Pin<&mut S>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> PollIo {
        let before = buf.filled().len();
        ready!(stream.poll_read(cx, buf))?;
        Poll::Ready(self.0.take().map_or(Ok(()), |check| check(&buf.filled()[before..])))
    }
}

/// Minimum interval between log messages, tracked separately for clients and peers.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemoteSide {
    Client,
    Node,
}

static CLIENT_LOG_THROTTLE: Mutex<LogThrottle> = Mutex::new(LogThrottle::new(LOG_INTERVAL));
static PEER_LOG_THROTTLE: Mutex<LogThrottle> = Mutex::new(LogThrottle::new(LOG_INTERVAL));

/// Returns whether the handshake failed because the remote side rejected this node's certificate, and if so
/// logs the cause and the fix.
pub fn log_if_certificate_rejected(side: RemoteSide, error: &io::Error) -> bool {
    let Some((alert, fix)) = certificate_alert(error) else {
        return false;
    };
    let (throttle, remote, setting) = match side {
        RemoteSide::Client => (&CLIENT_LOG_THROTTLE, "a client", "tls_cert_file"),
        RemoteSide::Node => (&PEER_LOG_THROTTLE, "another node", "peer_tls_cert_file"),
    };
    if let Some(suppressed) = lock(throttle).try_acquire() {
        tracing::warn!(target: "rs_registry::tls::refused_certificate",
            ?alert,
            suppressed,
            "{remote} rejected this node's certificate ({setting}): {fix}"
        );
    }
    true
}

/// If `error` is a received certificate alert, returns it with a suggested fix.
fn certificate_alert(error: &io::Error) -> Option<(AlertDescription, &'static str)> {
    let Some(Error::AlertReceived(alert)) = error.get_ref()?.downcast_ref::<Error>() else {
        return None;
    };
    let fix = match alert {
        AlertDescription::CertificateExpired => {
            "it has expired, or the remote clock is wrong; replace the certificate"
        }
        AlertDescription::UnknownCA => {
            "the remote side does not trust its CA; add the CA certificate there, or use a certificate from a CA \
             that it trusts"
        }
        AlertDescription::CertificateUnknown => {
            "the remote side's log has the cause; check that it trusts the CA or the self-signed certificate, that \
             the host is a subject alternative name, and that no signature uses SHA-1"
        }
        AlertDescription::BadCertificate => {
            "it probably does not cover the name or address used to reach this node; issue one that has it as a \
             subject alternative name"
        }
        AlertDescription::UnsupportedCertificate => {
            "wrong key usage; issue one for serverAuth, plus clientAuth for peer connections"
        }
        AlertDescription::CertificateRevoked => "it was revoked; replace it",
        _ => return None,
    };
    Some((*alert, fix))
}

static CLIENT_CERTIFICATE_LOG_THROTTLE: Mutex<DistinctLogThrottle> =
    Mutex::new(DistinctLogThrottle::new(LOG_INTERVAL));

/// Returns whether a handshake on the client port failed because of the client's certificate, and if so logs the cause.
/// Such a client gets only a TLS alert.
pub fn log_if_client_certificate_unusable(error: &io::Error, from: SocketAddr) -> bool {
    let Some(Error::InvalidCertificate(cause)) = tls_error(error) else {
        return false;
    };
    let problem = describe_certificate_error(error).unwrap_or_else(|| {
        format!(
            "is unusable ({cause}); it needs a supported key, such as P-256 or RSA with at least 2048 bits, \
             and no unknown critical extension"
        )
    });
    let reason = format!("the client certificate {problem}");
    if let Some(suppressed) = lock(&CLIENT_CERTIFICATE_LOG_THROTTLE).try_acquire(&reason) {
        tracing::warn!(target: "rs_registry::tls::diagnosis", %from, reason, suppressed, "client certificate failed the TLS handshake");
    }
    true
}

/// If `error` is about a certificate that is outside its validity period or has a known defect, describes the problem and
/// the fix. The text is phrased to follow "the certificate of …".
pub fn describe_certificate_error(error: &(dyn StdError + 'static)) -> Option<String> {
    let error = tls_error(error)?;
    let Error::InvalidCertificate(cause) = error else {
        return None;
    };
    Some(match cause {
        CertificateError::ExpiredContext { not_after, .. } => {
            let expired = describe_expired(Duration::from_secs(not_after.as_secs()));
            format!("{expired}: replace it")
        }
        CertificateError::Expired => "has expired: replace it".to_owned(),
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "is not valid yet; check the clocks on both machines".to_owned()
        }
        _ => CertificateDefect::of(error)?.to_string(),
    })
}

/// Explains why a handshake with a server failed.
pub fn describe_handshake_error(error: &io::Error) -> String {
    match describe_certificate_error(error) {
        Some(problem) => format!("its certificate {problem}"),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustls::pki_types::UnixTime;
    use rustls::{ClientConfig, RootCertStore};
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio_rustls::TlsConnector;

    use super::*;
    use crate::tls::crypto_provider;

    fn connector() -> TlsConnector {
        let config = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
        let config = config.with_safe_default_protocol_versions().unwrap();
        let config = config.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
        TlsConnector::from(Arc::new(config))
    }

    #[tokio::test]
    async fn both_sides_detect_protocol_mismatch() {
        let (client, mut server) = duplex(4096);
        let responding = async {
            let mut first = [0; 2];
            server.read_exact(&mut first).await.unwrap();
            server.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
            first
        };
        let connecting = connector().connect("node".try_into().unwrap(), client);
        let (error, first) = tokio::join!(connecting, responding);
        assert!(is_tls(&first) && !is_tls(b"GE") && !is_tls(b""));
        let error = error.unwrap_err();
        assert!(is_plaintext_peer(&error), "{error:?}");
        assert!(!is_plaintext_peer(&io::Error::from(io::ErrorKind::UnexpectedEof)));
    }

    #[tokio::test]
    async fn only_the_first_bytes_are_checked() {
        let (mut one, other) = duplex(4096);
        let mut other =
            sniff(other, |first| if is_tls(first) { Err(io::Error::other("TLS")) } else { Ok(()) });
        let mut read = [0; 2];
        for sent in [b"ab", &[22, 3]] {
            one.write_all(sent).await.unwrap();
            other.read_exact(&mut read).await.unwrap();
            assert_eq!(read, *sent);
        }
        let (mut one, other) = duplex(4096);
        one.write_all(&[21, 3]).await.unwrap();
        let mut other = sniff(other, |first| Err(io::Error::other(format!("{first:?}"))));
        assert_eq!(other.read_exact(&mut read).await.unwrap_err().to_string(), "[21, 3]");
    }

    #[test]
    fn only_received_certificate_alerts_are_recognized() {
        let alert_of = |error| {
            certificate_alert(&io::Error::new(io::ErrorKind::InvalidData, error)).map(|(alert, _)| alert)
        };
        let expired = AlertDescription::CertificateExpired;
        assert_eq!(alert_of(Error::AlertReceived(expired)), Some(expired));
        assert_eq!(alert_of(Error::AlertReceived(AlertDescription::HandshakeFailure)), None);
        assert_eq!(alert_of(Error::InvalidCertificate(rustls::CertificateError::Expired)), None);
        assert!(certificate_alert(&io::ErrorKind::UnexpectedEof.into()).is_none());
    }

    #[test]
    fn distinguishes_expiry_from_other_tls_errors() {
        let text = |cause| describe_certificate_error(&Error::InvalidCertificate(cause));
        let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        let expired =
            CertificateError::ExpiredContext { time: at(1_800_086_400), not_after: at(1_800_000_000) };
        assert_eq!(
            text(expired).as_deref(),
            Some("expired on Fri, 15 Jan 2027 08:00:00 GMT and is no longer accepted: replace it")
        );
        assert_eq!(text(CertificateError::UnknownIssuer), None);
        assert_eq!(describe_certificate_error(&Error::DecryptError), None);
    }
}

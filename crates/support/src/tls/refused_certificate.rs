//! Explains TLS alerts in which the remote side rejects this node's certificate.

use std::io;
use std::sync::Mutex;
use std::time::Duration;

use rustls::{AlertDescription, Error};

use crate::logging::LogThrottle;
use crate::runtime::lock;

/// Minimum interval between log messages, tracked separately for clients and peers.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemoteSide {
    Client,
    Node,
}

static CLIENTS: Mutex<LogThrottle> = Mutex::new(LogThrottle::new(LOG_INTERVAL));
static NODES: Mutex<LogThrottle> = Mutex::new(LogThrottle::new(LOG_INTERVAL));

/// Returns whether the handshake failed because the remote side rejected this node's certificate, and if so
/// logs the cause and the fix.
pub fn log_if_certificate_refused(by: RemoteSide, error: &io::Error) -> bool {
    let Some((alert, correction)) = refusal(error) else {
        return false;
    };
    let (throttle, whose, setting) = match by {
        RemoteSide::Client => (&CLIENTS, "a client", "tls_cert_file"),
        RemoteSide::Node => (&NODES, "another node", "peer_tls_cert_file"),
    };
    if let Some(suppressed) = lock(throttle).due() {
        tracing::warn!(target: "rs_registry::tls::refused_certificate",
            ?alert,
            untold = suppressed,
            "{whose} rejected this node's certificate ({setting}): {correction}"
        );
    }
    true
}

/// If `error` is a received certificate alert, returns it with a suggested fix.
fn refusal(error: &io::Error) -> Option<(AlertDescription, &'static str)> {
    let Some(Error::AlertReceived(alert)) = error.get_ref()?.downcast_ref::<Error>() else {
        return None;
    };
    let correction = match alert {
        AlertDescription::CertificateExpired => {
            "it has expired, or the remote clock is wrong; replace the certificate"
        }
        AlertDescription::UnknownCA => {
            "the remote side does not trust its CA; add the CA certificate there, or use a certificate from a CA \
             that it trusts"
        }
        AlertDescription::BadCertificate | AlertDescription::CertificateUnknown => {
            "it probably does not cover the name or address used to reach this node; issue one that has it as a \
             subject alternative name"
        }
        AlertDescription::UnsupportedCertificate => {
            "wrong key usage; issue one for serverAuth, plus clientAuth for peer connections"
        }
        AlertDescription::CertificateRevoked => "it was revoked; replace it",
        _ => return None,
    };
    Some((*alert, correction))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_received_alerts_are_about_the_own_certificate() {
        let alert_of =
            |error| refusal(&io::Error::new(io::ErrorKind::InvalidData, error)).map(|(alert, _)| alert);
        let expired = AlertDescription::CertificateExpired;
        assert_eq!(alert_of(Error::AlertReceived(expired)), Some(expired));
        assert_eq!(alert_of(Error::AlertReceived(AlertDescription::HandshakeFailure)), None);
        assert_eq!(alert_of(Error::InvalidCertificate(rustls::CertificateError::Expired)), None);
        assert!(refusal(&io::ErrorKind::UnexpectedEof.into()).is_none());
    }
}

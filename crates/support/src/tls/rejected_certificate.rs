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
            untold = suppressed,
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
    Some((*alert, fix))
}

#[cfg(test)]
mod tests {
    use super::*;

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
}

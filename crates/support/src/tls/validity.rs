//! Recognizes TLS errors caused by a certificate being outside its validity period.

use std::error::Error as StdError;
use std::time::Duration;

use rustls::{CertificateError, Error};

use super::expiry::describe_expired;
use super::sniff::tls_error;

/// If `error` is about an expired or not-yet-valid certificate, describes the problem and the fix. The text
/// is phrased to follow "the certificate of …".
pub fn describe_validity_error(error: &(dyn StdError + 'static)) -> Option<String> {
    let Some(Error::InvalidCertificate(cause)) = tls_error(error) else {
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
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::UnixTime;

    use super::*;

    #[test]
    fn distinguishes_expiry_from_other_tls_errors() {
        let text = |cause| describe_validity_error(&Error::InvalidCertificate(cause));
        let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        let expired =
            CertificateError::ExpiredContext { time: at(1_800_086_400), not_after: at(1_800_000_000) };
        assert_eq!(
            text(expired).as_deref(),
            Some("expired on Fri, 15 Jan 2027 08:00:00 GMT and is no longer accepted: replace it")
        );
        assert_eq!(text(CertificateError::UnknownIssuer), None);
        assert_eq!(describe_validity_error(&Error::DecryptError), None);
    }
}

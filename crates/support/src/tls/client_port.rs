//! TLS for the client port. There are no client certificates: clients authenticate on each request.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::crypto::ring;

use super::own_certificate::chain_expiry;
use super::pem::{PairFiles, certificates};
use crate::input::{Watched, Watcher};
use crate::metrics::Metrics;

/// The hot-reloadable TLS configuration for client connections.
pub type ClientTls = Watched<ServerConfig>;

/// Loads the certificate chain and key. Run the returned watcher to reload them when they change.
pub fn load_client_tls(
    files: PairFiles,
    metrics: Arc<Metrics>,
) -> anyhow::Result<(ClientTls, Watcher<ServerConfig>)> {
    let watched = vec![files.cert_file.clone(), files.key_file.clone()];
    Watcher::new("client port certificates", watched, move |contents| match contents {
        [certs, key] => {
            let config = server_config(&files, certs, key)?;
            let end = chain_expiry(&certificates(&files.cert_file, certs)?);
            metrics.certificates.set("clients", files.expiry(end));
            Ok(config)
        }
        _ => anyhow::bail!("expected a certificate file and a key file"),
    })
}

fn server_config(files: &PairFiles, certs: &[u8], key: &[u8]) -> anyhow::Result<ServerConfig> {
    let pair = files.pair(certs, key)?;
    let mut config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(pair.certs, pair.key)
        .map_err(|error| files.mismatch(&error))?;
    // ALPN follows server preference, so only HTTP/2-only clients, such as gRPC, negotiate HTTP/2.
    config.alpn_protocols = vec![b"http/1.1".to_vec(), b"h2".to_vec()];
    Ok(config)
}

#[cfg(test)]
mod tests {
    use rs_registry_testkit::test_ca::Authority;

    use super::*;

    fn names() -> PairFiles {
        PairFiles { cert_file: "cert.pem".into(), key_file: "key.pem".into() }
    }

    #[test]
    fn a_certificate_goes_with_its_own_key_only() {
        let authority = Authority::new();
        let (one, other) = (authority.issue("localhost"), authority.issue("localhost"));
        let files = names();
        assert!(server_config(&files, one.cert.as_bytes(), one.key.as_bytes()).is_ok());
        let error = server_config(&files, one.cert.as_bytes(), other.key.as_bytes()).unwrap_err();
        assert!(error.to_string().starts_with("cert.pem and key.pem do not match"), "{error}");
    }

    #[test]
    fn halves_that_are_missing_are_named() {
        let issued = Authority::new().issue("localhost");
        let files = names();
        let error = server_config(&files, b"", issued.key.as_bytes()).unwrap_err();
        assert!(error.to_string().starts_with("cert.pem has no certificate"), "{error}");
        let error = server_config(&files, issued.cert.as_bytes(), b"").unwrap_err();
        assert!(error.to_string().starts_with("key.pem has no private key"), "{error}");
    }
}

//! TLS client configurations for each source of trusted CAs.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use hyper_rustls::ConfigBuilderExt;
use rustls::client::WantsClientCert;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    ClientConfig, ConfigBuilder, DigitallySignedStruct, RootCertStore, SignatureScheme, WantsVerifier,
};

use super::error::HttpClientError;
use crate::tls;

/// Trusts the CA certificates in `ca_file`.
pub(crate) fn from_ca_file(ca_file: &Path) -> Result<ClientConfig, HttpClientError> {
    let read_error = |source| HttpClientError::CaFile { file: ca_file.to_owned(), source };
    let contents = fs::read(ca_file).map_err(read_error)?;
    let roots = tls::parse_roots(ca_file, &contents).map_err(HttpClientError::InvalidCaFile)?;
    Ok(without_client_cert(builder()?.with_root_certificates(roots)))
}

/// Trusts the system's root certificates.
pub(crate) fn from_system_roots() -> Result<ClientConfig, HttpClientError> {
    Ok(without_client_cert(builder()?.with_native_roots().map_err(HttpClientError::NoRoots)?))
}

/// Trusts nothing. For the client that only makes plaintext connections.
pub(crate) fn without_roots() -> Result<ClientConfig, HttpClientError> {
    Ok(without_client_cert(builder()?.with_root_certificates(RootCertStore::empty())))
}

/// Accepts any server certificate. Handshake signatures are still verified.
pub(crate) fn insecure_skip_verify() -> Result<ClientConfig, HttpClientError> {
    let verifier = NoServerCertVerifier(ring::default_provider().signature_verification_algorithms);
    Ok(without_client_cert(builder()?.dangerous().with_custom_certificate_verifier(Arc::new(verifier))))
}

#[derive(Debug)]
struct NoServerCertVerifier(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for NoServerCertVerifier {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

fn builder() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, HttpClientError> {
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    Ok(builder.with_safe_default_protocol_versions()?)
}

/// Sends no client certificate: this client authenticates with HTTP credentials.
fn without_client_cert(builder: ConfigBuilder<ClientConfig, WantsClientCert>) -> ClientConfig {
    builder.with_no_client_auth()
}

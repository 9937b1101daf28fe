//! Makes Envoy use TLS for instances that have only a secure port, and verify their certificates.
//!
//! An endpoint's metadata selects one of its cluster's transport sockets. Envoy matches a DNS name against the certificate
//! automatically, but not an IP address, so the cluster lists the host names that are IP addresses.

use std::collections::BTreeSet;
use std::net::IpAddr;

use rs_registry_core::registry::scoped_ipv6;

use super::clusters::string_struct;
use super::message::subject_alt_name_matcher::SanType;
use super::message::tls_parameters::TlsProtocol;
use super::message::upstream_tls_context::CommonTlsContext;
use super::message::{
    CertificateValidationContext, DataSource, StringMatcher, Struct, SubjectAltNameMatcher, TlsParameters,
    TransportSocket, TransportSocketMatch, UpstreamTlsContext,
};
use super::protocol::{XdsClient, pack_any};

/// The CA bundle in Envoy's official images.
const DEFAULT_CA_FILE: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Endpoint metadata key of every TLS endpoint, so that none falls back to plaintext while its cluster is stale.
const TLS_KEY: &str = "tls";
/// Additional key of an endpoint whose host name is an IP address.
const TLS_IP_KEY: &str = "tls_ip";

const TLS_SOCKET: &str = "envoy.transport_sockets.tls";
const TLS_CONTEXT: &str = "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext";

/// Parses a host name that is an IP address, as with Spring's `prefer-ip-address`.
pub(super) fn host_ip(host_name: &str) -> Option<IpAddr> {
    host_name.trim_matches(['[', ']']).parse().ok().or_else(|| scoped_ipv6(host_name).map(IpAddr::V6))
}

/// The metadata with which an endpoint selects its transport socket.
pub(super) fn socket_selector(host_name: &str) -> Struct {
    let ip_key = host_ip(host_name).map(|_| (TLS_IP_KEY, "true"));
    string_struct([(TLS_KEY, "true")].into_iter().chain(ip_key))
}

/// Envoy uses the first socket that matches, and plaintext if none does.
pub(super) fn socket_matches(host_ips: &BTreeSet<IpAddr>, client: &XdsClient) -> Vec<TransportSocketMatch> {
    let mut matches = Vec::new();
    if !host_ips.is_empty() {
        let common_tls_context = Some(common_context(client, host_ips.iter().map(ip_matcher).collect()));
        matches
            .push(socket_match(TLS_IP_KEY, &UpstreamTlsContext { common_tls_context, ..Default::default() }));
    }
    let by_name = UpstreamTlsContext {
        common_tls_context: Some(common_context(client, Vec::new())),
        auto_host_sni: true,
        auto_sni_san_validation: true,
    };
    matches.push(socket_match(TLS_KEY, &by_name));
    matches
}

fn ip_matcher(ip: &IpAddr) -> SubjectAltNameMatcher {
    let matcher = Some(StringMatcher { exact: ip.to_string() });
    SubjectAltNameMatcher { san_type: SanType::IpAddress.into(), matcher }
}

fn common_context(client: &XdsClient, names: Vec<SubjectAltNameMatcher>) -> CommonTlsContext {
    let filename = client.ca_file.as_deref().unwrap_or(DEFAULT_CA_FILE).to_owned();
    let trusted_ca = Some(DataSource { filename });
    let context = CertificateValidationContext { trusted_ca, match_typed_subject_alt_names: names };
    // As a client, Envoy stops at TLS 1.2 by default, with which it also rejects a P-384 certificate.
    let parameters = TlsParameters { tls_maximum_protocol_version: TlsProtocol::TlSv13.into() };
    CommonTlsContext { tls_params: Some(parameters), validation_context: Some(context) }
}

fn socket_match(key: &str, context: &UpstreamTlsContext) -> TransportSocketMatch {
    let socket =
        TransportSocket { name: TLS_SOCKET.to_owned(), typed_config: Some(pack_any(TLS_CONTEXT, context)) };
    TransportSocketMatch {
        name: key.to_owned(),
        r#match: Some(string_struct([(key, "true")])),
        transport_socket: Some(socket),
    }
}

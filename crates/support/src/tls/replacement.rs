//! Warns if clients that accepted the client port's certificate may reject its replacement.
//!
//! A node knows neither its clients' CAs nor the host names that they use, and the change may be intended, so it serves
//! the new certificate. The baseline is the last one that raised no warning: renewing a bad certificate does not end
//! the warning, and a restart does.

use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use x509_parser::error::X509Error;

use super::defect::CertificateDefect;
use super::fields::{CertificateFields, common_names};
use super::{ClientTls, ClientTlsConfigs, PeerTls};
use crate::metrics::{Metrics, WarningKind};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const WARNING_SUBJECT: &str = "tls_cert_file replacement";

/// Each message follows "the certificate", and includes the fix.
#[derive(Debug, PartialEq, thiserror::Error)]
enum Regression {
    #[error("no longer covers {0:?}; reissue it with these subject alternative names")]
    LostHosts(Vec<String>),
    #[error("lacks the intermediate {0:?}; append it to the file")]
    MissingIntermediate(String),
    #[error(
        "leads to another issuer, {0:?}; append any missing intermediates, or make every client trust that issuer"
    )]
    OtherIssuer(String),
    #[error(transparent)]
    Defect(CertificateDefect),
    #[error("cannot be compared with the previous one ({0}); check both with openssl x509 -text")]
    Unparsable(#[from] X509Error),
}

pub struct ReplacementMonitor {
    tls: ClientTls,
    peer_tls: Option<PeerTls>,
    metrics: Arc<Metrics>,
    baseline: Arc<ClientTlsConfigs>,
    /// Clients then trust the peer CA file, so a move between its CAs is a rotation.
    is_baseline_from_peer_ca: bool,
    warning: Option<String>,
}

impl ReplacementMonitor {
    pub fn new(tls: ClientTls, peer_tls: Option<PeerTls>, metrics: Arc<Metrics>) -> Self {
        let baseline = tls.current();
        let is_baseline_from_peer_ca = is_from_peer_ca(&baseline, peer_tls.as_ref());
        Self { tls, peer_tls, metrics, baseline, is_baseline_from_peer_ca, warning: None }
    }

    /// Polls, because the peer CA file is reloaded independently. Runs until dropped.
    pub async fn run(mut self) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let warning = self.check();
            if warning == self.warning {
                continue;
            }
            if let Some(reason) = &warning {
                tracing::warn!(target: "rs_registry::tls::replacement", reason, "clients may reject the reloaded certificate");
            }
            self.metrics.warnings.set(WarningKind::UnusableCertificate, WARNING_SUBJECT, warning.clone());
            self.warning = warning;
        }
    }

    fn check(&mut self) -> Option<String> {
        let current = self.tls.current();
        if current.chain == self.baseline.chain {
            return None;
        }
        let is_from_peer_ca = is_from_peer_ca(&current, self.peer_tls.as_ref());
        let is_rotation = is_from_peer_ca && self.is_baseline_from_peer_ca;
        if let Err(regression) = compare(&self.baseline.chain, &current.chain, is_rotation) {
            return Some(format!(
                "clients may reject the new certificate in {}, which this node now serves: it {regression}. If \
                 the change is intended, restart the node to end this warning",
                current.cert_file.display()
            ));
        }
        self.baseline = current;
        self.is_baseline_from_peer_ca = is_from_peer_ca;
        None
    }
}

fn is_from_peer_ca(configs: &ClientTlsConfigs, peer_tls: Option<&PeerTls>) -> bool {
    peer_tls.is_some_and(|peer_tls| peer_tls.current().trusts(&configs.chain))
}

/// Neither chain may be empty.
fn compare(
    previous: &[CertificateDer<'_>],
    new: &[CertificateDer<'_>],
    is_rotation: bool,
) -> Result<(), Regression> {
    let previous_path = issuer_path(previous)?;
    let new_path = issuer_path(new)?;
    let lost = lost_hosts(&previous_path[0], &new_path[0])?;
    if !lost.is_empty() {
        return Err(Regression::LostHosts(lost));
    }
    if uses_sha1(&new_path) && !uses_sha1(&previous_path) {
        return Err(Regression::Defect(CertificateDefect::Sha1));
    }

    // Clients list a self-signed certificate itself, so its name proves nothing.
    let is_new_self_signed = new_path[0].is_self_issued() && previous[0] != new[0];
    let previous_top = &previous_path[previous_path.len() - 1];
    for certificate in &new_path {
        if !is_new_self_signed && has_same_issuer(certificate, previous_top) {
            return Ok(());
        }
    }
    let new_top = &new_path[new_path.len() - 1];
    let issuer = common_names(new_top.issuer()).join(", ");
    for (issued, intermediate) in previous_path.iter().zip(&previous_path[1..]) {
        if !intermediate.is_self_issued() && has_same_issuer(issued, new_top) {
            return Err(Regression::MissingIntermediate(issuer));
        }
    }
    if is_rotation { Ok(()) } else { Err(Regression::OtherIssuer(issuer)) }
}

/// The leaf, followed by each issuer that the chain includes.
fn issuer_path<'der>(chain: &'der [CertificateDer<'_>]) -> Result<Vec<CertificateFields<'der>>, X509Error> {
    let mut unused = chain.iter().map(|der| CertificateFields::parse(der)).collect::<Result<Vec<_>, _>>()?;
    let mut path = Vec::new();
    let mut next = Some(0);
    while let Some(index) = next {
        let certificate = unused.remove(index);
        next = unused.iter().position(|issuer| {
            issuer.subject().as_raw() == certificate.issuer().as_raw()
                && may_be_same_key(issuer.key_id(), certificate.issuer_key_id())
        });
        path.push(certificate);
    }
    Ok(path)
}

fn has_same_issuer(one: &CertificateFields, other: &CertificateFields) -> bool {
    one.issuer().as_raw() == other.issuer().as_raw()
        && may_be_same_key(one.issuer_key_id(), other.issuer_key_id())
}

/// Key IDs are optional.
fn may_be_same_key(one: Option<&[u8]>, other: Option<&[u8]>) -> bool {
    one.is_none() || other.is_none() || one == other
}

/// Clients do not verify a root's own signature.
fn uses_sha1(path: &[CertificateFields]) -> bool {
    path.iter().any(|certificate| !certificate.is_self_issued() && certificate.is_signed_with_sha1())
}

fn lost_hosts(previous: &CertificateFields, new: &CertificateFields) -> Result<Vec<String>, X509Error> {
    let mut hosts = previous.hosts()?;
    let mut patterns = new.hosts()?;
    // Clients that accepted a certificate without SANs match the CN.
    if hosts.is_empty() {
        hosts = common_names(previous.subject());
        patterns.extend(common_names(new.subject()));
    }
    hosts.retain(|host| !patterns.iter().any(|pattern| covers(pattern, host)));
    Ok(hosts)
}

fn covers(pattern: &str, host: &str) -> bool {
    match pattern.strip_prefix("*.") {
        Some(domain) => host.split_once('.').is_some_and(|(_, parent)| parent.eq_ignore_ascii_case(domain)),
        None => pattern.eq_ignore_ascii_case(host),
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_testkit::test_ca::{CaMarking, TestCa};

    use super::*;
    use crate::tls::pem::certificates;

    fn regression(previous: &str, new: &str) -> Option<Regression> {
        let [previous, new] =
            [previous, new].map(|pem| certificates("cert.pem".as_ref(), pem.as_bytes()).unwrap());
        compare(&previous, &new, false).err()
    }

    #[test]
    fn every_previous_host_must_stay_covered() {
        let ca = TestCa::new();
        let cases: [(&[&str], &[&str], Option<&str>); 8] = [
            (&["a.example"], &["b.example", "A.example"], None),
            (&["a.example", "*.example"], &["*.example"], None),
            (&[], &[], None),
            (&[], &["cn.example"], None),
            (&["a.example", "b.example"], &["a.example"], Some("b.example")),
            (&["*.example"], &["a.example"], Some("*.example")),
            (&["a.b.example"], &["*.example"], Some("a.b.example")),
            (&["cn.example"], &[], Some("cn.example")),
        ];
        for (previous, new, lost) in cases {
            let pems = [previous, new].map(|names| ca.issue_client("cn.example", names, None).cert);
            let expected = lost.map(|host| Regression::LostHosts(vec![host.to_owned()]));
            assert_eq!(regression(&pems[0], &pems[1]), expected, "{previous:?} to {new:?}");
        }
        let lost_address = regression(&ca.issue("::1").cert, &ca.issue("::2").cert);
        assert_eq!(lost_address, Some(Regression::LostHosts(vec!["::1".to_owned()])));
    }

    #[test]
    fn chain_must_lead_to_the_same_issuer() {
        let root = TestCa::new();
        let other_root = TestCa::new();
        let first = root.intermediate();
        let second = root.intermediate();
        let complete = [
            root.issue("node").cert,
            first.issue("node").cert + &first.pem(),
            second.issue("node").cert + &second.pem() + &root.pem(),
        ];
        let broken = [
            first.issue("node").cert,
            first.issue("node").cert + &root.pem(),
            second.issue("node").cert + &first.pem(),
            other_root.issue("node").cert,
            other_root.issue("node").cert + &other_root.pem(),
            root.reissue_as_sha1(&root.issue("node").cert),
        ];
        for previous in &complete {
            for new in &complete {
                assert_eq!(regression(previous, new), None);
            }
            for (index, new) in broken.iter().enumerate() {
                assert!(regression(previous, new).is_some(), "case {index}");
            }
        }
        assert_eq!(regression(&broken[0], &complete[1]), None, "appending the intermediate is a repair");
        let [previous, new] = [CaMarking::False; 2].map(|marking| TestCa::self_signed("node", marking).pem());
        assert_eq!(regression(&previous, &new), Some(Regression::OtherIssuer("node".to_owned())));
    }
}

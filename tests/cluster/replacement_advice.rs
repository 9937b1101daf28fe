//! A replacement node whose configuration differs from a healthy cluster's names the difference. It must not
//! advise `recover`, which would discard the other voters.

use std::fs;

use rs_registry_testkit::test_ca::{CertFiles, TestCa};
use rs_registry_testkit::{Cluster, Node, NodeSpec, Request, TestDir, free_addr, until};

#[test]
fn misconfigured_replacement_names_the_cause_instead_of_advising_recovery() {
    let (ca, other_ca, dir) = (TestCa::new(), TestCa::new(), TestDir::temporary());
    let tls = |name: &str, issuer: &TestCa, trusted: &TestCa| {
        let ca_file = dir.path().join(format!("{name}-ca.pem"));
        fs::write(&ca_file, trusted.pem()).expect("write CA certificate");
        let mut flags =
            CertFiles::issue(issuer, dir.path(), name).flags("--peer-tls-cert-file", "--peer-tls-key-file");
        flags.push(format!("--peer-tls-ca-file={}", ca_file.display()));
        flags
    };
    let named = |flags: Vec<String>| [flags, vec!["--cluster-name=restored".to_owned()]].concat();
    let member_flags = named(tls("member", &ca, &ca));
    let mut cluster = Cluster::start_prepared(3, |specs| {
        specs.iter_mut().for_each(|spec| spec.extra_flags.clone_from(&member_flags));
    });
    cluster.nodes[2].kill();

    let tls_failure = ["the peer TLS handshake fails", "Check peer_tls_cert_file"];
    for (name, flags, expected) in [
        ("unnamed", tls("unnamed", &ca, &ca), ["the cluster name or ID differs", "Check cluster_name"]),
        ("plaintext", named(Vec::new()), tls_failure),
        ("wrong-ca", named(tls("wrong-ca", &ca, &other_ca)), tls_failure),
        ("wrong-issuer", named(tls("wrong-issuer", &other_ca, &ca)), tls_failure),
    ] {
        let (http, peer) = (free_addr(), free_addr());
        let [first, second] = [0, 1].map(|index| &cluster.nodes[index].spec);
        let mut node = Node::spawn(NodeSpec {
            id: 4,
            http,
            peer,
            data_dir: dir.path().join(name),
            log_file: dir.path().join(format!("{name}.log")),
            initial_cluster: format!("1={},2={},4={peer}", first.peer, second.peer),
            extra_flags: [flags, vec!["--replaces=3".to_owned()]].concat(),
            ..first.clone()
        });
        until(&format!("the {name} node reports the cause"), || {
            let text = Request::get("/readyz").send(http).map_err(|error| error.to_string())?.text();
            assert!(!text.contains("recover"), "{name}: {text}");
            if expected.iter().all(|part| text.contains(part)) { Ok(()) } else { Err(text) }
        });
        node.kill();
    }
}

//! Checks that `dig` parses every kind of response without warnings.

use std::net::SocketAddr;
use std::process::Command;

use rs_registry_testkit::{Document, MetricSamples, until};
use serde_json::json;

use super::{node, register};

/// Runs `dig` with space-separated arguments and returns its output.
pub fn dig(server: SocketAddr, query: &str) -> String {
    let server = [format!("@{}", server.ip()), format!("-p{}", server.port())];
    let output =
        Command::new("dig").args(server).args(["+time=2", "+tries=3"]).args(query.split(' ')).output();
    let output = output.unwrap_or_else(|error| panic!("dig: {error}; use tests/system/dns/run.sh"));
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    for warning in ["malformed", "mismatch", "extra bytes", "FORMERR"] {
        assert!(!text.contains(warning), "dig {query}: {text}");
    }
    text
}

/// Returns the sorted output lines of `dig +short`.
pub fn short(server: SocketAddr, query: &str) -> Vec<String> {
    let mut lines: Vec<String> = dig(server, &format!("+short {query}")).lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

#[test]
#[ignore = "needs tools that tests/system/dns/run.sh installs"]
fn dig_parses_every_response_type() {
    let (cluster, dns) = node(&["--dns-zone-networks", "b=192.0.2.0/24"]);
    let http = cluster.addrs()[0];
    let instance = |id: &str, ip: &str, zone: &str| {
        let document =
            Document::new("ORDERS", id).set("ipAddr", json!(ip)).set("metadata", json!({"zone": zone}));
        assert_eq!(document.register().expect(http).status, 204);
    };
    instance("one", "10.0.0.1", "a");
    instance("two", "10.0.0.2", "b");
    instance("six", "fd00::6", "b");
    let by_name = Document::new("LEGACY", "one")
        .set("ipAddr", json!("old.example.org"))
        .set("hostName", json!("old.example.org"));
    assert_eq!(by_name.register().expect(http).status, 204);
    (0..60).for_each(|number| {
        drop(register(&cluster, "MANY", &number.to_string(), ([10, 1, 1, number], 80).into()))
    });

    for transport in ["+notcp", "+tcp", "+noedns", "+nocookie"] {
        let resolve = |query: &str| short(dns, &format!("{transport} {query}"));
        assert_eq!(resolve("Orders.eureka.internal A"), ["10.0.0.1", "10.0.0.2"]);
        assert_eq!(resolve("orders.eureka.internal AAAA"), ["fd00::6"]);
        assert_eq!(resolve("orders.zone-b.eureka.internal A"), ["10.0.0.2"]);
        assert_eq!(resolve("legacy.eureka.internal A"), ["old.example.org."]);
        assert_eq!(resolve("_many._tcp.eureka.internal SRV").len(), 60);
    }
    let by_proximity = short(dns, "_orders._tcp.eureka.internal SRV +subnet=192.0.2.0/24");
    let priorities: Vec<&str> = by_proximity.iter().map(|line| &line[..2]).collect();
    assert_eq!(priorities, ["0 ", "0 ", "1 "], "{by_proximity:?}");
    let target = by_proximity[2].split(' ').next_back().expect("a target");
    assert_eq!(short(dns, target), ["10.0.0.1"]);

    for (query, status) in [
        ("orders.eureka.internal TXT", "NOERROR"),
        ("nobody.eureka.internal A", "NXDOMAIN"),
        ("www.example.org A", "REFUSED"),
        ("orders.eureka.internal AXFR", "failed"),
        ("+edns=1 +noednsnegotiation orders.eureka.internal A", "BADVERS"),
        ("+opcode=notify orders.eureka.internal A", "NOTIMP"),
    ] {
        let text = dig(dns, query);
        assert!(text.contains(status), "{status}: {text}");
    }
    for query in ["+dnssec", "+dnssec +opcode=notify"] {
        let text = dig(dns, &format!("{query} orders.eureka.internal A"));
        assert!(text.contains("EDNS: version: 0, flags: do;"), "{text}");
    }
    until("the queries are counted in the metrics", || {
        let samples = MetricSamples::scrape(http);
        let refused = samples.value("rs_registry_dns_questions_total{type=\"A\",result=\"refused\"}");
        if refused >= 1.0 { Ok(()) } else { Err(refused.to_string()) }
    });
}

//! Checks that resolvers configured as in the manual forward the registry's domain to a node.

use std::net::SocketAddr;

use rs_registry_testkit::{ChildProcess, Document, TestDir, free_addr, until};
use serde_json::json;

use super::dig::short;
use super::{node, register, start_server};

/// `start(listen, dns)` must start a resolver on `listen` that forwards to `dns`.
fn assert_resolver_forwards(start: impl FnOnce(SocketAddr, SocketAddr) -> (ChildProcess, TestDir)) {
    let (cluster, dns) = node(&[]);
    for number in 1..=40 {
        register(&cluster, "ORDERS", &number.to_string(), ([10, 0, 0, number], 8000).into());
    }
    let resolver = free_addr();
    let _process = start(resolver, dns);
    until("the resolver returns all addresses", || match short(resolver, "orders.eureka.internal A").len() {
        40 => Ok(()),
        other => Err(format!("{other} addresses")),
    });
    let services = short(resolver, "_orders._tcp.eureka.internal SRV");
    assert_eq!(services.len(), 40, "{services:?}");
    let target = services[0].split(' ').next_back().expect("a target");
    assert_eq!(short(resolver, target).len(), 1, "{target}");

    let by_name = Document::new("LEGACY", "1")
        .set("ipAddr", json!("old.example"))
        .set("hostName", json!("old.example"));
    assert_eq!(by_name.register().expect(cluster.addrs()[0]).status, 204);
    let services = short(resolver, "_legacy._tcp.eureka.internal SRV");
    assert!(matches!(&services[..], [only] if only.ends_with(" old.example.")), "{services:?}");

    let late = register(&cluster, "LATE", "1", ([10, 0, 1, 1], 8000).into());
    assert_eq!(short(resolver, "late.eureka.internal A"), ["10.0.1.1"]);
    assert_eq!(late.cancel().expect(cluster.addrs()[0]).status, 200);
    until("the deregistered instance stops resolving", || match short(resolver, "late.eureka.internal A") {
        none if none.is_empty() => Ok(()),
        some => Err(format!("{some:?}")),
    });
}

#[test]
#[ignore = "needs tools that tests/system/dns/run.sh installs"]
fn documented_unbound_config_forwards_queries() {
    assert_resolver_forwards(|resolver, dns| {
        let manual = include_str!("../../../docs/clients/dns.md");
        let section = manual.split("```unbound\n").nth(1).and_then(|rest| rest.split("```").next());
        let section = section.expect("a config in the manual").replace("127.0.0.1@8600", &unbound_addr(dns));
        // Forward all other queries to the node too, which refuses them, so that none leaves this machine.
        let config = format!(
            "{section}\nserver:\n  interface: {}\n  do-daemonize: no\n  username: \"\"\n  chroot: \"\"\n  directory: \".\"\n  \
             pidfile: \"\"\n  use-syslog: no\nremote-control:\n  control-enable: no\nforward-zone:\n  name: \".\"\n  \
             forward-addr: {}\n",
            unbound_addr(resolver),
            unbound_addr(dns)
        );
        start_server("unbound", &["-d", "-c", "config"], &config)
    });
}

#[test]
#[ignore = "needs tools that tests/system/dns/run.sh installs"]
fn documented_dnsmasq_config_forwards_queries() {
    assert_resolver_forwards(|resolver, dns| {
        let manual = include_str!("../../../docs/clients/dns.md");
        let section = manual.split("```dnsmasq\n").nth(1).and_then(|rest| rest.split("```").next());
        let dnsmasq_addr = |addr: SocketAddr| format!("{}#{}", addr.ip(), addr.port());
        let section = section.expect("a config in the manual").replace("127.0.0.1#8600", &dnsmasq_addr(dns));
        let config = format!(
            "{section}\nport={}\nlisten-address={}\nbind-interfaces\nno-resolv\nno-hosts\nuser=root\npid-file=\n",
            resolver.port(),
            resolver.ip()
        );
        start_server("dnsmasq", &["--keep-in-foreground", "--log-facility=-", "--conf-file=config"], &config)
    });
}

fn unbound_addr(addr: SocketAddr) -> String {
    format!("{}@{}", addr.ip(), addr.port())
}

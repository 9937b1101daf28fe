//! The manual's HAProxy configuration in front of the nodes. It is in this suite because the suite installs HAProxy.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, free_addr, until};

use super::start_server;

/// Three failed checks take about 12 s.
const MAX_HANG: Duration = Duration::from_secs(20);

/// Whether the connection has delivered a response, as opposed to being closed. Panics if it hangs.
fn is_served(connection: &mut TcpStream) -> bool {
    connection.write_all(b"HEAD /readyz HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    match connection.read(&mut [0; 4096]) {
        Ok(length) => length > 0,
        Err(error) if error.kind() == ErrorKind::ConnectionReset => false,
        Err(error) => panic!("the request still hangs: {error}"),
    }
}

/// With discovery-first config, Spring fetches on one connection, without a timeout.
#[test]
#[ignore = "needs tools that tests/system/dns/run.sh installs"]
fn haproxy_closes_only_the_connections_to_a_frozen_node() {
    let mut cluster = Cluster::start(3);
    let proxy = free_addr();
    let manual = include_str!("../../../docs/operate/proxies.md");
    let section = manual.split("```text\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    let mut config = section.replace(" check-ssl ca-file /etc/haproxy/ca.pem", "");
    config = config.replace("bind :8761", &format!("bind {proxy}"));
    for (addr, id) in cluster.addrs().iter().zip(1..) {
        config = config.replace(&format!("node{id}:8761"), &addr.to_string());
    }
    let _process = start_server("haproxy", &["-db", "-f", "config"], &config);

    // Round robin gives each node one connection.
    let mut connections = [(); 3].map(|()| {
        let mut connection =
            until("HAProxy listens", || TcpStream::connect(proxy).map_err(|error| error.to_string()));
        connection.set_read_timeout(Some(MAX_HANG)).unwrap();
        assert!(is_served(&mut connection));
        connection
    });
    // Until a server has passed three checks, a single failure marks it down.
    sleep(Duration::from_secs(8));
    let frozen = cluster.follower();
    cluster.nodes[frozen].pause();
    let frozen_at = Instant::now();
    let mut served: Vec<_> =
        connections.iter_mut().filter_map(|open| is_served(open).then_some(open)).collect();
    println!("closed after {:?}", frozen_at.elapsed());
    assert_eq!(served.len(), 2);
    assert!(served.iter_mut().all(|open| is_served(open)));
}

//! Every node serves DNS queries over UDP and TCP from its local copy of the registry.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::str::FromStr;
use std::time::Duration;

use domain::base::iana::Rcode;
use domain::base::{Message, MessageBuilder, Name, Rtype};
use domain::rdata::A;
use rs_registry_testkit::{Cluster, Document, Request, free_addr, until};
use serde_json::json;

const READ_TIMEOUT: Option<Duration> = Some(Duration::from_secs(2));

pub fn query(name: &str) -> Vec<u8> {
    let mut builder = MessageBuilder::new_vec().question();
    builder.push((Name::<Vec<u8>>::from_str(name).expect("valid name"), Rtype::A)).expect("add question");
    builder.finish()
}

pub fn send_udp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.set_read_timeout(READ_TIMEOUT)?;
    socket.connect(server)?;
    socket.send(query)?;
    let mut response = vec![0; 512];
    let length = socket.recv(&mut response)?;
    response.truncate(length);
    Ok(response)
}

pub fn send_tcp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server)?;
    stream.set_read_timeout(READ_TIMEOUT)?;
    let length = u16::try_from(query.len()).expect("query length fits in u16");
    stream.write_all(&[&length.to_be_bytes(), query].concat())?;
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut response = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut response)?;
    Ok(response)
}

/// Returns the sorted addresses in the answer section of a response.
pub fn addresses(response: &[u8]) -> Vec<Ipv4Addr> {
    let message = Message::from_slice(response).expect("valid DNS message");
    let records = message.answer().expect("answers").limit_to::<A>();
    let mut addresses: Vec<Ipv4Addr> = records.map(|it| it.expect("A record").data().addr()).collect();
    addresses.sort();
    addresses
}

/// Two applications behind one ingress have the same address and port.
#[test]
fn instances_that_share_an_address_are_all_resolved() {
    let dns = free_addr();
    let cluster = Cluster::start_prepared(1, |specs| {
        specs[0].extra_flags = vec!["--dns-addr".to_owned(), dns.to_string()];
    });
    let http = cluster.addrs()[0];
    let pod = |app: &str, id: &str, address: &str| {
        let document = Document::new(app, id).set("ipAddr", json!(address)).set("hostName", json!(id));
        document.set("leaseInfo", json!({"renewalIntervalInSecs": 1, "durationInSecs": 90}))
    };
    let (old, other) = (pod("ORDERS", "orders-old", "10.1.0.7"), pod("ORDERS", "orders-2", "10.1.0.8"));
    for document in [&old, &other, &pod("BILLING", "billing-1", "10.1.0.7")] {
        assert_eq!(document.register().expect(http).status, 204);
    }
    let resolved = addresses(&send_udp(dns, &query("orders.eureka.internal")).expect("response"));
    assert_eq!(resolved, [Ipv4Addr::new(10, 1, 0, 7), Ipv4Addr::new(10, 1, 0, 8)]);
}

#[test]
fn every_node_serves_queries_even_without_quorum() {
    let dns = [free_addr(), free_addr(), free_addr()];
    let mut cluster = Cluster::start_prepared(3, |specs| {
        for (spec, addr) in specs.iter_mut().zip(dns) {
            spec.extra_flags = vec!["--dns-addr".to_owned(), addr.to_string()];
        }
    });
    let http = cluster.addrs();
    let registered = [Ipv4Addr::new(10, 0, 0, 1), Ipv4Addr::new(10, 0, 0, 2)];
    for address in registered {
        let document =
            Document::new("ORDERS", &address.to_string()).set("ipAddr", json!(address.to_string()));
        assert_eq!(document.register().expect(http[0]).status, 204);
    }
    let query = query("orders.eureka.internal");
    let wait_for_both = |server| {
        until("both instances resolve", || {
            for resolve in [send_udp, send_tcp] {
                let resolved = addresses(&resolve(server, &query).map_err(|error| error.to_string())?);
                if resolved != registered {
                    return Err(format!("{resolved:?}"));
                }
            }
            Ok(())
        });
    };
    dns.into_iter().for_each(wait_for_both);
    cluster.nodes[0].kill();
    cluster.nodes[1].kill();
    wait_for_both(dns[2]);
}

#[test]
fn restarted_node_does_not_serve_stale_records() {
    let dns = free_addr();
    let mut cluster = Cluster::start_prepared(3, |specs| {
        specs[2].extra_flags = vec!["--dns-addr".to_owned(), dns.to_string()];
    });
    let http = cluster.addrs();
    let instance = |address: Ipv4Addr| {
        let document = Document::new("ORDERS", &address.to_string()).lease_secs(3600);
        document.set("ipAddr", json!(address.to_string()))
    };
    let (removed, new) = (Ipv4Addr::new(10, 0, 0, 1), Ipv4Addr::new(10, 0, 0, 2));
    assert_eq!(instance(removed).register().expect(http[2]).status, 204);
    let query = query("orders.eureka.internal");
    let resolve = || send_udp(dns, &query).map_err(|error| error.to_string());
    let rcode = |response: &[u8]| Message::from_slice(response).expect("valid DNS message").header().rcode();
    assert_eq!(addresses(&resolve().expect("response")), [removed]);

    // A graceful shutdown persists the state, so it is available immediately after the restart.
    cluster.nodes[2].terminate();
    instance(new).register().retry_until(http[0], &[204]);
    assert_eq!(instance(removed).cancel().expect(http[0]).status, 200);
    cluster.nodes[0].kill();
    cluster.nodes[1].kill();
    cluster.nodes[2].start();
    let first = until("the restarted node responds", resolve);
    assert_eq!(rcode(&first), Rcode::SERVFAIL, "{:?}", addresses(&first));
    assert_eq!(Request::get("/api/prometheus").expect(http[2]).status, 503);

    cluster.nodes[0].start();
    cluster.nodes[1].start();
    let response = until("the node has caught up", || match resolve()? {
        response if rcode(&response) == Rcode::SERVFAIL => Err("not yet".to_owned()),
        response => Ok(response),
    });
    assert_eq!(addresses(&response), [new]);
    assert_eq!(Request::get("/api/prometheus").expect(http[2]).status, 200);
}

#[test]
fn malformed_queries_are_harmless() {
    let dns = free_addr();
    let cluster = Cluster::start_with(1, &["--dns-addr", &dns.to_string()]);
    let http = cluster.addrs()[0];
    assert_eq!(Document::new("ORDERS", "one").register().expect(http).status, 204);
    let valid = query("orders.eureka.internal");
    assert!(send_udp(dns, &valid[..12]).expect("header-only response").len() <= 12);
    let mut response = valid.clone();
    response[2] |= 0x80;
    for ignored in [&b"GET /"[..], &response] {
        assert_eq!(send_udp(dns, ignored).expect_err("no response").kind(), io::ErrorKind::WouldBlock);
        assert_eq!(
            send_tcp(dns, ignored).expect_err("connection closed").kind(),
            io::ErrorKind::UnexpectedEof
        );
    }
    assert_eq!(addresses(&send_udp(dns, &valid).expect("response")), [Ipv4Addr::new(10, 2, 2, 2)]);
}

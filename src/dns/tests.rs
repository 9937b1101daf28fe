//! Tests of DNS responses, decoded as a client would decode them.

mod properties;

use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

use domain::base::iana::{Opcode, Rcode, Rtype};
use domain::base::message_builder::MessageBuilder;
use domain::base::name::Name;
use domain::base::opt::ClientSubnet;
use domain::base::{Message, RecordSection};
use domain::rdata::AllRecordData;
use rs_registry_core::registry::{
    Change, ChangeCause, Instance, Metadata, Origin, Port, Registration, Status,
};
use rs_registry_core::view::View;
use rs_registry_support::metrics::DnsResult;
use rs_registry_testkit::arbitrary::{key_of, plain_instance, plain_registration};

use super::responder::{DnsResponse, QueryContext, Responder, Transport, truncated_response};
use crate::config::{Config, ConfigFlags};

const UDP: Transport = Transport::Udp { max_bytes: 8192 };

/// A test instance. `number` also determines the last octet of its address and its port.
#[derive(Debug, Clone)]
struct TestInstance {
    app: &'static str,
    number: u8,
    status: Status,
    host: HostKind,
    vip: Option<&'static str>,
    metadata: Vec<(&'static str, &'static str)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HostKind {
    V4,
    V6,
    Name,
}

fn up(app: &'static str, number: u8) -> TestInstance {
    TestInstance { app, number, status: Status::Up, host: HostKind::V4, vip: None, metadata: Vec::new() }
}

impl TestInstance {
    fn zone(mut self, zone: &'static str) -> Self {
        self.metadata.push(("zone", zone));
        self
    }

    fn change(&self) -> Change {
        let key = key_of(self.app, &format!("id-{}", self.number));
        let ip_addr = match self.host {
            HostKind::V4 => format!("10.0.0.{}", self.number),
            HostKind::V6 => format!("fd00::{:x}", self.number),
            HostKind::Name => String::new(),
        };
        let instance = Instance {
            ip_addr: ip_addr.into(),
            host_name: format!("host-{}.example.org", self.number).into(),
            port: Port { number: 8000 + i32::from(self.number), enabled: true },
            vip_address: self.vip.map(Into::into),
            metadata: Metadata::from_pairs(self.metadata.iter().copied()),
            ..plain_instance(&key)
        };
        let registration =
            Registration { instance: instance.into(), status: self.status, ..plain_registration(&key) };
        let cause = ChangeCause::Registered(Origin::Client);
        Change::Put { key, registration: Arc::new(registration), previous: None, cause }
    }
}

fn view_of(instances: &[TestInstance]) -> View {
    View::default().update(&instances.iter().map(TestInstance::change).collect::<Vec<_>>(), 7)
}

fn responder(overrides: &[(&str, &str)]) -> Responder {
    let base = [
        ("node_id", "1"),
        ("data_dir", "/data"),
        ("http_addr", "127.0.0.1:8761"),
        ("peer_addr", "127.0.0.1:9761"),
        ("initial_cluster", "1=127.0.0.1:9761"),
    ];
    let flags = ConfigFlags::from_pairs(base.iter().chain(overrides).copied());
    Responder::new(&Config::load(&flags, None, []).expect("valid config"))
}

/// EDNS options for a test query.
#[derive(Debug, Clone, Copy, Default)]
struct EdnsOptions {
    udp_payload_size: Option<u16>,
    subnet: Option<(IpAddr, u8)>,
}

fn build_query(name: &str, qtype: Rtype, edns: EdnsOptions) -> Vec<u8> {
    let mut builder = MessageBuilder::new_vec();
    builder.header_mut().set_id(4711);
    builder.header_mut().set_rd(true);
    let mut builder = builder.question();
    builder.push((Name::<Vec<u8>>::from_str(name).expect(name), qtype)).expect("ports in range");
    let mut builder = builder.additional();
    if let Some(bytes) = edns.udp_payload_size {
        let add = builder.opt(|opt| {
            opt.set_udp_payload_size(bytes);
            edns.subnet.map_or(Ok(()), |(address, bits)| opt.client_subnet(bits, 0, address))
        });
        add.expect("ports in range");
    }
    builder.finish()
}

fn query_context(address: &str, transport: Transport) -> QueryContext {
    QueryContext { address: address.parse().unwrap(), transport, seed: 5 }
}

/// A response with its records formatted as `dig` prints them.
#[derive(Debug)]
struct DecodedResponse {
    rcode: Rcode,
    is_truncated: bool,
    answer: Vec<String>,
    authority: Vec<String>,
    additional: Vec<String>,
    subnet: Option<ClientSubnet>,
    result: DnsResult,
}

fn records(section: RecordSection<'_, [u8]>) -> Vec<String> {
    let records = section.limit_to::<AllRecordData<_, _>>().map(|record| record.expect("a record"));
    records
        .filter(|it| it.rtype() != Rtype::OPT)
        .map(|it| format!("{} {}", it.rtype(), it.data()).trim_end_matches('.').to_owned())
        .collect()
}

fn decode(response: &DnsResponse) -> DecodedResponse {
    let message = Message::from_slice(&response.message).expect("a message");
    DecodedResponse {
        rcode: message.header().rcode(),
        is_truncated: message.header().tc(),
        answer: records(message.answer().expect("answers")),
        authority: records(message.authority().expect("authorities")),
        additional: records(message.additional().expect("valid additional section")),
        subnet: message.opt().and_then(|opt| opt.opt().client_subnet()),
        result: response.result,
    }
}

fn query(view: &View, name: &str, qtype: Rtype) -> DecodedResponse {
    let message = build_query(name, qtype, EdnsOptions { udp_payload_size: Some(4096), subnet: None });
    let response = responder(&[]).respond(&message, Some(view), &query_context("10.9.9.9", UDP));
    let mut decoded = decode(&response.expect("an answer"));
    decoded.answer.sort();
    decoded
}

#[test]
fn name_resolves_to_addresses_of_up_instances() {
    let down = TestInstance { status: Status::Down, ..up("MY_ORDERS", 3) };
    let v6 = TestInstance { host: HostKind::V6, ..up("MY_ORDERS", 4) };
    let view = view_of(&[up("MY_ORDERS", 1), up("MY_ORDERS", 2), down, v6, up("CART", 9)]);
    for name in ["my_orders.eureka.internal", "My-Orders.EUREKA.internal.", "_my-orders._tcp.eureka.internal"]
    {
        assert_eq!(query(&view, name, Rtype::A).answer, ["A 10.0.0.1", "A 10.0.0.2"], "{name}");
        assert_eq!(query(&view, name, Rtype::AAAA).answer, ["AAAA fd00::4"], "{name}");
    }
}

/// The form that nginx and Kubernetes-oriented clients use.
#[test]
fn srv_query_supports_named_ports() {
    let both = TestInstance { metadata: vec![("gRPC_port", "9090")], ..up("ORDERS", 1) };
    let view = view_of(&[both, up("ORDERS", 2), up("CART", 3)]);
    let ports = |name: &str| {
        let response = query(&view, &format!("{name}.eureka.internal"), Rtype::SRV);
        let ports =
            response.answer.iter().map(|record| record.split(' ').nth(3).unwrap_or_default().to_owned());
        (response.rcode, ports.collect::<Vec<_>>().join(" "))
    };
    for (name, rcode, expected) in [
        ("_http._tcp.orders", Rcode::NOERROR, "8001 8002"),
        ("_web._tcp.orders", Rcode::NOERROR, "8001 8002"),
        ("_grpc._tcp.orders", Rcode::NOERROR, "9090"),
        ("_https._tcp.orders", Rcode::NOERROR, ""),
        ("_tcp.orders", Rcode::NOERROR, ""),
        ("_http._tcp.order", Rcode::NXDOMAIN, ""),
        ("http._tcp.orders", Rcode::NXDOMAIN, ""),
    ] {
        assert_eq!(ports(name), (rcode, expected.to_owned()), "{name}");
    }
}

#[test]
fn any_query_returns_minimal_hinfo_record() {
    let view = view_of(&[up("ORDERS", 1)]);
    for name in ["orders.eureka.internal", "eureka.internal", "_orders._tcp.eureka.internal"] {
        assert_eq!(query(&view, name, Rtype::ANY).answer, ["HINFO \"RFC8482\" \"\""], "{name}");
    }
    assert_eq!(query(&view, "order.eureka.internal", Rtype::ANY).rcode, Rcode::NXDOMAIN);
}

#[test]
fn dotted_vip_and_its_empty_non_terminals_resolve() {
    let vip = |app, number| TestInstance { vip: Some("Cart.shop.example, other"), ..up(app, number) };
    let view = view_of(&[vip("CART", 1), vip("WEB", 2), up("WEB", 3)]);
    for name in ["cart.shop.example.eureka.internal", "_cart.shop.example._tcp.eureka.internal"] {
        assert_eq!(query(&view, name, Rtype::A).answer, ["A 10.0.0.1", "A 10.0.0.2"], "{name}");
    }
    assert_eq!(query(&view, "other.eureka.internal", Rtype::A).answer.len(), 2, "VIPs are trimmed");
    assert_eq!(
        query(&view, "cart.eureka.internal", Rtype::A).answer,
        ["A 10.0.0.1"],
        "applications take precedence over VIPs"
    );
    for prefix in ["", "example.", "shop.example.", "_tcp.", "shop.example._tcp.", "zone-a.", "_tcp.zone-a."]
    {
        let response = query(&view, &format!("{prefix}eureka.internal"), Rtype::A);
        assert_eq!((response.rcode, response.result), (Rcode::NOERROR, DnsResult::Empty), "{prefix}");
        assert!(response.authority[0].starts_with("SOA eureka.internal"), "{response:?}");
    }
}

#[test]
fn distinguishes_nxdomain_from_nodata() {
    let view = view_of(&[TestInstance { status: Status::OutOfService, ..up("ORDERS", 1) }]);
    for (name, qtype, rcode) in [
        ("orders.eureka.internal", Rtype::A, Rcode::NOERROR),
        ("_orders._tcp.eureka.internal", Rtype::SRV, Rcode::NOERROR),
        ("orders.eureka.internal", Rtype::TXT, Rcode::NOERROR),
        ("orders.zone-b.eureka.internal", Rtype::A, Rcode::NOERROR),
        ("order.eureka.internal", Rtype::A, Rcode::NXDOMAIN),
        ("i-0a000001-1f90.eureka.internal", Rtype::AAAA, Rcode::NOERROR),
        ("i-0a000001-1f90.orders.eureka.internal", Rtype::A, Rcode::NXDOMAIN),
        ("i-0a000001-01f90.eureka.internal", Rtype::A, Rcode::NXDOMAIN),
        ("i-a000001-1f90.eureka.internal", Rtype::A, Rcode::NXDOMAIN),
        ("rders.eureka.internal", Rtype::SRV, Rcode::NXDOMAIN),
    ] {
        let response = query(&view, name, qtype);
        assert_eq!((response.rcode, response.answer.len()), (rcode, 0), "{name}");
        let soa = response.authority.first().expect("an SOA record");
        assert!(soa.starts_with("SOA") && soa.ends_with(" 1"), "negative TTL should be 1 s: {soa}");
    }
    for name in ["orders.example.org", "internal", "orderseureka.internal", "."] {
        assert_eq!(query(&view, name, Rtype::A).rcode, Rcode::REFUSED, "{name}");
    }
    assert_eq!(query(&view, "eureka.internal", Rtype::AXFR).rcode, Rcode::REFUSED);
    let soa = query(&view, "eureka.internal", Rtype::SOA);
    assert_eq!((soa.answer.len(), soa.authority.len()), (1, 0), "{soa:?}");
}

#[test]
fn srv_target_resolves_after_instance_deregisters() {
    let shop = |app, number| TestInstance { vip: Some("shop"), ..up(app, number) };
    let view = view_of(&[shop("ORDERS", 1), shop("ORDERS", 2), shop("BILLING", 1)]);
    let empty = view_of(&[]);
    let response = query(&view, "_orders._tcp.eureka.internal", Rtype::SRV);
    assert_eq!((response.answer.len(), response.additional.len()), (2, 2), "{response:?}");
    let mut ports = Vec::new();
    for record in &response.answer {
        let fields: Vec<&str> = record.split(' ').collect();
        let ["SRV", "0", "256", port, target] = fields[..] else { panic!("{record}") };
        let address = format!("A 10.0.0.{}", port.strip_prefix("800").expect("a port"));
        for view in [&view, &empty] {
            assert_eq!(query(view, target, Rtype::A).answer, [&*address], "{target}");
        }
        ports.push(port);
    }
    assert_eq!(ports.len(), 2);
    let by_vip = query(&view, "shop.eureka.internal", Rtype::SRV);
    assert_eq!(by_vip.answer, response.answer, "duplicate address and port should be merged");
}

#[test]
fn cname_is_returned_only_for_a_single_host_name() {
    let named = |number| TestInstance { host: HostKind::Name, ..up("ORDERS", number) };
    let name = "orders.eureka.internal";
    let single = view_of(&[named(1)]);
    let underscored = "_orders._tcp.eureka.internal";
    for qtype in [Rtype::A, Rtype::AAAA, Rtype::SRV, Rtype::CNAME, Rtype::TXT] {
        assert_eq!(query(&single, name, qtype).answer, ["CNAME host-1.example.org"], "{qtype}");
        let is_srv = qtype == Rtype::SRV;
        let expected = if is_srv { &["SRV 0 256 8001 host-1.example.org"][..] } else { &[] };
        assert_eq!(query(&single, underscored, qtype).answer, expected, "{qtype}");
    }
    let mixed = view_of(&[named(1), up("ORDERS", 2)]);
    assert_eq!(query(&mixed, name, Rtype::A).answer, ["A 10.0.0.2"]);
    assert_eq!(query(&mixed, name, Rtype::SRV).answer.len(), 2);
    let two = view_of(&[named(1), named(2)]);
    assert_eq!(query(&two, name, Rtype::A).result, DnsResult::Empty);
}

#[test]
fn srv_records_prefer_the_client_zone() {
    let view = view_of(&[up("ORDERS", 1).zone("eu-1a"), up("ORDERS", 2).zone("EU_1b"), up("ORDERS", 3)]);
    let in_zone = query(&view, "orders.zone-eu-1b.eureka.internal", Rtype::A);
    assert_eq!(in_zone.answer, ["A 10.0.0.2"]);

    let networks = "eu-1a=10.0.0.0/8,eu-1b=10.1.0.0/16,eu-1b=192.0.2.0/24";
    let responder = responder(&[("dns_zone_networks", networks)]);
    let preferred = |from, subnet: Option<(&str, u8)>| {
        let subnet = subnet.map(|(address, bits)| (address.parse().unwrap(), bits));
        let message = build_query(
            "orders.eureka.internal",
            Rtype::SRV,
            EdnsOptions { udp_payload_size: Some(4096), subnet },
        );
        let response = decode(&responder.respond(&message, Some(&view), &query_context(from, UDP)).unwrap());
        let preferred = response.answer.iter().take_while(|record| record.starts_with("SRV 0")).count();
        assert!(
            response.answer[preferred..].iter().all(|record| record.starts_with("SRV 1")),
            "{response:?}"
        );
        let ports =
            response.answer[..preferred].iter().map(|record| record.split(' ').nth(3).unwrap().to_owned());
        (ports.collect::<Vec<_>>().join(","), response.subnet.map(|it| it.scope_prefix_len()))
    };
    assert_eq!(preferred("10.2.0.1", None), ("8001".to_owned(), None));
    assert_eq!(preferred("10.1.0.1", None), ("8002".to_owned(), None), "longest prefix wins");
    assert_eq!(preferred("10.2.0.1", Some(("192.0.2.0", 24))), ("8002".to_owned(), Some(24)));
    let (all, _) = preferred("198.51.100.1", None);
    assert_eq!(all.split(',').count(), 3, "unknown zone should get equal priorities: {all}");
}

#[test]
fn oversized_udp_response_is_truncated() {
    let view = view_of(&(1..=100).map(|number| up("ORDERS", number)).collect::<Vec<_>>());
    let responder = responder(&[]);
    let query = |udp_payload_size, transport| {
        let message =
            build_query("orders.eureka.internal", Rtype::SRV, EdnsOptions { udp_payload_size, subnet: None });
        let response =
            responder.respond(&message, Some(&view), &query_context("10.1.1.1", transport)).unwrap();
        (response.message.len(), decode(&response))
    };
    for (advertised, max_bytes, limit) in
        [(None, 8192, 512), (Some(1232), 8192, 1232), (Some(8192), 1232, 1232)]
    {
        let (length, response) = query(advertised, Transport::Udp { max_bytes });
        assert!(length <= limit && length > limit - 100, "{length} of {limit}");
        assert!(response.is_truncated && response.result == DnsResult::Truncated, "{response:?}");
    }
    for (advertised, transport) in [(Some(8192), UDP), (None, Transport::Tcp)] {
        let (_, response) = query(advertised, transport);
        assert_eq!((response.is_truncated, response.answer.len()), (false, 100), "{transport:?}");
    }
}

#[test]
fn node_without_state_returns_servfail() {
    let message = build_query("orders.eureka.internal", Rtype::A, EdnsOptions::default());
    let response = responder(&[]).respond(&message, None, &query_context("10.1.1.1", UDP)).unwrap();
    let response = decode(&response);
    assert_eq!((response.rcode, response.result), (Rcode::SERVFAIL, DnsResult::NotReady));
}

#[test]
fn rejects_malformed_and_non_query_messages() {
    let view = view_of(&[up("ORDERS", 1)]);
    let mut message = build_query("orders.eureka.internal", Rtype::A, EdnsOptions::default());
    let respond =
        |message: &[u8]| responder(&[]).respond(message, Some(&view), &query_context("10.1.1.1", UDP));
    assert_eq!(respond(&message[..11]), None);
    assert_eq!(decode(&respond(&message[..20]).unwrap()).rcode, Rcode::FORMERR);
    message[2] = Opcode::UPDATE.to_int() << 3;
    assert_eq!(decode(&respond(&message).unwrap()).rcode, Rcode::NOTIMP);
    message[2] = 0x80;
    assert_eq!(respond(&message), None, "responses should be ignored");
}

#[test]
fn every_response_to_an_edns_query_has_one_opt_record_with_its_do_bit() {
    let view = view_of(&[up("ORDERS", 1)]);
    for (opcode, opt_records, rcode) in [
        (Opcode::QUERY, 1, Rcode::NOERROR),
        (Opcode::QUERY, 2, Rcode::FORMERR),
        (Opcode::NOTIFY, 1, Rcode::NOTIMP),
    ] {
        for dnssec_ok in [false, true] {
            let mut builder = MessageBuilder::new_vec().question();
            builder.header_mut().set_opcode(opcode);
            builder.push((Name::<Vec<u8>>::from_str("orders.eureka.internal").unwrap(), Rtype::A)).unwrap();
            let mut builder = builder.additional();
            for _ in 0..opt_records {
                let pushed = builder.opt(|opt| {
                    opt.set_dnssec_ok(dnssec_ok);
                    Ok(())
                });
                pushed.unwrap();
            }
            let query = builder.finish();
            let response =
                responder(&[]).respond(&query, Some(&view), &query_context("10.1.1.1", UDP)).unwrap();
            assert_eq!(decode(&response).rcode, rcode);
            for message in [response.message, truncated_response(&query).unwrap()] {
                let message = Message::from_octets(message).unwrap();
                assert_eq!(message.header_counts().arcount(), 1, "{rcode}");
                assert_eq!(message.opt().unwrap().dnssec_ok(), dnssec_ok, "{rcode}");
            }
        }
    }
}

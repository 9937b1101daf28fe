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
use rs_registry_core::registry::arbitrary::{key_of, plain_instance, plain_registration};
use rs_registry_core::registry::{Cause, Change, Instance, Metadata, Origin, Port, Registration, Status};
use rs_registry_core::view::View;
use rs_registry_support::metrics::DnsResult;

use super::responder::{Answer, Asker, Responder, Transport, ask_by_tcp};
use crate::config::{Config, Flags};

const UDP: Transport = Transport::Udp { largest: 8192 };

/// A test instance. `number` also determines the last octet of its address and its port.
#[derive(Debug, Clone)]
struct Sample {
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

fn up(app: &'static str, number: u8) -> Sample {
    Sample { app, number, status: Status::Up, host: HostKind::V4, vip: None, metadata: Vec::new() }
}

impl Sample {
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
        let cause = Cause::Registered(Origin::Client);
        Change::Put { key, registration: Arc::new(registration), former: None, cause }
    }
}

fn view_of(samples: &[Sample]) -> View {
    View::default().update(&samples.iter().map(Sample::change).collect::<Vec<_>>(), 7)
}

fn responder(more: &[(&str, &str)]) -> Responder {
    let base = [
        ("node_id", "1"),
        ("data_dir", "/data"),
        ("http_addr", "127.0.0.1:8761"),
        ("peer_addr", "127.0.0.1:9761"),
        ("initial_cluster", "1=127.0.0.1:9761"),
    ];
    let flags = Flags::from_pairs(base.iter().chain(more).copied());
    Responder::new(&Config::load(&flags, None, []).expect("valid config"))
}

/// EDNS options for a test query.
#[derive(Debug, Clone, Copy, Default)]
struct Extras {
    takes_bytes: Option<u16>,
    subnet: Option<(IpAddr, u8)>,
}

fn question(name: &str, wanted: Rtype, extras: Extras) -> Vec<u8> {
    let mut builder = MessageBuilder::new_vec();
    builder.header_mut().set_id(4711);
    builder.header_mut().set_rd(true);
    let mut builder = builder.question();
    builder.push((Name::<Vec<u8>>::from_str(name).expect(name), wanted)).expect("room");
    let mut builder = builder.additional();
    if let Some(bytes) = extras.takes_bytes {
        let add = builder.opt(|opt| {
            opt.set_udp_payload_size(bytes);
            extras.subnet.map_or(Ok(()), |(address, bits)| opt.client_subnet(bits, 0, address))
        });
        add.expect("room");
    }
    builder.finish()
}

fn asker(address: &str, transport: Transport) -> Asker {
    Asker { address: address.parse().unwrap(), transport, seed: 5 }
}

/// A response with its records formatted as `dig` prints them.
#[derive(Debug)]
struct Read {
    rcode: Rcode,
    is_cut: bool,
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

fn read(answer: &Answer) -> Read {
    let message = Message::from_slice(&answer.message).expect("a message");
    Read {
        rcode: message.header().rcode(),
        is_cut: message.header().tc(),
        answer: records(message.answer().expect("answers")),
        authority: records(message.authority().expect("authorities")),
        additional: records(message.additional().expect("valid additional section")),
        subnet: message.opt().and_then(|opt| opt.opt().client_subnet()),
        result: answer.result,
    }
}

fn ask(view: &View, name: &str, wanted: Rtype) -> Read {
    let message = question(name, wanted, Extras { takes_bytes: Some(4096), subnet: None });
    let answer = responder(&[]).answer(&message, Some(view), &asker("10.9.9.9", UDP));
    let mut read = read(&answer.expect("an answer"));
    read.answer.sort();
    read
}

#[test]
fn a_name_has_the_addresses_of_the_instances_that_are_up() {
    let down = Sample { status: Status::Down, ..up("MY_ORDERS", 3) };
    let v6 = Sample { host: HostKind::V6, ..up("MY_ORDERS", 4) };
    let view = view_of(&[up("MY_ORDERS", 1), up("MY_ORDERS", 2), down, v6, up("CART", 9)]);
    for name in ["my_orders.eureka.internal", "My-Orders.EUREKA.internal.", "_my-orders._tcp.eureka.internal"]
    {
        assert_eq!(ask(&view, name, Rtype::A).answer, ["A 10.0.0.1", "A 10.0.0.2"], "{name}");
        assert_eq!(ask(&view, name, Rtype::AAAA).answer, ["AAAA fd00::4"], "{name}");
    }
}

/// The form that nginx and Kubernetes-oriented clients use.
#[test]
fn the_name_of_a_port_may_stand_before_that_of_the_service() {
    let both = Sample { metadata: vec![("gRPC_port", "9090")], ..up("ORDERS", 1) };
    let view = view_of(&[both, up("ORDERS", 2), up("CART", 3)]);
    let ports = |name: &str| {
        let found = ask(&view, &format!("{name}.eureka.internal"), Rtype::SRV);
        let ports = found.answer.iter().map(|record| record.split(' ').nth(3).unwrap_or_default().to_owned());
        (found.rcode, ports.collect::<Vec<_>>().join(" "))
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
fn who_asks_for_any_record_gets_one() {
    let view = view_of(&[up("ORDERS", 1)]);
    for name in ["orders.eureka.internal", "eureka.internal", "_orders._tcp.eureka.internal"] {
        assert_eq!(ask(&view, name, Rtype::ANY).answer, ["HINFO \"RFC8482\" \"\""], "{name}");
    }
    assert_eq!(ask(&view, "order.eureka.internal", Rtype::ANY).rcode, Rcode::NXDOMAIN);
}

#[test]
fn a_vip_with_dots_and_the_names_between_exist() {
    let vip = |app, number| Sample { vip: Some("Cart.shop.example, other"), ..up(app, number) };
    let view = view_of(&[vip("CART", 1), vip("WEB", 2), up("WEB", 3)]);
    for name in ["cart.shop.example.eureka.internal", "_cart.shop.example._tcp.eureka.internal"] {
        assert_eq!(ask(&view, name, Rtype::A).answer, ["A 10.0.0.1", "A 10.0.0.2"], "{name}");
    }
    assert_eq!(ask(&view, "other.eureka.internal", Rtype::A).answer.len(), 2, "VIPs are trimmed");
    assert_eq!(
        ask(&view, "cart.eureka.internal", Rtype::A).answer,
        ["A 10.0.0.1"],
        "applications take precedence over VIPs"
    );
    for between in ["", "example.", "shop.example.", "_tcp.", "shop.example._tcp.", "zone-a.", "_tcp.zone-a."]
    {
        let found = ask(&view, &format!("{between}eureka.internal"), Rtype::A);
        assert_eq!((found.rcode, found.result), (Rcode::NOERROR, DnsResult::Empty), "{between}");
        assert!(found.authority[0].starts_with("SOA eureka.internal"), "{found:?}");
    }
}

#[test]
fn what_does_not_exist_is_told_from_what_is_empty() {
    let view = view_of(&[Sample { status: Status::OutOfService, ..up("ORDERS", 1) }]);
    for (name, wanted, rcode) in [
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
        let found = ask(&view, name, wanted);
        assert_eq!((found.rcode, found.answer.len()), (rcode, 0), "{name}");
        let soa = found.authority.first().expect("an SOA record");
        assert!(soa.starts_with("SOA") && soa.ends_with(" 1"), "negative TTL should be 1 s: {soa}");
    }
    for name in ["orders.example.org", "internal", "orderseureka.internal", "."] {
        assert_eq!(ask(&view, name, Rtype::A).rcode, Rcode::REFUSED, "{name}");
    }
    assert_eq!(ask(&view, "eureka.internal", Rtype::AXFR).rcode, Rcode::REFUSED);
    let soa = ask(&view, "eureka.internal", Rtype::SOA);
    assert_eq!((soa.answer.len(), soa.authority.len()), (1, 0), "{soa:?}");
}

#[test]
fn each_instance_has_a_target_that_is_resolved_also_after_it_left() {
    let shop = |app, number| Sample { vip: Some("shop"), ..up(app, number) };
    let view = view_of(&[shop("ORDERS", 1), shop("ORDERS", 2), shop("BILLING", 1)]);
    let empty = view_of(&[]);
    let found = ask(&view, "_orders._tcp.eureka.internal", Rtype::SRV);
    assert_eq!((found.answer.len(), found.additional.len()), (2, 2), "{found:?}");
    let mut ports = Vec::new();
    for record in &found.answer {
        let words: Vec<&str> = record.split(' ').collect();
        let ["SRV", "0", "256", port, target] = words[..] else { panic!("{record}") };
        let address = format!("A 10.0.0.{}", port.strip_prefix("800").expect("a port"));
        for view in [&view, &empty] {
            assert_eq!(ask(view, target, Rtype::A).answer, [&*address], "{target}");
        }
        ports.push(port);
    }
    assert_eq!(ports.len(), 2);
    let by_vip = ask(&view, "shop.eureka.internal", Rtype::SRV);
    assert_eq!(by_vip.answer, found.answer, "duplicate address and port should be merged");
}

#[test]
fn a_host_name_is_a_target_and_an_alias_only_where_it_is_alone() {
    let named = |number| Sample { host: HostKind::Name, ..up("ORDERS", number) };
    let name = "orders.eureka.internal";
    let alone = view_of(&[named(1)]);
    let underscored = "_orders._tcp.eureka.internal";
    for wanted in [Rtype::A, Rtype::AAAA, Rtype::SRV, Rtype::CNAME, Rtype::TXT] {
        assert_eq!(ask(&alone, name, wanted).answer, ["CNAME host-1.example.org"], "{wanted}");
        let is_srv = wanted == Rtype::SRV;
        let expected = if is_srv { &["SRV 0 256 8001 host-1.example.org"][..] } else { &[] };
        assert_eq!(ask(&alone, underscored, wanted).answer, expected, "{wanted}");
    }
    let mixed = view_of(&[named(1), up("ORDERS", 2)]);
    assert_eq!(ask(&mixed, name, Rtype::A).answer, ["A 10.0.0.2"]);
    assert_eq!(ask(&mixed, name, Rtype::SRV).answer.len(), 2);
    let two = view_of(&[named(1), named(2)]);
    assert_eq!(ask(&two, name, Rtype::A).result, DnsResult::Empty);
}

#[test]
fn the_askers_zone_comes_first() {
    let view = view_of(&[up("ORDERS", 1).zone("eu-1a"), up("ORDERS", 2).zone("EU_1b"), up("ORDERS", 3)]);
    let of_zone = ask(&view, "orders.zone-eu-1b.eureka.internal", Rtype::A);
    assert_eq!(of_zone.answer, ["A 10.0.0.2"]);

    let networks = "eu-1a=10.0.0.0/8,eu-1b=10.1.0.0/16,eu-1b=192.0.2.0/24";
    let responder = responder(&[("dns_zone_networks", networks)]);
    let near = |from, subnet: Option<(&str, u8)>| {
        let subnet = subnet.map(|(address, bits)| (address.parse().unwrap(), bits));
        let message =
            question("orders.eureka.internal", Rtype::SRV, Extras { takes_bytes: Some(4096), subnet });
        let found = read(&responder.answer(&message, Some(&view), &asker(from, UDP)).unwrap());
        let near = found.answer.iter().take_while(|record| record.starts_with("SRV 0")).count();
        assert!(found.answer[near..].iter().all(|record| record.starts_with("SRV 1")), "{found:?}");
        let ports = found.answer[..near].iter().map(|record| record.split(' ').nth(3).unwrap().to_owned());
        (ports.collect::<Vec<_>>().join(","), found.subnet.map(|it| it.scope_prefix_len()))
    };
    assert_eq!(near("10.2.0.1", None), ("8001".to_owned(), None));
    assert_eq!(near("10.1.0.1", None), ("8002".to_owned(), None), "longest prefix wins");
    assert_eq!(near("10.2.0.1", Some(("192.0.2.0", 24))), ("8002".to_owned(), Some(24)));
    let (all, _) = near("198.51.100.1", None);
    assert_eq!(all.split(',').count(), 3, "unknown zone should get equal priorities: {all}");
}

#[test]
fn what_does_not_fit_is_asked_for_by_tcp() {
    let view = view_of(&(1..=100).map(|number| up("ORDERS", number)).collect::<Vec<_>>());
    let responder = responder(&[]);
    let ask = |takes_bytes, transport| {
        let message = question("orders.eureka.internal", Rtype::SRV, Extras { takes_bytes, subnet: None });
        let answer = responder.answer(&message, Some(&view), &asker("10.1.1.1", transport)).unwrap();
        (answer.message.len(), read(&answer))
    };
    for (takes, largest, limit) in [(None, 8192, 512), (Some(1232), 8192, 1232), (Some(8192), 1232, 1232)] {
        let (length, found) = ask(takes, Transport::Udp { largest });
        assert!(length <= limit && length > limit - 100, "{length} of {limit}");
        assert!(found.is_cut && found.result == DnsResult::Truncated, "{found:?}");
    }
    for (takes, transport) in [(Some(8192), UDP), (None, Transport::Tcp)] {
        let (_, found) = ask(takes, transport);
        assert_eq!((found.is_cut, found.answer.len()), (false, 100), "{transport:?}");
    }
}

#[test]
fn a_node_without_a_state_sends_askers_to_another() {
    let message = question("orders.eureka.internal", Rtype::A, Extras::default());
    let answer = responder(&[]).answer(&message, None, &asker("10.1.1.1", UDP)).unwrap();
    let found = read(&answer);
    assert_eq!((found.rcode, found.result), (Rcode::SERVFAIL, DnsResult::NotReady));
}

#[test]
fn answers_and_other_operations_are_not_taken_for_questions() {
    let view = view_of(&[up("ORDERS", 1)]);
    let mut message = question("orders.eureka.internal", Rtype::A, Extras::default());
    let answer = |message: &[u8]| responder(&[]).answer(message, Some(&view), &asker("10.1.1.1", UDP));
    assert_eq!(answer(&message[..11]), None);
    assert_eq!(read(&answer(&message[..20]).unwrap()).rcode, Rcode::FORMERR);
    message[2] = Opcode::UPDATE.to_int() << 3;
    assert_eq!(read(&answer(&message).unwrap()).rcode, Rcode::NOTIMP);
    message[2] = 0x80;
    assert_eq!(answer(&message), None, "responses should be ignored");
}

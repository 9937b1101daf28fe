//! Property tests: responses respect size limits and list only `UP` instances, and no input causes a panic.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;

fn test_instance() -> impl Strategy<Value = TestInstance> {
    let statuses = select(vec![Status::Up, Status::Up, Status::Down, Status::Starting, Status::Unknown]);
    let hosts = select(vec![HostKind::V4, HostKind::V4, HostKind::V6, HostKind::Name]);
    let vips = option::of(select(vec!["x", "X.y", "orders.example.org,x", " , "]));
    let pairs = vec(select(vec![("zone", "a"), ("zone", "B"), ("weight", "7"), ("weight", "-")]), 0..3);
    let parts = (select(vec!["ORDERS", "MY_CART", "A B"]), any::<u8>(), statuses, hosts, vips, pairs);
    parts.prop_map(|(app, number, status, host, vip, metadata)| TestInstance {
        app,
        number,
        status,
        host,
        vip,
        metadata,
    })
}

fn query_name() -> impl Strategy<Value = String> {
    let services =
        vec!["ORDERS", "_orders", "my-cart", "My_Cart", "x", "x.Y", "orders.example.org", "none", ""];
    let service = select(services);
    let middle = select(vec!["", "_tcp", "zone-a", "_TCP.zone-b", "zone-"]);
    let domain = select(vec!["eureka.internal", "Eureka.INTERNAL", "example.org"]);
    (service, middle, domain).prop_map(|(service, middle, domain)| {
        [service, middle, domain].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(".")
    })
}

fn qtype() -> impl Strategy<Value = Rtype> {
    select(vec![Rtype::A, Rtype::AAAA, Rtype::SRV, Rtype::SRV, Rtype::ANY, Rtype::SOA, Rtype::TXT])
}

proptest! {
    #[test]
    fn responses_fit_and_list_only_up_instances(
        instances in vec(test_instance(), 0..60),
        name in query_name(),
        qtype in qtype(),
        udp_payload_size in option::of(select(vec![0, 512, 600, 1232, 4096])),
        bits in option::of(0..=32_u8),
        seed: u64,
    ) {
        // The last registration of each ID wins.
        let view = view_of(&instances);
        let is_last = |index: usize, it: &TestInstance| {
            instances[index + 1..].iter().all(|later| (later.app, later.number) != (it.app, it.number))
        };
        let current = instances.iter().enumerate().filter(|(index, it)| is_last(*index, it)).map(|(_, it)| it);
        let up: Vec<&TestInstance> = current.filter(|it| it.status == Status::Up).collect();

        let subnet = bits.map(|bits| ("10.77.88.99".parse().unwrap(), bits));
        let message = build_query(&name, qtype, EdnsOptions { udp_payload_size, subnet });
        let transport = Transport::Udp { max_bytes: 1232 };
        let context = QueryContext { seed, ..query_context("10.1.1.1", transport) };
        let response = responder(&[("dns_zone_networks", "a=10.77.0.0/16")]).respond(&message, Some(&view), &context);
        let response = response.expect("query should get a response");

        let limit = usize::from(udp_payload_size.unwrap_or(512).clamp(512, 1232));
        prop_assert!(response.message.len() <= limit, "{} of {limit}", response.message.len());
        let question_end = 12 + name.len() + 2 + 4;
        prop_assert_eq!(&response.message[12..question_end], &message[12..question_end]);
        prop_assert_eq!(&response.message[..2], &message[..2]);
        let decoded = decode(&response);
        for record in decoded.answer.iter().chain(&decoded.additional) {
            let matches_instance = |it: &&&TestInstance| match record.split(' ').collect::<Vec<_>>()[..] {
                ["A", ip] => it.host == HostKind::V4 && ip == format!("10.0.0.{}", it.number),
                ["AAAA", ip] => {
                    it.host == HostKind::V6 && ip.parse::<IpAddr>() == format!("fd00::{:x}", it.number).parse()
                }
                ["CNAME", host] => host == format!("host-{}.example.org", it.number),
                ["SRV", _, _, port, _] => port == (8000 + u32::from(it.number)).to_string(),
                _ => false,
            };
            let is_synthetic = match qtype {
                Rtype::SOA => record.starts_with("SOA"),
                _ => qtype == Rtype::ANY && record.starts_with("HINFO"),
            };
            prop_assert!(up.iter().any(|it| matches_instance(&it)) || is_synthetic, "{record}");
        }
        let truncated = truncated_response(&message).expect("query should get a truncated response");
        prop_assert!(truncated.len() <= message.len());
        let has_opt = Message::from_octets(truncated).expect("a message").opt().is_some();
        prop_assert_eq!(has_opt, udp_payload_size.is_some());
    }

    #[test]
    fn arbitrary_input_does_not_panic(
        mut message in prop_oneof![
            vec(any::<u8>(), 0..80),
            (query_name(), qtype()).prop_map(|(name, qtype)| {
                build_query(&name, qtype, EdnsOptions { udp_payload_size: Some(1232), subnet: None })
            }),
        ],
        mutations in vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
        has_view: bool,
    ) {
        for (index, byte) in mutations.iter().filter(|_| !message.is_empty()).collect::<Vec<_>>() {
            let index = index.index(message.len());
            message[index] = *byte;
        }
        let view = view_of(&[up("ORDERS", 1), up("ORDERS", 2).zone("a")]);
        let response = responder(&[]).respond(&message, has_view.then_some(&view), &query_context("10.1.1.1", UDP));
        if let Some(response) = response {
            prop_assert!(Message::from_slice(&response.message).is_ok_and(|it| it.header().qr()));
            prop_assert!(response.message.len() <= 8192);
        }
        drop(truncated_response(&message));
    }
}

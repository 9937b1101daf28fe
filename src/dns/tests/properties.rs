//! Property tests: responses respect size limits and list only `UP` instances, and no input causes a panic.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;

fn sample() -> impl Strategy<Value = Sample> {
    let statuses = select(vec![Status::Up, Status::Up, Status::Down, Status::Starting, Status::Unknown]);
    let hosts = select(vec![HostKind::V4, HostKind::V4, HostKind::V6, HostKind::Name]);
    let vips = option::of(select(vec!["x", "X.y", "orders.example.org,x", " , "]));
    let pairs = vec(select(vec![("zone", "a"), ("zone", "B"), ("weight", "7"), ("weight", "-")]), 0..3);
    let parts = (select(vec!["ORDERS", "MY_CART", "A B"]), any::<u8>(), statuses, hosts, vips, pairs);
    parts.prop_map(|(app, number, status, host, vip, metadata)| Sample {
        app,
        number,
        status,
        host,
        vip,
        metadata,
    })
}

fn asked_name() -> impl Strategy<Value = String> {
    let services =
        vec!["ORDERS", "_orders", "my-cart", "My_Cart", "x", "x.Y", "orders.example.org", "none", ""];
    let service = select(services);
    let middle = select(vec!["", "_tcp", "zone-a", "_TCP.zone-b", "zone-"]);
    let domain = select(vec!["eureka.internal", "Eureka.INTERNAL", "example.org"]);
    (service, middle, domain).prop_map(|(service, middle, domain)| {
        [service, middle, domain].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(".")
    })
}

fn wanted() -> impl Strategy<Value = Rtype> {
    select(vec![Rtype::A, Rtype::AAAA, Rtype::SRV, Rtype::SRV, Rtype::ANY, Rtype::SOA, Rtype::TXT])
}

proptest! {
    #[test]
    fn answers_fit_and_have_only_instances_that_are_up(
        samples in vec(sample(), 0..60),
        name in asked_name(),
        wanted in wanted(),
        takes_bytes in option::of(select(vec![0, 512, 600, 1232, 4096])),
        bits in option::of(0..=32_u8),
        seed: u64,
    ) {
        // The last registration of each ID wins.
        let view = view_of(&samples);
        let is_last = |place: usize, it: &Sample| {
            samples[place + 1..].iter().all(|later| (later.app, later.number) != (it.app, it.number))
        };
        let current = samples.iter().enumerate().filter(|(place, it)| is_last(*place, it)).map(|(_, it)| it);
        let up: Vec<&Sample> = current.filter(|it| it.status == Status::Up).collect();

        let subnet = bits.map(|bits| ("10.77.88.99".parse().unwrap(), bits));
        let message = question(&name, wanted, Extras { takes_bytes, subnet });
        let transport = Transport::Udp { largest: 1232 };
        let asker = Asker { seed, ..asker("10.1.1.1", transport) };
        let answer = responder(&[("dns_zone_networks", "a=10.77.0.0/16")]).answer(&message, Some(&view), &asker);
        let answer = answer.expect("query should get a response");

        let limit = usize::from(takes_bytes.unwrap_or(512).clamp(512, 1232));
        prop_assert!(answer.message.len() <= limit, "{} of {limit}", answer.message.len());
        let question_end = 12 + name.len() + 2 + 4;
        prop_assert_eq!(&answer.message[12..question_end], &message[12..question_end]);
        prop_assert_eq!(&answer.message[..2], &message[..2]);
        let found = read(&answer);
        for record in found.answer.iter().chain(&found.additional) {
            let is_of = |it: &&&Sample| match record.split(' ').collect::<Vec<_>>()[..] {
                ["A", ip] => it.host == HostKind::V4 && ip == format!("10.0.0.{}", it.number),
                ["AAAA", ip] => {
                    it.host == HostKind::V6 && ip.parse::<IpAddr>() == format!("fd00::{:x}", it.number).parse()
                }
                ["CNAME", host] => host == format!("host-{}.example.org", it.number),
                ["SRV", _, _, port, _] => port == (8000 + u32::from(it.number)).to_string(),
                _ => false,
            };
            let is_of_none = match wanted {
                Rtype::SOA => record.starts_with("SOA"),
                _ => wanted == Rtype::ANY && record.starts_with("HINFO"),
            };
            prop_assert!(up.iter().any(|it| is_of(&it)) || is_of_none, "{record}");
        }
        let by_tcp = ask_by_tcp(&message).expect("query should get a truncated response");
        prop_assert!(by_tcp.len() <= message.len());
        let has_opt = Message::from_octets(by_tcp).expect("a message").opt().is_some();
        prop_assert_eq!(has_opt, takes_bytes.is_some());
    }

    #[test]
    fn no_bytes_do_harm(
        mut message in prop_oneof![
            vec(any::<u8>(), 0..80),
            (asked_name(), wanted()).prop_map(|(name, wanted)| {
                question(&name, wanted, Extras { takes_bytes: Some(1232), subnet: None })
            }),
        ],
        changed in vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
        has_view: bool,
    ) {
        for (place, byte) in changed.iter().filter(|_| !message.is_empty()).collect::<Vec<_>>() {
            let place = place.index(message.len());
            message[place] = *byte;
        }
        let view = view_of(&[up("ORDERS", 1), up("ORDERS", 2).zone("a")]);
        let answer = responder(&[]).answer(&message, has_view.then_some(&view), &asker("10.1.1.1", UDP));
        if let Some(answer) = answer {
            prop_assert!(Message::from_slice(&answer.message).is_ok_and(|it| it.header().qr()));
            prop_assert!(answer.message.len() <= 8192);
        }
        drop(ask_by_tcp(&message));
    }
}

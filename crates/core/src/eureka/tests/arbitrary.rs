//! Proptest strategies that generate arbitrary registrations.

use std::sync::Arc;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use crate::eureka::validation::DIRTY_TIME_RANGE_MS;
use crate::eureka::{MAX_DURATION_SECS, MAX_RENEWAL_INTERVAL_SECS};
use crate::registry::{
    Action, AppName, Author, DataCenter, Instance, Lease, LeaseOwner, Metadata, OverrideLifetime,
    OverrideOrigin, Port, Registration, Status,
};

/// Arbitrary text, biased toward characters that are special in JSON or XML.
pub fn text() -> impl Strategy<Value = String> {
    let special = prop::sample::select(vec![
        "\"",
        "\\",
        "<script>",
        "</a>",
        "]]>",
        "<![CDATA[",
        "&amp;",
        "&",
        "'",
        "\0",
        "\u{1}",
        "\u{1f}",
        "\t",
        "\n",
        "\r",
        "\r\n",
        "\u{7f}",
        "\u{85}",
        "\u{2028}",
        "\u{fffe}",
        "\u{ffff}",
        "\u{feff}",
        "😀",
        "ż",
        "☃",
        "_",
        "__",
        "_.",
        "_-",
        "$",
        ".",
        "-",
        ":",
        " ",
        "1",
        "a",
        "{",
        "}",
    ]);
    let piece =
        prop_oneof![special.prop_map(String::from), any::<char>().prop_map(String::from), "[a-z]{1,8}"];
    vec(piece, 0..6).prop_map(|pieces| pieces.concat())
}

/// Text that is valid as an application name or instance ID.
fn name() -> impl Strategy<Value = String> {
    text().prop_map(|text| format!("n{}", text.replace('\0', "")))
}

fn optional() -> impl Strategy<Value = Option<Box<str>>> {
    option::of(text().prop_map(Box::from))
}

/// Metadata without the two keys that do not round-trip: `@class` and Spring's `instanceId`.
fn metadata() -> impl Strategy<Value = Metadata> {
    let key = text().prop_filter("reserved metadata key", |key| key != "@class" && key != "instanceId");
    vec((key, text()), 0..5).prop_map(Metadata::from_pairs)
}

fn data_center() -> impl Strategy<Value = DataCenter> {
    let amazon = (name(), metadata()).prop_map(|(id, pairs)| {
        DataCenter::Amazon(pairs.merged(&Metadata::from_pairs([("instance-id", id)])))
    });
    prop_oneof![Just(DataCenter::MyOwn), Just(DataCenter::Netflix), amazon]
}

fn status() -> impl Strategy<Value = Status> {
    prop::sample::select(Status::ALL.to_vec())
}

fn port() -> impl Strategy<Value = Port> {
    (any::<i32>(), any::<bool>()).prop_map(|(number, enabled)| Port { number, enabled })
}

fn instance() -> impl Strategy<Value = Instance> {
    let names = (option::of(prop_oneof![Just(String::new()), name()]), name(), name(), name(), optional());
    let numbers = (port(), port(), any::<i32>(), 1..=MAX_RENEWAL_INTERVAL_SECS, 1..=MAX_DURATION_SECS);
    let groups = (optional(), optional(), optional(), optional());
    let addresses = (optional(), optional(), optional(), optional());
    (names, numbers, status(), data_center(), metadata(), groups, addresses).prop_map(
        |(names, numbers, status, data_center, metadata, groups, addresses)| Instance {
            instance_id: names.0.map(Box::from),
            host_name: names.1.into(),
            app: AppName::parse(&names.2).unwrap(),
            ip_addr: names.3.into(),
            sid: names.4.filter(|sid| !matches!(&**sid, "na" | "unknown")),
            status,
            overridden_status: Status::Unknown,
            port: numbers.0,
            secure_port: numbers.1,
            country_id: numbers.2,
            data_center,
            renewal_interval_secs: numbers.3,
            duration_secs: numbers.4,
            metadata,
            app_group_name: groups.0.map(|group| group.to_uppercase().into()),
            home_page_url: groups.1,
            status_page_url: groups.2,
            health_check_url: groups.3,
            secure_health_check_url: addresses.0,
            vip_address: addresses.1,
            secure_vip_address: addresses.2,
            asg_name: addresses.3,
        },
    )
}

fn override_origin() -> impl Strategy<Value = OverrideOrigin> {
    let ends = vec![
        OverrideLifetime::UntilProcessExit,
        OverrideLifetime::UntilRemoved,
        OverrideLifetime::UntilNextRegistration,
    ];
    (any::<i64>(), text(), text(), prop::sample::select(ends)).prop_map(
        |(since_ms, who, reason, ends_with)| {
            let author = Author { user: who.into(), reason: reason.into() };
            OverrideOrigin {
                since_ms,
                author,
                lifetime: ends_with,
                expires_ms: (since_ms % 2 == 1).then_some(since_ms / 2),
            }
        },
    )
}

pub fn registration() -> impl Strategy<Value = Registration> {
    let action = prop::sample::select(vec![Action::Added, Action::Modified, Action::Deleted]);
    let owner = prop::sample::select(vec![
        LeaseOwner::Client,
        LeaseOwner::Peer,
        LeaseOwner::Import,
        LeaseOwner::Expired,
        LeaseOwner::MigratedClient,
    ]);
    let times = (any::<i64>(), any::<i64>(), any::<i64>(), any::<i64>(), any::<i64>());
    let statuses = (option::of(status()), option::of(override_origin()), option::of(status()), any::<bool>());
    let dirty = (DIRTY_TIME_RANGE_MS, option::of(DIRTY_TIME_RANGE_MS));
    (instance(), statuses, (dirty, any::<bool>()), (action, owner), times).prop_map(
        |(
            instance,
            (overridden, override_origin, reported, drained),
            ((last_dirty_ms, client_dirty_ms), lost_address),
            (action, owner),
            times,
        )| Registration {
            status: instance.status,
            overridden,
            override_origin: override_origin.map(Arc::new),
            reported,
            drained,
            last_dirty_ms,
            client_dirty_ms,
            lost_address,
            last_updated_ms: times.0,
            action,
            lease: Lease {
                duration_ms: u64::from(instance.duration_secs) * 1000,
                registered_ms: times.1,
                renewed_ms: times.2,
                evicted_ms: times.3,
                service_up_ms: times.4,
                renew_seq: 1,
                heartbeat: None,
                has_returned: false,
                had_renewed: false,
                mark: None,
                is_direct: false,
                owner,
            },
            instance: instance.into(),
        },
    )
}

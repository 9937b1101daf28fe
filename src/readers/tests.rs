use proptest::prelude::*;
use rs_registry_core::eureka::{RequestFormat, decode_document};
use rs_registry_core::registry::{AppName, InstanceId, Key, Origin, Registry};
use serde_json::json;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// Returns a tracker for a registry with one instance, BILLING at 10.0.0.7, and a time after its creation.
fn readers() -> (Readers, Instant) {
    readers_at("10.0.0.7")
}

fn readers_at(address: &str) -> (Readers, Instant) {
    let document = json!({"instance": {
        "instanceId": "b-1", "hostName": "b-1", "app": "BILLING", "ipAddr": address, "status": "UP",
        "dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"},
    }});
    let read = decode_document(RequestFormat::Json, document.to_string().as_bytes());
    let accepted = read.unwrap().into_registration("BILLING").unwrap();
    let key = Key::new(AppName::parse("BILLING").unwrap(), InstanceId::parse("b-1").unwrap());
    let mut registry = Registry::default();
    registry.register(key, accepted.instance.into(), None, Origin::Client, &mut Vec::new());
    let view = Arc::new(View::of(&registry, 1));
    (Readers::new(move || view.clone(), false), Instant::now() + SECOND)
}

fn who(address: &str, cookie: Option<ReaderId>) -> Requester<'static> {
    Requester { address: address.parse().unwrap(), agent: "Java", cookie }
}

/// Performs a read that is delivered immediately. Returns the ID of the offered cookie, if any.
fn read(readers: &Readers, who: Requester<'_>, index: u64, now: Instant) -> Option<ReaderId> {
    read_by(readers, who, Keeps::Unknown, index, now)
}

fn read_by(
    readers: &Readers,
    who: Requester<'_>,
    keeps: Keeps,
    index: u64,
    now: Instant,
) -> Option<ReaderId> {
    let reading = readers.begin(who, Interest::Everything, keeps, now);
    let cookie = reading.new_cookie();
    reading.delivered(index, now);
    cookie
}

fn names(found: &[ReaderInfo]) -> Vec<String> {
    found.iter().map(ReaderInfo::name).collect()
}

#[test]
fn a_client_that_sends_its_cookie_back_is_one_reader() {
    let (readers, start) = readers();
    let cookie = read(&readers, who("10.0.0.9", None), 5, start);
    assert!(cookie.is_some());
    for round in 1..4 {
        let now = start + 30 * SECOND * round;
        assert_eq!(
            read(&readers, who("10.0.0.9", cookie), 5 + u64::from(round), now),
            None,
            "no second cookie should be offered"
        );
        let found = readers.list(now);
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!((found[0].index, found[0].interval), (5 + u64::from(round), Some(30 * SECOND)));
    }
    let now = start + 90 * SECOND;
    assert!(readers.behind(8, now).is_empty());
    assert_eq!(names(&readers.behind(9, now)), ["10.0.0.9 (Java)"]);
    assert_eq!(cookie.and_then(|cookie| readers.index_of(cookie)), Some(8));
    assert_eq!((readers.longest_interval(now), readers.count(now)), (30 * SECOND, 1));
}

#[test]
fn a_client_without_cookies_is_known_by_its_address() {
    let (readers, start) = readers();
    for round in 0..10 {
        let offered = read(&readers, who("10.0.0.9", None), 5, start + 10 * SECOND * round);
        assert_eq!(offered.is_some(), round < 3, "only three cookies are offered; round {round}");
    }
    assert_eq!(names(&readers.list(start + 90 * SECOND)), ["10.0.0.9 (Java)"]);
}

#[test]
fn a_known_service_counts_from_its_first_read() {
    let (readers, start) = readers();
    read(&readers, who("10.0.0.9", None), 5, start);
    read(&readers, who("::ffff:10.0.0.7", None), 5, start);
    assert_eq!(names(&readers.behind(6, start)), ["BILLING (10.0.0.7)"]);
    for round in 1..3 {
        let selected = readers.select(&ReaderQuery::default(), start + 5 * SECOND * round);
        assert_eq!(names(&selected.readers), ["BILLING (10.0.0.7)"]);
        read(&readers, who("10.0.0.9", None), 5, start + 5 * SECOND * round);
    }
    let selected = readers.select(&ReaderQuery::default(), start + 10 * SECOND);
    assert_eq!(names(&selected.readers), ["BILLING (10.0.0.7)", "10.0.0.9 (Java)"]);
    assert_eq!(readers.count(start + 10 * SECOND), 2);
}

#[test]
fn a_tool_never_counts() {
    let (readers, start) = readers();
    for round in 0..5 {
        let now = start + 2 * SECOND * round;
        let jar = read_by(&readers, who("10.0.0.7", None), Keeps::Nothing, 5, now);
        read_by(&readers, who("10.0.0.7", jar), Keeps::Nothing, 5, now + SECOND);
        assert_eq!(
            (readers.list(now), readers.count(now), readers.longest_interval(now)),
            (vec![], 0, Duration::ZERO)
        );
    }
}

#[test]
fn who_shows_that_it_has_a_list_counts_at_once() {
    let (readers, start) = readers();
    read(&readers, who("10.0.0.9", None), 5, start);
    assert!(readers.list(start).is_empty());
    let second = start + 20 * SECOND;
    read_by(&readers, who("10.0.0.9", None), Keeps::List, 5, second);
    assert_eq!(names(&readers.list(second)), ["10.0.0.9 (Java)"]);
    // Much later, a different client at the same address reads once.
    let later = start + 200 * SECOND;
    read(&readers, who("10.0.0.9", None), 5, later);
    assert!(readers.list(later).is_empty());
}

#[test]
fn a_loopback_address_says_nothing() {
    let (readers, start) = readers_at("127.0.0.1");
    read(&readers, who("127.0.0.1", None), 5, start);
    assert!(readers.list(start).is_empty());
    read(&readers, who("127.0.0.1", None), 5, start + 30 * SECOND);
    assert_eq!(names(&readers.list(start + 30 * SECOND)), ["BILLING (127.0.0.1)"]);
}

#[test]
fn clients_that_take_their_cookies_leave_the_others_at_their_address() {
    let (readers, start) = readers();
    let at = |seconds: f64| start + Duration::from_secs_f64(seconds);
    // Four processes share an instance's address, and only three of them return cookies.
    let mut cookies = [0.0, 0.1, 0.2].map(|time| read(&readers, who("10.0.0.7", None), 5, at(time)));
    assert!(cookies.iter().all(Option::is_some));
    read(&readers, who("10.0.0.7", None), 5, at(0.5));
    cookies.rotate_left(1);
    for (place, cookie) in (0..).zip(cookies) {
        read(&readers, who("10.0.0.7", cookie), 6, at(2.0 + f64::from(place) / 10.0));
    }
    let behind = readers.behind(6, at(2.3));
    assert_eq!((behind.len(), behind[0].has_cookie), (1, false), "{behind:?}");
    read(&readers, who("10.0.0.7", None), 6, at(2.5));
    read(&readers, who("10.0.0.7", None), 6, at(4.5));
    assert!(readers.behind(6, at(4.5)).is_empty());
    assert_eq!(readers.count(at(4.5)), 4);
}

#[test]
fn a_reader_is_gone_after_two_intervals() {
    let (readers, start) = readers();
    let cookie = read(&readers, who("10.0.0.9", None), 5, start);
    read(&readers, who("10.0.0.9", cookie), 5, start + 4 * SECOND);
    assert_eq!(readers.list(start + 12 * SECOND).len(), 1);
    assert!(readers.list(start + 13 * SECOND).is_empty());
    assert_eq!(readers.longest_interval(start + 13 * SECOND), Duration::ZERO);
}

#[test]
fn only_a_node_that_ran_before_lacks_readers() {
    let of = |has_run_before| Readers::new(|| Arc::new(View::default()), has_run_before);
    let later = Instant::now() + 9 * SECOND;
    assert_eq!(of(false).listed_for(later), None);
    assert!(of(true).listed_for(later).is_some_and(|age| age > 8 * SECOND));
}

#[test]
fn an_answer_that_was_broken_off_counts_as_nothing() {
    let (readers, start) = readers();
    let cookie = read(&readers, who("10.0.0.7", None), 5, start);
    drop(readers.begin(who("10.0.0.7", cookie), Interest::Everything, Keeps::Unknown, start + SECOND));
    assert_eq!(readers.behind(6, start + SECOND).len(), 1);
    assert_eq!(readers.behind(5, start + SECOND).len(), 0);
}

#[test]
fn a_reader_has_a_change_once_it_has_it_of_all_that_it_reads() {
    let (readers, start) = readers();
    let cookie = Some(ReaderId::random());
    let read = |interest: Interest<'static>, index| {
        readers.begin(who("10.0.0.9", cookie), interest, Keeps::Unknown, start).delivered(index, start);
    };
    read(Interest::Applications("Orders".into()), 5);
    read(Interest::Vip("pay".into()), 6);
    read(Interest::Applications("Orders".into()), 5);
    let found = readers.list(start);
    assert_eq!(found[0].interests, [Interest::Applications("ORDERS".into()), Interest::Vip("pay".into())]);
    assert_eq!(found[0].index, 5);
    let total = |name: &str| {
        readers.select(&ReaderQuery { name: name.to_owned(), ..ReaderQuery::default() }, start).total
    };
    assert_eq!(["orders", "PAY", "BILLING"].map(total), [1, 1, 0]);
    let callers = |interest, application: &str| {
        let reader = ReaderInfo { interests: vec![interest], ..found[0].clone() };
        let applications = vec![application.to_owned()];
        ReaderQuery { applications, ..ReaderQuery::default() }.asks_for(&reader)
    };
    assert!(callers(Interest::Everything, "CART") && callers(Interest::Vip("pay".into()), "CART"));
    assert!(callers(Interest::Applications("A+ORDERS".into()), "ORDERS"));
    assert!(!callers(Interest::Applications("A+ORDERS".into()), "CART"));
}

#[test]
fn invented_cookies_drive_nobody_out() {
    const MOST: usize = 10;
    let mut shard = Shard::new(MOST);
    let mut read = |cookie: u64, at: u64| {
        let (reader, now) = (ReaderId::from_u64(cookie), Moment::after(Duration::from_millis(500 * at)));
        let who = who("10.0.0.9", Some(reader));
        let request =
            Request { who: &who, interest: &Interest::Everything, keeps: Keeps::Unknown, begun: now };
        let place = shard.begin(reader, &request).unwrap_or_else(|| shard.add(reader, &request, None));
        shard.deliver(&place, now, now, 1);
        shard.iter().count()
    };
    read(1, 0);
    read(1, 1);
    for invented in 2..100 {
        assert!(read(invented, invented) <= MOST);
    }
    assert!(shard.get(ReaderId::from_u64(1)).is_some());
}

#[test]
fn what_is_remembered_of_what_readers_read_is_bounded() {
    const MOST: usize = 20;
    let mut shard = Shard::new(MOST);
    for round in 0..1000 {
        let reader = ReaderId::from_u64(round % 7);
        let who = who("10.0.0.9", Some(reader));
        let interest = Interest::Vip(format!("vip-{}", round % 31).into());
        let now = Moment::after(Duration::from_millis(10 * round));
        let request = Request { who: &who, interest: &interest, keeps: Keeps::Unknown, begun: now };
        let place = shard.begin(reader, &request).unwrap_or_else(|| shard.add(reader, &request, None));
        shard.deliver(&place, now, now, round);
        let reads: usize = shard.iter().map(|(_, reader)| reader.reads().count()).sum();
        assert!(reads <= MOST, "{reads}");
        let latest = shard.get(reader).and_then(|known| known.reads().find(|read| read.last == now));
        assert_eq!(latest.map(|read| read.interest.to_interest()), Some(interest));
    }
    let long = Interest::Vip("v".repeat(1000).into());
    assert_eq!(long.bounded(), Interest::Everything);
}

#[test]
fn a_reader_takes_little_memory() {
    // Includes the fetch history.
    let size = size_of::<Reader>() + pace::OF_ONE * size_of::<pace::Fetch>();
    assert!(size <= 184, "{size}");
}

proptest! {
    /// Clients with cookies read at random times, and some responses are aborted.
    #[test]
    fn readers_that_are_behind_are_found(
        reads in prop::collection::vec((0..6_u64, 300..3000_u64, 0..3_u64, any::<bool>()), 1..60),
    ) {
        let (readers, mut now) = readers();
        let mut newest = 1;
        let mut sent = [0; 6];
        let mut last = [None; 6];
        for (client, pause_ms, changes, is_sent) in reads {
            now += Duration::from_millis(pause_ms);
            newest += changes;
            let cookie = Some(ReaderId::from_u64(client));
            let reading = readers.begin(who("10.0.0.9", cookie), Interest::Everything, Keeps::Unknown, now);
            last[client as usize] = Some(now);
            if is_sent {
                reading.delivered(newest, now);
                sent[client as usize] = newest;
            }
            let behind = readers.behind(newest, now);
            for client in 0..6 {
                let is_behind = behind.iter().any(|reader| reader.reader == ReaderId::from_u64(client));
                let (sent, last) = (sent[client as usize], last[client as usize]);
                if sent >= newest || last.is_none() {
                    prop_assert!(!is_behind, "{client} is up to date: {behind:?}");
                } else if last.is_some_and(|last| now - last < Duration::from_millis(1900)) {
                    prop_assert!(is_behind, "{client} was sent {sent} of {newest}");
                }
            }
        }
    }
}

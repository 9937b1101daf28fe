use std::collections::BTreeSet;

use proptest::prelude::*;
use rs_registry_core::eureka::{RequestFormat, decode_document};
use rs_registry_core::registry::{AppName, InstanceId, InstanceKey, Origin, Registry};
use serde_json::json;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// Returns a tracker for a registry with one instance, BILLING at 10.0.0.7, and a time after its creation.
fn readers() -> (ReaderTracker, Instant) {
    readers_at("10.0.0.7")
}

fn readers_at(address: &str) -> (ReaderTracker, Instant) {
    let document = json!({"instance": {
        "instanceId": "b-1", "hostName": "b-1", "app": "BILLING", "ipAddr": address, "status": "UP",
        "dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"},
    }});
    let read = decode_document(RequestFormat::Json, document.to_string().as_bytes());
    let accepted = read.unwrap().into_registration("BILLING").unwrap();
    let key = InstanceKey::new(AppName::parse("BILLING").unwrap(), InstanceId::parse("b-1").unwrap());
    let mut registry = Registry::default();
    registry.register(key, accepted.instance.into(), None, Origin::Client, &mut Vec::new());
    let view = Arc::new(View::from_registry(&registry, 1));
    (ReaderTracker::new(move || view.clone(), false), Instant::now() + SECOND)
}

fn requester(address: &str, cookie: Option<ReaderId>) -> ReadRequester<'static> {
    ReadRequester { address: address.parse().unwrap(), agent: "Java", cookie }
}

/// Performs a read that is delivered immediately. Returns the ID of the offered cookie, if any.
fn read(readers: &ReaderTracker, requester: ReadRequester<'_>, index: u64, now: Instant) -> Option<ReaderId> {
    read_with(readers, requester, CacheBehavior::Unknown, index, now)
}

fn read_with(
    readers: &ReaderTracker,
    requester: ReadRequester<'_>,
    cache_behavior: CacheBehavior,
    index: u64,
    now: Instant,
) -> Option<ReaderId> {
    let reading = readers.begin(requester, Interest::Everything, cache_behavior, now);
    let cookie = reading.new_cookie();
    reading.delivered(index, now);
    cookie
}

fn names(found: &[ReaderInfo]) -> Vec<String> {
    found.iter().map(ReaderInfo::name).collect()
}

#[test]
fn first_fetch_counts_although_a_sibling_returns_its_cookie_meanwhile() {
    let (readers, start) = readers();
    let new_client = requester("10.0.0.9", None);
    let slow = readers.begin(new_client, Interest::Everything, CacheBehavior::FillsCache, start);
    let cookie = read_with(&readers, new_client, CacheBehavior::FillsCache, 5, start);
    read(&readers, requester("10.0.0.9", cookie), 6, start + SECOND);
    assert_eq!(readers.behind(6, start + SECOND).len(), 1);
    let cookie = slow.new_cookie();
    slow.delivered(5, start + 2 * SECOND);
    assert_eq!(readers.behind(6, start + 2 * SECOND).len(), 1);
    read(&readers, requester("10.0.0.9", cookie), 6, start + 3 * SECOND);
    assert!(readers.behind(6, start + 3 * SECOND).is_empty());
}

#[test]
fn client_with_cookie_is_one_reader() {
    let (readers, start) = readers();
    let cookie = read(&readers, requester("10.0.0.9", None), 5, start);
    assert!(cookie.is_some());
    for round in 1..4 {
        let now = start + 30 * SECOND * round;
        assert_eq!(
            read(&readers, requester("10.0.0.9", cookie), 5 + u64::from(round), now),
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
    assert_eq!((readers.max_interval(now), readers.count(now)), (30 * SECOND, 1));
}

#[test]
fn client_without_cookie_is_identified_by_address() {
    let (readers, start) = readers();
    for round in 0..10 {
        let now = start + 10 * SECOND * round;
        let reading =
            readers.begin(requester("10.0.0.9", None), Interest::Everything, CacheBehavior::Unknown, now);
        assert_eq!(reading.wants_cookie(), round < 3, "only three cookies are offered; round {round}");
        reading.delivered(5, now);
    }
    assert_eq!(names(&readers.list(start + 90 * SECOND)), ["10.0.0.9 (Java)"]);
}

#[test]
fn registered_service_counts_from_first_read() {
    let (readers, start) = readers();
    read(&readers, requester("10.0.0.9", None), 5, start);
    read(&readers, requester("::ffff:10.0.0.7", None), 5, start);
    assert_eq!(names(&readers.behind(6, start)), ["BILLING (10.0.0.7)"]);
    for round in 1..3 {
        let selected = readers.select(&ReaderQuery::default(), start + 5 * SECOND * round);
        assert_eq!(names(&selected.readers), ["BILLING (10.0.0.7)"]);
        read(&readers, requester("10.0.0.9", None), 5, start + 5 * SECOND * round);
    }
    let selected = readers.select(&ReaderQuery::default(), start + 10 * SECOND);
    assert_eq!(names(&selected.readers), ["BILLING (10.0.0.7)", "10.0.0.9 (Java)"]);
    assert_eq!(readers.count(start + 10 * SECOND), 2);
}

#[test]
fn tools_are_not_counted() {
    let (readers, start) = readers();
    for round in 0..5 {
        let now = start + 2 * SECOND * round;
        let jar = read_with(&readers, requester("10.0.0.7", None), CacheBehavior::NoCache, 5, now);
        read_with(&readers, requester("10.0.0.7", jar), CacheBehavior::NoCache, 5, now + SECOND);
        assert_eq!(
            (readers.list(now), readers.count(now), readers.max_interval(now)),
            (vec![], 0, Duration::ZERO)
        );
    }
}

#[test]
fn caching_client_counts_immediately() {
    let (readers, start) = readers();
    read(&readers, requester("10.0.0.9", None), 5, start);
    assert!(readers.list(start).is_empty());
    let second = start + 20 * SECOND;
    read_with(&readers, requester("10.0.0.9", None), CacheBehavior::HasCache, 5, second);
    assert_eq!(names(&readers.list(second)), ["10.0.0.9 (Java)"]);
    // Much later, a different client at the same address reads once.
    let later = start + 200 * SECOND;
    read(&readers, requester("10.0.0.9", None), 5, later);
    assert!(readers.list(later).is_empty());
}

#[test]
fn loopback_address_does_not_identify_a_service() {
    let (readers, start) = readers_at("127.0.0.1");
    read(&readers, requester("127.0.0.1", None), 5, start);
    assert!(readers.list(start).is_empty());
    read(&readers, requester("127.0.0.1", None), 5, start + 30 * SECOND);
    assert_eq!(names(&readers.list(start + 30 * SECOND)), ["BILLING (127.0.0.1)"]);
}

#[test]
fn cookie_clients_split_off_from_address_based_reader() {
    let (readers, start) = readers();
    let at = |seconds: f64| start + Duration::from_secs_f64(seconds);
    // Four processes share an instance's address, and only three of them return cookies.
    let mut cookies = [0.0, 0.1, 0.2].map(|time| read(&readers, requester("10.0.0.7", None), 5, at(time)));
    assert!(cookies.iter().all(Option::is_some));
    read(&readers, requester("10.0.0.7", None), 5, at(0.5));
    cookies.rotate_left(1);
    for (position, cookie) in (0..).zip(cookies) {
        read(&readers, requester("10.0.0.7", cookie), 6, at(2.0 + f64::from(position) / 10.0));
    }
    let behind = readers.behind(6, at(2.3));
    assert_eq!((behind.len(), behind[0].has_cookie), (1, false), "{behind:?}");
    read(&readers, requester("10.0.0.7", None), 6, at(2.5));
    read(&readers, requester("10.0.0.7", None), 6, at(4.5));
    assert!(readers.behind(6, at(4.5)).is_empty());
    assert_eq!(readers.count(at(4.5)), 4);
}

#[test]
fn any_number_of_processes_can_take_a_cookie_together() {
    let (readers, start) = readers();
    let at = |seconds: u32, process: u32| start + seconds * SECOND + process * Duration::from_millis(300);
    let fetch =
        |cookie, now| read_with(&readers, requester("10.0.0.9", cookie), CacheBehavior::HasCache, 5, now);
    let cookies: Vec<_> = (0..6).map(|process| fetch(None, at(0, process))).collect();
    assert_eq!(readers.behind(6, at(29, 0)).len(), 1, "the time between processes is not a poll interval");
    for (process, cookie) in (0..).zip(cookies) {
        fetch(cookie, at(30, process));
    }
    let listed = readers.list(at(32, 0));
    assert_eq!(listed.len(), 6);
    assert!(
        listed.iter().all(|reader| reader.has_cookie && reader.interval == Some(30 * SECOND)),
        "{listed:?}"
    );
}

#[test]
fn process_that_exited_before_returning_its_cookie_is_not_revived_by_others() {
    let (readers, start) = readers();
    let fetch = |cookie, seconds| {
        read_with(
            &readers,
            requester("10.0.0.9", cookie),
            CacheBehavior::HasCache,
            5,
            start + seconds * SECOND,
        )
    };
    fetch(None, 0);
    let cookie = fetch(None, 100);
    fetch(cookie, 105);
    let listed = readers.list(start + 105 * SECOND);
    assert!(matches!(&listed[..], [reader] if reader.has_cookie), "{listed:?}");
}

#[test]
fn reader_expires_after_two_intervals() {
    let (readers, start) = readers();
    let cookie = read(&readers, requester("10.0.0.9", None), 5, start);
    read(&readers, requester("10.0.0.9", cookie), 5, start + 4 * SECOND);
    assert_eq!(readers.list(start + 12 * SECOND).len(), 1);
    assert!(readers.list(start + 13 * SECOND).is_empty());
    assert_eq!(readers.max_interval(start + 13 * SECOND), Duration::ZERO);
}

#[test]
fn only_restarted_node_has_unknown_readers() {
    let tracker = |has_run_before| ReaderTracker::new(|| Arc::new(View::default()), has_run_before);
    let later = Instant::now() + 9 * SECOND;
    assert_eq!(tracker(false).time_since_restart(later), None);
    assert!(tracker(true).time_since_restart(later).is_some_and(|age| age > 8 * SECOND));
}

#[test]
fn aborted_response_is_not_delivered() {
    let (readers, start) = readers();
    let cookie = read(&readers, requester("10.0.0.7", None), 5, start);
    drop(readers.begin(
        requester("10.0.0.7", cookie),
        Interest::Everything,
        CacheBehavior::Unknown,
        start + SECOND,
    ));
    assert_eq!(readers.behind(6, start + SECOND).len(), 1);
    assert_eq!(readers.behind(5, start + SECOND).len(), 0);
}

#[test]
fn reader_index_is_minimum_across_interests() {
    let (readers, start) = readers();
    let cookie = Some(ReaderId::random());
    let read = |interest: Interest<'static>, index| {
        readers
            .begin(requester("10.0.0.9", cookie), interest, CacheBehavior::Unknown, start)
            .delivered(index, start);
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
        ReaderQuery { applications, ..ReaderQuery::default() }.matches(&reader)
    };
    assert!(callers(Interest::Everything, "CART") && callers(Interest::Vip("pay".into()), "CART"));
    assert!(callers(Interest::Applications("A+ORDERS".into()), "ORDERS"));
    assert!(!callers(Interest::Applications("A+ORDERS".into()), "CART"));
}

/// Records a fetch with this cookie, and returns the number of tracked readers.
fn read_with_cookie(shard: &mut ReaderShard, cookie: u64, at: u64) -> usize {
    let reader = ReaderId::from_u64(cookie);
    let now = Tick::after(Duration::from_millis(500 * at));
    let requester = requester("10.0.0.9", Some(reader));
    let request = ReadRequest {
        requester: &requester,
        interest: &Interest::Everything,
        cache_behavior: CacheBehavior::Unknown,
        started: now,
    };
    let position = shard.begin(reader, &request).unwrap_or_else(|| shard.add(reader, &request, None));
    shard.deliver(&position, now, now, 1);
    shard.iter().count()
}

#[test]
fn forged_cookies_do_not_evict_established_readers() {
    const CAPACITY: usize = 10;
    let mut shard = ReaderShard::new(CAPACITY);
    read_with_cookie(&mut shard, 1, 0);
    read_with_cookie(&mut shard, 1, 1);
    for forged in 2..100 {
        assert!(read_with_cookie(&mut shard, forged, forged) <= CAPACITY);
    }
    assert!(shard.get(ReaderId::from_u64(1)).is_some());
}

#[test]
fn full_shard_evicts_its_oldest_readers_in_batches() {
    let mut shard = ReaderShard::new(64);
    let counts: Vec<usize> = (0..74).map(|cookie| read_with_cookie(&mut shard, cookie, cookie)).collect();
    assert_eq!(counts[64..], [64, 65, 66, 67, 68, 64, 65, 66, 67, 68]);
    assert!((6..74).all(|cookie| shard.get(ReaderId::from_u64(cookie)).is_some()));
}

#[test]
fn tracked_interests_are_bounded() {
    const CAPACITY: usize = 20;
    let mut shard = ReaderShard::new(CAPACITY);
    for round in 0..1000 {
        let reader = ReaderId::from_u64(round % 7);
        let requester = requester("10.0.0.9", Some(reader));
        let interest = Interest::Vip(format!("vip-{}", round % 31).into());
        let now = Tick::after(Duration::from_millis(10 * round));
        let request = ReadRequest {
            requester: &requester,
            interest: &interest,
            cache_behavior: CacheBehavior::Unknown,
            started: now,
        };
        let position = shard.begin(reader, &request).unwrap_or_else(|| shard.add(reader, &request, None));
        shard.deliver(&position, now, now, round);
        let reads: usize = shard.iter().map(|(_, reader)| reader.reads().count()).sum();
        assert!(reads <= CAPACITY, "{reads}");
        let latest = shard.get(reader).and_then(|tracked| tracked.reads().find(|read| read.last == now));
        assert_eq!(latest.map(|read| read.interest.to_interest()), Some(interest));
    }
    let long = Interest::Vip("v".repeat(1000).into());
    assert_eq!(long.bounded(), Interest::Everything);
}

#[test]
fn reader_size_is_small() {
    // Includes the fetch history.
    let size = size_of::<TrackedReader>()
        + fetch_history::SINGLE_PROCESS_HISTORY_LEN * size_of::<fetch_history::FetchRecord>();
    assert!(size <= 200, "{size}");
}

proptest! {
    /// Clients with cookies read at random times, and some responses are aborted.
    #[test]
    fn lagging_readers_are_reported(
        reads in prop::collection::vec((0..6_u64, 300..3000_u64, 0..3_u64, any::<bool>()), 1..60),
    ) {
        let (readers, mut now) = readers();
        let mut newest = 1;
        let mut sent = [0; 6];
        let mut last = [None; 6];
        for (client, gap_ms, changes, is_sent) in reads {
            now += Duration::from_millis(gap_ms);
            newest += changes;
            let cookie = Some(ReaderId::from_u64(client));
            let reading = readers.begin(requester("10.0.0.9", cookie), Interest::Everything, CacheBehavior::Unknown, now);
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

/// One address per number.
fn numbered_requester(number: u16, cookie: Option<ReaderId>) -> ReadRequester<'static> {
    let [high, low] = number.to_be_bytes();
    ReadRequester { address: [10, 1, high, low].into(), agent: "Java", cookie }
}

#[test]
fn concurrent_first_reads_keep_each_interest() {
    let (readers, now) = readers();
    let requester = requester("10.0.0.9", Some(ReaderId::from_u64(1)));
    // Both requests have found the reader to be unknown.
    for app in ["ORDERS", "BILLING"] {
        let request = ReadRequest {
            requester: &requester,
            interest: &Interest::Applications(app.into()),
            cache_behavior: CacheBehavior::Unknown,
            started: tick_at(readers.start, now),
        };
        readers.begin_unknown(requester.id(), &request);
    }
    let shard = lock(readers.shard(requester.id()));
    assert_eq!(shard.get(requester.id()).unwrap().reads().count(), 2);
}

#[test]
fn scan_finds_a_reader_that_returns_its_first_cookie_meanwhile() {
    const CLIENTS: u16 = 5000;
    let (readers, now) = readers();
    let first_read =
        |number| read_with(&readers, numbered_requester(number, None), CacheBehavior::HasCache, 5, now);
    let cookies: Vec<_> = (0..CLIENTS).map(first_read).collect();
    std::thread::scope(|scope| {
        let clients = scope.spawn(|| {
            for (number, cookie) in (0..).zip(cookies) {
                let requester = numbered_requester(number, cookie);
                readers.begin(requester, Interest::Everything, CacheBehavior::HasCache, now);
            }
        });
        while !clients.is_finished() {
            let behind = readers.behind(6, now);
            let addresses: BTreeSet<_> = behind.iter().map(|reader| reader.address).collect();
            assert_eq!(addresses.len(), usize::from(CLIENTS));
        }
    });
}

#[tokio::test(start_paused = true)]
async fn next_request_waits_for_the_outcome_of_a_full_fetch() {
    let brief = Duration::from_millis(10);
    // The last one stalls, and completes only after the client has given up.
    for (delay, is_delivered, is_unfinished) in
        [(brief, true, false), (brief, false, true), (SECOND, true, true)]
    {
        let (readers, now) = readers();
        let cookie = ReaderId::from_u64(1);
        let begin = |is_full_fetch| {
            let mut reading = readers.begin(
                requester("10.0.0.9", Some(cookie)),
                Interest::Everything,
                CacheBehavior::HasCache,
                now,
            );
            let request = BulkRequest {
                path_hash: 0,
                version: 5,
                is_full_fetch,
                has_missed_poll: false,
                is_congested: false,
            };
            (reading.begin_bulk(request).unwrap(), reading)
        };
        let (_, full_fetch) = begin(true);
        tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            if is_delivered {
                full_fetch.complete_bulk(BulkResponse { index: 5, version: 5, counts_as_repeat: true });
            }
        });
        let started = Instant::now();
        readers.full_fetch_wait(cookie).expect("the fetch is in flight").await;
        assert_eq!(started.elapsed(), delay.min(MAX_FULL_FETCH_WAIT));
        let (history, _delta) = begin(false);
        assert_eq!(history.has_unfinished_full_fetch, is_unfinished);
        assert!(readers.full_fetch_wait(cookie).is_none(), "nothing waits for a delta");
    }
}

//! Per-client rate limits and the concurrency limit.

use std::fs;
use std::io::Read;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::users::{PASSWORD, basic, bearer, hash_secret, start_node_with_auth};
use rs_registry_testkit::{Cluster, Connection, Document, Request, StopOnDrop, TestDir, until};

#[test]
fn rate_limit_returns_429_and_exempts_probes() {
    let flags =
        ["--client-requests-per-second=1", "--client-burst=5", "--log-filter=rs_registry::http=debug"];
    let mut cluster = Cluster::configure_in(TestDir::temporary(), 1, |specs| {
        specs[0].extra_flags = flags.map(str::to_owned).to_vec();
    });
    // `start_nodes` would use up part of the burst.
    cluster.nodes[0].start();
    cluster.nodes[0].wait_ready();
    let addr = cluster.addrs()[0];
    let responses: Vec<_> = (0..12).map(|_| Request::get("/eureka/apps").expect(addr)).collect();
    let rejected: Vec<_> = responses.iter().filter(|response| response.status == 429).collect();
    assert!((1..=7).contains(&rejected.len()), "{} of 12 were rejected", rejected.len());
    assert!(rejected.iter().all(|response| response.header("retry-after") == Some("1")));
    assert!(responses.iter().all(|response| [200, 429].contains(&response.status)));
    for _ in 0..12 {
        assert_eq!(Request::get("/readyz").expect(addr).status, 200);
    }
    cluster.nodes[0].wait_for_log("client_requests_per_second is exceeded");
}

#[test]
fn requests_over_concurrency_limit_are_rejected_immediately() {
    let dir = TestDir::temporary();
    let cluster = start_node_with_auth(&dir.path().join("auth.toml"), &["--max-requests-in-flight", "1"]);
    let spec = &cluster.nodes[0].spec;
    let writer = basic("writer", PASSWORD);
    let document = Document::new("FULL", "i-1");
    assert_eq!(document.register().with(&writer).expect(spec.http).status, 204);
    // A request with an incomplete body stays in flight until it times out.
    let mut bytes = document.register().header("Expect", "100-continue").with(&writer).bytes(spec.http);
    bytes.truncate(bytes.len() - 1);
    let mut unfinished = Connection::open(spec.http, Duration::from_secs(10)).expect("connect");
    unfinished.send(&bytes).expect("send partial request");
    // Only the handler reads the body, so this shows that the request has the permit.
    let mut interim = [0; 25];
    unfinished.read_exact(&mut interim).expect("interim response");
    assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");
    let rejected = document.renew().with(&writer).expect(spec.http);
    assert_eq!(rejected.status, 503);
    assert_eq!(rejected.header("retry-after"), Some("1"));
    assert_eq!(Request::get("/livez").expect(spec.http).status, 200);
    unfinished.send(b"}").expect("send last byte");
    assert_eq!(unfinished.receive("POST").expect("response").status, 204);
    assert_eq!(document.renew().with(&writer).expect(spec.http).status, 200);
}

const GUESSERS: u64 = 8;
const FLOOD_DURATION: Duration = Duration::from_secs(3);
/// Well above normal renewal latency under load, and well below that of a renewal queued behind every guess.
const MAX_RENEWAL_LATENCY: Duration = Duration::from_secs(2);

/// A flood of wrong passwords does not delay authenticated clients.
#[test]
fn renewals_stay_fast_during_password_flood() {
    let dir = TestDir::temporary();
    let cluster = start_node_with_auth(&dir.path().join("auth.toml"), &[]);
    let addr = cluster.addrs()[0];
    let (document, writer) = (Document::new("FLOOD", "i-1"), basic("writer", PASSWORD));
    assert_eq!(document.register().with(&writer).expect(addr).status, 204);

    let (stop, guesses, shed) = (AtomicBool::new(false), AtomicU64::new(0), AtomicU64::new(0));
    thread::scope(|scope| {
        let stop_guessers = StopOnDrop(&stop);
        for guesser in 0..GUESSERS {
            let (stop, guesses, shed) = (&stop, &guesses, &shed);
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let number = guesses.fetch_add(1, Ordering::Relaxed);
                    let guess = basic("writer", &format!("guess {guesser} {number}"));
                    match Request::get("/eureka/apps").with(&guess).expect(addr).status {
                        401 => {}
                        429 | 503 => drop(shed.fetch_add(1, Ordering::Relaxed)),
                        other => panic!("wrong password returned {other}"),
                    }
                }
            });
        }
        let start = Instant::now();
        while start.elapsed() < FLOOD_DURATION {
            let sent = Instant::now();
            assert_eq!(document.renew().with(&writer).expect(addr).status, 200);
            assert!(sent.elapsed() < MAX_RENEWAL_LATENCY, "a renewal took {:?}", sent.elapsed());
        }
        drop(stop_guessers);
    });
    let (guesses, shed) = (guesses.into_inner(), shed.into_inner());
    println!("{shed} of {guesses} guesses were turned away unverified");
    assert!(shed > 0, "all {guesses} guesses were verified");
}

const WRONG_CLIENTS: u64 = 160;

/// All clients share one address, as behind a proxy. Some repeat stale credentials, and others keep guessing.
#[test]
fn stale_passwords_do_not_lock_out_valid_clients_after_a_reload_or_restart() {
    let dir = TestDir::temporary();
    let file = dir.path().join("auth.toml");
    let mut cluster = start_node_with_auth(&file, &[]);
    let addr = cluster.addrs()[0];
    let original = fs::read_to_string(&file).expect("read auth file");
    let set_shop_password = |password: &str| {
        let hash = hash_secret(password);
        let shop = format!("[[user]]\nname = \"shop\"\npassword_hash = \"{hash}\"\nrole = \"write\"\n");
        let staged = dir.path().join("staged");
        fs::write(&staged, format!("{original}{shop}")).expect("write auth file");
        fs::rename(staged, &file).expect("replace auth file");
    };
    let read = |credentials| Request::get("/eureka/apps/delta").with(credentials);
    let (old, new) = (basic("shop", "old password"), basic("shop", "new password"));
    let unchanged = [basic("reader", PASSWORD), basic("writer", PASSWORD), bearer(&format!("ci.{PASSWORD}"))];
    set_shop_password("old password");
    for credentials in unchanged.iter().chain([&old]) {
        read(credentials).retry_until(addr, &[200]);
    }

    let (stop, guesses, rate_limited) = (AtomicBool::new(false), AtomicU64::new(0), AtomicU64::new(0));
    let wrong_credentials = |client| match client % 8 {
        0 => old.clone(),
        1 => basic("writer", "stale password"),
        2 => bearer("ci.stale-token"),
        3 => basic(&format!("removed-{client}"), PASSWORD),
        _ => basic("scanner", &format!("guess {}", guesses.fetch_add(1, Ordering::Relaxed))),
    };
    // A very slow machine verifies fewer passwords than the rate limit allows, and rejects the rest as busy.
    let wait_for_rate_limit = || {
        let (before, start) = (rate_limited.load(Ordering::Relaxed), Instant::now());
        while rate_limited.load(Ordering::Relaxed) == before && start.elapsed() < Duration::from_secs(20) {
            thread::sleep(Duration::from_millis(20));
        }
    };
    thread::scope(|scope| {
        let _stop_clients = StopOnDrop(&stop);
        for client in 0..WRONG_CLIENTS {
            let (stop, rate_limited, wrong_credentials) = (&stop, &rate_limited, &wrong_credentials);
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    // The intervals differ, so that the requests do not arrive in waves.
                    thread::sleep(Duration::from_millis(50 + 5 * client));
                    // This fails while the node restarts.
                    let response =
                        Request::get("/eureka/apps/delta").with(&wrong_credentials(client)).send(addr);
                    if response.is_ok_and(|response| response.status == 429) {
                        rate_limited.fetch_add(1, Ordering::Relaxed);
                    }
                }
            });
        }
        wait_for_rate_limit();
        set_shop_password("new password");
        until("the old password is rejected", || match read(&old).expect(addr).status {
            401 | 429 | 503 => Ok(()),
            other => Err(other.to_string()),
        });
        for credentials in &unchanged {
            assert_eq!(read(credentials).expect(addr).status, 200, "after the reload: {credentials:?}");
        }

        cluster.nodes[0].restart();
        wait_for_rate_limit();
        // On a slow machine, a verification can outlast the request that started it.
        let passes = |credentials| (0..2).any(|_| read(credentials).expect(addr).status == 200);
        for credentials in unchanged.iter().chain([&new]) {
            assert!(passes(credentials), "after the restart: {credentials:?}");
        }
        assert_ne!(read(&old).expect(addr).status, 200);
    });
}

//! A flood of wrong passwords does not delay authenticated clients.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::users::{PASSWORD, basic, node};
use rs_registry_testkit::{Document, Request};

use crate::clients::StopOnDrop;

const GUESSERS: u64 = 8;
const LASTS: Duration = Duration::from_secs(3);
/// Well above normal renewal latency under load, and well below that of a renewal queued behind every guess.
const LONGEST: Duration = Duration::from_secs(2);

#[test]
fn renewals_are_quick_during_a_flood_of_wrong_passwords() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let cluster = node(&dir.path().join("auth.toml"), &[]);
    let addr = cluster.addrs()[0];
    let (document, writer) = (Document::new("FLOOD", "i-1"), basic("writer", PASSWORD));
    assert_eq!(document.register().with(&writer).expect(addr).status, 204);

    let (stop, guesses, turned_away) = (AtomicBool::new(false), AtomicU64::new(0), AtomicU64::new(0));
    thread::scope(|scope| {
        let stop_guessers = StopOnDrop(&stop);
        for guesser in 0..GUESSERS {
            let (stop, guesses, turned_away) = (&stop, &guesses, &turned_away);
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let number = guesses.fetch_add(1, Ordering::Relaxed);
                    let guess = basic("writer", &format!("guess {guesser} {number}"));
                    match Request::get("/eureka/apps").with(&guess).expect(addr).status {
                        401 => {}
                        429 | 503 => drop(turned_away.fetch_add(1, Ordering::Relaxed)),
                        other => panic!("wrong password returned {other}"),
                    }
                }
            });
        }
        let begin = Instant::now();
        while begin.elapsed() < LASTS {
            let sent = Instant::now();
            assert_eq!(document.renew().with(&writer).expect(addr).status, 200);
            assert!(sent.elapsed() < LONGEST, "a renewal took {:?}", sent.elapsed());
        }
        drop(stop_guessers);
    });
    let (guesses, turned_away) = (guesses.into_inner(), turned_away.into_inner());
    println!("{turned_away} of {guesses} guesses were turned away unverified");
    assert!(turned_away > 0, "all {guesses} guesses were verified");
}

use proptest::prelude::*;

use super::*;

const UNKNOWN: KnownBy = KnownBy::Address(0);

fn at(seconds: f64) -> Moment {
    Moment::after(Duration::from_secs_f64(seconds))
}

fn fetch(begun: f64, index: u64) -> Fetch {
    Fetch::new(at(begun), at(begun + 0.01), false, index)
}

fn pace(fetches: &[(f64, u64)], known_by: KnownBy) -> Pace {
    let mut pace = Pace::default();
    fetches.iter().for_each(|(begun, index)| pace.add(fetch(*begun, *index), known_by, true));
    pace
}

/// Simulates processes given as `(interval, first fetch)` in seconds. Returns sorted `(time, process)`.
fn fetches(every: &[(f64, f64)], until: f64) -> Vec<(f64, usize)> {
    let of_process = |(process, (interval, first)): (usize, &(f64, f64))| {
        let (interval, first) = (*interval, *first);
        let count = ((until - first) / interval) as u32;
        (0..=count).map(move |round| (first + f64::from(round) * interval, process))
    };
    let mut fetches: Vec<(f64, usize)> = every.iter().enumerate().flat_map(of_process).collect();
    fetches.sort_by(|one, other| one.0.total_cmp(&other.0));
    fetches
}

/// Seconds from a change until the history shows that every process has it. All start in the first interval.
fn delay(every: &[(f64, f64)], change: f64) -> f64 {
    let mut pace = Pace::default();
    for (time, _) in fetches(every, change + 100.0) {
        pace.add(fetch(time, if time < change { 1 } else { 2 }), UNKNOWN, true);
        if pace.index(UNKNOWN) == 2 {
            return time - change;
        }
    }
    f64::INFINITY
}

#[test]
fn a_reader_with_a_cookie_has_what_it_was_sent_last() {
    let pace = pace(&[(0.0, 5), (30.0, 6), (60.0, 9), (90.0, 9), (90.1, 10)], KnownBy::Cookie);
    assert_eq!((pace.index(KnownBy::Cookie), pace.len()), (10, OF_ONE));
    assert_eq!(pace.interval(KnownBy::Cookie), Some(Duration::from_secs(30)));
}

#[test]
fn a_single_fetch_has_no_interval() {
    assert_eq!(Pace::default().index(UNKNOWN), 0);
    let mut once = Pace::default();
    once.add(Fetch::new(at(7.0), at(7.0), true, 5), UNKNOWN, true);
    once.add(fetch(7.1, 6), UNKNOWN, true);
    assert_eq!((once.len(), once.interval(UNKNOWN)), (1, None), "delta plus full fetch counts once");
    assert_eq!(once.index(UNKNOWN), 5);
}

#[test]
fn one_process_has_a_change_with_its_next_fetch() {
    for (interval, first) in [(2.0, 0.3), (30.0, 4.0)] {
        let known = delay(&[(interval, first)], 5.0 * interval);
        assert!(known <= interval, "{known} s for one process fetching every {interval} s");
    }
    // One fetch is late.
    let fetches = [(0.0, 1), (2.0, 1), (4.0, 1), (6.0, 1), (8.9, 1), (10.9, 1), (12.9, 1), (14.9, 2)];
    assert_eq!(pace(&fetches, UNKNOWN).index(UNKNOWN), 2);
}

#[test]
fn processes_that_take_turns_are_counted() {
    for every in [2.0, 30.0] {
        let shares: &[&[f64]] = &[&[0.1, 0.4], &[0.1, 0.3, 0.8], &[0.1, 0.15, 0.4, 0.9]];
        for shares in shares {
            let processes: Vec<_> = shares.iter().map(|share| (every, share * every)).collect();
            let known = delay(&processes, 8.05 * every);
            // Delay from the change to the last process's fetch.
            let last = (0.05 + shares.iter().fold(0.0, |last, share| f64::max(last, share - 0.1))) * every;
            assert!(known + 0.02 >= last && known <= every, "{known} s for {processes:?}");
        }
    }
}

#[test]
fn a_process_that_fetches_seldom_is_not_forgotten() {
    let known = delay(&[(2.0, 0.0), (25.0, 0.7)], 76.0);
    assert!((24.7..33.0).contains(&known), "{known} s");
}

#[test]
fn a_crowd_has_a_change_after_the_usual_interval() {
    for (size, every) in [(20, 30.0), (300, 30.0), (20, 2.0)] {
        let processes: Vec<_> =
            (0..size).map(|process| (every, f64::from(process * process % 31) / 31.0 * every)).collect();
        let known = delay(&processes, 200.0);
        assert!((29.0..36.0).contains(&known), "{known} s for {size} processes fetching every {every} s");
    }
}

#[test]
fn instances_that_do_not_fetch_are_not_waited_for() {
    // One process fetches every 30 s, and ten instances share its address.
    let fetches: Vec<(f64, u64)> = (0..6_u32).map(|fetch| (30.0 * f64::from(fetch), fetch.into())).collect();
    let of = |instances| pace(&fetches, KnownBy::Address(instances));
    assert_eq!(of(10).index(KnownBy::Address(10)), 3);
    assert_eq!(of(10).interval(KnownBy::Address(10)), Some(Duration::from_secs(90)));
    assert_eq!(of(2).index(KnownBy::Address(2)), 4);
    assert_eq!(of(1).index(KnownBy::Address(1)), 5);
}

#[test]
fn only_the_only_instance_may_fetch_at_odd_times() {
    let pace = pace(&[(0.0, 1), (1.0, 1), (4.2, 1), (4.8, 1), (9.0, 1), (9.5, 2)], UNKNOWN);
    assert_eq!((pace.index(KnownBy::Address(1)), pace.index(KnownBy::Address(2))), (2, 1));
}

#[test]
fn a_client_pauses_from_the_end_of_a_held_answer() {
    let mut pace = Pace::default();
    let mut time = 0.0;
    for held in [0.9, 0.9, 0.2, 0.9, 0.5, 0.9] {
        pace.add(Fetch::new(at(time), at(time + held), true, 1), UNKNOWN, true);
        time += held + 1.0;
    }
    pace.add(Fetch::new(at(time), at(time + 0.1), true, 2), UNKNOWN, true);
    assert_eq!(pace.index(UNKNOWN), 2);
}

#[test]
fn who_fetches_steadily_is_known_by_the_second_or_third_time() {
    for (interval, count) in [(1.0, 3), (2.0, 3), (30.02, 2), (60.0, 3)] {
        let times = |count: u32| -> Vec<_> { (0..count).map(|it| (f64::from(it) * interval, 1)).collect() };
        assert!(!pace(&times(count - 1), UNKNOWN).is_steady(), "{interval} s");
        assert!(pace(&times(count), UNKNOWN).is_steady(), "{interval} s");
    }
    // Manual requests are irregular or far apart.
    for looks in [&[0.0, 5.0, 12.0][..], &[0.0, 75.0], &[0.0, 0.4, 0.8], &[0.0, 3.0, 9.5, 31.0, 42.0]] {
        let looks: Vec<_> = looks.iter().map(|time| (*time, 1)).collect();
        assert!(!pace(&looks, UNKNOWN).is_steady(), "{looks:?}");
    }
    let long_ago = pace(&[(0.0, 1), (2.0, 1), (4.0, 1), (80.0, 1)], UNKNOWN);
    assert!(!long_ago.is_steady());
    assert_eq!(long_ago.interval(KnownBy::Address(1)), Some(USUAL_INTERVAL));
}

#[test]
fn the_clock_may_turn_over() {
    let mut pace = Pace::default();
    for begun in [u32::MAX - 50, 49, 149] {
        pace.add(Fetch::new(Moment(begun), Moment(begun), false, 1), KnownBy::Cookie, true);
    }
    assert_eq!(pace.interval(KnownBy::Cookie), Some(Duration::from_secs(1)));
    assert_eq!(Moment(5).since(Moment(7)), Duration::ZERO);
}

proptest! {
    /// For instances that share an address and a poll interval, the estimated index never exceeds the index
    /// that any one of them has.
    #[test]
    fn no_process_is_forgotten(
        interval in 1.0..60.0_f64,
        offsets in prop::collection::vec(0.0..1.0_f64, 1..5),
        changes in prop::collection::vec(8.0..11.0_f64, 0..12),
    ) {
        let processes: Vec<_> = offsets.iter().map(|offset| (interval, offset * interval)).collect();
        let known_by = KnownBy::Address(offsets.len());
        let mut pace = Pace::default();
        let mut has = vec![0; offsets.len()];
        for (time, process) in fetches(&processes, 12.0 * interval) {
            has[process] = 1 + changes.iter().filter(|change| **change * interval < time).count() as u64;
            pace.add(fetch(time, has[process]), known_by, true);
            if time > 7.0 * interval {
                let least = has.iter().min().copied().unwrap_or_default();
                let known = pace.index(known_by);
                prop_assert!(known <= least, "{known} of {has:?} at {time}: {pace:?}");
            }
        }
    }

    #[test]
    fn memory_is_bounded(
        pauses in prop::collection::vec(0.0..0.6_f64, 1..400),
        has_room in any::<bool>(),
    ) {
        let most = if has_room { MOST_REMEMBERED } else { LEAST_REMEMBERED };
        let mut pace = Pace::default();
        let mut time = 0.0;
        for pause in pauses {
            time += pause;
            pace.add(fetch(time, 1), UNKNOWN, has_room);
            prop_assert!(pace.len() <= most);
        }
    }
}

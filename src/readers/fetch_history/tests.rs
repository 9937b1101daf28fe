use proptest::prelude::*;

use super::*;

const UNKNOWN: IdentifiedBy = IdentifiedBy::Address(0);

fn at(seconds: f64) -> Tick {
    Tick::after(Duration::from_secs_f64(seconds))
}

fn fetch(started: f64, index: u64) -> FetchRecord {
    FetchRecord::new(at(started), at(started + 0.01), false, index)
}

fn history(fetches: &[(f64, u64)], identified_by: IdentifiedBy) -> FetchHistory {
    let mut history = FetchHistory::default();
    fetches.iter().for_each(|(started, index)| history.add(fetch(*started, *index), identified_by, true));
    history
}

/// Simulates processes given as `(interval, first fetch)` in seconds. Returns sorted `(time, process)`.
fn fetches(every: &[(f64, f64)], until: f64) -> Vec<(f64, usize)> {
    let process_fetches = |(process, (interval, first)): (usize, &(f64, f64))| {
        let (interval, first) = (*interval, *first);
        let count = ((until - first) / interval) as u32;
        (0..=count).map(move |round| (first + f64::from(round) * interval, process))
    };
    let mut fetches: Vec<(f64, usize)> = every.iter().enumerate().flat_map(process_fetches).collect();
    fetches.sort_by(|one, other| one.0.total_cmp(&other.0));
    fetches
}

/// Seconds from a change until the history shows that every process has it. All start in the first interval.
fn delay(every: &[(f64, f64)], change: f64) -> f64 {
    let mut history = FetchHistory::default();
    for (time, _) in fetches(every, change + 100.0) {
        history.add(fetch(time, if time < change { 1 } else { 2 }), UNKNOWN, true);
        if history.index(UNKNOWN) == 2 {
            return time - change;
        }
    }
    f64::INFINITY
}

#[test]
fn reader_with_cookie_has_index_of_last_fetch() {
    let history = history(&[(0.0, 5), (30.0, 6), (60.0, 9), (90.0, 9), (90.1, 10)], IdentifiedBy::Cookie);
    assert_eq!((history.index(IdentifiedBy::Cookie), history.len()), (10, SINGLE_PROCESS_HISTORY_LEN));
    assert_eq!(history.interval(IdentifiedBy::Cookie), Some(Duration::from_secs(30)));
}

#[test]
fn single_fetch_has_no_interval() {
    assert_eq!(FetchHistory::default().index(UNKNOWN), 0);
    let mut once = FetchHistory::default();
    once.add(FetchRecord::new(at(7.0), at(7.0), true, 5), UNKNOWN, true);
    once.add(fetch(7.1, 6), UNKNOWN, true);
    assert_eq!((once.len(), once.interval(UNKNOWN)), (1, None), "delta plus full fetch counts once");
    assert_eq!(once.index(UNKNOWN), 5);
}

#[test]
fn change_reaches_single_process_on_next_fetch() {
    for (interval, first) in [(2.0, 0.3), (30.0, 4.0)] {
        let estimate = delay(&[(interval, first)], 5.0 * interval);
        assert!(estimate <= interval, "{estimate} s for one process fetching every {interval} s");
    }
    // One fetch is late.
    let fetches = [(0.0, 1), (2.0, 1), (4.0, 1), (6.0, 1), (8.9, 1), (10.9, 1), (12.9, 1), (14.9, 2)];
    assert_eq!(history(&fetches, UNKNOWN).index(UNKNOWN), 2);
}

#[test]
fn interleaved_processes_are_counted() {
    for every in [2.0, 30.0] {
        let shares: &[&[f64]] = &[&[0.1, 0.4], &[0.1, 0.3, 0.8], &[0.1, 0.15, 0.4, 0.9]];
        for shares in shares {
            let processes: Vec<_> = shares.iter().map(|share| (every, share * every)).collect();
            let estimate = delay(&processes, 8.05 * every);
            // Delay from the change to the last process's fetch.
            let last = (0.05 + shares.iter().fold(0.0, |last, share| f64::max(last, share - 0.1))) * every;
            assert!(estimate + 0.02 >= last && estimate <= every, "{estimate} s for {processes:?}");
        }
    }
}

#[test]
fn slow_polling_process_is_not_missed() {
    let estimate = delay(&[(2.0, 0.0), (25.0, 0.7)], 76.0);
    assert!((24.7..33.0).contains(&estimate), "{estimate} s");
}

#[test]
fn change_reaches_many_processes_within_default_interval() {
    for (size, every) in [(20, 30.0), (300, 30.0), (20, 2.0)] {
        let processes: Vec<_> =
            (0..size).map(|process| (every, f64::from(process * process % 31) / 31.0 * every)).collect();
        let estimate = delay(&processes, 200.0);
        assert!(
            (29.0..36.0).contains(&estimate),
            "{estimate} s for {size} processes fetching every {every} s"
        );
    }
}

#[test]
fn instances_that_do_not_fetch_are_not_waited_for() {
    // One process fetches every 30 s, and ten instances share its address.
    let fetches: Vec<(f64, u64)> = (0..6_u32).map(|fetch| (30.0 * f64::from(fetch), fetch.into())).collect();
    let with_instances = |instances| history(&fetches, IdentifiedBy::Address(instances));
    assert_eq!(with_instances(10).index(IdentifiedBy::Address(10)), 3);
    assert_eq!(with_instances(10).interval(IdentifiedBy::Address(10)), Some(Duration::from_secs(90)));
    assert_eq!(with_instances(2).index(IdentifiedBy::Address(2)), 4);
    assert_eq!(with_instances(1).index(IdentifiedBy::Address(1)), 5);
}

#[test]
fn irregular_fetches_are_trusted_only_for_a_sole_instance() {
    let history = history(&[(0.0, 1), (1.0, 1), (4.2, 1), (4.8, 1), (9.0, 1), (9.5, 2)], UNKNOWN);
    assert_eq!((history.index(IdentifiedBy::Address(1)), history.index(IdentifiedBy::Address(2))), (2, 1));
}

#[test]
fn interval_may_start_at_end_of_long_poll() {
    let mut history = FetchHistory::default();
    let mut time = 0.0;
    for held in [0.9, 0.9, 0.2, 0.9, 0.5, 0.9] {
        history.add(FetchRecord::new(at(time), at(time + held), true, 1), UNKNOWN, true);
        time += held + 1.0;
    }
    history.add(FetchRecord::new(at(time), at(time + 0.1), true, 2), UNKNOWN, true);
    assert_eq!(history.index(UNKNOWN), 2);
}

#[test]
fn periodic_polling_is_detected_within_three_fetches() {
    for (interval, count) in [(1.0, 3), (2.0, 3), (30.02, 2), (60.0, 3)] {
        let times = |count: u32| -> Vec<_> { (0..count).map(|it| (f64::from(it) * interval, 1)).collect() };
        assert!(!history(&times(count - 1), UNKNOWN).is_periodic(), "{interval} s");
        assert!(history(&times(count), UNKNOWN).is_periodic(), "{interval} s");
    }
    // Manual requests are irregular or far apart.
    for manual_reads in [&[0.0, 5.0, 12.0][..], &[0.0, 75.0], &[0.0, 0.4, 0.8], &[0.0, 3.0, 9.5, 31.0, 42.0]]
    {
        let manual_reads: Vec<_> = manual_reads.iter().map(|time| (*time, 1)).collect();
        assert!(!history(&manual_reads, UNKNOWN).is_periodic(), "{manual_reads:?}");
    }
    let long_ago = history(&[(0.0, 1), (2.0, 1), (4.0, 1), (80.0, 1)], UNKNOWN);
    assert!(!long_ago.is_periodic());
    assert_eq!(long_ago.interval(IdentifiedBy::Address(1)), Some(DEFAULT_FETCH_INTERVAL));
}

#[test]
fn age_is_exact_after_years_of_uptime() {
    let fetched = Tick::after(Duration::from_secs(1));
    for days in [240, 250, 500, 3650] {
        let age = Duration::from_secs(days * 86_400);
        let now = Tick::after(age + Duration::from_secs(1));
        assert_eq!(now.since(fetched), age);
        assert_eq!(fetched.since(fetched.before(age)), age);
    }
    assert_eq!(Tick(5).since(Tick(7)), Duration::ZERO);
}

proptest! {
    /// For instances that share an address and a poll interval, the estimated index never exceeds the index
    /// that any one of them has.
    #[test]
    fn index_never_exceeds_slowest_process(
        interval in 1.0..60.0_f64,
        offsets in prop::collection::vec(0.0..1.0_f64, 1..5),
        changes in prop::collection::vec(8.0..11.0_f64, 0..12),
    ) {
        let processes: Vec<_> = offsets.iter().map(|offset| (interval, offset * interval)).collect();
        let identified_by = IdentifiedBy::Address(offsets.len());
        let mut history = FetchHistory::default();
        let mut delivered = vec![0; offsets.len()];
        for (time, process) in fetches(&processes, 12.0 * interval) {
            delivered[process] = 1 + changes.iter().filter(|change| **change * interval < time).count() as u64;
            history.add(fetch(time, delivered[process]), identified_by, true);
            if time > 7.0 * interval {
                let min_delivered = delivered.iter().min().copied().unwrap_or_default();
                let estimate = history.index(identified_by);
                prop_assert!(estimate <= min_delivered, "{estimate} of {delivered:?} at {time}: {history:?}");
            }
        }
    }

    #[test]
    fn memory_is_bounded(
        gaps in prop::collection::vec(0.0..0.6_f64, 1..400),
        has_capacity in any::<bool>(),
    ) {
        let max_len = if has_capacity { MAX_HISTORY_LEN } else { MIN_HISTORY_LEN };
        let mut history = FetchHistory::default();
        let mut time = 0.0;
        for gap in gaps {
            time += gap;
            history.add(fetch(time, 1), UNKNOWN, has_capacity);
            prop_assert!(history.len() <= max_len);
        }
    }
}

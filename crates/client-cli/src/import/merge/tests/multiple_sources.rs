//! Tests with multiple sources that overlap, drop instances or stop responding.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rs_registry_core::registry::{InstanceKey, Status};

use super::model::{key, listed};
use crate::import::merge::{ImportReconciler, STALE_GRACE_PERIOD, TaskOutcome};
use crate::import::source::{SourceInstance, SourceListing};
use crate::import::writer::{ImportStep, ImportTask};

type Instance = (InstanceKey, Arc<SourceInstance>);

const SECOND: Duration = Duration::from_secs(1);

fn listing(listed: &[Instance]) -> SourceListing {
    SourceListing { listed: listed.to_vec(), ..SourceListing::default() }
}

fn deletions(ids: &[&str]) -> SourceListing {
    SourceListing { deleted: ids.iter().map(|id| key("APP", id)).collect(), ..SourceListing::default() }
}

fn up(id: &str) -> Instance {
    listed(id, Status::Up, 1, 0)
}

/// Completes all due tasks with the same status.
fn complete_tasks(reconciler: &mut ImportReconciler, status: u16, now: Instant) -> Vec<TaskOutcome> {
    let tasks = reconciler.tasks(now, 100);
    tasks.iter().map(|task| reconciler.record_result(task, &vec![status; task.steps.len()], now)).collect()
}

/// A reconciler for two sources whose instances have all been registered.
fn registered(one: &[Instance], other: &[Instance], now: Instant) -> ImportReconciler {
    let mut reconciler = ImportReconciler::new(2);
    reconciler.apply_full(0, listing(one), false, now);
    reconciler.apply_full(1, listing(other), false, now);
    complete_tasks(&mut reconciler, 200, now);
    assert_eq!(reconciler.pending_count(), 0);
    reconciler
}

fn cancelled(reconciler: &ImportReconciler, now: Instant) -> Vec<InstanceKey> {
    let tasks = reconciler.tasks(now, 100).into_iter().filter(|task| task.steps == [ImportStep::Cancel]);
    tasks.map(|task| task.key).collect()
}

#[test]
fn newest_entry_wins_with_last_renewal_as_tiebreaker() {
    let status_of = |one: &Instance, other: &Instance| {
        let mut reconciler = ImportReconciler::new(2);
        reconciler.apply_full(0, listing(std::slice::from_ref(one)), false, Instant::now());
        reconciler.apply_full(1, listing(std::slice::from_ref(other)), false, Instant::now());
        match &reconciler.tasks(Instant::now(), 100)[..] {
            [ImportTask { steps, .. }] => match &steps[..] {
                [ImportStep::Register(listed)] => listed.status(),
                steps => panic!("{steps:?}"),
            },
            tasks => panic!("{tasks:?}"),
        }
    };
    let (old, new) = (listed("i", Status::Down, 1, 9), listed("i", Status::Up, 2, 1));
    assert_eq!((status_of(&old, &new), status_of(&new, &old)), (Status::Up, Status::Up));
    let renewed = listed("i", Status::Starting, 2, 2);
    assert_eq!((status_of(&new, &renewed), status_of(&renewed, &new)), (Status::Starting, Status::Starting));
}

#[test]
fn old_override_is_removed_before_and_new_one_set_after_registration() {
    let now = Instant::now();
    let steps_from = |local: Option<Status>, status: Status, remote: Option<Status>| {
        let (key, listed) = listed("i", status, 1, 0);
        let mut listed = Arc::unwrap_or_clone(listed);
        listed.registration.overridden = remote;
        let task = ImportTask::register(key, &Arc::new(listed), local);
        let word = |step: &ImportStep| match step {
            ImportStep::Register(_) => "register".to_owned(),
            ImportStep::SetStatus(status) => format!("set {status}"),
            ImportStep::RemoveStatus(status) => format!("remove to {status}"),
            step => panic!("{step:?}"),
        };
        task.steps.iter().map(word).collect::<Vec<_>>()
    };
    let (out, down) = (Some(Status::OutOfService), Some(Status::Down));
    assert_eq!(steps_from(None, Status::Up, None), ["register"]);
    assert_eq!(steps_from(None, Status::OutOfService, out), ["register", "set OUT_OF_SERVICE"]);
    assert_eq!(steps_from(out, Status::OutOfService, out), ["register", "set OUT_OF_SERVICE"]);
    assert_eq!(steps_from(out, Status::Up, None), ["remove to UP", "register"]);
    assert_eq!(steps_from(out, Status::Down, down), ["remove to DOWN", "register", "set DOWN"]);
    assert_eq!(steps_from(None, Status::Down, out), ["register", "set OUT_OF_SERVICE", "register"]);
    let (key, listed) = up("i");
    let mut reconciler = ImportReconciler::new(1);
    reconciler.apply_full(0, listing(&[(key.clone(), listed)]), false, now);
    let tasks = reconciler.tasks(now, 100);
    assert_eq!(
        reconciler.record_result(&tasks[0], &[200], now),
        TaskOutcome::Registered { overridden: false }
    );
    assert!(reconciler.tasks(now, 100).is_empty());
}

#[test]
fn instance_is_deregistered_when_no_reachable_source_lists_it() {
    let now = Instant::now();
    let mut reconciler = registered(&[up("both"), up("one")], &[up("both")], now);
    reconciler.apply_delta(0, deletions(&["both", "one"]));
    assert_eq!(cancelled(&reconciler, now), [key("APP", "one")]);
    reconciler.apply_delta(1, deletions(&["both"]));
    assert_eq!(cancelled(&reconciler, now), [key("APP", "both"), key("APP", "one")]);
    assert_eq!(complete_tasks(&mut reconciler, 404, now), [TaskOutcome::Cancelled; 2]);
    assert_eq!((reconciler.instance_count(), reconciler.renewed_count()), (0, 0));

    let mut reconciler = registered(&[up("both")], &[up("both")], now);
    reconciler.mark_source_stale(1, now);
    reconciler.apply_delta(0, deletions(&["both"]));
    assert_eq!(cancelled(&reconciler, now), [key("APP", "both")]);
}

#[test]
fn instances_of_an_unreachable_source_are_renewed_for_the_grace_period() {
    let now = Instant::now();
    let mut reconciler = registered(&[up("both"), up("one")], &[up("both")], now);
    reconciler.mark_source_stale(0, now);
    assert_eq!(
        (reconciler.expire_stale(now + STALE_GRACE_PERIOD - SECOND), reconciler.renewed_count()),
        (0, 2)
    );
    assert_eq!(reconciler.tasks(now + STALE_GRACE_PERIOD - SECOND, 100).len(), 2, "renewals");
    // Repeated failures do not extend the grace period.
    reconciler.mark_source_stale(0, now + STALE_GRACE_PERIOD - SECOND);
    assert_eq!((reconciler.expire_stale(now + STALE_GRACE_PERIOD), reconciler.renewed_count()), (1, 1));
    assert_eq!(cancelled(&reconciler, now + STALE_GRACE_PERIOD), [], "the lease is left to expire");
    reconciler.apply_full(0, listing(&[up("one")]), false, now + STALE_GRACE_PERIOD);
    assert_eq!(
        complete_tasks(&mut reconciler, 200, now + STALE_GRACE_PERIOD).len(),
        2,
        "one re-registration and one renewal"
    );
}

#[test]
fn recovering_source_with_partial_registry_causes_no_deregistrations() {
    let now = Instant::now();
    let all: Vec<Instance> = (0..10).map(|number| up(&format!("i-{number}"))).collect();
    for (has_delta, listed) in [(true, 9), (false, 9), (true, 0), (false, 0)] {
        let mut reconciler = registered(&all, &[], now);
        reconciler.mark_source_stale(0, now);
        reconciler.apply_full(0, listing(&all[..listed]), !has_delta, now + SECOND);
        assert_eq!(cancelled(&reconciler, now + SECOND), []);
        reconciler.apply_full(0, listing(&all), !has_delta, now + SECOND * 2);
        assert_eq!(
            (reconciler.expire_stale(now + STALE_GRACE_PERIOD * 2), reconciler.pending_count()),
            (0, 0)
        );
    }
}

#[test]
fn missing_instances_are_deregistered_only_if_the_source_has_no_delta() {
    let now = Instant::now();
    let all: Vec<Instance> = (0..10).map(|number| up(&format!("i-{number}"))).collect();
    let lacking = |missing: usize, has_delta: bool| {
        let mut reconciler = registered(&all, &[], now);
        reconciler.apply_full(0, listing(&all[missing..]), !has_delta, now);
        (cancelled(&reconciler, now).len(), reconciler.expire_stale(now + STALE_GRACE_PERIOD))
    };
    assert_eq!(lacking(5, false), (5, 0));
    assert_eq!(lacking(5, true), (0, 5));
    assert_eq!(lacking(6, false), (0, 6), "a mass removal is treated as a restart");
}

#[test]
fn instance_owned_elsewhere_is_skipped_until_the_source_changes_it() {
    let now = Instant::now();
    let mut reconciler = ImportReconciler::new(1);
    reconciler.apply_full(0, listing(&[up("i")]), false, now);
    assert_eq!(complete_tasks(&mut reconciler, 409, now), [TaskOutcome::OwnedElsewhere]);
    let later = now + Duration::from_secs(100);
    reconciler.apply_delta(0, listing(&[up("i")]));
    assert_eq!(reconciler.tasks(later, 100), []);
    reconciler.apply_delta(0, listing(&[listed("i", Status::Down, 2, 0)]));
    assert_eq!(complete_tasks(&mut reconciler, 200, later), [TaskOutcome::Registered { overridden: false }]);
    let much_later = later + Duration::from_secs(100);
    assert_eq!(complete_tasks(&mut reconciler, 409, much_later), [TaskOutcome::OwnedElsewhere], "a renewal");
    reconciler.apply_delta(0, deletions(&["i"]));
    assert_eq!(
        (reconciler.tasks(much_later, 100), reconciler.instance_count()),
        (vec![], 0),
        "an instance owned elsewhere is not deregistered"
    );
}

#[test]
fn lost_instance_is_registered_again() {
    let now = Instant::now();
    let mut reconciler = registered(&[up("i")], &[], now);
    let later = now + Duration::from_secs(30);
    assert_eq!(complete_tasks(&mut reconciler, 404, later), [TaskOutcome::NotFound]);
    assert_eq!(complete_tasks(&mut reconciler, 200, later), [TaskOutcome::Registered { overridden: false }]);
    assert_eq!(reconciler.tasks(later, 100), []);
    assert_eq!(complete_tasks(&mut reconciler, 200, later + Duration::from_secs(30)), [TaskOutcome::Renewed]);
}

#[test]
fn preexisting_instance_is_only_renewed() {
    let now = Instant::now();
    let mut reconciler = ImportReconciler::new(1);
    reconciler.apply_full(0, listing(&[up("same"), up("other"), up("new")]), false, now);
    for instance in [up("same"), listed("other", Status::Down, 1, 0), up("ours")] {
        reconciler.record_existing(&instance.0, instance.1);
    }
    assert_eq!((reconciler.existing_count(), reconciler.instance_count()), (1, 3));
    let registered = TaskOutcome::Registered { overridden: false };
    assert_eq!(complete_tasks(&mut reconciler, 200, now), [registered, registered, TaskOutcome::Confirmed]);
    assert_eq!((reconciler.pending_count(), reconciler.renewed_count()), (0, 3));
}

#[test]
fn half_of_a_batch_is_reserved_for_due_renewals() {
    let now = Instant::now();
    let all: Vec<Instance> = (0..10).map(|number| up(&format!("i-{number}"))).collect();
    let mut reconciler = registered(&all, &[], now);
    let later = now + Duration::from_secs(30);
    let changed: Vec<Instance> = (20..30).map(|number| up(&format!("i-{number}"))).collect();
    reconciler.apply_delta(0, listing(&changed));
    let renewals = |max| {
        let tasks = reconciler.tasks(later, max);
        (tasks.len(), tasks.iter().filter(|task| matches!(task.steps[..], [ImportStep::Renew(_)])).count())
    };
    assert_eq!(renewals(8), (8, 4));
    assert_eq!(renewals(14), (14, 7));
    assert_eq!(renewals(100), (20, 10));
}

#[test]
fn count_mismatch_reveals_missed_changes() {
    let now = Instant::now();
    let counting = |listed: &[Instance], counts: &str| SourceListing {
        counts: Some(counts.parse().expect("counts")),
        ..listing(listed)
    };
    let mut reconciler = ImportReconciler::new(1);
    // The source counts one instance that cannot be read.
    reconciler.apply_full(0, counting(&[up("a")], "DOWN_1_UP_1_"), false, now);
    assert!(reconciler.apply_delta(0, counting(&[up("b")], "DOWN_1_UP_2_")));
    assert!(reconciler.apply_delta(0, listing(&[])), "a delta without counts is accepted");
    assert!(!reconciler.apply_delta(0, counting(&[], "DOWN_1_UP_3_")));
    assert!(!reconciler.apply_delta(0, counting(&[], "UP_3_")));
    reconciler.apply_full(0, counting(&[up("a"), up("b"), up("c")], "UP_3_"), false, now);
    assert!(reconciler.apply_delta(0, counting(&[], "UP_3_")));
    assert!(!reconciler.apply_delta(
        0,
        SourceListing { counts: Some("UP_3_".parse().expect("counts")), ..deletions(&["a"]) }
    ));
}

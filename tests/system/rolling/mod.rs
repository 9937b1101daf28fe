//! Replaces the three instances of an application one by one while a Spring Boot application with default settings
//! calls it, once for each [`Shutdown`] strategy.
//!
//! `tests/system/rolling/run.sh` runs this test. It writes `rolling.csv` and `rolling.svg` to `docs/images/`, or to `ROLLING_DIR`.

mod calls;
mod instance;
mod registry;
mod replacement;

use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, thread};

use calls::Recorder;
use rs_registry_docs::timeline::Timeline;
use rs_registry_docs::{plot, timeline};

use self::calls::call_until;
use self::replacement::{DeploymentEnv, Shutdown};
use crate::clients::{application, drivers};

#[test]
#[ignore = "needs a Eureka server and a client: tests/system/rolling/run.sh"]
fn no_call_fails_while_instances_are_drained_and_replaced() {
    let mut stages = thread::scope(|scope| {
        [Shutdown::Immediate, Shutdown::Sleep, Shutdown::Drain]
            .map(|shutdown| scope.spawn(move || DeploymentEnv::start(shutdown)))
            .map(|stage| stage.join().expect("the applications start"))
    });
    let timelines = replace_under_load(&mut stages);

    let csv = timeline::to_csv(&timelines);
    // Plotted as others will read it.
    let svg = plot::svg(&timeline::from_csv(&csv));
    let dir = std::env::var_os("ROLLING_DIR").unwrap_or_else(|| "docs/images".into());
    let dir = rs_registry_testkit::repository_root().join(dir);
    for (file, content) in [("rolling.csv", csv), ("rolling.svg", svg)] {
        let path = dir.join(file);
        fs::write(&path, content).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
    println!("rolling: {}", plot::summary(&timelines));
    let [_, _, ours] = timelines;
    assert!(ours.total(|second| second.calls) > 10_000, "too few calls: {ours:?}");
    assert_eq!(ours.total(|second| second.failed), 0, "calls failed after a drain");
}

/// Replaces the instances at all registries at the same time.
fn replace_under_load(stages: &mut [DeploymentEnv; 3]) -> [Timeline; 3] {
    let recorders = [(); 3].map(|()| Recorder::start());
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let replacements = stages.iter_mut().zip(&recorders).map(|(stage, recorder)| {
            let DeploymentEnv { shutdown, registry, instances, caller } = stage;
            scope.spawn(|| call_until(&is_over, caller, recorder));
            scope.spawn(|| replacement::replace_all(*shutdown, registry, instances, recorder))
        });
        let replacements: Vec<_> = replacements.collect();
        let ended: Vec<_> = replacements.into_iter().map(|replacement| replacement.join()).collect();
        is_over.store(true, Ordering::Relaxed);
        assert!(ended.iter().all(Result::is_ok), "a replacement failed");
    });
    let [immediate, sleep, drain] = recorders.map(Recorder::into_seconds);
    [
        ("Spring Cloud Eureka", immediate),
        ("Spring Cloud Eureka and a fixed sleep", sleep),
        ("rs-registry and a drain", drain),
    ]
    .map(|(registry, seconds)| Timeline { registry: registry.to_owned(), seconds })
}

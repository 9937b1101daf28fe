//! Checks the admission rules exhaustively with stateright: no schedule of lost disks, restarts and delayed
//! messages may lose a committed entry or elect two leaders in one term.
//!
//! `cluster` is an abstract Raft that calls the server's own decision functions, and `flaws` replaces them with
//! rules that are known to be unsafe. Run `tests/model/run.sh`, and add `--ignored` for the larger bounds.

mod cluster;
mod flaws;
mod node;

use std::num::NonZero;
use std::thread;

use cluster::{Budget, ClusterModel, REJOINS, SAFETY};
use flaws::Flaw;
use node::NodeConfig;
use stateright::{Checker, HasDiscoveries, Model};

const ONE_WIPE: Budget = Budget { wipes: 1, campaigns: 1, restarts: 0, writes: 0, delays: 0 };

/// A running cluster whose leader is node 1.
fn running(voters: u8, budget: Budget) -> ClusterModel {
    ClusterModel {
        founders: voters,
        final_voters: voters,
        is_bootstrapped: true,
        bootstrap_requires_all: false,
        budget,
        flaw: None,
        misconfigured: None,
    }
}

fn empty(founders: u8, budget: Budget) -> ClusterModel {
    ClusterModel { is_bootstrapped: false, ..running(founders, budget) }
}

fn resizing(founders: u8, final_voters: u8, budget: Budget) -> ClusterModel {
    ClusterModel { final_voters, ..running(founders, budget) }
}

fn check(model: ClusterModel) -> impl Checker<ClusterModel> {
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    let checker =
        model.checker().threads(threads).finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    println!("{} states: {model:?}", checker.unique_state_count());
    checker
}

fn assert_safe(model: ClusterModel) {
    let checker = check(model);
    let violation = checker.discovery(SAFETY).map(|path| path.into_actions());
    assert_eq!(violation, None, "{model:?}");
    assert!(checker.discovery(REJOINS).is_some(), "no wiped node rejoins in {model:?}");
}

/// Asserts that the flaw breaks the model, and that the real rules pass with the same bounds.
fn assert_safe_only_without(flaws: &[Flaw], model: ClusterModel) {
    for flaw in flaws {
        let violation = check(ClusterModel { flaw: Some(*flaw), ..model }).discovery(SAFETY);
        let violation = violation.unwrap_or_else(|| panic!("{flaw:?} was not detected"));
        println!("{flaw:?} is detected by {:?}", violation.into_actions());
    }
    assert_safe(model);
}

#[test]
fn three_voters() {
    let flaws = [Flaw::BootstrapsOnSilence];
    assert_safe_only_without(&flaws, running(3, Budget { wipes: 2, restarts: 1, writes: 1, ..ONE_WIPE }));
    assert_safe(running(3, Budget { campaigns: 2, writes: 1, delays: 1, ..ONE_WIPE }));
}

#[test]
fn five_voters() {
    let flaws = [Flaw::TrustsMajorityResponses, Flaw::SkipsTermCheck];
    assert_safe_only_without(&flaws, running(5, Budget { writes: 1, ..ONE_WIPE }));
}

#[test]
fn two_voters() {
    assert_safe_only_without(
        &[Flaw::IgnoresRequiredLog],
        running(2, Budget { wipes: 2, campaigns: 2, restarts: 1, writes: 1, delays: 1 }),
    );
}

#[test]
fn bootstrap() {
    assert_safe(empty(3, Budget { campaigns: 2, restarts: 1, ..ONE_WIPE }));
}

#[test]
fn founders_with_different_lists() {
    let typo = NodeConfig { founders: 3, known: 3, has_typo: true };
    let incomplete = NodeConfig { founders: 2, known: 2, has_typo: false };
    for misconfigured in [(1, typo), (2, typo), (1, incomplete)] {
        let model = empty(3, Budget { campaigns: 2, restarts: 1, ..ONE_WIPE });
        let model = ClusterModel { misconfigured: Some(misconfigured), ..model };
        assert_safe_only_without(&[Flaw::IgnoresFounderLists], model);
    }
}

#[test]
fn an_incomplete_list_is_unsafe_exactly_if_the_node_warns() {
    for (voters, wipes, founders, known, bootstrap_requires_all) in [
        (2, 1, 1, 1, false),
        (2, 1, 1, 2, false),
        (3, 1, 1, 1, false),
        (3, 1, 1, 2, false),
        (4, 1, 3, 3, false),
        (5, 2, 3, 3, false),
        (3, 1, 1, 1, true),
        (3, 1, 1, 2, true),
        (5, 2, 2, 2, true),
    ] {
        let config = NodeConfig { founders, known, has_typo: false };
        let model = ClusterModel {
            misconfigured: Some((wipes, config)),
            bootstrap_requires_all,
            ..running(voters, Budget { wipes, ..ONE_WIPE })
        };
        let is_unsafe = check(model).discovery(SAFETY).is_some();
        let warns = config.bootstrap_nodes(bootstrap_requires_all).can_split_cluster(voters.into());
        assert_eq!(warns, is_unsafe, "{model:?}");
    }
}

#[test]
fn requiring_all_nodes_survives_the_loss_of_a_majority_of_disks() {
    let two_wipes = Budget { wipes: 2, ..ONE_WIPE };
    for model in [
        running(3, Budget { restarts: 1, writes: 1, ..two_wipes }),
        empty(3, Budget { campaigns: 2, ..two_wipes }),
    ] {
        let model = ClusterModel { bootstrap_requires_all: true, ..model };
        assert_safe_only_without(&[Flaw::BootstrapsWithMajority], model);
    }
}

#[test]
fn membership_change() {
    let flaws = [Flaw::IgnoresAdditionalMembers, Flaw::AdmitsNonVoters];
    assert_safe_only_without(&flaws, resizing(1, 3, Budget { writes: 1, ..ONE_WIPE }));
    assert_safe(resizing(2, 3, Budget { writes: 1, ..ONE_WIPE }));
    assert_safe(resizing(3, 2, Budget { writes: 1, ..ONE_WIPE }));
}

#[test]
#[ignore = "takes minutes: tests/model/run.sh --ignored"]
fn larger_bounds() {
    assert_safe(running(3, Budget { wipes: 2, campaigns: 2, restarts: 1, writes: 1, delays: 0 }));
    assert_safe(running(3, Budget { wipes: 2, campaigns: 2, delays: 1, ..ONE_WIPE }));
    assert_safe(empty(3, Budget { campaigns: 2, restarts: 1, delays: 1, ..ONE_WIPE }));
    assert_safe(empty(5, ONE_WIPE));
    for (founders, final_voters) in [(1, 3), (2, 3), (3, 2)] {
        assert_safe(resizing(founders, final_voters, Budget { campaigns: 2, ..ONE_WIPE }));
        assert_safe(resizing(founders, final_voters, Budget { delays: 1, ..ONE_WIPE }));
    }
    assert_safe(resizing(3, 4, ONE_WIPE));
    assert_safe(running(5, Budget { wipes: 2, ..ONE_WIPE }));
    assert_safe(running(5, Budget { restarts: 1, writes: 1, ..ONE_WIPE }));
    assert_safe(running(5, Budget { delays: 1, ..ONE_WIPE }));
    assert_safe(running(5, Budget { campaigns: 2, ..ONE_WIPE }));
}

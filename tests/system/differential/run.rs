//! Runs the sequences, shrinks the first failing one, and prints a summary.

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::time::Instant;

use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use rs_registry_testkit::env_value;

use super::compare::{Mismatch, RunStats, ServerPair};
use super::differences::{DifferenceRule, RULES};
use super::sequence::{Sequence, sequences};

/// Seeds 1 to this number produce every known difference. As many other seeds can miss a rare one.
const DEFAULT_SEQUENCES: u64 = 600;

/// Seeds that every run replays.
const REGRESSION_SEEDS: [u64; 2] = [
    // Overrides an UNKNOWN instance with UNKNOWN.
    2_877_913_946,
    // Registers an OUT_OF_SERVICE instance again with a null status.
    1_616_197_202,
];

/// Maximum number of attempts to shrink a failing sequence.
const MAX_SHRINKS: usize = 2_000;

#[test]
#[ignore = "needs a Eureka server: tests/system/differential/run.sh"]
fn random_sequences_get_equivalent_responses() {
    let sequences = env_value::<u64>("EUREKA_TEST_SEQUENCES").unwrap_or(DEFAULT_SEQUENCES);
    let first_seed = env_value::<u64>("EUREKA_TEST_SEED").unwrap_or_else(rand::random);
    let mut servers = ServerPair::start();
    let mut stats = RunStats::default();
    let start = Instant::now();
    for seed in (0..sequences).map(|number| first_seed.wrapping_add(number)).chain(REGRESSION_SEEDS) {
        compare(&mut servers, seed, &mut stats);
    }
    let checks_coverage = sequences >= DEFAULT_SEQUENCES;
    for seed in 1..=DEFAULT_SEQUENCES {
        if !checks_coverage || unused(&stats).is_empty() {
            break;
        }
        compare(&mut servers, seed, &mut stats);
    }
    servers.assert_states_equal();
    // The test harness would capture `println!` output on success.
    let elapsed_secs = start.elapsed().as_secs();
    writeln!(io::stdout(), "differential: seed {first_seed}, {elapsed_secs} s, {}", summary(&stats))
        .expect("failed to write to stdout");
    if checks_coverage {
        let stale: Vec<&str> = unused(&stats);
        assert!(stale.is_empty(), "stale difference rules that never applied: {stale:#?}");
    }
}

/// Sends the sequence of `seed` to both servers, and panics on a difference that no rule explains.
fn compare(servers: &mut ServerPair, seed: u64, stats: &mut RunStats) {
    let mut tree = tree(seed);
    if let Err(failure) = servers.replay(&tree.current(), stats) {
        let failure = shrink(servers, &mut tree, failure);
        panic!("the servers differ: EUREKA_TEST_SEED={seed} EUREKA_TEST_SEQUENCES=1, {failure}");
    }
}

fn tree(seed: u64) -> impl ValueTree<Value = Sequence> {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);
    let mut runner = TestRunner::new_with_rng(Config::default(), rng);
    sequences().new_tree(&mut runner).unwrap_or_else(|reason| panic!("no sequence for seed {seed}: {reason}"))
}

/// Shrinks the sequence and returns the failure of the smallest one that still fails.
fn shrink(
    servers: &mut ServerPair,
    tree: &mut impl ValueTree<Value = Sequence>,
    mut failure: Mismatch,
) -> Mismatch {
    let mut discarded_stats = RunStats::default();
    let mut fails = true;
    for _ in 0..MAX_SHRINKS {
        if !(if fails { tree.simplify() } else { tree.complicate() }) {
            break;
        }
        match servers.replay(&tree.current(), &mut discarded_stats) {
            Ok(()) => fails = false,
            Err(smaller) => (failure, fails) = (smaller, true),
        }
    }
    failure
}

fn summary(stats: &RunStats) -> String {
    let RunStats { sequences, steps, equal, rule_hits: uses } = stats;
    let mut text = format!(
        "{sequences} sequences, {steps} steps compared, {equal} equal, {} with listed differences:",
        steps - equal
    );
    for (DifferenceRule { reason, .. }, uses) in RULES.iter().zip(uses) {
        write!(text, "\n{uses:>8} {reason}").expect("writing to a String cannot fail");
    }
    text
}

fn unused(stats: &RunStats) -> Vec<&'static str> {
    let unused = RULES.iter().zip(&stats.rule_hits).filter(|(_, uses)| **uses == 0);
    unused.map(|(rule, _)| rule.reason).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::differential::action::Action;

    const SEEDS: u64 = 300;

    fn requests(seed: u64) -> Vec<Vec<u8>> {
        let steps = tree(seed).current().steps();
        steps.iter().map(|step| step.request().bytes(([0, 0, 0, 0], 0).into())).collect()
    }

    #[test]
    fn sequence_generation_is_deterministic() {
        for seed in 0..SEEDS {
            assert_eq!(requests(seed), requests(seed), "{seed}");
        }
        assert_ne!(requests(1), requests(2));
    }

    #[test]
    fn excluded_requests_are_not_generated() {
        for step in (0..SEEDS).flat_map(|seed| tree(seed).current().steps()) {
            let request = step.request();
            let writes_by_path = matches!(request.method(), "PUT" | "DELETE");
            assert!(!writes_by_path || step.target.is_path_safe(), "{request:?}");
            let sets_status = matches!(step.action, Action::SetStatus { .. } | Action::RemoveStatus { .. });
            assert!(!sets_status || step.target.may_be_overridden(), "{request:?}");
            let text = String::from_utf8_lossy(&request.bytes(([0, 0, 0, 0], 0).into())).to_lowercase();
            let overridden = text.contains("overriddenstatus") && step.target.id() == "shared";
            assert!(!overridden || matches!(step.action, Action::Batch { .. }), "{request:?}");
        }
    }
}

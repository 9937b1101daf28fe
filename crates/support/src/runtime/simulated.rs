//! Marks the thread that runs a cluster simulation. To be deterministic, a simulation is single-threaded and
//! derives all randomness from a seed.

use std::cell::Cell;

thread_local! {
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Puts the current thread in simulation mode for the rest of its life: election timeouts derive from `seed`,
/// and blocking work runs inline.
pub fn simulate(seed: u64) {
    SEED.set(Some(seed));
}

/// Whether the current thread is running a simulation.
pub fn is_simulated() -> bool {
    SEED.get().is_some()
}

/// Returns the current seed and advances it with `successor`. Returns `None` outside a simulation.
pub fn next_seed(successor: impl FnOnce(u64) -> u64) -> Option<u64> {
    let seed = SEED.get()?;
    SEED.set(Some(successor(seed)));
    Some(seed)
}

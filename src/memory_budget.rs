//! Sizes the caches and queues that the registry's quota does not count.
//!
//! Each gets a share of `max_registry_bytes`, which by default follows the node's memory. A new cache or queue that can
//! hold more than a few MiB belongs here. The shares add up to about the quota, and are rarely full together.

const MIB: usize = 1 << 20;
/// A lower quota limits the registry, and says nothing about the machine.
const MIN_BASE_BYTES: usize = 32 * MIB;

/// Limits in bytes. The default is that of the largest node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryBudget {
    /// Large responses that their clients have not finished reading.
    pub responses: usize,
    /// The registry's usage up to which responses are also cached as text. Each format takes up to as much again.
    pub plain_cache: usize,
    pub change_feed: usize,
    /// Log records that wait for the disk.
    pub log_buffer: usize,
    pub xds_cache: usize,
    pub provisional_changes: usize,
    /// The encoded snapshots that watchers share.
    pub watch_chunks: usize,
    /// Events that wait for the disk. The history's thread holds up to as much again.
    pub history_queue: usize,
}

impl MemoryBudget {
    pub fn new(max_registry_bytes: u64) -> Self {
        let base = usize::try_from(max_registry_bytes).unwrap_or(usize::MAX).max(MIN_BASE_BYTES);
        Self {
            responses: base / 4,
            plain_cache: (base / 8).min(32 * MIB),
            change_feed: (base / 8).min(96 * MIB),
            log_buffer: (base / 8).min(32 * MIB),
            xds_cache: (base / 16).min(64 * MIB),
            provisional_changes: (base / 16).min(32 * MIB),
            watch_chunks: (base / 32).min(64 * MIB),
            history_queue: (base / 32).min(32 * MIB),
        }
    }
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self::new(u64::MAX)
    }
}

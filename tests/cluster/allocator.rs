//! Checks that the settings in `src/allocator_settings.c` are linked in. Without them the binary still works,
//! but uses more memory.

use std::fs;
use std::process::Command;

use rs_registry_testkit::{Cluster, SERVER};

/// Address space that glibc reserves for each additional arena. Only part of it is in use.
const ARENA_BYTES: u64 = 64 << 20;

/// Returns jemalloc's statistics dump, which is empty if the binary uses glibc's allocator.
fn jemalloc_stats() -> String {
    let mut version = Command::new(SERVER.as_str());
    version.arg("--version").env("_RJEM_MALLOC_CONF", "stats_print:true");
    String::from_utf8_lossy(&version.output().expect("run binary").stderr).into_owned()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "the settings apply only to the allocators used on Linux")]
fn all_threads_share_one_arena() {
    let stats = jemalloc_stats();
    if !stats.is_empty() {
        for setting in
            ["narenas: 1", "dirty_decay_ms: 50", "muzzy_decay_ms: 0", "tcache_max: 8192", "thp: \"never\""]
        {
            let line = format!("opt.{setting}");
            assert!(stats.lines().any(|found| found.trim_start().starts_with(&line)), "no {line} in {stats}");
        }
        return;
    }
    let arenas_with = |environment: &[(&str, &str)]| {
        let cluster = Cluster::start_prepared(1, |specs| {
            let variables = environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            specs[0].environment = variables.collect();
        });
        extra_arena_count(cluster.nodes[0].pid())
    };
    assert_eq!(arenas_with(&[]), 0);
    assert_ne!(arenas_with(&[("GLIBC_TUNABLES", "glibc.malloc.arena_max=8")]), 0, "tunable was ignored");
}

/// Counts the [`ARENA_BYTES`]-sized regions that start with a mapping in use.
fn extra_arena_count(pid: u32) -> usize {
    let maps = fs::read_to_string(format!("/proc/{pid}/maps")).expect("read memory maps");
    let mappings: Vec<(u64, u64)> = maps.lines().filter_map(parse_address_range).collect();
    let is_arena = |pair: &&[(u64, u64)]| {
        let (used, reserved) = (pair[0], pair[1]);
        used.1 == reserved.0 && used.0 % ARENA_BYTES == 0 && reserved.1 - used.0 == ARENA_BYTES
    };
    mappings.windows(2).filter(is_arena).count()
}

/// Parses the start and end address from a line of `/proc/<pid>/maps`.
fn parse_address_range(line: &str) -> Option<(u64, u64)> {
    let (start, end) = line.split_once(' ')?.0.split_once('-')?;
    Some((u64::from_str_radix(start, 16).ok()?, u64::from_str_radix(end, 16).ok()?))
}

//! Derives the default of `max_registry_bytes` from the memory that this process may use.

use rustix::process::{Resource, getrlimit};

use super::{Config, GIB, MIB};
use crate::memory_budget::MemoryBudget;

/// Room for the largest supported registry. More would only let a faulty client fill the disk.
const MAX_DEFAULT_BYTES: u64 = 4 * GIB;
/// For the process itself: its code and fixed buffers.
const PROCESS_BYTES: u64 = 64 * MIB;
/// Address space that a busy node reserves but hardly touches, mostly for the stacks of about 40 threads. A resource
/// limit counts it, and a cgroup does not.
const UNTOUCHED_BYTES: u64 = 128 * MIB;

impl Config {
    pub fn memory_budget(&self) -> MemoryBudget {
        MemoryBudget::new(self.max_registry_bytes)
    }
}

pub(super) fn default_max_registry_bytes() -> u64 {
    let mut limits = system_limits();
    for resource in [Resource::Data, Resource::As] {
        limits.extend(getrlimit(resource).current.map(|limit| after_reserve(limit, UNTOUCHED_BYTES)));
    }
    quota_for(limits.into_iter().min().unwrap_or(u64::MAX))
}

/// The other half is for removed instances, the [`MemoryBudget`], connections, and the second copy of the registry
/// while a snapshot is installed.
fn quota_for(memory_bytes: u64) -> u64 {
    (after_reserve(memory_bytes, PROCESS_BYTES) / 2 / MIB * MIB).clamp(MIB, MAX_DEFAULT_BYTES)
}

/// A reserve takes at most half, so that a very small node still has a usable quota.
fn after_reserve(bytes: u64, reserve_bytes: u64) -> u64 {
    bytes - reserve_bytes.min(bytes / 2)
}

#[cfg(target_os = "linux")]
use linux::system_limits;

#[cfg(not(target_os = "linux"))]
fn system_limits() -> Vec<u64> {
    Vec::new()
}

#[cfg(target_os = "linux")]
mod linux {
    use std::fs;
    use std::path::Path;

    use procfs::process::{MountInfo, Process};
    use procfs::{Current, Meminfo, ProcResult, ProcessCGroup};

    /// The physical memory and the cgroup limits, as far as they can be read.
    pub(super) fn system_limits() -> Vec<u64> {
        let mut limits = own_cgroup_limits().unwrap_or_default();
        limits.extend(Meminfo::current().map(|memory| memory.mem_total));
        limits
    }

    fn own_cgroup_limits() -> ProcResult<Vec<u64>> {
        let process = Process::myself()?;
        let mounts = process.mountinfo()?;
        let mut limits = Vec::new();
        for group in &process.cgroups()? {
            limits.extend(mounts.iter().flat_map(|mount| cgroup_limits(group, mount)));
        }
        Ok(limits)
    }

    /// The limits of a group and of its ancestors, such as a pod or a systemd slice, that `mount` shows.
    fn cgroup_limits(group: &ProcessCGroup, mount: &MountInfo) -> Vec<u64> {
        let read_limits = match mount.fs_type.as_str() {
            "cgroup2" if group.hierarchy == 0 => v2_limits,
            "cgroup" if group.controllers.iter().any(|name| name == "memory") => v1_limits,
            _ => return Vec::new(),
        };
        // A container mounts only its own part of the hierarchy.
        let Ok(relative) = Path::new(&group.pathname).strip_prefix(&mount.root) else { return Vec::new() };
        let directories = relative.ancestors().map(|directory| mount.mount_point.join(directory));
        directories.flat_map(|directory| read_limits(&directory)).flatten().collect()
    }

    /// Above `memory.high`, the kernel throttles the process until it is as good as frozen.
    fn v2_limits(directory: &Path) -> [Option<u64>; 2] {
        ["memory.max", "memory.high"].map(|name| read_number(&directory.join(name)))
    }

    /// The statistics include the limits of ancestors that are not mounted, such as an ECS task.
    fn v1_limits(directory: &Path) -> [Option<u64>; 2] {
        let statistics = fs::read_to_string(directory.join("memory.stat")).unwrap_or_default();
        let inherited =
            statistics.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit ")?.parse().ok());
        [read_number(&directory.join("memory.limit_in_bytes")), inherited]
    }

    fn read_number(file: &Path) -> Option<u64> {
        fs::read_to_string(file).ok()?.trim().parse().ok()
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        fn limits(fs_type: &str, root: &str, pathname: &str, files: &[(&str, &str)]) -> Vec<u64> {
            let dir = tempfile::tempdir().unwrap();
            for (name, text) in files {
                let file = dir.path().join(name);
                fs::create_dir_all(file.parent().unwrap()).unwrap();
                fs::write(file, text).unwrap();
            }
            let line = format!("30 25 0:26 {root} {} rw - {fs_type} cgroup rw", dir.path().display());
            let is_v1 = fs_type == "cgroup";
            let controllers = if is_v1 { vec!["memory".to_owned()] } else { Vec::new() };
            let group = ProcessCGroup { hierarchy: is_v1.into(), controllers, pathname: pathname.to_owned() };
            cgroup_limits(&group, &MountInfo::from_line(&line).unwrap())
        }

        #[test]
        fn reads_the_limit_of_a_container() {
            assert_eq!(limits("cgroup2", "/", "/", &[("memory.max", "640\n")]), [640]);
            assert_eq!(
                limits("cgroup", "/docker/1", "/docker/1", &[("memory.limit_in_bytes", "640\n")]),
                [640]
            );
        }

        #[test]
        fn reads_a_throttling_limit_and_that_of_a_hidden_parent() {
            assert_eq!(
                limits("cgroup2", "/", "/", &[("memory.max", "max\n"), ("memory.high", "512\n")]),
                [512]
            );
            let statistics = "rss 9\nhierarchical_memory_limit 512\nhierarchical_memsw_limit 1024\n";
            assert_eq!(limits("cgroup", "/ecs/task/1", "/ecs/task/1", &[("memory.stat", statistics)]), [512]);
        }

        #[test]
        fn reads_the_limit_of_a_parent_but_not_of_a_sibling() {
            let files = [
                ("slice/memory.max", "640\n"),
                ("slice/own/memory.max", "max\n"),
                ("slice/other/memory.max", "1\n"),
            ];
            assert_eq!(limits("cgroup2", "/", "/slice/own", &files), [640]);
            assert!(limits("cgroup2", "/other", "/own", &[("memory.max", "1\n")]).is_empty());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_is_half_of_the_unreserved_memory_up_to_a_limit() {
        let memory = [64 * MIB, 128 * MIB, 640 * MIB, 640 * MIB + 4096, 64 * GIB];
        assert_eq!(memory.map(quota_for), [16 * MIB, 32 * MIB, 288 * MIB, 288 * MIB, 4 * GIB]);
    }
}

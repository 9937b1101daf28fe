//! A test cluster of real server processes.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use crate::http::Credentials;
use crate::node::{ClusterView, Node, NodeBinary, NodeSpec, Timers, worker_threads};
use crate::ports::{free_addr, free_addr_at};
use crate::process::{raise_file_limit, until};
use crate::safety;
use crate::test_dir::TestDir;

pub struct Cluster {
    pub nodes: Vec<Node>,
    // Declared after `nodes`, so it is deleted only after they have been killed.
    dir: TestDir,
}

impl Cluster {
    /// Starts a cluster of `size` nodes and waits until all are ready.
    pub fn start(size: u64) -> Self {
        Self::start_with(size, &[])
    }

    /// Like [`Cluster::start`], passing extra flags to every node.
    pub fn start_with(size: u64, extra_flags: &[&str]) -> Self {
        let flags: Vec<String> = extra_flags.iter().map(|flag| (*flag).to_owned()).collect();
        Self::start_prepared(size, |specs| specs.iter_mut().for_each(|spec| spec.extra_flags = flags.clone()))
    }

    /// Like [`Cluster::start`], with each node on its own loopback address, because clients keep their cookies per
    /// host. Only Linux has these addresses by default.
    pub fn start_on_separate_hosts(size: u64) -> Self {
        Self::start_prepared(size, |specs| {
            for (number, spec) in (1..).zip(specs) {
                spec.http = free_addr_at(Ipv4Addr::new(127, 0, 1, number));
            }
        })
    }

    /// Like [`Cluster::start_with`], for a test that is about the server's default timeouts.
    pub fn start_with_production_timers(size: u64, extra_flags: &[&str]) -> Self {
        Self::start_prepared(size, |specs| {
            for spec in specs {
                spec.timers = Timers::Production;
                spec.extra_flags = extra_flags.iter().map(|flag| (*flag).to_owned()).collect();
            }
        })
    }

    /// Like [`Cluster::start`], letting `prepare` modify the node specs first.
    pub fn start_prepared(size: u64, prepare: impl FnOnce(&mut [NodeSpec])) -> Self {
        Self::start_in(TestDir::temporary(), size, prepare)
    }

    /// Like [`Cluster::start_prepared`], with logs and data in `dir`.
    pub fn start_in(dir: TestDir, size: u64, prepare: impl FnOnce(&mut [NodeSpec])) -> Self {
        let mut cluster = Self::configure_in(dir, size, prepare);
        cluster.start_nodes();
        cluster
    }

    /// Configures a cluster with logs and data in `dir`, without starting its nodes.
    pub fn configure_in(dir: TestDir, size: u64, prepare: impl FnOnce(&mut [NodeSpec])) -> Self {
        raise_file_limit();
        let mut specs = specs(dir.path(), size);
        prepare(&mut specs);
        Self { nodes: specs.into_iter().map(Node::new).collect(), dir }
    }

    /// Starts all nodes and waits until they are ready. No node may be running already.
    pub fn start_nodes(&mut self) {
        self.nodes.iter_mut().for_each(Node::start);
        self.nodes.iter_mut().for_each(Node::wait_ready);
    }

    /// Kills the nodes with these indexes, without a liveness check between two kills.
    pub fn kill_together(&mut self, indexes: &[usize]) {
        for index in indexes {
            self.nodes[*index].liveness().assert();
        }
        for index in indexes {
            self.nodes[*index].kill_unchecked();
        }
    }

    /// Returns the HTTP addresses of all nodes, running or not, in ID order.
    pub fn addrs(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.spec.http).collect()
    }

    /// Returns a path for a scratch file or directory that is deleted with the cluster.
    pub fn scratch(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Waits until all running nodes agree on a leader, and returns its index in `nodes`.
    pub fn leader(&mut self) -> usize {
        until("all running nodes agree on a leader", || {
            let views = self.running_views()?;
            let leader = views.iter().find(|(_, view)| view.is_leader());
            let (index, leader) = leader.ok_or_else(|| format!("no leader in {views:?}"))?;
            match views.iter().find(|(_, view)| view.leader_id != Some(leader.node_id)) {
                Some((_, view)) => Err(format!("{view:?} does not follow {}", leader.node_id)),
                None => Ok(*index),
            }
        })
    }

    /// Returns the index in `nodes` of a running follower.
    pub fn follower(&mut self) -> usize {
        let leader = self.leader();
        let index = (0..self.nodes.len()).find(|index| *index != leader && self.nodes[*index].is_running());
        index.unwrap_or_else(|| panic!("no follower is running"))
    }

    /// Waits until all running nodes have applied the entire log, and returns their views. No writes may be
    /// in flight.
    pub fn wait_converged(&mut self) -> Vec<ClusterView> {
        until("all running nodes have applied the same log", || {
            let views: Vec<ClusterView> = self.running_views()?.into_iter().map(|(_, view)| view).collect();
            let last = views.iter().map(|view| view.last_log_index).max().flatten();
            if views.iter().all(|view| view.applied_index == last) {
                Ok(views)
            } else {
                Err(format!("{views:?}"))
            }
        })
    }

    /// Calls [`Cluster::wait_converged`], then asserts that all nodes have the same state hash.
    pub fn assert_states_equal(&mut self) {
        let views = self.wait_converged();
        for view in &views {
            assert_eq!(view.state_hash, views[0].state_hash, "states differ: {views:?}");
        }
    }

    fn running_views(&mut self) -> Result<Vec<(usize, ClusterView)>, String> {
        let mut views = Vec::new();
        for (index, node) in self.nodes.iter_mut().enumerate() {
            if node.is_running() {
                views.push((index, node.view()?));
            }
        }
        Ok(views)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let servers: Vec<_> = self.nodes.iter().map(Node::server_under_test).collect();
        safety::check_servers(&servers);
    }
}

/// Builds specs for nodes `1..=size`, each with its own data directory under `dir`.
fn specs(dir: &Path, size: u64) -> Vec<NodeSpec> {
    let addrs: Vec<(u64, SocketAddr, SocketAddr)> =
        (1..=size).map(|id| (id, free_addr(), free_addr())).collect();
    let initial_cluster: Vec<String> = addrs.iter().map(|(id, _, peer)| format!("{id}={peer}")).collect();
    let initial_cluster = initial_cluster.join(",");
    let spec = |(id, http, peer): (u64, SocketAddr, SocketAddr)| {
        let data_dir = dir.join(format!("node-{id}"));
        fs::create_dir(&data_dir).unwrap_or_else(|error| panic!("{}: {error}", data_dir.display()));
        NodeSpec {
            id,
            http,
            peer,
            data_dir,
            log_file: dir.join(format!("node-{id}.log")),
            initial_cluster: initial_cluster.clone(),
            extra_flags: Vec::new(),
            environment: Vec::new(),
            timers: Timers::default(),
            threads: Some(worker_threads()),
            checks_liveness: true,
            wrapper: Vec::new(),
            binary: NodeBinary::Current,
            credentials: Credentials::default(),
        }
    };
    addrs.into_iter().map(spec).collect()
}

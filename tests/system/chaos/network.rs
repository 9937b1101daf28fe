//! A network whose links can be cut without either end seeing an error. Each node runs in its own network
//! namespace, and a bridge connects the nodes and the clients.
//!
//! To cut one direction, the sender's neighbor entry for the receiver is pointed at an unused MAC address,
//! which blackholes the packets. Connections stay open, as they do when a switch fails.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process;
use std::sync::atomic::{AtomicU8, Ordering};

use rs_registry_testkit::NodeSpec;
use rs_registry_testkit::nextest_slot;

use super::run;
use super::topology::node_count;

const BLACKHOLE_MAC: &str = "02:00:00:00:00:ff";
const HTTP_PORT: u16 = 8761;
const PEER_PORT: u16 = 9761;
/// Last octet of the clients' address. Nodes are numbered from 1.
const CLIENT_HOST: u8 = 254;
const INTERFACE: &str = "eth0";

/// Gives each network of this process its own number, because tests run concurrently.
static NEXT_NETWORK_NUMBER: AtomicU8 = AtomicU8::new(0);

/// A bridge with one namespace per node. Dropping it deletes the namespaces and disconnects their processes.
pub struct NamespaceNetwork {
    number: u8,
}

impl NamespaceNetwork {
    pub fn build() -> Self {
        Self::try_build().expect("partitions need iproute2 and permission to create network namespaces")
    }

    fn try_build() -> Result<Self, String> {
        // Under nextest, each test is a process. None has more than one network at a time.
        let number = nextest_slot().unwrap_or_else(|| NEXT_NETWORK_NUMBER.fetch_add(1, Ordering::Relaxed));
        let network = Self { number };
        let bridge = &network.bridge();
        ip(&["link", "add", bridge, "type", "bridge"])?;
        ip(&["addr", "add", &format!("{}/24", network.addr(CLIENT_HOST)), "dev", bridge])?;
        ip(&["link", "set", bridge, "up"])?;
        for index in 0..node_count() as usize {
            let (namespace, outer) = (network.namespace(index), network.link(index));
            ip(&["netns", "add", &namespace])?;
            let inner = ["peer", "name", INTERFACE, "netns", &namespace];
            ip(&[["link", "add", &outer, "type", "veth"].as_slice(), &inner].concat())?;
            ip(&["link", "set", &outer, "master", bridge, "up"])?;
            network.ip_in_namespace(
                index,
                &["addr", "add", &format!("{}/24", network.node_ip(index)), "dev", INTERFACE],
            )?;
            network.ip_in_namespace(index, &["link", "set", INTERFACE, "up"])?;
            network.ip_in_namespace(index, &["link", "set", "lo", "up"])?;
        }
        Ok(network)
    }

    /// Assigns nodes to their namespaces. Call this before starting them.
    pub fn assign_namespaces(&self, specs: &mut [NodeSpec]) {
        let peers: Vec<String> = (0..specs.len())
            .map(|index| format!("{}={}", specs[index].id, SocketAddr::new(self.node_ip(index), PEER_PORT)))
            .collect();
        for (index, spec) in specs.iter_mut().enumerate() {
            spec.http = SocketAddr::new(self.node_ip(index), HTTP_PORT);
            spec.peer = SocketAddr::new(self.node_ip(index), PEER_PORT);
            spec.initial_cluster = peers.join(",");
            // Nodes require authentication by default on non-loopback addresses.
            spec.extra_flags.push("--insecure".to_owned());
            spec.wrapper = ["ip", "netns", "exec", &self.namespace(index)].map(str::to_owned).to_vec();
        }
    }

    /// The address at which the nodes reach the test process.
    pub fn client_ip(&self) -> IpAddr {
        self.addr(CLIENT_HOST)
    }

    /// Drops everything that `from` sends to `to`.
    pub fn cut(&self, from: usize, to: usize) {
        let to = self.node_ip(to).to_string();
        let neighbor =
            ["neigh", "replace", &to, "lladdr", BLACKHOLE_MAC, "dev", INTERFACE, "nud", "permanent"];
        self.ip_in_namespace(from, &neighbor).expect("cut the link");
    }

    /// Undoes [`NamespaceNetwork::cut`].
    pub fn heal(&self, from: usize, to: usize) {
        let to = self.node_ip(to).to_string();
        self.ip_in_namespace(from, &["neigh", "del", &to, "dev", INTERFACE]).expect("heal the link");
    }

    fn ip_in_namespace(&self, index: usize, args: &[&str]) -> Result<(), String> {
        ip(&[&["-n", &self.namespace(index)], args].concat())
    }

    // Linux limits interface names to 15 characters.
    fn bridge(&self) -> String {
        format!("c{}-{}", process::id(), self.number)
    }

    /// The name of the host end of a node's veth pair.
    fn link(&self, index: usize) -> String {
        format!("{}-{index}", self.bridge())
    }

    fn namespace(&self, index: usize) -> String {
        format!("chaos-{}", self.link(index))
    }

    fn node_ip(&self, index: usize) -> IpAddr {
        self.addr(u8::try_from(index + 1).expect("the node index fits in one octet"))
    }

    /// An address in this network's subnet of 198.18.0.0/15, the range reserved for benchmarking.
    fn addr(&self, host: u8) -> IpAddr {
        IpAddr::V4(Ipv4Addr::new(198, 18, self.number, host))
    }
}

impl Drop for NamespaceNetwork {
    fn drop(&mut self) {
        // Ignore errors: some resources do not exist if setup failed partway.
        for index in 0..node_count() as usize {
            // Delete the link explicitly, because namespace deletion removes it only asynchronously.
            let _ = ip(&["link", "del", &self.link(index)]);
            let _ = ip(&["netns", "del", &self.namespace(index)]);
        }
        let _ = ip(&["link", "del", &self.bridge()]);
    }
}

fn ip(args: &[&str]) -> Result<(), String> {
    run(&[&["ip"], args].concat()).map(drop)
}

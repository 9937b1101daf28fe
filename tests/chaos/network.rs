//! A network whose links can be cut without an error at either end. Each node runs in a network namespace; a bridge
//! connects them and the clients.
//!
//! To cut a direction, the sender gets an unused hardware address for the receiver: its packets are sent and reach
//! nobody. Connections stay open, as when a switch fails.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process;
use std::sync::atomic::{AtomicU8, Ordering};

use super::command::run;
use super::harness::NodeSpec;
use super::trial::NODES;

const NOBODY: &str = "02:00:00:00:00:ff";
const HTTP_PORT: u16 = 8761;
const PEER_PORT: u16 = 9761;
/// The last part of the clients' address; the nodes have the first ones.
const CLIENTS: u8 = 254;
const INTERFACE: &str = "eth0";

/// The number of the next network, as tests run at the same time.
static NEXT: AtomicU8 = AtomicU8::new(0);

/// The network. Dropping it removes the namespaces and cuts off their processes.
pub struct Network {
    number: u8,
}

impl Network {
    pub fn build() -> Self {
        Self::try_build().expect("partitions need iproute2 and permission to create network namespaces")
    }

    fn try_build() -> Result<Self, String> {
        let network = Self { number: NEXT.fetch_add(1, Ordering::Relaxed) };
        let bridge = &network.bridge();
        ip(&["link", "add", bridge, "type", "bridge"])?;
        ip(&["addr", "add", &format!("{}/24", network.addr(CLIENTS)), "dev", bridge])?;
        ip(&["link", "set", bridge, "up"])?;
        for place in 0..NODES as usize {
            let (namespace, outer) = (network.namespace(place), network.link(place));
            ip(&["netns", "add", &namespace])?;
            let inner = ["peer", "name", INTERFACE, "netns", &namespace];
            ip(&[["link", "add", &outer, "type", "veth"].as_slice(), &inner].concat())?;
            ip(&["link", "set", &outer, "master", bridge, "up"])?;
            network
                .inside(place, &["addr", "add", &format!("{}/24", network.node(place)), "dev", INTERFACE])?;
            network.inside(place, &["link", "set", INTERFACE, "up"])?;
            network.inside(place, &["link", "set", "lo", "up"])?;
        }
        Ok(network)
    }

    /// Puts nodes that are not started yet into their namespaces.
    pub fn place(&self, specs: &mut [NodeSpec]) {
        let peers: Vec<String> = (0..specs.len())
            .map(|place| format!("{}={}", specs[place].id, SocketAddr::new(self.node(place), PEER_PORT)))
            .collect();
        for (place, spec) in specs.iter_mut().enumerate() {
            spec.http = SocketAddr::new(self.node(place), HTTP_PORT);
            spec.peer = SocketAddr::new(self.node(place), PEER_PORT);
            spec.initial_cluster = peers.join(",");
            // The addresses are not on loopback, for which a node would require authentication.
            spec.extra_flags.push("--insecure".to_owned());
            spec.wrapper = ["ip", "netns", "exec", &self.namespace(place)].map(str::to_owned).to_vec();
        }
    }

    /// Drops everything that `from` sends to `to`.
    pub fn cut(&self, from: usize, to: usize) {
        let to = self.node(to).to_string();
        let neighbour = ["neigh", "replace", &to, "lladdr", NOBODY, "dev", INTERFACE, "nud", "permanent"];
        self.inside(from, &neighbour).expect("a cut");
    }

    /// Undoes [`Network::cut`].
    pub fn heal(&self, from: usize, to: usize) {
        let to = self.node(to).to_string();
        self.inside(from, &["neigh", "del", &to, "dev", INTERFACE]).expect("an end of the cut");
    }

    fn inside(&self, place: usize, words: &[&str]) -> Result<(), String> {
        ip(&[&["-n", &self.namespace(place)], words].concat())
    }

    // Linux allows 15 characters in the names of links.
    fn bridge(&self) -> String {
        format!("c{}-{}", process::id(), self.number)
    }

    /// The name of the outer end of a node's link.
    fn link(&self, place: usize) -> String {
        format!("{}-{place}", self.bridge())
    }

    fn namespace(&self, place: usize) -> String {
        format!("chaos-{}", self.link(place))
    }

    fn node(&self, place: usize) -> IpAddr {
        self.addr(u8::try_from(place + 1).expect("few nodes"))
    }

    /// An address of the network's own subnet, within 198.18.0.0/15, which is reserved for network benchmarks.
    fn addr(&self, host: u8) -> IpAddr {
        IpAddr::V4(Ipv4Addr::new(198, 18, self.number, host))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Some parts are missing if the network could not be built completely.
        for place in 0..NODES as usize {
            // Deleting a namespace removes its links only some time later.
            let _ = ip(&["link", "del", &self.link(place)]);
            let _ = ip(&["netns", "del", &self.namespace(place)]);
        }
        let _ = ip(&["link", "del", &self.bridge()]);
    }
}

fn ip(words: &[&str]) -> Result<(), String> {
    run(&[&["ip"], words].concat()).map(drop)
}

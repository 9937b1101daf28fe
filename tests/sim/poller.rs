//! A caller in a [`ScriptedCluster`](super::scripted_cluster::ScriptedCluster) that fetches the registry at a fixed
//! interval. It sticks to one node, and has no timeout: it fails over only if that node refuses or closes its connection.

use rs_registry_testkit::Request;
use tokio::sync::oneshot::Receiver;
use tokio::sync::oneshot::error::TryRecvError;

use super::host::{SimHost, SimResponse};
use super::network::NodeId;
use super::scripted_requests::submit;

/// How a client library fetches the registry.
#[derive(Clone, Copy)]
pub struct ClientProfile {
    pub user_agent: &'static str,
    pub path: &'static str,
    pub sends_cookies: bool,
}

pub struct Poller {
    profile: ClientProfile,
    /// The first is the one that it uses.
    nodes: Vec<NodeId>,
    interval_ms: u64,
    due_ms: u64,
    cookie: Option<String>,
    pending: Option<Receiver<SimResponse>>,
    pub fetch_count: usize,
    /// Whether the last response had an `OUT_OF_SERVICE` instance.
    pub saw_out_of_service: bool,
}

impl Poller {
    /// Polls the delta without cookies.
    pub fn new(nodes: &[NodeId], interval_ms: u64) -> Self {
        let profile =
            ClientProfile { user_agent: "a caller", path: "/eureka/apps/delta", sends_cookies: false };
        Self::with_profile(profile, nodes, interval_ms)
    }

    pub fn with_profile(profile: ClientProfile, nodes: &[NodeId], interval_ms: u64) -> Self {
        Self {
            profile,
            nodes: nodes.to_vec(),
            interval_ms,
            due_ms: 0,
            cookie: None,
            pending: None,
            fetch_count: 0,
            saw_out_of_service: false,
        }
    }

    pub fn freeze(&mut self) {
        self.due_ms = u64::MAX;
    }

    pub fn step(&mut self, now_ms: u64, hosts: &[SimHost]) {
        let Some(pending) = &mut self.pending else {
            if now_ms >= self.due_ms {
                self.due_ms = now_ms + self.interval_ms;
                self.fetch(hosts);
            }
            return;
        };
        match pending.try_recv() {
            Ok(response) => self.receive(&response),
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Closed) => {
                self.nodes.rotate_left(1);
                self.fetch(hosts);
            }
        }
    }

    fn fetch(&mut self, hosts: &[SimHost]) {
        // Clients fetch the whole registry before their first delta.
        let path = if self.fetch_count == 0 {
            self.profile.path.trim_end_matches("/delta")
        } else {
            self.profile.path
        };
        let mut request = Request::get(path).accept_json().header("User-Agent", self.profile.user_agent);
        if let Some(cookie) = &self.cookie {
            request = request.header("Cookie", cookie);
        }
        let host = hosts.iter().find(|host| host.id == self.nodes[0]).expect("a node of the cluster");
        self.pending = Some(submit(host, &request));
    }

    fn receive(&mut self, response: &SimResponse) {
        self.pending = None;
        self.fetch_count += 1;
        self.saw_out_of_service = response.text().contains("OUT_OF_SERVICE");
        if self.profile.sends_cookies
            && let Some(cookie) = response.cookie()
        {
            self.cookie = Some(cookie.to_owned());
        }
    }
}

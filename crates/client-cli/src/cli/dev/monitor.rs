//! Polls the nodes and reports cluster readiness, leader changes and restarts.
//! Once all nodes are ready, prints a banner with a node table and example commands.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use hyper::Method;
use rs_registry_api::cluster::ClusterStatus;
use rs_registry_support::http_client::{ClientRequest, HttpClient, HttpClientError, ServerUrl};
use rs_registry_support::runtime;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::Instant;

use super::NodePlan;
use super::child::Console;
use super::demo::SCRIPT_SUMMARY;

/// Tracks the nodes and what was last reported about them.
pub(crate) struct ClusterMonitor {
    plans: Vec<NodePlan>,
    pids: Vec<watch::Receiver<Option<u32>>>,
    console: Console,
    client: StatusClient,
    /// The sample fleet's part of the banner.
    demo_commands: Option<String>,
    /// The last reported leader; `None` until the table is shown.
    announced: Option<ObservedLeader>,
    /// The PID last reported as ready for each node.
    ready_pids: Vec<Option<u32>>,
    /// When to next report the nodes that are still not ready.
    remind_at: Instant,
}

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const WAITING_LOG_INTERVAL: Duration = Duration::from_secs(15);

impl ClusterMonitor {
    /// `pids` must be in the same order as `plans`.
    pub(crate) fn new(
        plans: Vec<NodePlan>,
        pids: Vec<watch::Receiver<Option<u32>>>,
        client: StatusClient,
        console: Console,
        demo_commands: Option<String>,
    ) -> Self {
        let ready_pids = vec![None; plans.len()];
        let remind_at = Instant::now() + WAITING_LOG_INTERVAL;
        Self { plans, pids, console, client, demo_commands, announced: None, ready_pids, remind_at }
    }

    /// Runs until the task is aborted.
    pub(crate) async fn run(mut self) {
        let mut ticker = runtime::interval(POLL_INTERVAL);
        loop {
            ticker.tick().await;
            let pids: Vec<Option<u32>> = self.pids.iter().map(|pid| *pid.borrow()).collect();
            let observations = join_all(self.plans.iter().map(|plan| self.client.observe(plan))).await;
            match self.announced {
                None => self.report_startup(&pids, &observations),
                Some(previous) => self.report_changes(previous, &pids, &observations),
            }
        }
    }

    fn report_startup(&mut self, pids: &[Option<u32>], observations: &[NodeObservation]) {
        let leader = leader(observations);
        if let (Some(leader), true) = (leader, observations.iter().all(|node| node.ready)) {
            self.console.print_raw(&banner(&self.rows(pids, observations), self.demo_commands.as_deref()));
            self.announced = Some(leader);
            self.ready_pids = pids.to_vec();
        } else if Instant::now() >= self.remind_at {
            self.remind_at = Instant::now() + WAITING_LOG_INTERVAL;
            self.console.log(&waiting_for(&self.plans, observations));
        }
    }

    fn report_changes(
        &mut self,
        previous: ObservedLeader,
        pids: &[Option<u32>],
        observations: &[NodeObservation],
    ) {
        if let Some(now) = leader(observations).filter(|now| now.term > previous.term) {
            self.console.log(&format!("node {} is now the leader (term {})", now.id, now.term));
            self.announced = Some(now);
        }
        let nodes = self.plans.iter().zip(pids).zip(observations).zip(&mut self.ready_pids);
        for (((plan, pid), node), ready_pid) in nodes {
            if let (Some(pid), true) = (pid, node.ready && *ready_pid != *pid) {
                self.console.log(&format!("node {} is ready again, pid {pid}", plan.id));
                *ready_pid = Some(*pid);
            }
        }
    }

    fn rows<'a>(&'a self, pids: &[Option<u32>], observations: &'a [NodeObservation]) -> Vec<NodeRow<'a>> {
        let nodes = self.plans.iter().zip(pids).zip(observations);
        nodes
            .map(|((plan, pid), node)| {
                let role = node.cluster.as_ref().map_or("unknown", |cluster| cluster.role.as_str());
                NodeRow { plan, pid: *pid, role }
            })
            .collect()
    }
}

fn waiting_for(plans: &[NodePlan], observations: &[NodeObservation]) -> String {
    let not_ready: Vec<String> = plans
        .iter()
        .zip(observations)
        .filter(|(_, node)| !node.ready)
        .map(|(plan, node)| {
            let state = if node.cluster.is_some() { "not ready" } else { "no response" };
            format!("node {} ({state})", plan.id)
        })
        .collect();
    if not_ready.is_empty() {
        "still waiting for a leader".into()
    } else {
        format!("still waiting for {}", not_ready.join(", "))
    }
}

#[derive(Debug, Clone)]
pub(crate) struct StatusClient(HttpClient);

/// A snapshot of one node's status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NodeObservation {
    /// Whether `/readyz` returned 200.
    pub ready: bool,
    /// `None` if `/api/cluster` did not respond in time.
    pub cluster: Option<ClusterStatus>,
}

/// The leader as reported by the nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ObservedLeader {
    pub id: u64,
    pub term: u64,
}

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_RESPONSE_BYTES: usize = 1024 * 1024;

impl StatusClient {
    pub(crate) fn new() -> Result<Self, HttpClientError> {
        HttpClient::new(None, REQUEST_TIMEOUT).map(Self)
    }

    /// Queries a node's status. A missing or malformed response is part of the observation, not an error.
    pub(crate) async fn observe(&self, node: &NodePlan) -> NodeObservation {
        let ready = self.get(node, "/readyz").await.is_some();
        let cluster = self.get(node, "/api/cluster").await;
        let cluster = cluster.and_then(|body| serde_json::from_slice(&body).ok());
        NodeObservation { ready, cluster: cluster.filter(ClusterStatus::is_from_node) }
    }

    /// Returns the body of a successful response.
    async fn get(&self, node: &NodePlan, path: &str) -> Option<Bytes> {
        let url: ServerUrl = format!("http://{}", node.local_http_addr()).parse().ok()?;
        let request = ClientRequest::new(Method::GET, &url, path);
        let response = self.0.send(request, REQUEST_TIMEOUT, MAX_RESPONSE_BYTES).await.ok()?;
        response.status.is_success().then_some(response.body)
    }
}

/// The leader with the highest term reported by any node.
pub(crate) fn leader<'a>(
    observations: impl IntoIterator<Item = &'a NodeObservation>,
) -> Option<ObservedLeader> {
    observations
        .into_iter()
        .filter_map(|observation| observation.cluster.as_ref())
        .filter_map(|cluster| Some(ObservedLeader { id: cluster.leader_id?, term: cluster.term }))
        .max_by_key(|leader| leader.term)
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeRow<'a> {
    pub plan: &'a NodePlan,
    /// `None` while the node is restarting.
    pub pid: Option<u32>,
    /// The Raft role reported by the node.
    pub role: &'a str,
}

const HEADER: [&str; 4] = ["node", "URL", "pid", "role"];

/// Formats the table, the example commands and the dashboard's URL, without a trailing newline.
fn banner(rows: &[NodeRow<'_>], demo_commands: Option<&str>) -> String {
    let mut sections = vec![table(rows), example_commands(rows, demo_commands)];
    if demo_commands.is_some() {
        sections.push(SCRIPT_SUMMARY.to_owned());
    }
    sections.extend(rows.first().map(|row| format!("Dashboard: http://{}/", row.plan.local_http_addr())));
    sections.join("\n\n")
}

fn table(rows: &[NodeRow<'_>]) -> String {
    let mut lines = vec![HEADER.map(str::to_owned)];
    lines.extend(rows.iter().map(|row| {
        let pid = row.pid.map_or("-".to_owned(), |pid| pid.to_string());
        [row.plan.id.to_string(), url(row.plan), pid, row.role.to_owned()]
    }));
    let widths = [0, 1, 2].map(|column| lines.iter().map(|line| line[column].len()).max().unwrap_or(0));
    let formatted = lines.iter().map(|[id, url, pid, role]| {
        format!("  {id:<0$}  {url:<1$}  {pid:<2$}  {role}", widths[0], widths[1], widths[2])
    });
    formatted.collect::<Vec<_>>().join("\n")
}

/// Registers an instance at node 2 and reads it at node 3. Smaller clusters fall back to the nodes they have.
fn registration_commands(rows: &[NodeRow<'_>]) -> String {
    let (Some(first), Some(last)) = (rows.first(), rows.last()) else { return String::new() };
    let writer = rows.get(1).unwrap_or(last).plan;
    let reader = rows.get(2).unwrap_or(first).plan;
    format!(
        "# register an instance at node {}, with a lease of three weeks\n\
         curl -i -X POST {}apps/DEMO -H 'Content-Type: application/json' -d '{}'\n\n\
         # read it at node {}\n\
         curl -s -H 'Accept: application/json' {}apps/DEMO\n\n",
        writer.id,
        url(writer),
        example_instance(writer.http.port()),
        reader.id,
        url(reader),
    )
}

fn example_commands(rows: &[NodeRow<'_>], demo_commands: Option<&str>) -> String {
    let defaults: Vec<String> = rows.iter().map(|row| url(row.plan)).collect();
    let mut text = "Try next:\n\n".to_owned();
    // These precede the failover, because a drain right after one waits for the restarted node.
    match demo_commands {
        Some(commands) => text.push_str(commands),
        None => text.push_str(&registration_commands(rows)),
    }
    if let Some(pid) = rows.iter().find(|row| row.role == "leader").and_then(|row| row.pid) {
        text.push_str(&format!(
            "# kill the leader; another node takes over, and this one restarts\nkill -9 {pid}\n\n"
        ));
    }
    text.push_str(&format!(
        "# Spring Cloud, application.properties (before 2025.1: rest-template-timeout instead of timeout)\n\
         eureka.client.service-url.defaultZone={}\n{SPRING_TIMEOUTS}",
        defaults.join(",")
    ));
    text
}

/// Spring cancels a heartbeat after one renewal interval, so the timeouts for unreachable nodes must fit
/// within it.
const SPRING_TIMEOUTS: &str =
    "eureka.client.timeout.connect-timeout=2000\neureka.client.timeout.socket-timeout=2000";

/// Nothing renews the example instance, and its expiry would be an outage. This is close to the maximum.
const EXAMPLE_LEASE_SECS: u32 = 21 * 24 * 3600;

/// A minimal registration document. `port` is that of a node, so that probes reach no unrelated server.
fn example_instance(port: u16) -> Value {
    json!({"instance": {
        "instanceId": "demo-1",
        "hostName": "localhost",
        "app": "DEMO",
        "ipAddr": "127.0.0.1",
        "vipAddress": "demo",
        "status": "UP",
        "port": {"$": port, "@enabled": "true"},
        "dataCenterInfo": {"name": "MyOwn"},
        "leaseInfo": {"renewalIntervalInSecs": EXAMPLE_LEASE_SECS / 3, "durationInSecs": EXAMPLE_LEASE_SECS},
    }})
}

fn url(plan: &NodePlan) -> String {
    format!("http://{}/eureka/", plan.local_http_addr())
}

#[cfg(test)]
mod tests {
    use rs_registry_api::cluster::ClusterStatus;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::cli::dev::{LOCALHOST, plan};

    #[test]
    fn startup_message_lists_nodes_that_are_not_ready() {
        let plans = plan(3, LOCALHOST, 8761, 9761).expect("ports in range");
        let cluster = Some(ClusterStatus::default());
        let ready = NodeObservation { ready: true, cluster: cluster.clone() };
        let starting = NodeObservation { ready: false, cluster };
        let observations = [ready.clone(), starting, NodeObservation::default()];
        assert_eq!(
            waiting_for(&plans, &observations),
            "still waiting for node 2 (not ready), node 3 (no response)"
        );
        assert_eq!(waiting_for(&plans[..1], &[ready]), "still waiting for a leader");
    }

    fn observation(leader_id: Option<u64>, term: u64) -> NodeObservation {
        let cluster = ClusterStatus { leader_id, term, ..ClusterStatus::default() };
        NodeObservation { ready: true, cluster: Some(cluster) }
    }

    #[test]
    fn leader_with_the_highest_term_wins() {
        let stale = observation(Some(1), 3);
        let fresh = observation(Some(2), 4);
        let voting = observation(None, 5);
        assert_eq!(leader([&stale, &fresh, &voting]), Some(ObservedLeader { id: 2, term: 4 }));
        assert_eq!(leader([&voting, &NodeObservation::default()]), None);
    }

    /// Starts a stub node that serves a canned response for each path.
    async fn node(responses: [(&'static str, &'static str); 2]) -> NodePlan {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let http = listener.local_addr().expect("an address");
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = vec![0; 1024];
                let read = stream.read(&mut request).await.expect("a request");
                let request = String::from_utf8_lossy(&request[..read]).into_owned();
                let response =
                    responses.iter().find(|(path, _)| request.starts_with(&format!("GET {path} ")));
                let (_, response) = response.expect("a known path");
                stream.write_all(response.as_bytes()).await.expect("write response");
            }
        });
        NodePlan { id: 1, http, peer: http }
    }

    #[tokio::test]
    async fn ready_node_is_observed_with_its_leader() {
        let node = node([
            ("/readyz", "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n"),
            (
                "/api/cluster",
                "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n\
                 {\"node_id\":1,\"role\":\"leader\",\"leader_id\":1,\"term\":7,\"voters\":[1]}",
            ),
        ])
        .await;
        let observed = StatusClient::new().expect("a client").observe(&node).await;
        let (role, voters) = ("leader".into(), [1].into());
        let cluster =
            ClusterStatus { node_id: 1, role, leader_id: Some(1), term: 7, voters, ..Default::default() };
        assert_eq!(observed, NodeObservation { ready: true, cluster: Some(cluster) });
    }

    #[tokio::test]
    async fn unready_or_unreachable_node_yields_default_observation() {
        let unavailable = "HTTP/1.1 503 Unavailable\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
        let garbled = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 2\r\n\r\n[]";
        let starting = node([("/readyz", unavailable), ("/api/cluster", garbled)]).await;
        assert_eq!(
            StatusClient::new().expect("a client").observe(&starting).await,
            NodeObservation::default()
        );

        let closed =
            TcpListener::bind("127.0.0.1:0").await.expect("a port").local_addr().expect("an address");
        let stopped = NodePlan { id: 1, http: closed, peer: closed };
        assert_eq!(
            StatusClient::new().expect("a client").observe(&stopped).await,
            NodeObservation::default()
        );
    }

    fn rows(plans: &[NodePlan]) -> Vec<NodeRow<'_>> {
        let roles = ["follower", "leader", "follower"];
        let pids = [Some(9), Some(12345), None];
        plans.iter().zip(pids).zip(roles).map(|((plan, pid), role)| NodeRow { plan, pid, role }).collect()
    }

    #[test]
    fn table_columns_are_aligned() {
        let plans = plan(3, LOCALHOST, 8761, 9761).expect("ports in range");
        assert_eq!(
            table(&rows(&plans)),
            "  node  URL                            pid    role\n\
             \x20 1     http://127.0.0.1:8761/eureka/  9      follower\n\
             \x20 2     http://127.0.0.1:8762/eureka/  12345  leader\n\
             \x20 3     http://127.0.0.1:8763/eureka/  -      follower"
        );
    }

    #[test]
    fn examples_use_different_nodes_and_kill_the_leader() {
        let plans = plan(3, LOCALHOST, 8761, 9761).expect("ports in range");
        let text = example_commands(&rows(&plans), None);
        assert!(text.contains("curl -i -X POST http://127.0.0.1:8762/eureka/apps/DEMO "), "{text}");
        assert!(text.contains("json' http://127.0.0.1:8763/eureka/apps/DEMO\n"), "{text}");
        assert!(text.contains("\nkill -9 12345\n"), "{text}");
        let zones = "defaultZone=http://127.0.0.1:8761/eureka/,http://127.0.0.1:8762/eureka/,http://127.0.0.1:8763/eureka/";
        assert!(text.ends_with(&format!("{zones}\n{SPRING_TIMEOUTS}")), "{text}");
    }

    #[test]
    fn examples_work_with_a_single_node() {
        let plans = plan(1, LOCALHOST, 8761, 9761).expect("ports in range");
        let text = example_commands(&rows(&plans), None);
        assert_eq!(text.matches("http://127.0.0.1:8761/eureka/apps/DEMO").count(), 2, "{text}");
        assert!(!text.contains("kill -9"), "{text}");
    }

    #[test]
    fn example_instance_is_safe_to_quote() {
        assert!(!example_instance(8762).to_string().contains('\''));
    }

    #[test]
    fn banner_ends_with_the_dashboard() {
        let plans = plan(3, LOCALHOST, 8761, 9761).expect("ports in range");
        for demo_commands in [None, Some("# crash\n\n")] {
            let text = banner(&rows(&plans), demo_commands);
            assert!(text.ends_with("\n\nDashboard: http://127.0.0.1:8761/"), "{text}");
            assert_eq!(text.contains(SCRIPT_SUMMARY), demo_commands.is_some(), "{text}");
            assert_eq!(text.contains("apps/DEMO"), demo_commands.is_none(), "{text}");
        }
    }
}

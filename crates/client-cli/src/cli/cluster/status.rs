//! The output of `cluster status`: members, Eureka peers and diagnostics.

use std::collections::BTreeMap;

use rs_registry_api::NodeId;
use rs_registry_api::cluster::{ClusterStatus, EurekaPeerStatus, NodeReport, ProbeCoverage};

use super::health::state_divergence;
use super::survey::ClusterSurvey;
use crate::cli::{plain, table};

/// A one-line summary of the leader, membership and instance count.
pub(crate) fn summary(status: &ClusterStatus) -> String {
    if status.nodes.is_empty() && status.voters.is_empty() {
        return format!("node {} is not a member of a cluster yet", status.node_id);
    }
    let leader = match status.leader_id {
        Some(leader) => format!("node {leader} is the leader in term {}", status.term),
        None => "no leader is known".to_owned(),
    };
    let count = |count: usize, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    format!(
        "{leader}; {} (quorum {}), {}; {}",
        count(status.voters.len(), "voter"),
        status.voters.len() / 2 + 1,
        count(status.learners.len(), "learner"),
        count(status.instances, "instance")
    )
}

fn role(status: &ClusterStatus, id: NodeId) -> &'static str {
    match status.leader_id {
        Some(leader) if leader == id => "leader",
        _ if status.voters.contains(&id) => "voter",
        _ => "learner",
    }
}

pub(crate) fn text(status: &ClusterStatus) -> String {
    let mut text = summary(status);
    if !status.nodes.is_empty() {
        text += &details(status);
    }
    for failing in &status.failing {
        text += &format!("\nnode {}: {failing}", status.node_id);
    }
    text
}

fn details(status: &ClusterStatus) -> String {
    let unknown = || "-".to_owned();
    let mut lines =
        vec![["node", "role", "peer address", "HTTP address", "lag", "answered"].map(str::to_owned)];
    lines.extend(status.nodes.iter().map(|(id, node)| {
        [
            id.to_string(),
            role(status, *id).to_owned(),
            node.peer_addr.clone(),
            node.http_addr.clone().unwrap_or_else(unknown),
            status.lag(node).map_or_else(unknown, |lag| lag.to_string()),
            node.answered_ms_ago.flatten().map_or_else(unknown, |ago| format!("{ago} ms ago")),
        ]
    }));
    let mut text = format!("\n\n{}", table(&lines, "  "));
    if let Some(percent) = (status.registry_bytes * 100).checked_div(status.max_registry_bytes) {
        text += &format!("\nquota: {percent}% of {} MiB used\n", status.max_registry_bytes >> 20);
        text += &probe_coverage(status.probes);
    }
    if !status.eureka_peers.is_empty() {
        text += &format!("\n{}", eureka_peer_table(&status.eureka_peers));
    }
    if !status.is_leader() {
        let servers =
            if status.eureka_peers.is_empty() { "" } else { " and the state of the Eureka servers" };
        text += &format!(
            "\nreported by node {}, which is not the leader: only the leader knows the lag of each \
                 node{servers}",
            status.node_id
        );
    }
    text
}

fn probe_coverage(coverage: Option<ProbeCoverage>) -> String {
    let Some(coverage) = coverage else {
        return "probes: off; remove none from probe_networks to detect crashes within seconds\n".to_owned();
    };
    let uncovered = [
        (coverage.unreachable, "unreachable; check the firewall and the registered port"),
        (coverage.not_attempted, "new, or renewed by a Eureka peer or an import"),
        (coverage.outside_networks, "behind a proxy or NAT, and outside probe_networks"),
        (coverage.without_address, "without an IP address or an enabled port"),
        (coverage.jobs, "marked as jobs"),
    ];
    let total = coverage.covered + uncovered.iter().map(|(count, _)| count).sum::<usize>();
    let mut text = format!("probes: {} of {total} UP instances covered\n", coverage.covered);
    for (count, reason) in uncovered.into_iter().filter(|(count, _)| *count > 0) {
        text += &format!("  {count} {reason}\n");
    }
    text
}

const EUREKA_PEER_HEADER: [&str; 5] = ["Eureka server", "state", "queue", "lag", "last error"];

fn eureka_peer_row(server: &EurekaPeerStatus) -> [String; 5] {
    let unknown = || "-".to_owned();
    if !server.is_replicating {
        return [plain(&server.url), "unknown".to_owned(), unknown(), unknown(), unknown()];
    }
    let state = match server.reachable {
        Some(true) => "reachable",
        Some(false) => "unreachable",
        None => "nothing sent yet",
    };
    let seconds = |ms: u64| ms as f64 / 1000.0;
    let last_error = server.last_error.as_deref().map(|error| {
        format!("{:.0} s ago: {}", seconds(server.last_error_age_ms.unwrap_or_default()), plain(error))
    });
    [
        plain(&server.url),
        state.to_owned(),
        server.queue.to_string(),
        format!("{:.1} s", seconds(server.lag_ms)),
        last_error.unwrap_or_else(unknown),
    ]
}

pub(crate) fn eureka_peer_table(servers: &[EurekaPeerStatus]) -> String {
    let header = EUREKA_PEER_HEADER.map(str::to_owned);
    let lines: Vec<[String; 5]> =
        std::iter::once(header).chain(servers.iter().map(eureka_peer_row)).collect();
    table(&lines, "  ")
}

/// Returns newline-terminated lines, or an empty string if the cluster is healthy.
pub(crate) fn reasons(survey: &ClusterSurvey) -> String {
    let has_leader = survey.status.leader_id.is_some();
    let mut lines = String::new();
    if survey.urls.iter().any(|(_, response)| response.is_err()) {
        lines.push('\n');
    }
    for (authority, response) in &survey.urls {
        if let Err(error) = response {
            lines += &format!("{authority} did not respond as expected: {}\n", plain(error));
        }
    }
    let mut texts: Vec<&str> = Vec::new();
    let statuses =
        survey.urls.iter().filter_map(|(_, response)| response.as_ref().ok()).chain([&survey.status]);
    for reason in statuses.flat_map(|status| &status.blockers) {
        if !texts.contains(&reason.text.as_str()) {
            texts.push(&reason.text);
        }
    }
    let difference = state_divergence(survey);
    texts.extend(difference.as_deref());
    if !texts.is_empty() {
        lines += if has_leader { "\nProblems:\n" } else { "\nWhy there is no leader:\n" };
        lines.extend(texts.iter().map(|text| format!("- {}\n", plain(text))));
    }
    let mut warnings = String::new();
    for (id, report) in &survey.members {
        for warning in report.iter().flat_map(|report| &report.warnings) {
            warnings += &format!("- node {id}: {}\n", plain(warning));
        }
    }
    if !warnings.is_empty() {
        lines += &format!("\nWarnings:\n{warnings}");
    }
    if !has_leader || survey.members.values().any(Result::is_err) {
        lines += &format!("\nStatus of each node:\n\n{}", member_table(&survey.members));
    }
    lines
}

const MEMBER_HEADER: [&str; 6] = ["node", "leader", "term", "last entry", "reaches", "state"];

fn member_table(members: &BTreeMap<NodeId, Result<NodeReport, String>>) -> String {
    let lines = members.iter().map(|(id, response)| match response {
        Ok(report) => {
            let reached: Vec<String> = report.reached.iter().map(NodeId::to_string).collect();
            [
                id.to_string(),
                report.leader_id.map_or_else(|| "none".to_owned(), |leader| leader.to_string()),
                report.term.to_string(),
                report.last_log_index.to_string(),
                if reached.is_empty() { "-".to_owned() } else { reached.join(", ") },
                report.not_ready.as_deref().map_or_else(|| "ready".to_owned(), plain),
            ]
        }
        Err(reason) => {
            let unknown = || "-".to_owned();
            [id.to_string(), unknown(), unknown(), unknown(), unknown(), plain(reason)]
        }
    });
    let lines: Vec<_> = [MEMBER_HEADER.map(str::to_owned)].into_iter().chain(lines).collect();
    table(&lines, "  ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn server(url: &str, is_replicating: bool, reachable: Option<bool>) -> EurekaPeerStatus {
        EurekaPeerStatus {
            url: url.to_owned(),
            is_replicating,
            reachable,
            queue: 12,
            lag_ms: 61_250,
            last_error: Some("Heartbeat of A(a\u{1b}[2J): 500".to_owned()),
            last_error_age_ms: Some(2_400),
            ..EurekaPeerStatus::default()
        }
    }

    #[test]
    fn node_without_a_cluster_reports_no_quorum_size() {
        let status = ClusterStatus { node_id: 2, max_registry_bytes: 1 << 20, ..ClusterStatus::default() };
        assert_eq!(text(&status), "node 2 is not a member of a cluster yet");
    }

    #[test]
    fn table_lists_each_server() {
        let healthy = EurekaPeerStatus {
            last_error: None,
            last_error_age_ms: None,
            queue: 0,
            lag_ms: 0,
            ..server("http://e2/eureka", true, Some(true))
        };
        let servers = [
            server("http://e1/eureka", true, Some(false)),
            healthy,
            server("http://e3/eureka", false, None),
            server("http://e4/eureka", true, None),
        ];
        assert_eq!(
            eureka_peer_table(&servers),
            "  Eureka server     state             queue  lag     last error\n  \
               http://e1/eureka  unreachable       12     61.2 s  2 s ago: Heartbeat of A(a\u{fffd}[2J): 500\n  \
               http://e2/eureka  reachable         0      0.0 s   -\n  \
               http://e3/eureka  unknown           -      -       -\n  \
               http://e4/eureka  nothing sent yet  12     61.2 s  2 s ago: Heartbeat of A(a\u{fffd}[2J): 500\n"
        );
    }

    fn survey(leader_id: Option<NodeId>) -> ClusterSurvey {
        let status = json!({
            "node_id": 1, "leader_id": leader_id, "term": 3, "last_log_index": 90, "voters": [1, 2], "learners": [],
            "instances": 0, "failing": [], "nodes": {"1": {"peer_addr": "h:1"}, "2": {"peer_addr": "h:2"}},
        });
        ClusterSurvey::from_status(serde_json::from_value(status).unwrap())
    }

    #[test]
    fn healthy_cluster_has_no_diagnostics() {
        assert_eq!(reasons(&survey(Some(1))), "");
    }

    #[test]
    fn leaderless_cluster_lists_each_reason_and_node_once() {
        let mut survey = survey(None);
        survey.status.not_ready = Some("no leader known".to_owned());
        survey.members.insert(1, Ok(survey.status.report()));
        let reason = json!({"code": "no_quorum", "text": "there is no quorum"});
        survey.status.blockers = vec![serde_json::from_value(reason).unwrap()];
        survey.urls = vec![
            ("h:8761".to_owned(), Ok(survey.status.clone())),
            ("h:8762".to_owned(), Err("cannot reach h:8762".to_owned())),
        ];
        survey.members.insert(2, Err("has not responded to node 1: refused".to_owned()));
        assert_eq!(
            reasons(&survey),
            "\n\
             h:8762 did not respond as expected: cannot reach h:8762\n\
             \n\
             Why there is no leader:\n\
             - there is no quorum\n\
             \n\
             Status of each node:\n\
             \n  \
               node  leader  term  last entry  reaches  state\n  \
               1     none    3     90          -        no leader known\n  \
               2     -       -     -           -        has not responded to node 1: refused\n"
        );
    }
}

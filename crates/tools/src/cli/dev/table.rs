//! The banner that `dev` prints once all nodes are ready: a node table and example commands.

use super::ports::NodePlan;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeRow<'a> {
    pub plan: &'a NodePlan,
    /// `None` while the node is restarting.
    pub pid: Option<u32>,
    /// The Raft role reported by the node.
    pub role: &'a str,
}

const HEADER: [&str; 4] = ["node", "URL", "pid", "role"];

/// Formats the table and the example commands, without a trailing newline.
pub(crate) fn overview(rows: &[NodeRow<'_>]) -> String {
    format!("{}\n\n{}", table(rows), commands_to_try(rows))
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

fn commands_to_try(rows: &[NodeRow<'_>]) -> String {
    let (Some(first), Some(last)) = (rows.first(), rows.last()) else { return String::new() };
    // Write to node 2 and read from node 3. Smaller clusters fall back to the nodes they have.
    let writer = rows.get(1).unwrap_or(last).plan;
    let reader = rows.get(2).unwrap_or(first).plan;
    let defaults: Vec<String> = rows.iter().map(|row| url(row.plan)).collect();
    let mut text = format!(
        "Try next:\n\n\
         # register an instance at node {}\n\
         curl -i -X POST {}apps/DEMO -H 'Content-Type: application/json' -d '{}'\n\n\
         # read it at node {}\n\
         curl -s -H 'Accept: application/json' {}apps/DEMO\n\n",
        writer.id,
        url(writer),
        EXAMPLE_INSTANCE,
        reader.id,
        url(reader),
    );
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

/// A minimal registration document with an ID, an address and a port.
const EXAMPLE_INSTANCE: &str = "{\"instance\":{\"instanceId\":\"demo-1\",\"hostName\":\"localhost\",\"app\":\"DEMO\",\
    \"ipAddr\":\"127.0.0.1\",\"vipAddress\":\"demo\",\"status\":\"UP\",\"port\":{\"$\":8080,\"@enabled\":\"true\"},\
    \"dataCenterInfo\":{\"@class\":\"com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo\",\"name\":\"MyOwn\"}}}";

fn url(plan: &NodePlan) -> String {
    format!("http://{}/eureka/", plan.local_http_addr())
}

#[cfg(test)]
mod tests {
    use super::super::ports::{LOCALHOST, plan};
    use super::*;

    fn rows(plans: &[NodePlan]) -> Vec<NodeRow<'_>> {
        let roles = ["follower", "leader", "follower"];
        let pids = [Some(9), Some(12345), None];
        plans.iter().zip(pids).zip(roles).map(|((plan, pid), role)| NodeRow { plan, pid, role }).collect()
    }

    #[test]
    fn columns_line_up() {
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
        let text = commands_to_try(&rows(&plans));
        assert!(text.contains("curl -i -X POST http://127.0.0.1:8762/eureka/apps/DEMO "), "{text}");
        assert!(text.contains("json' http://127.0.0.1:8763/eureka/apps/DEMO\n"), "{text}");
        assert!(text.contains("\nkill -9 12345\n"), "{text}");
        let zones = "defaultZone=http://127.0.0.1:8761/eureka/,http://127.0.0.1:8762/eureka/,http://127.0.0.1:8763/eureka/";
        assert!(text.ends_with(&format!("{zones}\n{SPRING_TIMEOUTS}")), "{text}");
    }

    #[test]
    fn examples_work_with_a_single_node() {
        let plans = plan(1, LOCALHOST, 8761, 9761).expect("ports in range");
        let text = commands_to_try(&rows(&plans));
        assert_eq!(text.matches("http://127.0.0.1:8761/eureka/apps/DEMO").count(), 2, "{text}");
        assert!(!text.contains("kill -9"), "{text}");
    }

    #[test]
    fn example_instance_is_valid_json_and_safe_to_quote() {
        let parsed: serde_json::Value = serde_json::from_str(EXAMPLE_INSTANCE).expect("JSON");
        assert_eq!(parsed["instance"]["port"]["$"], 8080);
        assert!(!EXAMPLE_INSTANCE.contains('\''));
    }
}

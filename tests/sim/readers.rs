//! What nodes conclude from the times at which a client fetches.

use rs_registry_testkit::Request;

use super::drains::start_with_orders;
use super::poller::{ClientProfile, Poller};
use super::scripted_cluster::ScriptedCluster;

/// A client of node 1 with a cookie jar.
#[derive(Default)]
struct JarClient {
    cookie: Option<String>,
}

impl JarClient {
    /// Returns whether the response forces a full fetch.
    fn fetch(&mut self, cluster: &mut ScriptedCluster, page: &str) -> bool {
        let request = Request::get(&format!("/eureka/{page}")).accept_json().header("User-Agent", "test");
        let request = request.header("Cookie", self.cookie.as_deref().unwrap_or("other=1"));
        let response = cluster.expect(1, &request, 200);
        if let Some(cookie) = response.cookie() {
            self.cookie = Some(cookie.to_owned());
        }
        response.forces_full_fetch()
    }

    /// Fetches `pages` 300 ms apart, and then one delta after an absence.
    fn is_forced_after(&mut self, cluster: &mut ScriptedCluster, pages: &[&str], absence_secs: u64) -> bool {
        for page in pages {
            cluster.run_ms(300);
            self.fetch(cluster, page);
        }
        cluster.run_secs(absence_secs);
        self.fetch(cluster, "apps/delta")
    }
}

const STEADY_FETCHES: [&str; 4] = ["apps", "apps/delta", "apps/delta", "apps/delta"];

#[test]
fn client_that_returns_with_an_old_cookie_makes_a_full_fetch_only_after_a_fault() {
    let (mut cluster, _) = start_with_orders(3);
    let mut client = JarClient::default();
    assert!(!client.is_forced_after(&mut cluster, &STEADY_FETCHES, 4));
    cluster.node(3).kill();
    assert!(client.is_forced_after(&mut cluster, &STEADY_FETCHES, 4));
    assert!(!client.is_forced_after(&mut cluster, &STEADY_FETCHES, 0));
}

#[test]
fn full_fetch_is_forced_again_only_if_the_next_poll_is_missed() {
    let (mut cluster, _) = start_with_orders(1);
    let mut client = JarClient::default();
    assert!(!client.is_forced_after(&mut cluster, &STEADY_FETCHES, 4), "no full fetch was at risk");
    assert!(client.is_forced_after(&mut cluster, &["apps"], 4), "an earlier absence must not hide this one");
    assert!(!client.is_forced_after(&mut cluster, &["apps"], 1));
}

#[test]
fn unresponsive_node_is_reported_with_the_interval_of_its_readers() {
    let (mut cluster, _) = start_with_orders(3);
    // Longer than the interval that a node assumes for a new reader.
    let profile = ClientProfile { user_agent: "test", path: "/eureka/apps", sends_cookies: true };
    cluster.add_poller(Poller::with_profile(profile, &[3], 45_000));
    // Nodes exchange their readers' maximum poll interval every five seconds.
    cluster.run_secs(2 * 45 + 6);
    cluster.node(3).kill();
    let readers = cluster.get_at(1, "/api/readers");
    let unresponsive = &readers["unanswered"][0];
    assert_eq!([&unresponsive["node_id"], &unresponsive["longest_interval_ms"]], [3, 45_000], "{readers}");
}

#[test]
fn reader_that_picks_a_node_for_each_fetch_is_judged_by_all_of_them() {
    fn reader_count(cluster: &mut ScriptedCluster, query: &str) -> usize {
        cluster.get_at(1, &format!("/api/readers{query}"))["readers"].as_array().expect("readers").len()
    }
    let (mut cluster, instance) = start_with_orders(3);
    let fetch = Request::get("/eureka/apps").header("User-Agent", "gateway");
    for node in [1, 2, 3, 1, 2, 3] {
        cluster.run_secs(2);
        cluster.expect(node, &fetch, 200);
    }
    assert_eq!(reader_count(&mut cluster, ""), 0, "no node has seen enough fetches");
    assert_eq!(reader_count(&mut cluster, "?callers_of=ORDERS"), 1);

    cluster.expect(1, &Request::put(&format!("{}/status?value=OUT_OF_SERVICE", instance.path())), 200);
    let behind = format!("?callers_of=ORDERS&behind={}", cluster.node(1).last_applied());
    assert_eq!(reader_count(&mut cluster, &behind), 1);
    cluster.run_secs(2);
    cluster.expect(1, &fetch, 200);
    assert_eq!(reader_count(&mut cluster, &behind), 0);
}

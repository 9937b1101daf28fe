//! With the manual's retry recipe, no GET fails when an instance crashes, and no POST arrives twice.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rs_registry_testkit::{Cluster, until};

use super::super::application::ClientProcess;
use super::super::drivers::{BOOT_3_DEFAULT_TRANSPORT, BOOT_4_DEFAULT_TRANSPORT, Transport, java};
use super::super::load::CallResults;
use super::recommended::recommended_properties;

const SERVICE: &str = "stock";
const VICTIM: &str = "stock-1";
const SURVIVOR: &str = "stock-2";
const POSTS: [&str; 2] = ["RestTemplate-POST", "RestClient-POST"];
/// Longer than the recommended lease, the election and the callers' caches together.
const OBSERVATION: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Kill,
    /// The instance and the leader stop responding together.
    HostFailure,
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn no_get_fails_when_an_instance_is_killed() {
    assert_recipe_hides(Fault::Kill, &["RestTemplate", "RestClient", "WebClient"]);
}

#[test]
#[ignore = "needs a client: tests/system/clients/run.sh"]
fn no_get_fails_when_a_host_dies_with_the_leader() {
    assert_recipe_hides(Fault::HostFailure, &["RestTemplate", "RestClient"]);
}

fn assert_recipe_hides(fault: Fault, http_clients: &[&str]) {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let boot_3 = ("boot-3", BOOT_3_DEFAULT_TRANSPORT);
    let serves = ["-Deureka.instance.non-secure-port=0"];
    let victim = start(&cluster, boot_3, SERVICE, VICTIM, &serves);
    let _survivor = start(&cluster, boot_3, SERVICE, SURVIVOR, &serves);
    let mut settings = vec!["-Dspring.profiles.active=caller"];
    if fault == Fault::HostFailure {
        settings.push("-Dtest.call-timeout-ms=2000");
    }
    let control = start(&cluster, boot_3, "shop", "control", &settings);
    settings.push("-Dspring.cloud.loadbalancer.retry.enabled=true");
    let mut callers = [
        control,
        start(&cluster, ("boot-3-retry", BOOT_3_DEFAULT_TRANSPORT), "shop", "retry-3", &settings),
        start(&cluster, ("boot-4-retry", BOOT_4_DEFAULT_TRANSPORT), "shop", "retry-4", &settings),
    ];
    for caller in &mut callers {
        for by in http_clients.iter().chain(&POSTS) {
            until("the caller reaches both instances", || match call(caller, by, 2) {
                results if results.answers.len() == 2 => Ok(()),
                results => Err(format!("{by}: {results:?}")),
            });
        }
    }

    let is_stopped = AtomicBool::new(false);
    let mut victim = Some(victim);
    let [control, retrying @ ..] = thread::scope(|scope| {
        let [control, retry_3, retry_4] = &mut callers;
        let threads = [
            scope.spawn(|| call_until(control, http_clients, &[], &is_stopped)),
            scope.spawn(|| call_until(retry_3, http_clients, &POSTS, &is_stopped)),
            scope.spawn(|| call_until(retry_4, http_clients, &POSTS, &is_stopped)),
        ];
        wait_for_post(&cluster, VICTIM);
        match fault {
            Fault::Kill => victim = None,
            Fault::HostFailure => {
                victim.iter().for_each(ClientProcess::pause);
                cluster.nodes[leader].pause();
            }
        }
        thread::sleep(OBSERVATION);
        is_stopped.store(true, Ordering::Relaxed);
        threads.map(|thread| thread.join().unwrap())
    });

    println!("without retries, {} of {} GETs failed", control.failed_gets.len(), control.gets);
    assert!(!control.failed_gets.is_empty(), "the fault must affect a caller without retries");
    for tally in &retrying {
        println!("with retries, {} of {} GETs failed", tally.failed_gets.len(), tally.gets);
        assert_eq!(tally.failed_gets, [""; 0]);
        assert!(tally.failed_posts > 0, "POSTs are not retried");
    }
    let posts = [received_posts(&cluster, VICTIM), received_posts(&cluster, SURVIVOR)].concat();
    assert_eq!(posts.iter().collect::<BTreeSet<_>>().len(), posts.len(), "a POST arrived twice");
}

fn start(
    cluster: &Cluster,
    release: (&str, Transport),
    name: &str,
    id: &str,
    settings: &[&str],
) -> ClientProcess {
    let recommended = recommended_properties();
    let mut all: Vec<&str> = recommended.iter().map(String::as_str).collect();
    all.extend(settings);
    let urls: Vec<String> = cluster.addrs().iter().map(|addr| format!("http://{addr}/eureka/")).collect();
    let mut command = java(release.0, release.1, &all);
    command.args([name, id, name, &urls.join(","), "{}"]);
    ClientProcess::start(&mut command, cluster.scratch(&format!("{id}.log")))
}

fn call(caller: &mut ClientProcess, by: &str, count: u32) -> CallResults {
    caller.query("call", &[by, SERVICE, &count.to_string()]).unwrap()
}

#[derive(Default)]
struct Tally {
    gets: usize,
    failed_gets: Vec<String>,
    failed_posts: usize,
}

/// Each HTTP client makes two calls in a row, so that round robin sends one to each instance.
fn call_until(caller: &mut ClientProcess, gets: &[&str], posts: &[&str], is_stopped: &AtomicBool) -> Tally {
    let mut tally = Tally::default();
    while !is_stopped.load(Ordering::Relaxed) {
        for by in gets {
            tally.gets += 2;
            tally.failed_gets.extend(call(caller, by, 2).failures);
        }
        for by in posts {
            tally.failed_posts += call(caller, by, 2).failures.len();
        }
        thread::sleep(Duration::from_millis(50));
    }
    tally
}

/// Returns while the instance is handling a POST, unless none arrives in time.
fn wait_for_post(cluster: &Cluster, id: &str) {
    let before = received_posts(cluster, id).len();
    let deadline = Instant::now() + OBSERVATION;
    while received_posts(cluster, id).len() == before && Instant::now() < deadline {
        thread::sleep(Duration::from_millis(5));
    }
}

fn received_posts(cluster: &Cluster, id: &str) -> Vec<String> {
    let log = fs::read_to_string(cluster.scratch(&format!("{id}.log"))).unwrap();
    log.lines().filter_map(|line| line.strip_prefix("received POST ")).map(str::to_owned).collect()
}

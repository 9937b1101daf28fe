//! The sample fleet of `dev --demo`. Its instances listen on loopback, and register, renew and fetch like real clients.

mod caller;
mod client;
mod instance;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use rs_registry_support::http_client::ServerUrl;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use self::caller::SampleCaller;
use self::instance::SampleInstance;
use super::NodePlan;

/// Names and instance counts.
const APPLICATIONS: [(&str, u32); 6] =
    [("gateway", 3), ("orders", 6), ("catalog", 6), ("payments", 3), ("search", 9), ("shipping", 3)];
/// Its instances are replaced one at a time, each with the next version.
const DEPLOYED_APPLICATION: &str = "catalog";
const FIRST_DEPLOYMENT_ROUND: u32 = 4;
const ROUNDS_PER_REPLACEMENT: u32 = 5;
/// The part of a replacement in which the new instance is `STARTING`.
const STARTUP_ROUNDS: u32 = 2;
/// Its first instance reports `DOWN` for long enough to raise an alert, which takes 45 s.
const FAILING_APPLICATION: &str = "payments";
const FAILURE_ROUNDS: Range<u32> = 26..61;
/// Its first instance responds with 500 while it keeps renewing. It recovers before that would raise an alert.
const ERRORING_APPLICATION: &str = "shipping";
const ERROR_ROUNDS: Range<u32> = 68..83;
/// The deployment and the failures repeat every ten minutes. Much more often, and the history would collapse their events.
const ROUNDS_PER_CYCLE: u32 = 300;
/// The banner suggests crashing its first instance. It has enough others that this raises no warning.
const CRASHING_APPLICATION: &str = "search";
/// A registration and two heartbeats. From then on, a node probes an instance as soon as its connection closes.
const WARM_UP_ROUNDS: u32 = 3;
const WARM_UP_TIMEOUT: Duration = Duration::from_secs(15);
/// The length of a round of heartbeats and fetches.
const INTERVAL: Duration = Duration::from_secs(2);
/// Long enough to see the failure in the dashboard.
pub(super) const NODE_RESTART_DELAY: Duration = Duration::from_secs(10);

pub(super) const SCRIPT_SUMMARY: &str = "In the next three minutes, DEMO-CATALOG is deployed, an instance of DEMO-PAYMENTS goes DOWN, raises an\n\
     alert and recovers, and one of DEMO-SHIPPING responds with 500 and is hidden until it recovers.";

/// The status of each instance that should be registered in this round, by its number.
fn desired_instances(name: &str, count: u32, round: u32) -> BTreeMap<u32, &'static str> {
    let mut replaced = 0;
    let mut replacement = None;
    if name == DEPLOYED_APPLICATION
        && let Some(elapsed) = round.checked_sub(FIRST_DEPLOYMENT_ROUND)
    {
        let step = elapsed % ROUNDS_PER_CYCLE / ROUNDS_PER_REPLACEMENT;
        replaced = elapsed / ROUNDS_PER_CYCLE * count + step.min(count);
        let status = if elapsed % ROUNDS_PER_REPLACEMENT < STARTUP_ROUNDS { "STARTING" } else { "UP" };
        replacement = (step < count).then_some((replaced + count, status));
    }
    let mut instances: BTreeMap<_, _> = (replaced..replaced + count).map(|number| (number, "UP")).collect();
    instances.extend(replacement);
    if name == FAILING_APPLICATION && FAILURE_ROUNDS.contains(&(round % ROUNDS_PER_CYCLE)) {
        instances.insert(0, "DOWN");
    }
    instances
}

pub(super) struct DemoFleet {
    /// The fleet's part of the banner.
    pub commands: String,
    /// The number of rounds that each application has completed.
    rounds: Vec<watch::Receiver<u32>>,
}

impl DemoFleet {
    /// The fleet runs until the runtime stops. `program` is the shell word that runs this binary.
    pub(super) async fn start(plans: &[NodePlan], program: &str) -> anyhow::Result<Self> {
        let urls: Vec<String> =
            plans.iter().map(|plan| format!("http://{}", plan.local_http_addr())).collect();
        let nodes = urls.iter().map(|url| url.parse::<ServerUrl>()).collect::<Result<Vec<_>, _>>()?;
        let mut commands = String::new();
        let mut rounds = Vec::new();
        for (first_version, (name, count)) in (0..).zip(APPLICATIONS) {
            let first = SampleInstance::start(name, 0, &nodes).await?;
            if name == CRASHING_APPLICATION {
                commands = example_commands(&first, program, &super::shell_word(&urls.join(",")));
            }
            let instances = BTreeMap::from([(0, first)]);
            let application =
                SampleApplication { name, count, first_version, nodes: nodes.clone(), instances };
            let (sender, receiver) = watch::channel(0);
            rounds.push(receiver);
            tokio::spawn(application.run(sender));
            tokio::spawn(SampleCaller::new(name, &nodes)?.run());
        }
        Ok(Self { commands, rounds })
    }

    /// Waits until the commands work as described. It times out, so that a cluster that does not start is reported.
    pub(super) async fn warm_up(mut self) {
        let warming = async {
            for rounds in &mut self.rounds {
                // An error means that the runtime is stopping.
                let _ = rounds.wait_for(|rounds| *rounds >= WARM_UP_ROUNDS).await;
            }
        };
        let _ = timeout(WARM_UP_TIMEOUT, warming).await;
    }
}

fn example_commands(crashing: &SampleInstance, program: &str, urls: &str) -> String {
    let SampleInstance { app, id, address, .. } = crashing;
    format!(
        "# crash a sample instance; a probe hides it within 3 s\n\
         curl -X POST http://{address}/crash\n\n\
         # see why it is hidden\n\
         sleep 3 && {program} describe {app} {id} --urls {urls}\n\n\
         # drain a sample instance\n\
         {program} drain DEMO-ORDERS orders-1 --settle 1s --urls {urls}\n\n"
    )
}

struct SampleApplication {
    name: &'static str,
    count: u32,
    /// The minor version before the first deployment.
    first_version: u32,
    nodes: Vec<ServerUrl>,
    /// By number.
    instances: BTreeMap<u32, SampleInstance>,
}

impl SampleApplication {
    async fn run(mut self, completed_rounds: watch::Sender<u32>) {
        let mut round = 0;
        loop {
            let desired = desired_instances(self.name, self.count, round);
            if let Some(first) = self.instances.get(&0) {
                first.set_erroring(
                    self.name == ERRORING_APPLICATION && ERROR_ROUNDS.contains(&(round % ROUNDS_PER_CYCLE)),
                );
            }
            // The script waits while the cluster starts or elects a leader.
            if self.reconcile(&desired).await {
                round += 1;
                completed_rounds.send_replace(round);
            }
            sleep(INTERVAL).await;
        }
    }

    /// Returns whether the desired state was reached. Like real clients, it retries failures in the next round.
    async fn reconcile(&mut self, desired: &BTreeMap<u32, &'static str>) -> bool {
        for &number in desired.keys() {
            if let Entry::Vacant(entry) = self.instances.entry(number)
                && let Ok(instance) = SampleInstance::start(self.name, number, &self.nodes).await
            {
                entry.insert(instance);
            }
        }
        let mut reports = Vec::new();
        let mut obsolete = Vec::new();
        for (&number, instance) in &mut self.instances {
            match desired.get(&number) {
                Some(&status) => {
                    reports.push(instance.report(status, self.first_version + number / self.count))
                }
                None => obsolete.push(number),
            }
        }
        let are_reported = !join_all(reports).await.contains(&false);
        for number in obsolete {
            if self.instances[&number].deregister().await {
                self.instances.remove(&number);
            }
        }
        are_reported && self.instances.keys().eq(desired.keys())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deployment_and_a_failure_end_within_two_minutes() {
        // The banner follows the warm-up.
        let last_round = WARM_UP_ROUNDS + u32::try_from(120 / INTERVAL.as_secs()).unwrap();
        let deployed = desired_instances(DEPLOYED_APPLICATION, 6, last_round);
        assert_eq!(deployed, (6..12).map(|number| (number, "UP")).collect());
        let mut statuses: Vec<_> =
            (0..=last_round).map(|round| desired_instances(FAILING_APPLICATION, 3, round)[&0]).collect();
        statuses.dedup();
        assert_eq!(statuses, ["UP", "DOWN", "UP"]);
    }
}

//! Runs `rs-registry dev` and the example commands that it prints.

use std::process::Command;
use std::time::{Duration, Instant};

use rs_registry_testkit::dev::DevCluster;
use rs_registry_testkit::run_ok;

/// The drains in `docs/quick-start.md` take one second. Allow another second of overhead under load.
const MAX_DRAIN_TIME: Duration = Duration::from_secs(2);
const BROWSER_USER_AGENT: &str = "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0";

fn shell(command: &str) -> String {
    let output = Command::new("sh").args(["-c", command]).output().expect("run sh");
    assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("UTF-8")
}

#[test]
fn documented_steps_drain_in_about_one_second() {
    let dev = DevCluster::start("--ephemeral");
    let url = format!("http://127.0.0.1:{}", dev.first_port);
    let [register, read] = [&dev.commands[0], &dev.commands[1]];
    let browser_read = read.replace("curl ", &format!("curl -A '{BROWSER_USER_AGENT}' "));
    for reads in [vec![read], vec![&browser_read], vec![read, &browser_read, read]] {
        assert!(shell(register).contains(" 204 "), "{register}");
        dev.wait_converged();
        for read in reads {
            assert!(shell(read).contains("\"UP\""), "{read}");
        }
        let start = Instant::now();
        run_ok(&["drain", "DEMO", "demo-1", "--settle", "1s", "--force", "--urls", &url]);
        let elapsed = start.elapsed();
        assert!(elapsed >= Duration::from_secs(1) && elapsed < MAX_DRAIN_TIME, "{elapsed:?}");
    }
}

#[test]
fn the_demo_fleet_renews_fetches_and_deploys_without_alerts() {
    let dev = DevCluster::start("--demo");
    let urls = format!("--urls=http://127.0.0.1:{}", dev.first_port);
    for (resource, expected) in [("readers", "demo-gateway"), ("changes", "deregistered")] {
        rs_registry_testkit::until(expected, || {
            let text = run_ok(&["get", resource, &urls]);
            if text.contains(expected) { Ok(()) } else { Err(text) }
        });
    }
    run_ok(&["get", "alerts", "--exit-code", &urls]);
    run_ok(&["drain", "DEMO-ORDERS", "orders-1", "--settle", "1s", &urls]);

    let output: Vec<String> = dev.output.try_iter().filter(|line| !line.contains("WARN")).collect();
    // A busy machine may cause an election, which the supervisor reports.
    let last = output.iter().rfind(|line| !line.contains("is now the leader"));
    assert_eq!(last, Some(&format!("Dashboard: http://127.0.0.1:{}/", dev.first_port)), "{output:#?}");
}

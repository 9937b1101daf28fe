//! An instance of the service being deployed: a process with no Eureka client, wrapped by `rs-registry run`.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use rs_registry_testkit::{Cluster, Document, Request, SERVER, free_addr_at, until, until_within};
use rustix::process::{Pid, Signal, kill_process};

use super::super::client::{artifact_path, source_path};

pub const APP: &str = "stock";
/// Longer than `run` needs to drain, wait out client caches and stop its child.
const STOP_TIMEOUT: Duration = Duration::from_secs(180);

pub struct ServiceInstance {
    pub id: String,
    process: Child,
    log_file: PathBuf,
}

impl ServiceInstance {
    /// Starts an instance on its own IP address and waits until the registry lists it as `UP`.
    pub fn start(cluster: &Cluster, id: &str, host: Ipv4Addr, flags: &[&str]) -> Self {
        Self::start_with_options("", cluster, id, host, flags)
    }

    /// Like `start`, but adds `options` to the node URLs.
    pub fn start_with_options(
        options: &str,
        cluster: &Cluster,
        id: &str,
        host: Ipv4Addr,
        flags: &[&str],
    ) -> Self {
        let addr = free_addr_at(host);
        let url = |addr| format!("http://{addr}/eureka/{options}");
        let urls: Vec<String> = cluster.addrs().iter().map(url).collect();
        let log_file = cluster.scratch(&format!("{id}.log"));
        let log = File::create(&log_file).unwrap_or_else(|error| panic!("{}: {error}", log_file.display()));
        let mut command = Command::new(&*SERVER);
        command
            .args(["run", "--app", APP, "--id", id, "--ip", &host.to_string(), "--urls", &urls.join(",")])
            .args(["--port", &addr.port().to_string(), "--check", &format!("http://{addr}/who")])
            .args(flags)
            .arg("--")
            .arg(artifact_path("python/bin/python"))
            .arg(source_path("python/service.py"))
            .args([id, &host.to_string()])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        let process = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let service = Self { id: id.to_owned(), process, log_file };
        let document = service.document();
        let path = document.path().replacen("/eureka/", &format!("/eureka/{options}"), 1);
        let read = Request::get(&path).accept_json();
        until(&format!("{id} is UP"), || match read.send(cluster.nodes[0].spec.http) {
            Ok(response) if response.status == 200 && response.value()["instance"]["status"] == "UP" => {
                Ok(())
            }
            other => Err(format!("{other:?}\n{}", service.log())),
        });
        service
    }

    pub fn document(&self) -> Document {
        Document::new(&APP.to_uppercase(), &self.id)
    }

    /// Sends SIGTERM to `rs-registry run` and waits for it to exit.
    pub fn stop(mut self) {
        kill_process(Pid::from_child(&self.process), Signal::TERM).expect("service should be running");
        until_within(STOP_TIMEOUT, &format!("{} exits", self.id), || match self.process.try_wait() {
            Ok(Some(_)) => Ok(()),
            other => Err(format!("{other:?}\n{}", self.log())),
        });
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log_file).unwrap_or_default()
    }
}

impl Drop for ServiceInstance {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("--- {}\n{}", self.id, self.log());
        }
        // Fails only if the process has already exited. Its child exits on its own a second later.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

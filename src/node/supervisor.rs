//! Owns the node's tasks. A restartable task that panics is started again while the node continues. If a
//! critical task fails, the process exits so that its service manager can restart it.

use std::any::Any;
use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
#[cfg(test)]
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

use crate::context::NodeContext;

/// Delay before restarting a task, so that one that always panics does not spin a CPU.
const RESTART_DELAY: Duration = Duration::from_secs(1);

type FallibleTask = BoxFuture<'static, anyhow::Result<()>>;

pub(super) trait Task: Future<Output = ()> + Send + 'static {}
impl<F: Future<Output = ()> + Send + 'static> Task for F {}

/// Any task may return, which is not a failure. Dropping the supervisor aborts all of them.
pub(super) struct Supervisor {
    node: Arc<NodeContext>,
    tasks: JoinSet<anyhow::Result<()>>,
    /// Sending on this channel makes every restartable task panic.
    #[cfg(test)]
    panics: watch::Sender<()>,
}

impl Supervisor {
    pub(super) fn new(node: Arc<NodeContext>) -> Self {
        Self {
            node,
            tasks: JoinSet::new(),
            #[cfg(test)]
            panics: watch::Sender::new(()),
        }
    }

    pub(super) fn critical<F: Task>(
        &mut self,
        name: &'static str,
        start: impl FnOnce(Arc<NodeContext>) -> F,
    ) {
        self.fallible(name, |node| start(node).map(Ok).boxed());
    }

    /// Starts a critical task whose error also ends the process.
    pub(super) fn fallible(
        &mut self,
        name: &'static str,
        start: impl FnOnce(Arc<NodeContext>) -> FallibleTask,
    ) {
        let task = AssertUnwindSafe(start(self.node.clone())).catch_unwind();
        let panicked = move |panic: Box<dyn Any + Send>| {
            Err(restart_needed(&format!("a critical task panicked: {name}: {}", panic_message(&*panic))))
        };
        self.tasks.spawn(task.map(move |result| result.unwrap_or_else(panicked)).boxed());
    }

    pub(super) fn restartable<F: Task>(
        &mut self,
        name: &'static str,
        start: impl Fn(Arc<NodeContext>) -> F + Send + Sync + 'static,
    ) {
        let node = self.node.clone();
        let panics = node.metrics.component_panics(name);
        let start = move || start(node.clone());
        #[cfg(test)]
        let start = with_injected_panic(start, self.panics.clone());
        self.critical(name, async move |_| {
            while let Err(panic) = AssertUnwindSafe(start()).catch_unwind().await {
                panics.inc();
                let reason = panic_message(&*panic);
                tracing::error!(part = name, reason, "background task panicked; restarting");
                sleep(RESTART_DELAY).await;
            }
        });
    }

    /// Resolves when a critical task panics or fails.
    pub(super) async fn first_failure(&mut self) -> anyhow::Error {
        while let Some(result) = self.tasks.join_next().await {
            if let Ok(Err(error)) = result {
                return error;
            }
        }
        pending().await
    }

    pub(super) async fn stop(&mut self) {
        self.tasks.shutdown().await;
    }
}

/// Runs a task whenever this node leads.
pub(super) fn on_leader<F: Task>(
    start: impl Fn(Arc<NodeContext>) -> F + Clone + Send + Sync + 'static,
) -> impl Fn(Arc<NodeContext>) -> BoxFuture<'static, ()> {
    move |node| {
        let start = start.clone();
        async move { node.proposer.while_leading(|| start(node.clone())).await }.boxed()
    }
}

/// Passes a clone of `input` to each run of a task.
pub(super) fn with<T: Clone, F>(
    input: T,
    start: fn(Arc<NodeContext>, T) -> F,
) -> impl Fn(Arc<NodeContext>) -> F + Clone {
    move |node| start(node, input.clone())
}

/// Wraps a task so that it panics when `panics` changes.
#[cfg(test)]
fn with_injected_panic<F: Task>(
    start: impl Fn() -> F,
    panics: watch::Sender<()>,
) -> impl Fn() -> BoxFuture<'static, ()> {
    move || {
        let (task, mut panics) = (start(), panics.subscribe());
        Box::pin(async move {
            tokio::select! {
                () = task => {}
                Ok(()) = panics.changed() => panic!("injected"),
            }
        })
    }
}

/// Resolves when `server`, which should run for the lifetime of the node, exits.
pub(super) async fn unexpected_exit(name: &str, server: &mut JoinHandle<()>) -> anyhow::Error {
    match server.await {
        Ok(()) => restart_needed(&format!("{name} exited unexpectedly")),
        Err(error) => restart_needed(&format!("{name} exited unexpectedly: {error}")),
    }
}

pub(super) fn restart_needed(reason: &str) -> anyhow::Error {
    anyhow!("{reason}; exiting, restart the node to recover")
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let message = panic.downcast_ref::<&str>().copied();
    message.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no panic message")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use axum::body::Body;
    use axum::http::{Request, header};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, UdpSocket};
    use tokio::sync::mpsc;
    use tokio::time::timeout;

    use super::*;
    use crate::config::Config;
    use crate::dns;
    use crate::node::{Node, listen};

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// A webhook receiver that accepts every request and forwards it to `received`.
    async fn receive_events(listener: TcpListener, received: mpsc::UnboundedSender<String>) {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = Vec::new();
            while !request.ends_with(b"]}") {
                stream.read_buf(&mut request).await.expect("read request");
            }
            received.send(String::from_utf8_lossy(&request).into()).expect("receiver is open");
            let response = b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n";
            stream.write_all(response).await.expect("write response");
        }
    }

    async fn register(node: &Node, id: &str) {
        let instance = format!(
            r#"{{"instance": {{"instanceId": "{id}", "app": "ORDERS", "hostName": "host", "ipAddr": "10.0.0.1", "status": "UP",
            "dataCenterInfo": {{"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"}}}}}}"#
        );
        let request = Request::post("/eureka/apps/ORDERS").header(header::CONTENT_TYPE, "application/json");
        let response = node.core.http_state().handle(request.body(Body::from(instance)).unwrap()).await;
        assert_eq!(response.status().as_u16(), 204);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn node_survives_a_panic_in_every_supervised_task() {
        let any_port = "127.0.0.1:0".parse().unwrap();
        let (hook, (events, mut received)) = (listen(any_port).await.unwrap(), mpsc::unbounded_channel());
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::single_node(dir.path());
        config.webhook = format!("http://{}/", hook.local_addr().unwrap()).parse().unwrap();
        tokio::spawn(receive_events(hook, events));
        let http = listen(any_port).await.unwrap();
        let sockets = dns::DnsSockets::bind(any_port).await.unwrap();
        let dns_addr = sockets.local_addr().unwrap();
        let mut node = Node::start(&config, http, None, Some(sockets)).await.unwrap();
        register(&node, "first").await;
        timeout(TIMEOUT, received.recv()).await.expect("event in time").expect("channel is open");

        node.core.tasks.panics.send_replace(());
        let metrics = node.core.context().metrics.clone();
        for task in
            ["certificates", "changes", "dashboard", "dns", "open_files", "progress", "standing", "webhook"]
        {
            let panicked = async {
                while metrics.component_panics(task).get() == 0 {
                    sleep(Duration::from_millis(1)).await;
                }
            };
            timeout(TIMEOUT, panicked).await.unwrap_or_else(|_| panic!("{task} did not panic"));
        }
        register(&node, "second").await;
        let delivered =
            async { while !received.recv().await.expect("channel is open").contains("second") {} };
        timeout(TIMEOUT, delivered).await.expect("webhook delivery resumes");
        let query = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x06orders\x06eureka\x08internal\0\0\x01\0\x01";
        let client = UdpSocket::bind(any_port).await.unwrap();
        client.send_to(query, dns_addr).await.unwrap();
        let mut response = [0; 512];
        let (length, _) =
            timeout(TIMEOUT, client.recv_from(&mut response)).await.expect("DNS response").unwrap();
        assert!(response[..length].ends_with(&[10, 0, 0, 1]), "{:?}", &response[..length]);
        assert!(
            timeout(Duration::ZERO, node.fatal_error()).await.is_err(),
            "the node should still be running"
        );
    }

    /// Starts a single-node cluster.
    async fn node(dir: &std::path::Path) -> Node {
        let config = Config::single_node(dir);
        let any_port = "127.0.0.1:0".parse().unwrap();
        let http = listen(any_port).await.unwrap();
        Node::start(&config, http, None, None).await.unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn losing_a_server_or_critical_task_is_fatal() {
        const TIMEOUT: Duration = Duration::from_secs(60);
        type InjectFault = fn(&mut Node);
        let faults: [(InjectFault, &str); 4] = [
            (|node| node.http.abort(), "the HTTP server exited"),
            (|node| node.peers.abort(), "the peer server exited"),
            (
                |node| node.core.tasks.critical("test", async |_| panic!("no {}", "space")),
                "panicked: test: no space",
            ),
            (
                |node| node.core.tasks.fallible("test", |_| async { Err(anyhow!("cannot join")) }.boxed()),
                "cannot join",
            ),
        ];
        for (inject, reason) in faults {
            let dir = tempfile::tempdir().unwrap();
            let mut node = node(dir.path()).await;
            node.core.tasks.critical("returns", async |_| {});
            assert!(
                timeout(Duration::from_millis(200), node.fatal_error()).await.is_err(),
                "node failed early"
            );
            inject(&mut node);
            let message =
                timeout(TIMEOUT, node.fatal_error()).await.expect("failure is detected").to_string();
            assert!(message.contains(reason), "{message}");
        }
    }

    #[tokio::test]
    async fn any_server_exit_is_reported() {
        let returned = unexpected_exit("task", &mut tokio::spawn(async {})).await.to_string();
        assert!(returned.starts_with("task exited unexpectedly;"), "{returned}");
        let panicked = unexpected_exit("task", &mut tokio::spawn(async { panic!("bad") })).await.to_string();
        assert!(panicked.starts_with("task exited unexpectedly: ") && panicked.contains("bad"), "{panicked}");
    }
}

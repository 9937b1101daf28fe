//! Supervises the node's tasks. A non-critical task that panics is restarted while the node continues. If a
//! critical task fails, the process exits so that its service manager can restart it.

use std::any::Any;
use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use rs_registry_support::metrics::Metrics;
#[cfg(test)]
use tokio::sync::watch;
use tokio::task::{JoinError, JoinHandle, JoinSet};
use tokio::time::sleep;

/// Delay before restarting a task, so that one that always panics does not spin a CPU.
const RESTART_DELAY: Duration = Duration::from_secs(1);

pub struct TaskSupervisor {
    tasks: JoinSet<()>,
    metrics: Arc<Metrics>,
    /// Sending on this channel makes every running task panic.
    #[cfg(test)]
    pub panics: watch::Sender<()>,
}

impl TaskSupervisor {
    pub fn new(metrics: Arc<Metrics>) -> Self {
        Self {
            tasks: JoinSet::new(),
            metrics,
            #[cfg(test)]
            panics: watch::Sender::new(()),
        }
    }

    /// Runs the future returned by `start` until it completes or the node shuts down, calling `start` again
    /// after each panic. `name` is the metric label.
    pub fn spawn<P>(&mut self, name: &'static str, start: impl Fn() -> P + Send + Sync + 'static)
    where
        P: Future<Output = ()> + Send + 'static,
    {
        let panics = self.metrics.component_panics(name);
        #[cfg(test)]
        let start = with_injected_panic(start, self.panics.clone());
        self.tasks.spawn(
            async move {
                while let Err(panic) = AssertUnwindSafe(start()).catch_unwind().await {
                    panics.inc();
                    let reason = panic_message(&*panic).unwrap_or("no panic message");
                    tracing::error!(part = name, reason, "background task panicked; restarting");
                    sleep(RESTART_DELAY).await;
                }
            }
            .boxed(),
        );
    }

    pub async fn stop(&mut self) {
        self.tasks.shutdown().await;
    }
}

/// Wraps a task so that it panics when `panics` changes.
#[cfg(test)]
fn with_injected_panic<P>(
    start: impl Fn() -> P,
    panics: watch::Sender<()>,
) -> impl Fn() -> futures_util::future::BoxFuture<'static, ()>
where
    P: Future<Output = ()> + Send + 'static,
{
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

/// Resolves when one of `tasks` panics. Tasks that finish normally are ignored.
pub(crate) async fn first_panic(tasks: &mut JoinSet<()>) -> String {
    while let Some(result) = tasks.join_next().await {
        if let Err(error) = result
            && error.is_panic()
        {
            return format!("a critical task panicked: {}", join_error_message(error));
        }
    }
    pending().await
}

/// Resolves when `task`, which should run for the lifetime of the node, exits.
pub(crate) async fn unexpected_exit(name: &str, task: &mut JoinHandle<()>) -> String {
    match task.await {
        Ok(()) => format!("{name} exited unexpectedly"),
        Err(error) => format!("{name} exited unexpectedly: {}", join_error_message(error)),
    }
}

fn join_error_message(error: JoinError) -> String {
    let text = error.to_string();
    let panic = error.try_into_panic().ok();
    panic.as_deref().and_then(panic_message).map_or(text, str::to_owned)
}

/// Returns the panic payload if it is a string.
pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> Option<&str> {
    panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str))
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
        let response = node.core.http_service().handle(request.body(Body::from(instance)).unwrap()).await;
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
        let mut node = Node::start(&config, http, None).await.unwrap();
        let sockets = dns::DnsSockets::bind(any_port).await.unwrap();
        let dns_addr = sockets.local_addr().unwrap();
        node.serve_dns(&config, sockets);
        register(&node, "first").await;
        timeout(TIMEOUT, received.recv()).await.expect("event in time").expect("channel is open");

        node.core.supervisor().panics.send_replace(());
        let metrics = node.metrics.clone();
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
        Node::start(&config, http, None).await.unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn losing_a_server_or_critical_task_is_fatal() {
        const TIMEOUT: Duration = Duration::from_secs(60);
        type InjectFault = fn(&mut Node);
        let faults: [(InjectFault, &str); 3] = [
            (|node| node.http.abort(), "the HTTP server exited"),
            (|node| node.peers.abort(), "the peer server exited"),
            (|node| drop(node.file_tasks.spawn(async { panic!("injected") })), "panicked: injected"),
        ];
        for (inject, reason) in faults {
            let dir = tempfile::tempdir().unwrap();
            let mut node = node(dir.path()).await;
            assert!(
                timeout(Duration::from_millis(200), node.fatal_error()).await.is_err(),
                "node failed early"
            );
            inject(&mut node);
            let message = timeout(TIMEOUT, node.fatal_error()).await.expect("failure is detected");
            assert!(message.contains(reason), "{message}");
        }
    }

    #[tokio::test]
    async fn first_panic_ignores_normal_completion() {
        let mut tasks = JoinSet::new();
        tasks.spawn(async {});
        tasks.spawn(pending());
        tasks.spawn(async { panic!("no {}", "space") });
        assert_eq!(first_panic(&mut tasks).await, "a critical task panicked: no space");
    }

    #[tokio::test]
    async fn any_server_exit_is_reported() {
        assert_eq!(unexpected_exit("task", &mut tokio::spawn(async {})).await, "task exited unexpectedly");
        assert_eq!(
            unexpected_exit("task", &mut tokio::spawn(async { panic!("bad") })).await,
            "task exited unexpectedly: bad"
        );
    }
}

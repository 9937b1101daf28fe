//! Monitors critical tasks. If one fails, the process exits so that its supervisor can restart it.

use std::any::Any;
use std::future::pending;

use tokio::task::{JoinError, JoinHandle, JoinSet};

/// Resolves when one of `tasks` panics. Tasks that finish normally are ignored.
pub(crate) async fn first_panic(tasks: &mut JoinSet<()>) -> String {
    while let Some(result) = tasks.join_next().await {
        if let Err(error) = result
            && error.is_panic()
        {
            return format!("a critical task panicked: {}", reason(error));
        }
    }
    pending().await
}

/// Resolves when `task`, which should run for the lifetime of the node, exits.
pub(crate) async fn unexpected_exit(name: &str, task: &mut JoinHandle<()>) -> String {
    match task.await {
        Ok(()) => format!("{name} exited unexpectedly"),
        Err(error) => format!("{name} exited unexpectedly: {}", reason(error)),
    }
}

fn reason(error: JoinError) -> String {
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

    use tokio::time::timeout;

    use super::super::Node;
    use super::super::listeners::listen;
    use super::*;
    use crate::config::Config;

    /// Starts a single-node cluster.
    async fn node(dir: &std::path::Path) -> Node {
        let config = Config::single_node(dir);
        let any_port = "127.0.0.1:0".parse().unwrap();
        let (http, peer) = (listen(any_port).await.unwrap(), listen(any_port).await.unwrap());
        Node::start(&config, http, peer).await.unwrap()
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

//! The bare axum server, which replays a node's captured responses and discards writes. It runs as a
//! separate process: the benchmark binary invoked with `--replay`.

use std::env;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use anyhow::Context;
use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::header::ACCEPT_ENCODING;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::serve::ListenerExt;

use super::answers::{CapturedResponse, ResponseStore};
use super::measure::Read;

const REPLAY_FLAG: &str = "--replay";

pub struct ReplayServer {
    pub addr: SocketAddr,
    pub threads: usize,
    pub responses: PathBuf,
}

/// Parses the `--replay` arguments. Returns `None` if this process is the benchmark itself.
pub fn from_args() -> Option<ReplayServer> {
    let args: Vec<String> = env::args().skip(1).collect();
    let [flag, addr, threads, responses] = args.as_slice() else { return None };
    let replay = |addr, threads| ReplayServer { addr, threads, responses: responses.into() };
    if flag == REPLAY_FLAG { Some(replay(addr.parse().ok()?, threads.parse().ok()?)) } else { None }
}

impl ReplayServer {
    pub fn command(&self) -> anyhow::Result<Command> {
        let mut command = Command::new(env::current_exe().context("failed to locate the benchmark binary")?);
        command
            .arg(REPLAY_FLAG)
            .arg(self.addr.to_string())
            .arg(self.threads.to_string())
            .arg(&self.responses);
        Ok(command)
    }

    /// Serves until the process is killed.
    pub fn serve(&self) -> anyhow::Result<()> {
        let captured = Arc::new(ReplayResponses::load(&ResponseStore::open(self.responses.clone()))?);
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(self.threads).enable_all().build()?;
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::bind(self.addr).await?;
            let listener = listener.tap_io(|stream| {
                // With Nagle's algorithm, a response could stall until the client's next packet.
                let _ = stream.set_nodelay(true);
            });
            axum::serve(listener, router(captured)).await
        })?;
        Ok(())
    }
}

struct ReplayResponses {
    apps_gzip: Option<CapturedResponse>,
    apps_plain: Option<CapturedResponse>,
    delta: Option<CapturedResponse>,
    app: Option<CapturedResponse>,
    instance: Option<CapturedResponse>,
}

impl ReplayResponses {
    fn load(responses: &ResponseStore) -> anyhow::Result<Self> {
        Ok(Self {
            apps_gzip: responses.load(Read::AppsGzip)?,
            apps_plain: responses.load(Read::AppsPlain)?,
            delta: responses.load(Read::Delta)?,
            app: responses.load(Read::App)?,
            instance: responses.load(Read::Instance)?,
        })
    }
}

fn router(captured: Arc<ReplayResponses>) -> Router {
    Router::new()
        .route("/eureka/apps", get(apps))
        .route(
            "/eureka/apps/delta",
            get(|State(captured): State<Arc<ReplayResponses>>| async move { response(&captured.delta) }),
        )
        .route(
            "/eureka/apps/{app}",
            post(register)
                .get(|State(captured): State<Arc<ReplayResponses>>| async move { response(&captured.app) }),
        )
        .route(
            "/eureka/apps/{app}/{id}",
            put(|| async { StatusCode::OK }).delete(|| async { StatusCode::OK }).get(
                |State(captured): State<Arc<ReplayResponses>>| async move { response(&captured.instance) },
            ),
        )
        .with_state(captured)
}

async fn register(_: Bytes) -> StatusCode {
    StatusCode::NO_CONTENT
}

async fn apps(State(captured): State<Arc<ReplayResponses>>, headers: HeaderMap) -> Response {
    let gzip = headers.get(ACCEPT_ENCODING).is_some_and(|value| value == "gzip");
    response(if gzip { &captured.apps_gzip } else { &captured.apps_plain })
}

fn response(captured: &Option<CapturedResponse>) -> Response {
    match captured {
        Some(response) => (response.headers.clone(), response.body.clone()).into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

//! The bare axum server, which replays a node's captured responses and discards writes. It runs as a
//! separate process: the benchmark binary invoked with `--replay`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::{env, fs};

use anyhow::{Context, ensure};
use axum::Router;
use axum::body::Bytes;
use axum::http::header::ACCEPT_ENCODING;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::serve::ListenerExt;
use rs_registry_client_cli::bench::documents::InstanceGenerator;
use rs_registry_client_cli::bench::plan::DocumentKind;
use rs_registry_testkit::Request;

use super::config::Read;
use crate::common::OutputDir;

const REPLAY_FLAG: &str = "--replay";

pub struct ReplayServer {
    pub addr: SocketAddr,
    pub threads: usize,
    pub responses: PathBuf,
}

impl ReplayServer {
    /// Parses the `--replay` arguments. Returns `None` if this process is the benchmark itself.
    pub fn from_args(args: &[String]) -> Option<Self> {
        let [flag, addr, threads, responses] = args else { return None };
        let (addr, threads) = (addr.parse().ok()?, threads.parse().ok()?);
        (flag == REPLAY_FLAG).then(|| Self { addr, threads, responses: responses.into() })
    }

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
        let router = router(&ResponseStore { dir: self.responses.clone() })?;
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(self.threads).enable_all().build()?;
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::bind(self.addr).await?;
            let listener = listener.tap_io(|stream| {
                // With Nagle's algorithm, a response could stall until the client's next packet.
                let _ = stream.set_nodelay(true);
            });
            axum::serve(listener, router).await
        })?;
        Ok(())
    }
}

fn router(store: &ResponseStore) -> anyhow::Result<Router> {
    let load = |read| store.load(read).map(Arc::new);
    let replay = |read| load(read).map(|captured| get(move || async move { response(&captured) }));
    let (gzip, plain) = (load(Read::AppsGzip)?, load(Read::AppsPlain)?);
    let apps = move |headers: HeaderMap| async move {
        response(if headers.get(ACCEPT_ENCODING).is_some_and(|value| value == "gzip") {
            &gzip
        } else {
            &plain
        })
    };
    let ok = || async { StatusCode::OK };
    Ok(Router::new()
        .route("/readyz", get(ok))
        .route("/eureka/apps", get(apps))
        .route("/eureka/apps/delta", replay(Read::Delta)?)
        .route("/eureka/apps/{app}", replay(Read::App)?.post(|_: Bytes| async { StatusCode::NO_CONTENT }))
        .route("/eureka/apps/{app}/{id}", replay(Read::Instance)?.put(ok).delete(ok)))
}

fn response(captured: &Option<CapturedResponse>) -> Response {
    match captured {
        Some(response) => (response.headers.clone(), response.body.clone()).into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

/// Captured responses, each stored as a header file and a body file.
pub struct ResponseStore {
    pub dir: PathBuf,
}

pub struct CapturedResponse {
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// Headers that the replaying HTTP server generates itself.
const GENERATED_HEADERS: [&str; 3] = ["date", "content-length", "connection"];

impl ResponseStore {
    /// Creates an empty store, deleting responses from earlier runs.
    pub fn new(output: &OutputDir) -> anyhow::Result<Self> {
        let dir = output.path().join("responses");
        if dir.exists() {
            fs::remove_dir_all(&dir).with_context(|| dir.display().to_string())?;
        }
        Ok(Self { dir })
    }

    /// Sends the request that `rs-registry bench` would send for the last of `instances` and saves the
    /// response.
    pub fn capture(&self, read: Read, addr: SocketAddr, instances: u32) -> anyhow::Result<()> {
        let last = instances as usize - 1;
        let documents = documents();
        let app = format!("/eureka/apps/{}", documents.app(last));
        let path = match read {
            Read::AppsGzip | Read::AppsPlain => "/eureka/apps".to_owned(),
            Read::Delta => "/eureka/apps/delta".to_owned(),
            Read::App => app,
            Read::Instance => format!("{app}/{}", documents.id(last)),
        };
        let request = Request::get(&path).accept_json();
        let plain = read == Read::AppsPlain;
        let request = if plain { request } else { request.header("Accept-Encoding", "gzip") };
        let response = request.send(addr).with_context(|| format!("{path} at {addr}"))?;
        ensure!(response.status == 200, "{path} at {addr} returned {}", response.status);
        fs::create_dir_all(&self.dir).with_context(|| self.dir.display().to_string())?;
        fs::write(self.body(read), &response.body).context("failed to save the response body")?;
        fs::write(self.head(read), serde_json::to_vec(response.headers())?).context("failed to save headers")
    }

    /// Loads a response, or returns `None` if it was not captured.
    pub fn load(&self, read: Read) -> anyhow::Result<Option<CapturedResponse>> {
        if !self.head(read).exists() {
            return Ok(None);
        }
        let head = fs::read(self.head(read)).context("failed to read the captured headers")?;
        let body = fs::read(self.body(read)).context("failed to read the captured body")?;
        let mut headers = HeaderMap::new();
        for (name, value) in serde_json::from_slice::<Vec<(String, String)>>(&head)? {
            if !GENERATED_HEADERS.contains(&name.to_ascii_lowercase().as_str()) {
                headers.append(HeaderName::try_from(name)?, HeaderValue::try_from(value)?);
            }
        }
        Ok(Some(CapturedResponse { headers, body: body.into() }))
    }

    fn head(&self, read: Read) -> PathBuf {
        self.dir.join(format!("{}.head", read.name()))
    }

    fn body(&self, read: Read) -> PathBuf {
        self.dir.join(format!("{}.body", read.name()))
    }
}

/// The documents that `rs-registry bench` registers by default.
pub fn documents() -> InstanceGenerator {
    InstanceGenerator::new(DocumentKind::Spring, "BENCH", 100, 3_600)
}

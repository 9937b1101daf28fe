//! Captures a node's responses to files so that the bare axum server can replay them.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use axum::body::Bytes;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use rs_registry_testkit::Request;
use rs_registry_tools::bench::documents::InstanceGenerator;
use rs_registry_tools::bench::plan::DocumentKind;

use super::common::OutputDir;
use super::measure::Read;

/// Captured responses, each stored as a header file and a body file.
pub struct ResponseStore {
    dir: PathBuf,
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
        let dir = output.path().join("answers");
        if dir.exists() {
            fs::remove_dir_all(&dir).with_context(|| dir.display().to_string())?;
        }
        Ok(Self::open(dir))
    }

    pub fn open(dir: PathBuf) -> Self {
        Self { dir }
    }

    pub fn dir(&self) -> &PathBuf {
        &self.dir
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

    fn contains(&self, read: Read) -> bool {
        self.head(read).exists()
    }

    /// Loads a response, or returns `None` if it was not captured.
    pub fn load(&self, read: Read) -> anyhow::Result<Option<CapturedResponse>> {
        if !self.contains(read) {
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

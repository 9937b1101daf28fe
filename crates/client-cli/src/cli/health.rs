//! `health`: a readiness probe for container images that have no other HTTP client.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use hyper::{Method, StatusCode};
use rs_registry_support::http_client::{ClientRequest, HttpClient, ServerUrl};
use serde_json::json;

use super::admin_client::{AdminClient, MAX_RESPONSE_BYTES, REQUEST_TIMEOUT};
use super::nodes::NodesArgs;
use super::one_line;
use super::output::OutputArgs;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Check readiness: exit with 0 if a node is ready, otherwise print the reason and exit with 1
///
/// Queries /readyz, which requires no credentials. With --urls, one ready node is enough.
///
/// Without URLs, checks the node on this machine, and does not verify its certificate. Its address comes from
/// the config file and environment variables of serve and, in the node's container, from its flags.
#[derive(Debug, Args)]
pub struct HealthArgs {
    /// TOML configuration file of the node on this machine
    #[arg(long, value_name = "FILE", env = "RS_REGISTRY_CONFIG")]
    pub config: Option<PathBuf>,

    #[command(flatten)]
    nodes: NodesArgs,

    #[command(flatten)]
    output: OutputArgs,
}

/// Checks `local_node`, or else the nodes in `--urls`. Fails with the reason if none is ready.
pub fn run(args: &HealthArgs, local_node: Option<&ServerUrl>) -> anyhow::Result<()> {
    let runtime = crate::cli::runtime()?;
    let readiness = match local_node {
        Some(url) => runtime.block_on(check_local_node(url)),
        None => runtime.block_on(check_any_node(&args.nodes.anonymous_client()?)),
    };
    match readiness {
        Ok(text) => args.output.print(&text, &json!({"ready": true, "message": text.trim_end()})),
        Err(error) => {
            args.output.print_if_json(&json!({"ready": false, "message": one_line(&error)}))?;
            Err(error)
        }
    }
}

async fn check_any_node(client: &AdminClient) -> anyhow::Result<String> {
    let body = client.request(Method::GET, "/readyz", None).await?.into_body()?;
    Ok(body.as_str().unwrap_or("ready\n").to_owned())
}

async fn check_local_node(url: &ServerUrl) -> anyhow::Result<String> {
    // A certificate rarely covers the listen address, and the request carries no credentials.
    let client = HttpClient::without_verification(CONNECT_TIMEOUT)?;
    let request = ClientRequest::new(Method::GET, url, "/readyz");
    let response = client.send(request, REQUEST_TIMEOUT, MAX_RESPONSE_BYTES).await?;
    let text = String::from_utf8_lossy(&response.body).into_owned();
    ensure!(response.status == StatusCode::OK, "{}: {}", response.status, text.trim());
    Ok(text)
}

//! `health`: a readiness probe for container images that have no other HTTP client.

use clap::Args;
use hyper::Method;
use serde_json::json;

use super::admin_client::AdminResponse;
use super::nodes::NodesArgs;
use super::one_line;
use super::output::OutputArgs;

/// Check readiness: exit with 0 if any node in --urls is ready, otherwise print the reason and exit with 1
///
/// Queries /readyz, which requires no credentials.
#[derive(Debug, Args)]
pub struct HealthArgs {
    #[command(flatten)]
    nodes: NodesArgs,

    #[command(flatten)]
    output: OutputArgs,
}

/// Fails with the reason if no node is ready.
pub fn run(args: HealthArgs) -> anyhow::Result<()> {
    let client = args.nodes.anonymous_client()?;
    let response = crate::cli::runtime()?.block_on(client.request(Method::GET, "/readyz", None));
    match response.and_then(AdminResponse::into_body) {
        Ok(body) => {
            let text = body.as_str().unwrap_or("ready\n");
            args.output.print(text, &json!({"ready": true, "message": text.trim_end()}))
        }
        Err(error) => {
            args.output.print_if_json(&json!({"ready": false, "message": one_line(&error)}))?;
            Err(error)
        }
    }
}

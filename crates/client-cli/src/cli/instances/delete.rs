//! `delete`: deregisters one instance, or all instances of an application.

use anyhow::{Context, bail};
use clap::Args;
use futures_util::{StreamExt, TryStreamExt, stream};
use hyper::header::{self, HeaderName};
use hyper::{Method, StatusCode};
use rs_registry_support::http_client::{ClientRequest, ServerUrl};
use serde_json::json;

use super::listing::application_ids;
use super::{RequestSubject, encode_segment, instance_path, not_found_message, reason, request};
use crate::cli::admin_client::{
    AdminClient, AdminResponse, MAX_RESPONSE_BYTES, REQUEST_TIMEOUT, USER_AGENT, UrlFailures,
};
use crate::cli::nodes::NodesArgs;
use crate::cli::output::OutputArgs;
use crate::cli::print_to_stderr;

/// Concurrent writes share a log entry.
const CONCURRENT_REQUESTS: usize = 32;

/// Deregister an instance, or all of an application's; a client that is still running will register again
#[derive(Debug, Args)]
pub struct DeleteArgs {
    #[command(flatten)]
    nodes: NodesArgs,

    /// Application name
    app: String,

    /// Instance ID
    #[arg(required_unless_present = "all")]
    instance: Option<String>,

    /// Deregister every instance of the application
    #[arg(long, conflicts_with = "instance")]
    all: bool,

    /// Reason for the removal, shown to other operators
    #[arg(long)]
    reason: Option<String>,

    #[command(flatten)]
    output: OutputArgs,
}

impl DeleteArgs {
    fn path(&self, id: &str) -> String {
        format!("{}?{}", instance_path(&self.app, id), reason(self.reason.as_deref()))
    }
}

pub fn delete(args: DeleteArgs) -> anyhow::Result<()> {
    let client = args.nodes.client()?;
    let runtime = crate::cli::runtime()?;
    match &args.instance {
        Some(id) => runtime.block_on(delete_one(&client, &args, id)),
        None => runtime.block_on(delete_all(&client, &args)),
    }
}

async fn delete_one(client: &AdminClient, args: &DeleteArgs, id: &str) -> anyhow::Result<()> {
    request(client, Method::DELETE, &args.path(id), RequestSubject::Instance(&args.app, id)).await?;
    let json = json!({"app": args.app.to_uppercase(), "id": id, "deregistered": true});
    args.output.print(&format!("deregistered {}/{id}\n", args.app), &json)
}

async fn delete_all(client: &AdminClient, args: &DeleteArgs) -> anyhow::Result<()> {
    let app = &args.app;
    let ids = list_ids(client, app).await?;
    if ids.is_empty() {
        bail!(not_found_message(client, app, None).await);
    }
    stream::iter(&ids)
        .map(|id| deregister(client, args.path(id)))
        .buffer_unordered(CONCURRENT_REQUESTS)
        .try_collect::<()>()
        .await
        .with_context(|| format!("cannot deregister all instances of {app}; it is safe to run this again"))?;
    let count = ids.len();
    let remaining = list_ids(client, app).await?.len();
    if remaining > 0 {
        print_to_stderr(&format!(
            "warning: {app} still lists {remaining}; stop its clients, and run this again"
        ));
    }
    let json =
        json!({"app": app.to_uppercase(), "deregistered": true, "count": count, "remaining": remaining});
    let noun = if count == 1 { "instance" } else { "instances" };
    args.output.print(&format!("deregistered {count} {noun} of {app}\n"), &json)
}

async fn deregister(client: &AdminClient, path: String) -> anyhow::Result<()> {
    let response = client.request(Method::DELETE, &path, None).await?;
    if response.status == StatusCode::NOT_FOUND { Ok(()) } else { response.into_body().map(drop) }
}

/// Reads the compact format, which omits the metadata that can make an application too large to download.
async fn list_ids(client: &AdminClient, app: &str) -> anyhow::Result<Vec<String>> {
    let path = format!("/eureka/apps/{}?consistency=linearizable", encode_segment(app));
    let mut failures = UrlFailures::default();
    for url in &client.nodes() {
        match list_ids_at(client, url, &path).await {
            Ok(ids) => return Ok(ids),
            Err(error) => failures.push(url.authority(), error),
        }
    }
    Err(failures.into_error())
}

async fn list_ids_at(client: &AdminClient, url: &ServerUrl, path: &str) -> anyhow::Result<Vec<String>> {
    let request = ClientRequest::new(Method::GET, url, path)
        .header(header::ACCEPT, "application/json")
        .header(HeaderName::from_static("x-eureka-accept"), "compact")
        .header(header::USER_AGENT, USER_AGENT);
    let response = client.client.send(request, REQUEST_TIMEOUT, MAX_RESPONSE_BYTES).await?;
    match response.status {
        StatusCode::OK => {}
        StatusCode::NOT_FOUND => return Ok(Vec::new()),
        _ => drop(AdminResponse::new(client, url, &response).into_body()?),
    }
    application_ids(&response.body)
}

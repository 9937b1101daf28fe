//! `whoami`: shows the identity and permissions that a node derives from the command's credentials.

use anyhow::{bail, ensure};
use clap::Args;
use hyper::{Method, StatusCode};
use rs_registry_api::auth::Identity;
use rs_registry_support::input::format_time;

use super::admin_client::{UNEXPECTED_RESPONSE, parse};
use super::nodes::NodesArgs;
use super::output::OutputArgs;
use super::{plain, table};
use crate::auth_failure::UNUSED_CERTIFICATE_HINT;

/// Show which identity and permissions your credentials have, or why they are not accepted
///
/// Queries the first node that responds. A password or token takes precedence over a client certificate.
#[derive(Debug, Args)]
pub struct WhoamiArgs {
    #[command(flatten)]
    output: OutputArgs,

    #[command(flatten)]
    nodes: NodesArgs,
}

/// Fails with the reason if the node does not accept the credentials.
pub fn run(args: &WhoamiArgs) -> anyhow::Result<()> {
    let client = args.nodes.client()?;
    let response = crate::cli::runtime()?.block_on(client.request(Method::GET, "/api/whoami", None))?;
    if response.status == StatusCode::NOT_FOUND {
        bail!("the server returned 404; check that --urls points to a node");
    }
    let body = response.into_body()?;
    let identity: Identity = parse(&body)?;
    ensure!(!identity.source.is_empty(), UNEXPECTED_RESPONSE);
    args.output.print(&text(identity, client.client.has_certificate()), &body)
}

fn text(identity: Identity, has_certificate: bool) -> String {
    let is_certificate_unused = has_certificate && identity.source == "anonymous";
    let certificate = match identity.certificate_error {
        Some(error) => Some(format!("not accepted: {error}")),
        None => is_certificate_unused.then(|| format!("not used; {UNUSED_CERTIFICATE_HINT}")),
    };
    let source = match identity.source.as_str() {
        "none" => "none (the node has no auth file)".to_owned(),
        _ => identity.source,
    };
    let applications = identity.applications.map(|patterns| {
        let list = if patterns.is_empty() { "none".to_owned() } else { patterns.join(", ") };
        if identity.is_log_only { format!("{list} (other writes are only logged)") } else { list }
    });
    let rows = [
        ("Name:", Some(identity.name).filter(|name| !name.is_empty())),
        ("Source:", Some(source)),
        ("Issuer:", identity.issuer),
        ("Role:", Some(identity.role)),
        ("Applications:", applications),
        ("Expires:", identity.expires_ms.map(format_time)),
        ("Certificate:", certificate),
    ];
    let rows = rows.into_iter().filter_map(|(label, value)| Some([label.to_owned(), plain(&value?)]));
    table(&rows.collect::<Vec<_>>(), "")
}

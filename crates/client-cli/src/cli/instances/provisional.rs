//! `get provisional`: the uncommitted changes that nodes show their callers.

use std::collections::BTreeMap;

use anyhow::ensure;
use rs_registry_api::instances::{ProvisionalChange, ProvisionalList};
use serde_json::json;

use super::{GetArgs, encode_segment, format_duration, try_get};
use crate::cli::admin_client::{AdminClient, AdminResponse, parse};
use crate::cli::{plain, print_to_stderr, runtime, table};

/// Queries every URL, because each node has its own changes.
pub(super) fn get(args: &GetArgs) -> anyhow::Result<()> {
    let client = args.nodes.client()?;
    let mut lists: Vec<ProvisionalList> = Vec::new();
    for (node, response) in runtime()?.block_on(client.get_from_all(&path(args.instance.as_deref()))) {
        match response.and_then(AdminResponse::into_body).and_then(|body| parse(&body)) {
            Ok(list) => lists.push(list),
            Err(error) => print_to_stderr(&format!("warning: {node}: {}", plain(&format!("{error:#}")))),
        }
    }
    ensure!(
        !lists.is_empty(),
        "no node listed its provisional changes; check that --urls points to a node running this version"
    );
    args.output.print(&change_table(&lists), &json!({"nodes": lists}))
}

/// Points out that a listing of committed instances differs from what the node's callers see.
pub(super) async fn print_note(client: &AdminClient, app: Option<&str>) {
    if let Some(body) = try_get(client, &path(app)).await
        && let Ok(ProvisionalList { node_id, total: 1.., .. }) = parse(&body)
    {
        print_to_stderr(&format!(
            "note: callers of node {node_id} also see uncommitted changes; list them with `rs-registry get provisional`"
        ));
    }
}

/// An instance's provisional change at each node that has one, by node ID.
pub(super) async fn of_instance(
    client: &AdminClient,
    app: &str,
    id: &str,
) -> BTreeMap<u64, ProvisionalChange> {
    let mut changes = BTreeMap::new();
    for (_, response) in client.get_from_all(&path(Some(app))).await {
        if let Ok(list) =
            response.and_then(AdminResponse::into_body).and_then(|body| parse::<ProvisionalList>(&body))
            && let Some(change) = list.changes.into_iter().find(|change| change.id == id)
        {
            changes.insert(list.node_id, change);
        }
    }
    changes
}

fn path(app: Option<&str>) -> String {
    let filter = app.map(|app| format!("?app={}", encode_segment(app)));
    format!("/api/provisional{}", filter.unwrap_or_default())
}

fn change_table(lists: &[ProvisionalList]) -> String {
    let mut lines = vec![["node", "application", "instance", "shown as", "last sent"].map(str::to_owned)];
    let mut omitted = 0;
    for ProvisionalList { node_id, total, changes } in lists {
        omitted += total.saturating_sub(changes.len());
        for ProvisionalChange { app, id, status, received_ms_ago } in changes {
            let status = plain(status.as_deref().unwrap_or("deregistered"));
            let age = format_duration(received_ms_ago.cast_signed());
            lines.push([node_id.to_string(), plain(app), plain(id), status, format!("{age} ago")]);
        }
    }
    let mut text = table(&lines, "");
    if omitted > 0 {
        text.push_str(&format!("and {omitted} more\n"));
    }
    text
}

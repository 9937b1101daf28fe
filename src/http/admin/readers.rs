//! `GET /api/readers`: the clients that read the registry, across all nodes.

use axum::http::StatusCode;
use rs_registry_support::runtime::millis;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::http::admin::dashboard::with_nosniff;
use crate::http::request::QueryParameters;
use crate::http::response::{HttpResponse, json as json_response};
use crate::http::state::AppState;
use crate::raft::{ClusterReaders, NodeId};
use crate::readers::{Interest, ReaderInfo, ReaderQuery};

/// `?behind=INDEX` selects readers that have not received that log index. `?name=NAME` selects readers that
/// request that application or VIP by name.
pub(crate) async fn list(state: &AppState, query: Option<&str>) -> HttpResponse {
    let query = match parse(&QueryParameters::new(query)) {
        Ok(query) => query,
        Err(error) => return json_response(StatusCode::BAD_REQUEST, &json!({ "error": error })),
    };
    let cluster_readers = state.cluster.peers.readers(&state.readers, query).await;
    with_nosniff(json_response(StatusCode::OK, &readers_json(&cluster_readers, Instant::now())))
}

fn parse(parameters: &QueryParameters<'_>) -> Result<ReaderQuery, String> {
    let mut query = ReaderQuery::default();
    for (name, value) in parameters.pairs() {
        match name.as_str() {
            "behind" => {
                query.behind = Some(value.parse().map_err(|_| "behind must be a log index".to_owned())?)
            }
            "name" => query.name = value,
            _ => return Err(format!("unknown parameter {name:?}; expected behind or name")),
        }
    }
    Ok(query)
}

fn readers_json(cluster_readers: &ClusterReaders, now: Instant) -> Value {
    let unanswered = cluster_readers.unresponsive.iter().map(|(id, max_interval)| {
        json!({
            "node_id": id,
            "longest_interval_ms": max_interval.map(millis),
            "older_program": cluster_readers.older_versions.contains(id),
        })
    });
    let restarted = cluster_readers.restarted.iter();
    let restarted =
        restarted.map(|(id, remaining)| json!({"node_id": id, "complete_in_ms": millis(*remaining)}));
    json!({
        "readers": cluster_readers.behind.iter().map(|(node, reader)| reader_json(*node, reader, now)).collect::<Vec<_>>(),
        "total": cluster_readers.total,
        "unanswered": unanswered.collect::<Vec<_>>(),
        "restarted": restarted.collect::<Vec<_>>(),
    })
}

fn reader_json(node: NodeId, reader: &ReaderInfo, now: Instant) -> Value {
    let instances =
        reader.instances.iter().map(|key| json!({"app": key.app.as_str(), "id": key.id.as_str()}));
    let (mut applications, mut vips) = (Vec::new(), Vec::new());
    for interest in &reader.interests {
        match interest {
            Interest::Everything => {}
            Interest::Applications(names) => applications.extend(names.split('+')),
            Interest::Vip(name) => vips.push(name.as_ref()),
        }
    }
    json!({
        "node_id": node,
        "id": format!("{:x}", reader.reader.to_u64()),
        "name": reader.name(),
        "address": reader.address,
        "agent": reader.agent,
        "instances": instances.collect::<Vec<_>>(),
        "reads_everything": reader.interests.contains(&Interest::Everything),
        "applications": applications,
        "vips": vips,
        "interval_ms": reader.interval.map(millis),
        "read_ms_ago": millis(now.duration_since(reader.last_read)),
        "is_connected": reader.is_connected,
        "index": reader.index,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_parameters_produce_helpful_errors() {
        let parse = |query| parse(&QueryParameters::new(Some(query)));
        let expected = ReaderQuery { behind: Some(7), name: "ORDERS".to_owned(), ..ReaderQuery::default() };
        assert_eq!(parse("behind=7&name=ORDERS"), Ok(expected));
        assert_eq!(parse(""), Ok(ReaderQuery::default()));
        assert_eq!(parse("behind=x"), Err("behind must be a log index".to_owned()));
        assert_eq!(parse("app=A"), Err("unknown parameter \"app\"; expected behind or name".to_owned()));
    }
}

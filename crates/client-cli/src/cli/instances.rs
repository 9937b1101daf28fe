//! `get`, `describe`, `wait`, `put-status` and `delete`: list and modify instances.

mod changes;
mod delete;
mod describe;
pub(super) mod listing;
mod overdue;
mod provisional;
mod put_status;
pub(super) mod selection;
mod source;
mod tables;
mod wait;

use anyhow::{anyhow, bail};
use clap::Args;
pub use delete::{DeleteArgs, delete};
pub use describe::{DescribeArgs, describe};
use hyper::{Method, StatusCode};
use listing::ListedInstance;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
pub use put_status::{PutStatusArgs, put_status};
use rs_registry_api::applications::Overview;
use rs_registry_api::instances::InstanceNotFound;
use rs_registry_support::input::closest_match;
use selection::{MetadataMatch, Selector};
use serde_json::Value;
pub(super) use source::ReadSource;
pub(super) use tables::format_duration;
pub use wait::{WaitArgs, wait};

use self::listing::{application_table, instance_table, instances};
use self::overdue::OverdueInstances;
use super::admin_client::{AdminClient, AdminResponse, parse};
use super::nodes::NodesArgs;
use super::output::OutputArgs;
use super::{alerts, cluster, print};

/// List applications, instances, nodes, alerts, callers, events, overrides or lanes
#[derive(Debug, Args)]
pub struct GetArgs {
    #[command(flatten)]
    nodes: NodesArgs,

    /// An application name, or one of: apps, instances, nodes, alerts, readers (callers), changes (events), overrides, holds,
    /// provisional, lanes. Write a name in uppercase if it matches one of these
    app: Option<String>,

    /// Instance ID to show; for readers, the application whose drain would wait for them; for the other
    /// lists, the application to filter by
    instance: Option<String>,

    /// List only the instances with this metadata, such as version=1.4; if repeated, all must match
    #[arg(long = "match", value_name = "KEY=VALUE")]
    matches: Vec<MetadataMatch>,

    #[command(flatten)]
    output: OutputArgs,

    /// With alerts: exit with 3 if a warning is firing, and 4 if a critical alert is. With nodes: exit with 3
    /// if there is no leader
    #[arg(long)]
    exit_code: bool,

    #[command(flatten)]
    changes: changes::ChangesArgs,
}

/// Returns the exit code.
pub fn get(args: GetArgs) -> anyhow::Result<u8> {
    let lists_instances = match args.app.as_deref() {
        None | Some("apps" | "applications" | "instances") => true,
        Some(
            "nodes" | "alerts" | "readers" | "changes" | "overrides" | "holds" | "provisional" | "lanes",
        ) => false,
        Some(_) => args.instance.is_none(),
    };
    if !args.matches.is_empty() && !lists_instances {
        bail!("--match applies only to a list of instances or applications");
    }
    match args.app.as_deref() {
        Some("changes") if !args.exit_code => read(&args, changes::get),
        name if name != Some("changes") && args.changes != changes::ChangesArgs::default() => {
            bail!("--since, --until, --id, --kind, --who and --limit apply only to `get changes`")
        }
        Some("alerts") => {
            let client = args.nodes.client()?;
            crate::cli::runtime()?.block_on(alerts::list(
                &client,
                args.output,
                args.instance.as_deref(),
                args.exit_code,
            ))
        }
        // With an instance ID, this is an application name.
        Some("nodes") if args.instance.is_none() => get_nodes(&args),
        _ if args.exit_code => bail!("--exit-code applies only to `get alerts` and `get nodes`"),
        Some("provisional") => provisional::get(&args).map(|()| 0),
        Some("readers") => read(&args, get_readers),
        _ => read(&args, get_other),
    }
}

fn get_nodes(args: &GetArgs) -> anyhow::Result<u8> {
    let has_leader =
        crate::cli::runtime()?.block_on(cluster::print_status(&args.nodes.client()?, args.output))?;
    Ok(if args.exit_code && !has_leader { cluster::EXIT_NO_LEADER } else { 0 })
}

/// Runs `command` against a node that is ready, if there is one. Returns the exit code.
fn read(
    args: &GetArgs,
    command: impl AsyncFnOnce(&AdminClient, &GetArgs) -> anyhow::Result<()>,
) -> anyhow::Result<u8> {
    let client = args.nodes.client()?;
    let runtime = crate::cli::runtime()?;
    let source = if args.app.as_deref() == Some("holds") {
        // Holds depend on the leader's probes.
        runtime.block_on(ReadSource::leader(&client))
    } else {
        runtime.block_on(ReadSource::ready_node(&client))
    };
    runtime.block_on(command(&source.client, args))?;
    Ok(0)
}

async fn get_readers(client: &AdminClient, args: &GetArgs) -> anyhow::Result<()> {
    let filter = args.instance.as_ref().map(|app| format!("?callers_of={}", encode_segment(app)));
    let path = format!("/api/readers{}", filter.unwrap_or_default());
    let body = request(client, Method::GET, &path, RequestSubject::Nodes).await?;
    print(&if args.output.is_json() { format!("{body:#}\n") } else { tables::reader_table(&parse(&body)?) })
}

async fn get_other(client: &AdminClient, args: &GetArgs) -> anyhow::Result<()> {
    let filter_param = |parameter: &str| {
        args.instance.as_ref().map(|name| format!("{parameter}={}", encode_segment(name))).unwrap_or_default()
    };
    type Formatter = fn(&Value) -> anyhow::Result<String>;
    // Application names are uppercase, so they cannot collide with these keywords.
    let (app, instance) = match args.app.as_deref() {
        Some("apps" | "applications" | "instances") => (args.instance.as_deref(), None),
        app => (app, args.instance.as_deref()),
    };
    let (path, text): (String, Formatter) = match (app, instance) {
        (Some("overrides"), _) => (format!("/api/overrides?{}", filter_param("app")), |body| {
            Ok(tables::override_table(&parse(body)?))
        }),
        (Some("holds"), _) => {
            (format!("/api/holds?{}", filter_param("app")), |body| Ok(tables::hold_table(&parse(body)?)))
        }
        (Some("lanes"), None) => ("/api/lanes".to_owned(), |body| Ok(tables::lane_table(&parse(body)?))),
        _ => return get_instances(client, args, app, instance).await,
    };
    let body = request(client, Method::GET, &path, RequestSubject::Nodes).await?;
    print(&if args.output.is_json() { format!("{body:#}\n") } else { text(&body)? })
}

async fn get_instances(
    client: &AdminClient,
    args: &GetArgs,
    app: Option<&str>,
    instance: Option<&str>,
) -> anyhow::Result<()> {
    let (path, subject) = match (app, instance) {
        (None, _) => ("/eureka/apps".to_owned(), RequestSubject::Nodes),
        (Some(app), None) => {
            (format!("/eureka/apps/{}", encode_segment(app)), RequestSubject::Application(app))
        }
        (Some(app), Some(instance)) => {
            (instance_path(app, instance), RequestSubject::Instance(app, instance))
        }
    };
    let body = match client.get_unparsed(&path).await? {
        Ok(body) => body,
        Err(response) => return Err(explain_failure(client, response, &path, subject).await),
    };
    let selector = Selector { app, id: None, matches: &args.matches };
    let overdue = OverdueInstances::fetch(client, app).await;
    if args.output.is_json() {
        return print(&listing::to_json(&body, &selector, &overdue)?);
    }
    let mut listed = listing::from_bytes(&body)?;
    listed.retain(|instance| selector.includes(instance));
    print(&match args.app.as_deref() {
        Some("apps" | "applications") => application_table(&listed, &overdue),
        _ => instance_table(&listed, &overdue),
    })?;
    provisional::print_note(client, app).await;
    Ok(())
}

/// The `&reason=` query parameter, or an empty string.
fn reason(given: Option<&str>) -> String {
    given.map(|reason| format!("&reason={}", encode_segment(reason))).unwrap_or_default()
}

/// What a request refers to, used to explain a 404.
#[derive(Clone, Copy)]
pub(super) enum RequestSubject<'a> {
    Nodes,
    Application(&'a str),
    /// Application name and instance ID.
    Instance(&'a str, &'a str),
}

/// Returns the body of a 200 response, and explains a 404.
pub(super) async fn request(
    client: &AdminClient,
    method: Method,
    path: &str,
    subject: RequestSubject<'_>,
) -> anyhow::Result<Value> {
    let response = client.request(method, path, None).await?;
    if response.status == StatusCode::OK {
        return Ok(response.body);
    }
    Err(explain_failure(client, response, path, subject).await)
}

async fn explain_failure(
    client: &AdminClient,
    response: AdminResponse,
    path: &str,
    subject: RequestSubject<'_>,
) -> anyhow::Error {
    if response.status != StatusCode::NOT_FOUND {
        return response.into_error();
    }
    match subject {
        RequestSubject::Nodes => {
            anyhow!("{path} was not found; check that --urls points to a node running this version")
        }
        RequestSubject::Application(app) => anyhow!(not_found_message(client, app, None).await),
        RequestSubject::Instance(app, instance) if was_registered(client, app, instance).await => anyhow!(
            "instance {instance} not found in {app}: it is no longer registered; to see why, run `rs-registry \
             describe {app} {instance}`"
        ),
        RequestSubject::Instance(app, instance) => {
            anyhow!(not_found_message(client, app, Some(instance)).await)
        }
    }
}

/// Whether the history has events of an instance that is not registered.
async fn was_registered(client: &AdminClient, app: &str, instance: &str) -> bool {
    let path = format!("/api/instances/{}/{}", encode_segment(app), encode_segment(instance));
    let Ok(response) = client.request(Method::GET, &path, None).await else { return false };
    response.status == StatusCode::NOT_FOUND
        && parse::<InstanceNotFound>(&response.body).is_ok_and(|found| !found.history.events.is_empty())
}

pub(super) fn instance_path(app: &str, instance: &str) -> String {
    format!("/eureka/apps/{}/{}", encode_segment(app), encode_segment(instance))
}

/// Percent-encodes a name as a single path segment.
pub(super) fn encode_segment(name: &str) -> impl std::fmt::Display {
    const NAME: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(name, NAME)
}

/// Builds the error message for an unknown name, querying the nodes for similar names.
pub(crate) async fn not_found_message(client: &AdminClient, app: &str, instance: Option<&str>) -> String {
    let path = format!("/eureka/apps/{}", encode_segment(app));
    if let (Some(instance), Some(application)) = (instance, try_get(client, &path).await) {
        let listed = instances(&application).unwrap_or_default();
        return no_instance(app, instance, listed.iter().map(ListedInstance::id));
    }
    let overview = try_get(client, "/api/applications").await.and_then(|body| parse::<Overview>(&body).ok());
    no_application(app, overview.iter().flat_map(|it| &it.applications).map(|it| it.name.as_str()))
}

pub(crate) fn no_instance<'k>(app: &str, instance: &str, ids: impl IntoIterator<Item = &'k str>) -> String {
    format!("instance {instance} not found in {app}{}", suggestion(instance, ids))
}

fn no_application<'k>(app: &str, names: impl IntoIterator<Item = &'k str>) -> String {
    if let Some((_, list)) =
        [("events", "changes"), ("callers", "readers")].iter().find(|(word, _)| *word == app)
    {
        return format!("application {app} not found; to list {app}, run `rs-registry get {list}`");
    }
    // The overview also lists applications that have an alert but no instances.
    let others = names.into_iter().filter(|name| !name.eq_ignore_ascii_case(app));
    format!("application {app} not found{}", suggestion(app, others))
}

fn suggestion<'k>(name: &str, known: impl IntoIterator<Item = &'k str>) -> String {
    let closest = closest_match(name, known).filter(|known| *known != name);
    closest.map(|known| format!("; did you mean {known}?")).unwrap_or_default()
}

pub(super) async fn try_get(client: &AdminClient, path: &str) -> Option<Value> {
    let response = client.request(Method::GET, path, None).await.ok()?;
    (response.status == StatusCode::OK).then_some(response.body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_encoded_as_single_segments() {
        assert_eq!(instance_path("A/B", "host:a b;c%"), "/eureka/apps/A%2FB/host%3Aa%20b%3Bc%25");
        assert_eq!(encode_segment("orders-1.x_y~z").to_string(), "orders-1.x_y~z");
    }

    #[test]
    fn similar_name_is_suggested() {
        let ids = ["orders-1", "demo-1"];
        assert_eq!(
            no_instance("DEMO", "demo1", ids),
            "instance demo1 not found in DEMO; did you mean demo-1?"
        );
        assert_eq!(no_instance("DEMO", "cart", ids), "instance cart not found in DEMO");
        assert_eq!(no_application("ODERS", ["ORDERS"]), "application ODERS not found; did you mean ORDERS?");
        assert_eq!(no_application("orders", ["ORDERS"]), "application orders not found");
        assert!(no_application("events", ["ORDERS"]).ends_with("run `rs-registry get changes`"));
        assert_eq!(no_application("EVENTS", []), "application EVENTS not found");
    }
}

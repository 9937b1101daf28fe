//! Finds the instances that are `UP` but missing heartbeats, which Eureka responses do not show.

use std::collections::{BTreeMap, BTreeSet};

use hyper::{Method, StatusCode};
use rs_registry_api::instances::InstancePage;

use super::encode_segment;
use super::listing::ListedInstance;
use crate::cli::admin_client::{AdminClient, parse};
use crate::cli::{one_line, plain, print_to_stderr};

/// The most that a node returns.
const PAGE_ROWS: usize = 200;

#[derive(Debug, Default)]
pub(super) struct OverdueInstances {
    /// Instance IDs by application.
    ids: BTreeMap<String, BTreeSet<String>>,
    is_complete: bool,
}

impl OverdueInstances {
    /// A failure is only a warning, because scripts depend on the other columns.
    pub(super) async fn fetch(client: &AdminClient, app: Option<&str>) -> Self {
        let (overdue, reason) = match fetch_page(client, app).await {
            Ok(page) => (
                Self::from_page(page),
                format!("the node runs an older version, which lists only {PAGE_ROWS} overdue instances"),
            ),
            Err(error) => (Self::default(), plain(&one_line(&error))),
        };
        if !overdue.is_complete {
            print_to_stderr(&format!("warning: the health of some instances is unknown: {reason}"));
        }
        overdue
    }

    pub(super) fn from_page(page: InstancePage<'_>) -> Self {
        let is_complete = page.ids.is_some() || page.matched <= page.instances.len();
        let mut ids = page.ids.unwrap_or_default();
        for row in page.instances {
            ids.entry(row.app.into_owned()).or_default().insert(row.id.into_owned());
        }
        Self { ids, is_complete }
    }

    /// `None` if the node did not report it.
    pub(super) fn is_healthy(&self, instance: &ListedInstance) -> Option<bool> {
        let is_overdue =
            self.ids.get(&instance.app.to_uppercase()).is_some_and(|ids| ids.contains(instance.id()));
        if is_overdue || instance.status != "UP" {
            return Some(false);
        }
        self.is_complete.then_some(true)
    }
}

/// Never pages, because the node scans the registry for each request.
async fn fetch_page(client: &AdminClient, app: Option<&str>) -> anyhow::Result<InstancePage<'static>> {
    let filter = app.map(|app| format!("&app={}", encode_segment(app))).unwrap_or_default();
    let path = format!("/api/instances?status=SILENT{filter}");
    let mut response = client.request(Method::GET, &format!("{path}&ids=yes&limit=1"), None).await?;
    // Older nodes reject `ids`.
    if response.status == StatusCode::BAD_REQUEST {
        response = client.request(Method::GET, &format!("{path}&limit={PAGE_ROWS}"), None).await?;
    }
    parse(&response.into_body()?)
}

//! Finds the instances that are `UP` but missing heartbeats, which Eureka responses do not show.

use std::collections::{BTreeMap, BTreeSet};

use hyper::Method;
use rs_registry_api::instances::InstancePage;

use super::encode_segment;
use super::listing::ListedInstance;
use crate::cli::admin_client::{AdminClient, parse};
use crate::cli::{one_line, plain, print_to_stderr};

#[derive(Debug, Default)]
pub(super) struct OverdueInstances {
    /// Instance IDs by application; `None` if the node did not report them.
    ids: Option<BTreeMap<String, BTreeSet<String>>>,
}

impl OverdueInstances {
    /// A failure is only a warning, because scripts depend on the other columns.
    pub(super) async fn fetch(client: &AdminClient, app: Option<&str>) -> Self {
        match Self::try_fetch(client, app).await {
            Ok(overdue) => overdue,
            Err(error) => {
                let reason = plain(&one_line(&error));
                print_to_stderr(&format!("warning: the health of some instances is unknown: {reason}"));
                Self::default()
            }
        }
    }

    pub(super) async fn try_fetch(client: &AdminClient, app: Option<&str>) -> anyhow::Result<Self> {
        fetch_page(client, app).await.map(Self::from_page)
    }

    pub(super) fn from_page(page: InstancePage<'_>) -> Self {
        Self { ids: page.ids }
    }

    /// `None` if the node did not report it.
    pub(super) fn is_healthy(&self, instance: &ListedInstance) -> Option<bool> {
        if instance.status != "UP" {
            return Some(false);
        }
        let overdue = self.ids.as_ref()?.get(&instance.app.to_uppercase());
        Some(overdue.is_none_or(|ids| !ids.contains(instance.id())))
    }
}

/// Never pages, because the node scans the registry for each request.
async fn fetch_page(client: &AdminClient, app: Option<&str>) -> anyhow::Result<InstancePage<'static>> {
    let filter = app.map(|app| format!("&app={}", encode_segment(app))).unwrap_or_default();
    let path = format!("/api/instances?status=SILENT{filter}&ids=yes&limit=1");
    let response = client.request(Method::GET, &path, None).await?;
    parse(&response.into_body()?)
}

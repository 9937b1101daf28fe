//! Incremental (delta) xDS. Requests and responses carry only changes, which suits Envoys with thousands of
//! clusters.

use super::catalog::Source;
use super::message::{Any, DeltaDiscoveryRequest, DeltaDiscoveryResponse, Node, Resource};
use super::protocol::{EVERYTHING, Protocol, Subscriptions, TooMuch};
use super::resource_type::ResourceType;
use super::subscription::{Form, Found, Refusal};
use super::warming::Warming;

#[derive(Debug, Default)]
pub struct Delta {
    subscriptions: Subscriptions,
    last_nonce: u64,
    /// Clusters whose endpoints Envoy is waiting for but will not request again.
    warming: Warming,
}

impl Protocol for Delta {
    type Request = DeltaDiscoveryRequest;
    type Response = DeltaDiscoveryResponse;

    fn node(request: &DeltaDiscoveryRequest) -> Option<&Node> {
        request.node.as_ref()
    }

    fn take(&mut self, request: DeltaDiscoveryRequest) -> Result<Option<Refusal>, TooMuch> {
        let resource_type = ResourceType::of(&request.type_url);
        let is_known = self.subscriptions.iter().any(|known| *known.resource_type() == resource_type);
        let subscription = self.subscriptions.of(&resource_type)?;
        let mut refusal = None;
        if subscription.is_latest(&request.response_nonce) {
            refusal = subscription.answered(request.error_detail);
        }
        // Subscription changes apply even if the request has a stale nonce.
        let dropped = request.resource_names_unsubscribe;
        let mut names = request.resource_names_subscribe;
        let is_everything = names.iter().any(|name| name == EVERYTHING)
            || (!is_known && names.is_empty() && dropped.is_empty());
        names.retain(|name| name != EVERYTHING);
        let has_new_names = !is_known || !names.is_empty();
        if is_everything {
            subscription.want_all(true);
        } else if dropped.iter().any(|name| name == EVERYTHING) {
            subscription.want_all(false);
        }
        subscription.remove(&dropped);
        if !names.is_empty() {
            let mut again = names.clone();
            again.sort_unstable();
            subscription.add(names)?;
            // A client that resubscribes to a resource has discarded its copy.
            subscription.repeat(|name| again.binary_search_by(|again| (**again).cmp(name)).is_ok());
        }
        if !is_known {
            let version =
                |(name, version): (String, String)| Some((name, u64::from_str_radix(&version, 16).ok()?));
            subscription.has(request.initial_resource_versions.into_iter().filter_map(version).collect())?;
        }
        if resource_type == ResourceType::Endpoints {
            self.warming.repeat(subscription);
        }
        if has_new_names {
            self.subscriptions.check_size()?;
        }
        Ok(refusal)
    }

    fn next(&mut self, source: &Source<'_>) -> Option<DeltaDiscoveryResponse> {
        let nonce = self.last_nonce + 1;
        let (found, resource_type) = self.subscriptions.iter_mut().find_map(|subscription| {
            let resource_type = subscription.resource_type().clone();
            Some((subscription.next(source, Form::Changes, nonce)?, resource_type))
        })?;
        self.last_nonce = nonce;
        if resource_type == ResourceType::Clusters {
            self.warming.note(&found);
            let mut subscriptions = self.subscriptions.iter_mut();
            if let Some(endpoints) = subscriptions.find(|it| *it.resource_type() == ResourceType::Endpoints) {
                self.warming.repeat(endpoints);
            }
        }
        let type_url = resource_type.url();
        let (mut resources, mut removed_resources) = (Vec::new(), Vec::new());
        for Found { name, resource, .. } in found {
            let Some(resource) = resource else {
                removed_resources.push(name.into());
                continue;
            };
            resources.push(Resource {
                name: name.into(),
                version: format!("{:x}", resource.version),
                resource: Some(Any { type_url: type_url.to_owned(), value: resource.value }),
            });
        }
        Some(DeltaDiscoveryResponse {
            system_version_info: source.view.index().to_string(),
            resources,
            type_url: type_url.to_owned(),
            nonce: nonce.to_string(),
            removed_resources,
            control_plane: None,
        })
    }

    fn subscriptions(&self) -> &Subscriptions {
        &self.subscriptions
    }
}

//! State-of-the-world xDS, used by gRPC and most Envoys. Each request lists the full subscription. A CDS or
//! LDS response carries every resource, and an EDS response only the changed ones.

use super::catalog::Source;
use super::message::{Any, DiscoveryRequest, DiscoveryResponse, Node};
use super::protocol::{EVERYTHING, Protocol, Subscriptions, TooMuch};
use super::resource_type::ResourceType;
use super::subscription::{Form, Refusal};
use super::warming::Warming;

#[derive(Debug, Default)]
pub struct StateOfTheWorld {
    subscriptions: Subscriptions,
    last_nonce: u64,
    /// Clusters whose endpoints Envoy will request again, with a request that looks like a plain ACK.
    warming: Warming,
}

impl Protocol for StateOfTheWorld {
    type Request = DiscoveryRequest;
    type Response = DiscoveryResponse;

    fn node(request: &DiscoveryRequest) -> Option<&Node> {
        request.node.as_ref()
    }

    fn take(&mut self, request: DiscoveryRequest) -> Result<Option<Refusal>, TooMuch> {
        let resource_type = ResourceType::of(&request.type_url);
        let is_known = self.subscriptions.iter().any(|known| *known.resource_type() == resource_type);
        let subscription = self.subscriptions.of(&resource_type)?;
        let mut refusal = None;
        // Apply the names even if the nonce is stale. This may be the last request that carries them: some
        // clients do not acknowledge a response for a type they have fully unsubscribed from.
        if subscription.is_latest(&request.response_nonce) {
            refusal = subscription.answered(request.error_detail);
        }
        let mut names = request.resource_names;
        let is_everything = names.is_empty() && !subscription.had_names();
        let wants_all = is_everything || names.iter().any(|name| name == EVERYTHING);
        names.retain(|name| name != EVERYTHING);
        subscription.replace(names, wants_all)?;
        if !is_known && !request.version_info.is_empty() {
            subscription.is_resumed();
        }
        if resource_type == ResourceType::Endpoints {
            self.warming.repeat(subscription);
        }
        self.subscriptions.check_size()?;
        Ok(refusal)
    }

    fn next(&mut self, source: &Source<'_>) -> Option<DiscoveryResponse> {
        let nonce = self.last_nonce + 1;
        let (found, resource_type) = self.subscriptions.iter_mut().find_map(|subscription| {
            let resource_type = subscription.resource_type().clone();
            let form = if resource_type == ResourceType::Endpoints { Form::Changes } else { Form::Whole };
            Some((subscription.next(source, form, nonce)?, resource_type))
        })?;
        self.last_nonce = nonce;
        if resource_type == ResourceType::Clusters {
            self.warming.note(&found);
        }
        let type_url = resource_type.url();
        let resources = found.into_iter().filter_map(|found| found.resource);
        let resources = resources.map(|it| Any { type_url: type_url.to_owned(), value: it.value });
        Some(DiscoveryResponse {
            version_info: source.view.index().to_string(),
            resources: resources.collect(),
            type_url: type_url.to_owned(),
            nonce: nonce.to_string(),
            control_plane: None,
        })
    }

    fn subscriptions(&self) -> &Subscriptions {
        &self.subscriptions
    }
}

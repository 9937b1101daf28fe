//! A simulated state-of-the-world xDS client for stream tests.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use prost::Message;

use super::message::{Cluster, ClusterLoadAssignment, DiscoveryRequest, DiscoveryResponse, RpcStatus};
use super::resource_type::ResourceType;

/// How a client handles a response for a type that it has fully unsubscribed from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Unwanted {
    #[default]
    Answers,
    /// Stores the nonce without acknowledging it, like recent grpc-java versions.
    Notes,
    /// Ignores the response, like older grpc-java versions.
    Ignores,
    /// Ignores the response and also discards the previous nonce.
    Forgets,
}

/// Models the strictest real clients: it NACKs any response that contains endpoints for `C`.
#[derive(Default)]
pub struct Peer {
    pub unwanted: Unwanted,
    pub names: BTreeMap<ResourceType, Vec<String>>,
    pub nonces: BTreeMap<ResourceType, String>,
    pub has: BTreeMap<ResourceType, BTreeMap<String, Vec<u8>>>,
    /// New or updated clusters, which stay unused until their endpoints are resent.
    pub warming: BTreeSet<String>,
    pub requests: VecDeque<DiscoveryRequest>,
}

impl Peer {
    pub fn ask(&mut self, resource_type: &ResourceType, error: Option<&str>) {
        let error_detail = error.map(|message| RpcStatus { code: 3, message: message.to_owned() });
        self.requests.push_back(DiscoveryRequest {
            type_url: resource_type.url().to_owned(),
            resource_names: self.names.get(resource_type).cloned().unwrap_or_default(),
            response_nonce: self.nonces.get(resource_type).cloned().unwrap_or_default(),
            error_detail,
            ..DiscoveryRequest::default()
        });
    }

    pub fn receive(&mut self, response: DiscoveryResponse) {
        let resource_type = ResourceType::of(&response.type_url);
        let named = |value: &[u8]| match resource_type {
            ResourceType::Clusters => Cluster::decode(value).unwrap().name,
            _ => ClusterLoadAssignment::decode(value).unwrap().cluster_name,
        };
        let found = response.resources.iter().map(|it| (named(&it.value), it.value.to_vec()));
        let mut found: BTreeMap<String, Vec<u8>> = found.collect();
        let names = self.names.get(&resource_type);
        let is_wanted = names.is_none_or(|names| !names.is_empty());
        if is_wanted || matches!(self.unwanted, Unwanted::Answers | Unwanted::Notes) {
            self.nonces.insert(resource_type.clone(), response.nonce);
        }
        if !is_wanted && self.unwanted != Unwanted::Answers {
            return;
        }
        let is_refused = resource_type == ResourceType::Endpoints && found.contains_key("C");
        found.retain(|name, _| names.is_none_or(|names| names.contains(name)));
        if is_refused {
            self.warming.remove("C");
            return self.ask(&resource_type, Some("C is invalid"));
        }
        let has = self.has.entry(resource_type.clone()).or_default();
        if resource_type == ResourceType::Clusters {
            let is_new = |(name, value): &(&String, &Vec<u8>)| has.get(*name) != Some(*value);
            let new: Vec<String> = found.iter().filter(is_new).map(|(name, _)| name.clone()).collect();
            self.warming.retain(|name| found.contains_key(name));
            *has = found;
            self.ask(&resource_type, None);
            // Like Envoy, request endpoints again only for new or changed clusters.
            let names = self.names.get(&ResourceType::Endpoints).into_iter().flatten();
            let waits: Vec<String> = names.filter(|name| new.contains(name)).cloned().collect();
            if !waits.is_empty() {
                self.warming.extend(waits);
                self.ask(&ResourceType::Endpoints, None);
            }
        } else {
            self.warming.retain(|name| !found.contains_key(name));
            has.extend(found);
            self.ask(&resource_type, None);
        }
    }
}

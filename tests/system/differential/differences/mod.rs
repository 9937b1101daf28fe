//! Every intentional difference from the Eureka server, with its rationale. A node's response must equal
//! Eureka's response after these rules are applied in order.
//!
//! A rule that never applies during a default-length run fails the test.

mod client_registrations;
mod documents;
mod input;
mod replication;
mod xml;

use std::collections::{HashMap, HashSet};

use rs_registry_testkit::normalize::{self, RequestContext, ResponseParts};
use rs_registry_testkit::{Request, Response};
use serde_json::{Map, Value, json};

use super::step::Step;

/// A step and the response expected from the node.
pub struct StepComparison<'a> {
    pub step: &'a Step,
    pub request_context: &'a RequestContext<'a>,
    /// Eureka's raw response.
    pub reference: &'a Response,
    /// The node's normalized response.
    pub actual: &'a Value,
    /// The expected normalized response: Eureka's, as rewritten by the rules so far.
    pub expected: Value,
    pub memory: &'a mut RuleState,
    /// Sends an additional request to Eureka. The request must not modify its state.
    pub query_reference: &'a mut dyn FnMut(&Request) -> Value,
}

/// State that the rules carry across steps. Instances are keyed by application and ID.
#[derive(Debug, Default)]
pub struct RuleState {
    /// Instances that received an override through a replicated renewal and have not re-registered since.
    adopted: HashSet<(String, String)>,
    /// Instances that a peer may have replicated.
    from_peers: HashSet<(String, String)>,
    /// The subset of `from_peers` that their client may since have registered directly.
    moved: HashSet<(String, String)>,
    /// The `lastDirtyTimestamp` of each batched heartbeat that got a 404, and whether a cancellation followed.
    requested: HashMap<(String, String), Vec<(i64, bool)>>,
    /// Instances whose override may have come from their own registration document.
    self_overridden: HashSet<(String, String)>,
}

pub struct DifferenceRule {
    pub reason: &'static str,
    pub apply: fn(&mut StepComparison<'_>) -> SyncState,
}

/// Whether the servers are still in sync after a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncState {
    InSync,
    /// The registries now differ, so the sequence must end.
    Diverged,
}

pub const RULES: [DifferenceRule; 33] = [
    // ---- Content-Type and error pages
    DifferenceRule {
        reason: "a body has the Content-Type of its format, and the plain text of a 400 that of the accepted format, in lower case",
        apply: documents::mislabeled_content_type,
    },
    DifferenceRule {
        reason: "error pages are not part of the protocol, and a 404 with a body breaks renewals of old clients: errors have no body, except the reason of a 415",
        apply: documents::error_page,
    },
    // ---- lenient input: rejected by Eureka, harmless to accept
    DifferenceRule {
        reason: "lenient: ports have several forms, dataCenterInfo any order and no class, and all unknown members are skipped",
        apply: input::lenient_fields,
    },
    DifferenceRule {
        reason: "lenient: a document that names a port needs no {\"instance\":…} around it",
        apply: input::missing_envelope,
    },
    DifferenceRule {
        reason: "gzip request bodies are decoded, as peers with enableReplicatedRequestCompression need",
        apply: input::gzipped_body,
    },
    DifferenceRule {
        reason: "%2F in a path is a slash within a name, so that instances with such names can be reached",
        apply: input::slash_in_path,
    },
    // ---- bad input gets a 4xx and changes nothing
    DifferenceRule { reason: "a body of null is the client's error", apply: input::null_body },
    DifferenceRule {
        reason: "an error in a JSON body is reported in JSON, whatever the charset of its Content-Type",
        apply: input::json_error_with_charset,
    },
    DifferenceRule {
        reason: "AmazonInfo without metadata is rejected at any position; Eureka loses the member after it",
        apply: input::amazon_info_without_metadata,
    },
    DifferenceRule {
        reason: "an invalid lastDirtyTimestamp, value or overriddenstatus is the client's error, is reported before the instance is looked up, and changes nothing",
        apply: input::bad_parameter,
    },
    DifferenceRule { reason: "a batch without a list is the sender's error", apply: input::malformed_batch },
    DifferenceRule {
        reason: "an item with an unreadable instance fails, and the rest of its batch does not",
        apply: replication::unreadable_item,
    },
    DifferenceRule {
        reason: "an override with an unknown status is ignored",
        apply: replication::bad_override,
    },
    DifferenceRule {
        reason: "an invalid status in an item is reported before the instance is looked up",
        apply: replication::bad_status,
    },
    // ---- documents that Eureka gets wrong
    DifferenceRule {
        reason: "the empty metadata key is the element _ in XML; Eureka's is <>, which is not XML",
        apply: xml::empty_key,
    },
    DifferenceRule {
        reason: "a character that XML cannot contain becomes U+FFFD; Eureka writes a reference to it, which parsers reject, and no compact document",
        apply: xml::illegal_characters,
    },
    DifferenceRule {
        reason: "registeredApplicationsEmpty is a getter that some builds write into compact documents by mistake",
        apply: documents::leaked_getter,
    },
    DifferenceRule {
        reason: "a single instance is JSON exactly if Accept contains json, as with lists",
        apply: documents::negotiated_instance,
    },
    DifferenceRule {
        reason: "if two instances have the same id, the one found by it depends on Java's order",
        apply: documents::ambiguous_instance_id,
    },
    DifferenceRule {
        reason: "the XML of a single instance has its real status, not that of API version 1",
        apply: xml::v1_status,
    },
    DifferenceRule {
        reason: "@class is not a metadata key: in JSON it marks empty metadata",
        apply: documents::class_key,
    },
    DifferenceRule {
        reason: "a delta has removed instances last within their application: Netflix's client needs it so if it does not know the application any more",
        apply: documents::removed_first,
    },
    // ---- a client is authoritative for its own instance
    DifferenceRule {
        reason: "a client's registration counts even if its clock is behind",
        apply: client_registrations::older_registration,
    },
    DifferenceRule {
        reason: "without an override, an instance has the status of its client's last registration, whatever it had before",
        apply: client_registrations::last_registration,
    },
    DifferenceRule {
        reason: "when an override is removed, the instance gets the status of its client, not UNKNOWN or the given value",
        apply: client_registrations::removed_override,
    },
    DifferenceRule {
        reason: "a status other than UP is an override also if the instance has it already",
        apply: client_registrations::redundant_override,
    },
    // ---- leases and overrides
    DifferenceRule {
        reason: "a lease expires one duration after its last renewal, so lastRenewalTimestamp is the time of that renewal and not in the future",
        apply: documents::renewal_time,
    },
    DifferenceRule {
        reason: "an override that comes with a renewal is in the delta, so the instance is MODIFIED",
        apply: replication::adopted_override,
    },
    DifferenceRule {
        reason: "a client that has just moved from another server survives its late cancellation from there",
        apply: replication::late_cancellation,
    },
    DifferenceRule {
        reason: "the registration that follows a heartbeat's 404 is ignored if the peer has canceled the instance in between",
        apply: replication::late_registration,
    },
    DifferenceRule {
        reason: "an item's response has the instance as it was after that item, not after the rest of the batch",
        apply: replication::intermediate_entity,
    },
    DifferenceRule {
        reason: "lenient: an override may be removed without a lastDirtyTimestamp, also in a batch",
        apply: replication::removal_without_timestamp,
    },
    // ---- must run after all other rules
    DifferenceRule { reason: "an error in a body returns the reason", apply: input::reason },
];

impl StepComparison<'_> {
    /// Whether the `Accept` header selects JSON for list responses.
    fn accepts_json(&self) -> bool {
        self.step.options.accept.is_some_and(|accept| accept.contains("json"))
    }

    /// The expected status.
    fn status(&self) -> u64 {
        self.expected["status"].as_u64().unwrap_or_default()
    }

    fn expect_empty(&mut self, status: u16) {
        self.expect_response(status, "", json!(""));
    }

    fn expect_response(&mut self, status: u16, media_type: &str, body: Value) {
        self.expected = json!({"status": status, "type": media_type, "coding": "", "body": body});
    }

    /// Normalizes Eureka's response as if it had this body and media type.
    fn normalize_reference_as(&self, media_type: &str, body: &str) -> Value {
        let parts = ResponseParts {
            status: self.reference.status,
            content_type: Some(media_type),
            content_encoding: self.reference.header("content-encoding"),
            body: body.as_bytes(),
        };
        normalize::normalize(&parts, self.request_context)
    }

    /// Looks up an instance in Eureka's full listing, fetched as `media_type`.
    fn reference_instance(&mut self, media_type: &str, app: &str, id: &str) -> Option<Value> {
        self.reference_instances(media_type, app).get(id).cloned()
    }

    /// Returns all instances of an application in Eureka's full listing, keyed by ID.
    fn reference_instances(&mut self, media_type: &str, app: &str) -> Value {
        let mut list = (self.query_reference)(&Request::get("/eureka/apps").header("Accept", media_type));
        if let Some(text) = list["body"].as_str() {
            let repaired = xml::repaired(text).into_bytes();
            let parts = ResponseParts {
                status: 200,
                content_type: Some(media_type),
                content_encoding: None,
                body: &repaired,
            };
            list = normalize::normalize(&parts, self.request_context);
        }
        let applications = &list["body"]["applications"]["application"];
        applications[app.to_uppercase()]["instance"].clone()
    }
}

/// Applies `change` to every object in a document, except inside metadata.
fn for_each_object(value: &mut Value, change: &mut impl FnMut(&mut Map<String, Value>)) {
    match value {
        Value::Object(members) => {
            change(members);
            let children = members.iter_mut().filter(|(name, _)| *name != "metadata");
            children.for_each(|(_, member)| for_each_object(member, change));
        }
        Value::Array(members) => members.iter_mut().for_each(|member| for_each_object(member, change)),
        _ => {}
    }
}

fn is_status(word: &str) -> bool {
    ["UP", "DOWN", "STARTING", "OUT_OF_SERVICE", "UNKNOWN"].contains(&word)
}

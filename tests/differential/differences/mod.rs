//! Every intentional difference from the Eureka server, with its rationale. A node's response must equal
//! Eureka's response after these rules are applied in order.
//!
//! A rule that never applies during a default-length run fails the test.

mod client_registrations;
mod documents;
mod input;
mod replication;
mod xml;

use std::collections::HashSet;

use rs_registry_testkit::{Request, Response};
use serde_json::{Map, Value, json};

use super::meaning::{self, Asked, Parts};
use super::step::Step;

/// A step and the response expected from the node.
pub struct Case<'a> {
    pub step: &'a Step,
    pub asked: &'a Asked<'a>,
    /// Eureka's raw response.
    pub reference: &'a Response,
    /// The node's normalized response.
    pub answered: &'a Value,
    /// The expected normalized response: Eureka's, as rewritten by the rules so far.
    pub wanted: Value,
    pub memory: &'a mut Memory,
    /// Sends an additional request to Eureka. The request must not modify its state.
    pub ask: &'a mut dyn FnMut(&Request) -> Value,
}

/// State that the rules carry across steps. Instances are keyed by application and ID.
#[derive(Debug, Default)]
pub struct Memory {
    /// Instances that received an override through a replicated renewal and have not re-registered since.
    adopted: HashSet<(String, String)>,
    /// Instances that a peer may have replicated.
    from_peers: HashSet<(String, String)>,
    /// The subset of `from_peers` that their client may since have registered directly.
    moved: HashSet<(String, String)>,
    /// Instances whose override may have come from their own registration document.
    self_overridden: HashSet<(String, String)>,
}

pub struct Rule {
    pub reason: &'static str,
    pub apply: fn(&mut Case<'_>) -> Onward,
}

/// Whether the servers are still in sync after a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Onward {
    Together,
    /// The registries now differ, so the sequence must end.
    Parted,
}

pub const RULES: [Rule; 32] = [
    // ---- Content-Type and error pages
    Rule {
        reason: "a body has the Content-Type of its format, and the plain text of a 400 that of the accepted format, in lower case",
        apply: documents::label,
    },
    Rule {
        reason: "error pages are not part of the protocol, and a 404 with a body breaks renewals of old clients: errors have no body, except the reason of a 415",
        apply: documents::error_page,
    },
    // ---- lenient input: rejected by Eureka, harmless to accept
    Rule {
        reason: "lenient: ports have several forms, dataCenterInfo any order and no class, and all unknown members are skipped",
        apply: input::lenient_members,
    },
    Rule {
        reason: "lenient: a document that names a port needs no {\"instance\":…} around it",
        apply: input::unwrapped,
    },
    Rule {
        reason: "gzip request bodies are decoded, as peers with enableReplicatedRequestCompression need",
        apply: input::packed,
    },
    Rule {
        reason: "%2F in a path is a slash within a name, so that instances with such names can be reached",
        apply: input::slash_in_path,
    },
    // ---- bad input gets a 4xx and changes nothing
    Rule { reason: "a body of null is the client's error", apply: input::null_body },
    Rule {
        reason: "an error in a JSON body is reported in JSON, whatever the charset of its Content-Type",
        apply: input::error_of_charset,
    },
    Rule {
        reason: "AmazonInfo without metadata is refused at any position; that server loses the member after it",
        apply: input::derailed,
    },
    Rule {
        reason: "an invalid lastDirtyTimestamp, value or overriddenstatus is the client's error, is reported before the instance is looked up, and changes nothing",
        apply: input::bad_parameter,
    },
    Rule { reason: "a batch without a list is the sender's error", apply: input::broken_batch },
    Rule {
        reason: "an item with an unreadable instance fails, and the rest of its batch does not",
        apply: replication::unreadable_item,
    },
    Rule { reason: "an override with an unknown status is ignored", apply: replication::bad_override },
    Rule {
        reason: "an invalid status in an item is reported before the instance is looked up",
        apply: replication::bad_status,
    },
    // ---- documents that Eureka gets wrong
    Rule {
        reason: "the empty metadata key is the element _ in XML; that server's is <>, which is not XML",
        apply: xml::empty_key,
    },
    Rule {
        reason: "a character that XML cannot contain becomes U+FFFD; that server writes a reference to it, which parsers refuse, and no compact document",
        apply: xml::unholdable,
    },
    Rule {
        reason: "registeredApplicationsEmpty is a getter that some builds write into compact documents by mistake",
        apply: documents::leaked_getter,
    },
    Rule {
        reason: "a single instance is JSON exactly if Accept contains json, as with lists",
        apply: documents::negotiated_instance,
    },
    Rule {
        reason: "if two instances have the same id, the one found by it depends on Java's order",
        apply: documents::one_of_two,
    },
    Rule {
        reason: "the XML of a single instance has its real status, not that of API version 1",
        apply: xml::status_of_version_1,
    },
    Rule {
        reason: "@class is not a metadata key: in JSON it marks empty metadata",
        apply: documents::class_key,
    },
    Rule {
        reason: "a delta has removed instances last within their application: Netflix's client needs it so if it does not know the application any more",
        apply: documents::removed_first,
    },
    // ---- a client is authoritative for its own instance
    Rule {
        reason: "a client's registration counts even if its clock is behind",
        apply: client_registrations::older_registration,
    },
    Rule {
        reason: "without an override, an instance has the status of its client's last registration, whatever it had before",
        apply: client_registrations::last_registration,
    },
    Rule {
        reason: "when an override is removed, the instance gets the status of its client, not UNKNOWN or the given value",
        apply: client_registrations::removed_override,
    },
    Rule {
        reason: "a status other than UP is an override also if the instance has it already",
        apply: client_registrations::status_again,
    },
    // ---- leases and overrides
    Rule {
        reason: "a lease expires one duration after its last renewal, so lastRenewalTimestamp is the time of that renewal and not in the future",
        apply: documents::renewal_time,
    },
    Rule {
        reason: "an override that comes with a renewal is in the delta, so the instance is MODIFIED",
        apply: replication::adopted,
    },
    Rule {
        reason: "a client that has just moved from another server survives its late cancellation from there",
        apply: replication::late_cancellation,
    },
    Rule {
        reason: "an item's answer has the instance as it was after that item, not after the rest of the batch",
        apply: replication::entity_of_its_time,
    },
    Rule {
        reason: "lenient: an override may be removed without a lastDirtyTimestamp, also in a batch",
        apply: replication::removal_without_time,
    },
    // ---- must run after all other rules
    Rule { reason: "an error in a body is answered with the reason", apply: input::reason },
];

impl Case<'_> {
    /// Whether the `Accept` header selects JSON for list responses.
    fn asked_in_json(&self) -> bool {
        self.step.manner.accept.is_some_and(|accept| accept.contains("json"))
    }

    /// The expected status.
    fn status(&self) -> u64 {
        self.wanted["status"].as_u64().unwrap_or_default()
    }

    fn want_empty(&mut self, status: u16) {
        self.want(status, "", json!(""));
    }

    fn want(&mut self, status: u16, media_type: &str, body: Value) {
        self.wanted = json!({"status": status, "type": media_type, "coding": "", "body": body});
    }

    /// Normalizes Eureka's response as if it had this body and media type.
    fn reread(&self, media_type: &str, body: &str) -> Value {
        let parts = Parts {
            status: self.reference.status,
            content_type: Some(media_type),
            content_encoding: self.reference.header("content-encoding"),
            body: body.as_bytes(),
        };
        meaning::of(&parts, self.asked)
    }

    /// Looks up an instance in Eureka's full listing, fetched as `media_type`.
    fn listed(&mut self, media_type: &str, app: &str, id: &str) -> Option<Value> {
        self.all_listed(media_type, app).get(id).cloned()
    }

    /// Returns all instances of an application in Eureka's full listing, keyed by ID.
    fn all_listed(&mut self, media_type: &str, app: &str) -> Value {
        let mut list = (self.ask)(&Request::get("/eureka/apps").header("Accept", media_type));
        if let Some(text) = list["body"].as_str() {
            let mended = xml::mended(text).into_bytes();
            let parts =
                Parts { status: 200, content_type: Some(media_type), content_encoding: None, body: &mended };
            list = meaning::of(&parts, self.asked);
        }
        let applications = &list["body"]["applications"]["application"];
        applications[app.to_uppercase()]["instance"].clone()
    }
}

/// Applies `change` to every object in a document, except inside metadata.
fn everywhere(value: &mut Value, change: &mut impl FnMut(&mut Map<String, Value>)) {
    match value {
        Value::Object(members) => {
            change(members);
            let from_peers = members.iter_mut().filter(|(name, _)| *name != "metadata");
            from_peers.for_each(|(_, member)| everywhere(member, change));
        }
        Value::Array(members) => members.iter_mut().for_each(|member| everywhere(member, change)),
        _ => {}
    }
}

fn is_status(word: &str) -> bool {
    ["UP", "DOWN", "STARTING", "OUT_OF_SERVICE", "UNKNOWN"].contains(&word)
}

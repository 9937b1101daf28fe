//! Proptest strategies for the action that each request performs.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::document::{Document, documents};
use super::fields::{dirty_numbers, metadata_keys, vip_names};
use super::target::{LetterCase, letter_cases};
use super::text::{status_values, statuses};

#[derive(Debug, Clone)]
pub enum Action {
    Register {
        document: Document,
        body: BodyForm,
        replicated: bool,
    },
    Renew {
        state_params: StateParams,
        overridden: Option<&'static str>,
        replicated: bool,
        with_body: bool,
    },
    SetStatus {
        value: Option<&'static str>,
        state_params: StateParams,
        replicated: bool,
    },
    RemoveStatus {
        value: Option<&'static str>,
        state_params: StateParams,
        replicated: bool,
    },
    PutMetadata {
        pairs: Vec<(String, Option<String>)>,
    },
    Cancel {
        replicated: bool,
    },
    Batch {
        items: Vec<BatchItem>,
    },
    /// A malformed batch.
    MalformedBatch {
        body: &'static str,
    },
    Read {
        endpoint: ReadEndpoint,
    },
}

/// The `lastDirtyTimestamp` and `status` query parameters. Servers ignore `status`.
#[derive(Debug, Clone)]
pub struct StateParams {
    pub dirty: Option<DirtyTimestamp>,
    pub status: Option<&'static str>,
}

#[derive(Debug, Clone)]
pub enum DirtyTimestamp {
    Number(i64),
    /// A non-numeric value.
    NonNumeric(&'static str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyForm {
    Json,
    Xml,
    JsonWithCharset,
    /// Without the `{"instance":…}` envelope.
    JsonUnwrapped,
    JsonGzipped,
    JsonAsText,
    JsonWithoutContentType,
    Null,
    Truncated,
}

/// One item of a replication batch.
#[derive(Debug, Clone)]
pub struct BatchItem {
    /// Index of the item's target in the sequence.
    pub target_index: usize,
    pub spelling: LetterCase,
    pub action: &'static str,
    pub dirty: Option<i64>,
    pub dirty_as_text: bool,
    pub status: Option<&'static str>,
    pub overridden: Option<&'static str>,
    pub document: Option<Document>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadEndpoint {
    Applications,
    Delta,
    Application,
    Instance,
    InstanceById,
    Vip(&'static str),
    SecureVip(&'static str),
}

impl ReadEndpoint {
    /// Whether the response is a single instance.
    pub fn is_instance(self) -> bool {
        matches!(self, ReadEndpoint::Instance | ReadEndpoint::InstanceById)
    }
}

pub fn actions() -> impl Strategy<Value = Action> {
    prop_oneof![
        30 => read_endpoints().prop_map(|endpoint| Action::Read { endpoint }),
        15 => renewals(),
        8 => status_changes().prop_map(|(value, state_params, replicated)| Action::SetStatus { value, state_params, replicated }),
        5 => status_changes().prop_map(|(value, state_params, replicated)| Action::RemoveStatus { value, state_params, replicated }),
        4 => metadata_pairs().prop_map(|pairs| Action::PutMetadata { pairs }),
        5 => any::<bool>().prop_map(|replicated| Action::Cancel { replicated }),
        25 => registrations(),
        10 => prop_oneof![vec(items(), 1..2), vec(items(), 2..7)].prop_map(|items| Action::Batch { items }),
        1 => malformed_batches().prop_map(|body| Action::MalformedBatch { body }),
    ]
}

fn registrations() -> impl Strategy<Value = Action> {
    // Keep stale registrations rare: they make the servers diverge, which ends the sequence early.
    let latest = proptest::bool::weighted(0.85);
    (documents(), body_forms(), replicated(), latest).prop_map(|(document, body, replicated, latest)| {
        let document = if latest && !replicated { document.with_latest_timestamp() } else { document };
        let document = match body {
            BodyForm::JsonUnwrapped | BodyForm::JsonGzipped => document.without_defects().strict(),
            _ => document,
        };
        Action::Register { document, body, replicated }
    })
}

fn replicated() -> impl Strategy<Value = bool> {
    proptest::bool::weighted(0.3)
}

fn read_endpoints() -> impl Strategy<Value = ReadEndpoint> {
    prop_oneof![
        3 => Just(ReadEndpoint::Instance),
        3 => Just(ReadEndpoint::Applications),
        3 => Just(ReadEndpoint::Delta),
        2 => Just(ReadEndpoint::Application),
        2 => Just(ReadEndpoint::InstanceById),
        2 => vip_names().prop_map(ReadEndpoint::Vip),
        1 => vip_names().prop_map(ReadEndpoint::SecureVip),
    ]
}

fn state_params() -> impl Strategy<Value = StateParams> {
    let dirty = prop_oneof![
        16 => dirty_numbers().prop_map(DirtyTimestamp::Number),
        1 => select(vec!["abc", "", "1.5", "99999999999999999999"]).prop_map(DirtyTimestamp::NonNumeric),
    ];
    let status = proptest::option::weighted(0.3, status_values());
    (proptest::option::weighted(0.7, dirty), status).prop_map(|(dirty, status)| StateParams { dirty, status })
}

fn renewals() -> impl Strategy<Value = Action> {
    let overridden = proptest::option::weighted(0.6, overrides());
    (state_params(), overridden, any::<bool>(), any::<bool>()).prop_map(
        |(state_params, overridden, replicated, with_body)| Action::Renew {
            state_params,
            overridden,
            replicated,
            with_body,
        },
    )
}

fn overrides() -> impl Strategy<Value = &'static str> {
    prop_oneof![2 => statuses(), 1 => select(vec!["up", "FOO", ""])]
}

fn status_changes() -> impl Strategy<Value = (Option<&'static str>, StateParams, bool)> {
    let value = prop_oneof![20 => statuses(), 1 => select(vec!["up", "FOO", ""])];
    (proptest::option::weighted(0.9, value), state_params(), replicated())
}

fn metadata_pairs() -> impl Strategy<Value = Vec<(String, Option<String>)>> {
    let value = select(vec!["", "new", "a b&c=d", "żółw", "<x>"]).prop_map(str::to_owned);
    let pair = (metadata_keys(), proptest::option::weighted(0.9, value));
    vec(pair, 0..3)
}

fn body_forms() -> impl Strategy<Value = BodyForm> {
    prop_oneof![
        24 => Just(BodyForm::Json),
        12 => Just(BodyForm::Xml),
        6 => Just(BodyForm::JsonWithCharset),
        // The remaining forms are mostly invalid.
        2 => Just(BodyForm::JsonUnwrapped),
        4 => select(vec![
            BodyForm::JsonGzipped,
            BodyForm::JsonAsText,
            BodyForm::JsonWithoutContentType,
            BodyForm::Null,
            BodyForm::Truncated,
        ]),
    ]
}

fn items() -> impl Strategy<Value = BatchItem> {
    let action = prop_oneof![
        5 => Just("Heartbeat"),
        5 => Just("Register"),
        1 => Just("Cancel"),
        2 => Just("StatusUpdate"),
        2 => Just("DeleteStatusOverride"),
    ];
    (
        (0..4usize, letter_cases(), action),
        (proptest::option::weighted(0.85, dirty_numbers()), proptest::bool::weighted(0.1)),
        (proptest::option::weighted(0.8, status_values()), proptest::option::weighted(0.7, overrides())),
        documents(),
    )
        .prop_map(
            |((target_index, spelling, action), (dirty, dirty_as_text), (status, overridden), document)| {
                BatchItem {
                    target_index,
                    spelling,
                    action,
                    dirty,
                    dirty_as_text,
                    status,
                    overridden,
                    document: (action == "Register").then(|| document.strict()),
                }
            },
        )
}

fn malformed_batches() -> impl Strategy<Value = &'static str> {
    select(vec![
        "null",
        "[]",
        "{}",
        "",
        "{\"replicationList\":null}",
        "{\"replicationList\":[{\"appName\":\"ORDERS\",\"id\":\"i-0\",\"action\":\"Cancel\"}",
    ])
}

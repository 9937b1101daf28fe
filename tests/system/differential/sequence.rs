//! Generates sequences of requests.

use proptest::prelude::*;
use proptest::sample::select;

use super::action::{Action, BatchItem, DirtyTimestamp, ReadEndpoint, actions};
use super::step::{JSON, RequestOptions, Step, XML};
use super::target::{LetterCase, Target, letter_cases, targets};

/// A sequence of requests to one node, operating on a few instances.
#[derive(Debug, Clone)]
pub struct Sequence {
    /// Node index, taken modulo the cluster size.
    pub node: usize,
    targets: Vec<Target>,
    steps: Vec<UnresolvedStep>,
}

/// A generated step whose target is still an index, taken modulo the number of targets.
#[derive(Debug, Clone)]
struct UnresolvedStep {
    target_index: usize,
    action: Action,
    options: RequestOptions,
}

impl Sequence {
    pub fn steps(&self) -> Vec<Step> {
        self.steps.iter().map(|step| step.resolve(&self.targets)).collect()
    }

    /// Returns the final steps, which read back the entire registry.
    pub fn final_reads(&self) -> Vec<Step> {
        let mut steps = Vec::new();
        let mut read = |target: Target, endpoint: ReadEndpoint, options: RequestOptions| {
            steps.push(Step { target, action: Action::Read { endpoint }, options, targets: Vec::new() });
        };
        let first = self.targets[0];
        let compact = |options: RequestOptions| RequestOptions { eureka_accept: Some("compact"), ..options };
        for endpoint in [ReadEndpoint::Applications, ReadEndpoint::Delta] {
            for options in [JSON, XML, compact(JSON), compact(XML)] {
                read(first, endpoint, options);
            }
        }
        for endpoint in [
            ReadEndpoint::Vip("v1"),
            ReadEndpoint::Vip("v2"),
            ReadEndpoint::SecureVip("v1"),
            ReadEndpoint::SecureVip("v2"),
        ] {
            read(first, endpoint, JSON);
        }
        for (index, target) in self.targets.iter().enumerate() {
            read(*target, ReadEndpoint::Instance, XML);
            read(*target, ReadEndpoint::InstanceById, JSON);
            if self.targets[..index].iter().all(|before| before.app() != target.app()) {
                read(*target, ReadEndpoint::Application, JSON);
                read(*target, ReadEndpoint::Application, XML);
            }
        }
        steps
    }
}

impl UnresolvedStep {
    fn resolve(&self, targets: &[Target]) -> Step {
        let target = targets[self.target_index % targets.len()];
        let mut action = adapt_to_target(self.action.clone(), target, self.target_index);
        let mut item_targets = Vec::new();
        if let Action::Batch { items } = &mut action {
            let is_single_item = items.len() == 1;
            for item in items {
                let target = targets[item.target_index % targets.len()];
                item_targets.push(target);
                // Items that trigger a known difference are allowed only in single-item batches.
                if !is_single_item && item.action == "DeleteStatusOverride" {
                    item.dirty = item.dirty.or(Some(0));
                }
                if let Some(document) = item.document.take() {
                    let as_is =
                        document.is_parsable() || (is_single_item && !document.drops_next_field(target));
                    item.document = Some(if as_is { document } else { document.without_defects() });
                }
                if !target.may_be_overridden() {
                    item.overridden = None;
                    item.action = without_override(item.action);
                }
            }
        }
        let mut options = self.options.clone();
        if matches!(action, Action::Batch { .. } | Action::MalformedBatch { .. }) {
            // Peers always request JSON.
            options.accept = JSON.accept;
        }
        Step { target, action, options, targets: item_targets }
    }
}

/// Replaces an action that is not valid for this target with one that is.
fn adapt_to_target(action: Action, target: Target, target_index: usize) -> Action {
    let by_path = !matches!(
        action,
        Action::Register { .. } | Action::Batch { .. } | Action::MalformedBatch { .. } | Action::Read { .. }
    );
    if by_path && !target.is_path_safe() {
        return Action::Batch { items: vec![to_batch_item(action, target_index)] };
    }
    let may_be_overridden = target.may_be_overridden();
    match action {
        Action::SetStatus { state_params, replicated, .. }
        | Action::RemoveStatus { state_params, replicated, .. }
            if !may_be_overridden =>
        {
            Action::Renew { state_params, overridden: None, replicated, with_body: false }
        }
        Action::Renew { state_params, replicated, with_body, .. } if !may_be_overridden => {
            Action::Renew { state_params, overridden: None, replicated, with_body }
        }
        other => other,
    }
}

fn without_override(action: &'static str) -> &'static str {
    match action {
        "StatusUpdate" | "DeleteStatusOverride" => "Heartbeat",
        other => other,
    }
}

/// Converts an action to a replication batch item.
fn to_batch_item(action: Action, target_index: usize) -> BatchItem {
    let (name, status, state_params) = match action {
        Action::Cancel { .. } => ("Cancel", None, None),
        Action::SetStatus { value, state_params, .. } => ("StatusUpdate", value, Some(state_params)),
        Action::RemoveStatus { value, state_params, .. } => {
            ("DeleteStatusOverride", value, Some(state_params))
        }
        Action::Renew { state_params, .. } => ("Heartbeat", None, Some(state_params)),
        _ => ("Heartbeat", None, None),
    };
    let dirty = state_params.and_then(|state_params| match state_params.dirty {
        Some(DirtyTimestamp::Number(number)) => Some(number),
        _ => None,
    });
    BatchItem {
        target_index,
        spelling: LetterCase::AsIs,
        action: name,
        dirty,
        dirty_as_text: false,
        status,
        overridden: None,
        document: None,
    }
}

pub fn sequences() -> impl Strategy<Value = Sequence> {
    let step = (0..4usize, actions(), request_options())
        .prop_map(|(target_index, action, options)| UnresolvedStep { target_index, action, options });
    let steps = proptest::collection::vec(step, 1..31);
    (0..3usize, targets(), steps).prop_map(|(node, targets, steps)| Sequence { node, targets, steps })
}

fn request_options() -> impl Strategy<Value = RequestOptions> {
    let accept = prop_oneof![
        10 => Just(Some("application/json")),
        6 => Just(Some("application/xml")),
        2 => Just(None),
        1 => Just(Some("application/xml, application/json;q=0.5")),
        2 => select(vec![
            "*/*",
            "application/*",
            "application/json, application/*+json",
            "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8",
            "text/html, image/gif, image/jpeg, *; q=.2, */*; q=.2",
            "text/plain",
        ])
        .prop_map(Some),
    ];
    let eureka_accept = prop_oneof![
        8 => Just(None),
        2 => Just(Some("compact")),
        1 => select(vec!["COMPACT", "full", "[compact]"]).prop_map(Some),
    ];
    let regions = proptest::option::weighted(0.1, select(vec!["", "eu-west-1", "b,A"]));
    let flag = || proptest::bool::weighted(0.15);
    (accept, eureka_accept, flag(), regions, flag(), flag(), letter_cases()).prop_map(
        |(accept, eureka_accept, gzip, regions, v2, slash, spelling)| RequestOptions {
            accept,
            eureka_accept,
            gzip,
            regions,
            v2,
            trailing_slash: slash,
            spelling,
        },
    )
}

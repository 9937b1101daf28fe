//! Computes the expected response for a recorded step by applying `differences.toml` to the recording.

use std::collections::HashMap;
use std::fs;
use std::path::Path;

use rs_registry_testkit::golden::RecordedStep;
use rs_registry_testkit::normalize::{self, RequestContext, ResponseParts};
use serde::Deserialize;
use serde_json::Value;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct DifferencesFile {
    difference: Vec<Difference>,
}

/// An intended difference from the recording, with its reason.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Difference {
    reason: String,
    /// The steps: `GROUP/NNNN`, or a prefix followed by `*`.
    steps: Vec<String>,
    /// Applies only if the recorded status is one of these.
    #[serde(default)]
    where_status: Vec<u16>,
    /// Applies only if the entire body, after earlier differences, equals this.
    where_body: Option<String>,
    status: Option<u16>,
    /// The media type, or "" for none.
    r#type: Option<String>,
    coding: Option<String>,
    /// Replaces the entire body. Parsed according to the media type.
    body: Option<String>,
    /// Uses the body of another recorded step, to which `change` is then applied.
    body_of: Option<String>,
    #[serde(default)]
    change: Vec<BodyPatch>,
}

/// A difference within a body.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct BodyPatch {
    /// A path into the body. `*` matches any key, and a leading `**` matches any prefix.
    at: String,
    /// Applies only if this value was recorded.
    from: Option<Value>,
    /// The new value. If absent, the field is removed.
    to: Option<Value>,
}

/// The listed differences, with a usage count for each.
pub struct ExpectedResponses {
    differences: Vec<Difference>,
    uses: Vec<usize>,
    recorded: HashMap<String, Value>,
}

impl ExpectedResponses {
    /// Reads `differences.toml` for the recorded steps.
    pub fn load<'a>(steps: impl Iterator<Item = &'a RecordedStep>) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/quick/wire/differences.toml");
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        Self::parse(&text, steps)
    }

    fn parse<'a>(text: &str, steps: impl Iterator<Item = &'a RecordedStep>) -> Self {
        let file: DifferencesFile =
            toml::from_str(text).unwrap_or_else(|error| panic!("differences.toml: {error}"));
        let uses = vec![0; file.difference.len()];
        let recorded = steps.map(|step| (step.number.clone(), recorded(step))).collect();
        Self { differences: file.difference, uses, recorded }
    }

    /// Returns the recorded and the expected response for a step, both normalized.
    pub fn for_step(&mut self, step: &RecordedStep) -> (Value, Value) {
        let recorded = self.recorded[&step.number].clone();
        let mut expected_response = recorded.clone();
        for (difference, uses) in self.differences.iter().zip(&mut self.uses) {
            if difference.applies_to(step) && difference.apply(&mut expected_response, &self.recorded) {
                *uses += 1;
            }
        }
        (recorded, expected_response)
    }

    /// Returns the reasons of the differences that did not affect any step.
    pub fn unused(&self) -> Vec<&str> {
        let used = self.differences.iter().zip(&self.uses);
        used.filter(|(_, uses)| **uses == 0).map(|(difference, _)| difference.reason.as_str()).collect()
    }
}

fn recorded(step: &RecordedStep) -> Value {
    let parts = ResponseParts {
        status: step.status,
        content_type: step.response_header("content-type"),
        content_encoding: step.response_header("content-encoding"),
        body: &step.body,
    };
    normalize::normalize(&parts, &RequestContext { path: &step.path, at_ms: step.sent_at_ms })
}

impl Difference {
    fn applies_to(&self, step: &RecordedStep) -> bool {
        let is_listed = self.steps.iter().any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => step.number.starts_with(prefix),
            None => *pattern == step.number,
        });
        is_listed && (self.where_status.is_empty() || self.where_status.contains(&step.status))
    }

    /// Applies the difference and returns whether it changed anything.
    fn apply(&self, expected_response: &mut Value, recorded: &HashMap<String, Value>) -> bool {
        if self.where_body.as_ref().is_some_and(|body| expected_response["body"] != body.as_str()) {
            return false;
        }
        let before = expected_response.clone();
        if let Some(status) = self.status {
            expected_response["status"] = status.into();
        }
        if let Some(media_type) = &self.r#type {
            expected_response["type"] = media_type.as_str().into();
        }
        if let Some(coding) = &self.coding {
            expected_response["coding"] = coding.as_str().into();
        }
        if let Some(text) = &self.body {
            let status = expected_response["status"]
                .as_u64()
                .and_then(|status| status.try_into().ok())
                .unwrap_or_default();
            let media_type = expected_response["type"].as_str().unwrap_or_default().to_owned();
            expected_response["body"] = normalize::body(status, &media_type, text.as_bytes());
        }
        if let Some(number) = &self.body_of {
            let other = recorded.get(number).unwrap_or_else(|| panic!("no step {number} was recorded"));
            expected_response["body"] = other["body"].clone();
        }
        for change in &self.change {
            let path: Vec<&str> = change.at.split('/').collect();
            match path.split_first() {
                Some((&"**", rest)) => change.apply_anywhere(&mut expected_response["body"], rest),
                _ => change.apply_at(&mut expected_response["body"], &path),
            }
        }
        before != *expected_response
    }
}

impl BodyPatch {
    fn apply_anywhere(&self, value: &mut Value, path: &[&str]) {
        self.apply_at(value, path);
        match value {
            Value::Object(children) => {
                let others = children.iter_mut().filter(|(name, _)| *name != "metadata");
                others.for_each(|(_, child)| self.apply_anywhere(child, path));
            }
            Value::Array(children) => children.iter_mut().for_each(|child| self.apply_anywhere(child, path)),
            _ => {}
        }
    }

    fn apply_at(&self, value: &mut Value, path: &[&str]) {
        let (Value::Object(children), Some((name, rest))) = (value, path.split_first()) else { return };
        if !rest.is_empty() {
            let key_matches = |key: &str| *name == "*" || *name == key;
            children
                .iter_mut()
                .filter(|(key, _)| key_matches(key))
                .for_each(|(_, child)| self.apply_at(child, rest));
            return;
        }
        if self.from.is_some() && self.from.as_ref() != children.get(*name) {
            return;
        }
        match &self.to {
            Some(to) => {
                children.insert((*name).to_owned(), to.clone());
            }
            None => {
                children.remove(*name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_testkit::golden;

    use super::*;

    /// Loads group 0000 with only this difference.
    fn load_with(difference: &str) -> (Vec<RecordedStep>, ExpectedResponses) {
        let steps = golden::load("0000");
        let text = format!("[[difference]]\nreason = 'because'\n{difference}");
        let expected = ExpectedResponses::parse(&text, steps.iter());
        (steps, expected)
    }

    #[test]
    fn difference_affects_only_its_step() {
        let (steps, mut expected) =
            load_with("steps = ['0000/0024']\nchange = [{ at = '**/status', from = 'UP', to = 'DOWN' }]");
        for step in &steps {
            let (recorded, expected_response) = expected.for_step(step);
            assert_eq!(recorded != expected_response, step.number == "0000/0024", "{}", step.number);
        }
        assert!(expected.unused().is_empty());
    }

    #[test]
    fn unused_difference_is_reported() {
        let (steps, mut expected) =
            load_with("steps = ['0000/*']\nchange = [{ at = '**/status', from = 'STARTING', to = 'DOWN' }]");
        for step in &steps {
            expected.for_step(step);
        }
        assert_eq!(expected.unused(), ["because"]);
    }

    #[test]
    fn body_can_be_copied_from_another_step() {
        let (steps, mut expected) = load_with(
            "steps = ['0000/0001']\nbody_of = '0000/0033'\nchange = [{ at = 'instance/port/$', to = 9 }, { at = 'instance/app' }]",
        );
        let (_, expected_response) = expected.for_step(&steps[1]);
        assert_eq!(expected_response["body"]["instance"]["port"]["$"], 9);
        assert_eq!(expected_response["body"]["instance"]["hostName"], "host1.local");
        assert_eq!(expected_response["body"]["instance"].get("app"), None);
    }
}

//! The seed corpus: recorded requests plus the files in `corpus/`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use rs_registry_core::eureka::RequestFormat;
use rs_registry_testkit::golden::{self, GROUPS};

use super::properties;

/// A fuzz target. Its name is both its corpus directory and its target in `fuzz/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FuzzTarget {
    RegisterJson,
    RegisterXml,
    Batch,
    PathQuery,
    Header,
    Gzip,
}

impl FuzzTarget {
    pub const ALL: [FuzzTarget; 6] = [
        FuzzTarget::RegisterJson,
        FuzzTarget::RegisterXml,
        FuzzTarget::Batch,
        FuzzTarget::PathQuery,
        FuzzTarget::Header,
        FuzzTarget::Gzip,
    ];

    pub fn name(self) -> &'static str {
        match self {
            FuzzTarget::RegisterJson => "register_json",
            FuzzTarget::RegisterXml => "register_xml",
            FuzzTarget::Batch => "batch",
            FuzzTarget::PathQuery => "path_query",
            FuzzTarget::Header => "header",
            FuzzTarget::Gzip => "gzip",
        }
    }

    pub fn check(self, input: &[u8]) {
        match self {
            FuzzTarget::RegisterJson => properties::register(RequestFormat::Json, input),
            FuzzTarget::RegisterXml => properties::register(RequestFormat::Xml, input),
            FuzzTarget::Batch => properties::batch(input),
            FuzzTarget::PathQuery => properties::path_and_query(input),
            FuzzTarget::Header => properties::header(input),
            FuzzTarget::Gzip => properties::gzip(input),
        }
    }
}

/// Returns all inputs for a target, keyed by name.
pub fn inputs(target: FuzzTarget) -> BTreeMap<String, Vec<u8>> {
    let mut inputs = recorded_inputs(target);
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/quick/fuzz/corpus").join(target.name());
    let entries = fs::read_dir(&dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    for entry in entries {
        let path = entry.expect("a directory entry").path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let input = fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        inputs.insert(name, input);
    }
    inputs
}

fn recorded_inputs(target: FuzzTarget) -> BTreeMap<String, Vec<u8>> {
    let mut inputs = BTreeMap::new();
    for step in GROUPS.into_iter().flat_map(golden::load) {
        let (head, body) = split_request(&step);
        let is_replication = step.path.contains("peerreplication");
        let is_json = body.first() == Some(&b'{');
        let input = match target {
            // Instances in recorded responses are also valid registrations.
            FuzzTarget::RegisterJson if response_starts_with(&step, b"{\"instance\"") => {
                Some(step.body.clone())
            }
            FuzzTarget::RegisterXml if response_starts_with(&step, b"<instance>") => Some(step.body.clone()),
            FuzzTarget::RegisterJson => (is_json && !is_replication).then_some(body),
            FuzzTarget::RegisterXml => (body.first() == Some(&b'<')).then_some(body),
            FuzzTarget::Batch => (is_replication && !body.is_empty()).then_some(body),
            FuzzTarget::PathQuery => Some(step.path.clone().into_bytes()),
            FuzzTarget::Header => head.lines().find_map(|line| Some(line.strip_prefix("Accept: ")?.into())),
            FuzzTarget::Gzip => (body.starts_with(b"\x1f\x8b")).then_some(body),
        };
        let new = input.filter(|input| !inputs.values().any(|existing| existing == input));
        new.map(|input| inputs.insert(step.number.clone(), input));
    }
    inputs
}

/// Splits a recorded request into head and body.
fn split_request(step: &golden::RecordedStep) -> (String, Vec<u8>) {
    const HEADER_END: &[u8] = b"\r\n\r\n";
    let bytes = step.request_bytes();
    let end =
        bytes.windows(HEADER_END.len()).position(|window| window == HEADER_END).expect("end of headers");
    (String::from_utf8_lossy(&bytes[..end]).into_owned(), bytes[end + HEADER_END.len()..].to_vec())
}

fn response_starts_with(step: &golden::RecordedStep, prefix: &[u8]) -> bool {
    step.status == 200 && step.body.starts_with(prefix)
}

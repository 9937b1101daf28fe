//! Replays request sequences against both servers and compares the responses step by step.

use std::fmt;

use rs_registry_testkit::normalize::{self, RequestContext, ResponseParts};
use rs_registry_testkit::{Request, Response};
use serde_json::Value;

use super::cluster::ClusterUnderTest;
use super::differences::{self, DifferenceRule, RuleState, StepComparison, SyncState};
use super::reference::ReferenceServer;
use super::sequence::Sequence;
use super::step::Step;

pub struct ServerPair {
    reference: ReferenceServer,
    subject: ClusterUnderTest,
}

/// Counts of requests and rule applications.
#[derive(Debug)]
pub struct RunStats {
    pub sequences: usize,
    pub steps: usize,
    pub equal: usize,
    /// How often each of [`differences::RULES`] changed the expected response.
    pub rule_hits: [usize; differences::RULES.len()],
}

impl Default for RunStats {
    fn default() -> Self {
        Self { sequences: 0, steps: 0, equal: 0, rule_hits: [0; differences::RULES.len()] }
    }
}

/// The step at which the responses differed, with the preceding steps.
#[derive(Debug)]
pub struct Mismatch {
    node: usize,
    executed: Vec<ExecutedStep>,
    differences: Vec<String>,
    responses: [String; 2],
}

/// A step and both response statuses.
#[derive(Debug)]
struct ExecutedStep {
    step: Step,
    statuses: [u16; 2],
}

/// The result of comparing the responses to one step.
struct StepOutcome {
    applied_rules: Vec<usize>,
    differences: Vec<String>,
    /// Whether a known difference has made the registries diverge.
    diverged: bool,
    responses: [Response; 2],
}

impl ServerPair {
    pub fn start() -> Self {
        let mut subject = ClusterUnderTest::start();
        let log_file = subject.cluster().scratch("reference.log");
        Self { reference: ReferenceServer::start(log_file), subject }
    }

    /// Checks that all nodes have the same state.
    pub fn assert_states_equal(&mut self) {
        self.subject.cluster().assert_states_equal();
    }

    /// Resets both servers, replays a sequence and then reads everything back. Fails at the first unexpected
    /// response.
    pub fn replay(&mut self, sequence: &Sequence, stats: &mut RunStats) -> Result<(), Mismatch> {
        self.reference.client().disconnect();
        self.reference.reset();
        self.subject.reset(sequence.node);
        self.subject
            .forget_requested_registrations(sequence.steps().into_iter().flat_map(|step| step.targets));
        let mut memory = RuleState::default();
        let mut executed = Vec::new();
        stats.sequences += 1;
        for step in sequence.steps().into_iter().chain(sequence.final_reads()) {
            let outcome = self.step(&step, &mut memory);
            let statuses = [outcome.responses[0].status, outcome.responses[1].status];
            executed.push(ExecutedStep { step, statuses });
            if !outcome.differences.is_empty() {
                let responses = outcome.responses.map(|response| response_text(&response));
                return Err(Mismatch {
                    node: sequence.node,
                    executed,
                    differences: outcome.differences,
                    responses,
                });
            }
            stats.count(&outcome.applied_rules);
            if outcome.diverged {
                break;
            }
        }
        Ok(())
    }

    fn step(&mut self, step: &Step, memory: &mut RuleState) -> StepOutcome {
        let request = step.request();
        let at_ms = normalize::now_ms();
        self.reference.client().send(&request);
        self.subject.client().send(&request);
        let reference = self.reference.client().receive(&request);
        let subject = self.subject.client().receive(&request);

        let context = RequestContext { path: request.path(), at_ms };
        let in_xml = subject.header("content-type") == Some("application/xml");
        let actual = normalize_response(&subject, &context, |tree| {
            self.subject.strip_stale_delta_entries(tree, in_xml)
        });
        let expected = normalize_response(&reference, &context, |tree| tree);
        let query_reference = &mut |request: &Request| {
            let response = self.reference.round_trip(request);
            let context = RequestContext { path: request.path(), at_ms };
            normalize_response(&response, &context, |tree| tree)
        };
        let mut case = StepComparison {
            step,
            actual: &actual,
            reference: &reference,
            request_context: &context,
            expected,
            memory,
            query_reference,
        };
        let mut applied_rules = Vec::new();
        let mut diverged = false;
        for (index, DifferenceRule { apply, .. }) in differences::RULES.iter().enumerate() {
            let before = case.expected.clone();
            let sync_state = apply(&mut case);
            diverged |= sync_state == SyncState::Diverged;
            if sync_state == SyncState::Diverged || before != case.expected {
                applied_rules.push(index);
            }
        }
        let differences = normalize::differences(&case.expected, &actual);
        StepOutcome { applied_rules, differences, diverged, responses: [reference, subject] }
    }
}

/// Normalizes a response, applying `prune` to its parsed body first.
pub fn normalize_response(
    response: &Response,
    context: &RequestContext<'_>,
    prune: impl FnOnce(Value) -> Value,
) -> Value {
    // Eureka labels an empty body as gzip without compressing it.
    let body = match response.body.as_slice() {
        [] => Vec::new(),
        _ => response.decoded().unwrap_or_else(|error| panic!("{}: {error}", context.path)),
    };
    let parts = ResponseParts {
        status: response.status,
        content_type: response.header("content-type"),
        content_encoding: response.header("content-encoding"),
        body: &body,
    };
    normalize::normalize_pruned(&parts, context, prune)
}

impl RunStats {
    fn count(&mut self, applied_rules: &[usize]) {
        self.steps += 1;
        if applied_rules.is_empty() {
            self.equal += 1;
        }
        for index in applied_rules {
            self.rule_hits[*index] += 1;
        }
    }
}

fn response_text(response: &Response) -> String {
    let body = response.decoded().unwrap_or_else(|_| response.body.clone());
    let content_type = response.header("content-type").unwrap_or("no type");
    format!("{} {content_type}\n{}", response.status, String::from_utf8_lossy(&body))
}

impl fmt::Display for ExecutedStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const HOST: &str = "Host: 0.0.0.0:0\r\n";
        let bytes = self.step.request().bytes(([0, 0, 0, 0], 0).into());
        let text = String::from_utf8_lossy(&bytes).replace(HOST, "").replace("\r\n", "\n");
        writeln!(f, "{}\n=> {} and {}", text.trim_end(), self.statuses[0], self.statuses[1])
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "requests sent to Eureka and node {}:", self.node % 3 + 1)?;
        for (at, step) in self.executed.iter().enumerate() {
            write!(f, "--- {}\n{step}", at + 1)?;
        }
        writeln!(f, "--- unexpected differences in the last step")?;
        for line in &self.differences {
            writeln!(f, "{line}")?;
        }
        writeln!(f, "--- Eureka response: {}", self.responses[0])?;
        writeln!(f, "--- node response: {}", self.responses[1])
    }
}

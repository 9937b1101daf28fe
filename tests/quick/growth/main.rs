//! Checks that the cost of parsing untrusted input is linear in its length: whatever its shape, doubling the
//! input may at most about double the allocations. With `LONG_SEARCHES=1`, inputs of 1 MiB also expose
//! quadratic running time, which would take minutes or hours.
//!
//! Run with `cargo test --test growth`. This is a separate binary because it counts every allocation in the
//! process.

mod gzip;
mod json;
mod paths;
mod xml;

use std::alloc::System;

use rs_registry_testkit::search_size;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// The default request body size limit.
const MAX_BODY_BYTES: usize = 1 << 20;
/// Large enough that fixed costs are negligible.
const BASE_INPUT_BYTES: usize = 64 << 10;
/// Maximum allocation ratio when the input doubles. Slightly above 2, because buffers grow by doubling.
const MAX_GROWTH_FACTOR: f64 = 2.5;
/// Totals up to this size are exempt from the growth check.
const NEGLIGIBLE_BYTES: usize = 256 << 10;
/// Maximum bytes allocated per input byte, including memory that is freed again.
const MAX_ALLOCATED_PER_INPUT_BYTE: usize = 40;

/// A family of potentially expensive inputs that can be generated at any length.
struct InputShape {
    name: &'static str,
    /// The default size limit for this kind of input.
    max_bytes: usize,
    input: fn(usize) -> Vec<u8>,
    /// Parses the input as the server would, and returns whether it was accepted.
    parse: fn(&[u8]) -> bool,
    accepted: bool,
}

/// Must be the only test in this binary, so that nothing else allocates concurrently.
#[test]
fn allocations_grow_linearly_with_input_length() {
    let shapes = [json::shapes(), xml::shapes(), paths::shapes(), gzip::shapes()].into_iter().flatten();
    let includes_max_size = search_size(false, true);
    let mut failures = Vec::new();
    for shape in shapes {
        let base_bytes = BASE_INPUT_BYTES.min(shape.max_bytes / 2);
        let (base_cost, doubled_cost) = (shape.cost(base_bytes), shape.cost(2 * base_bytes));
        if doubled_cost > NEGLIGIBLE_BYTES && doubled_cost as f64 > base_cost as f64 * MAX_GROWTH_FACTOR {
            failures
                .push(format!("{}: {base_cost} bytes, but {doubled_cost} for twice the input", shape.name));
            continue;
        }
        if !includes_max_size {
            continue;
        }
        let cost_at_limit = shape.cost(shape.max_bytes);
        if cost_at_limit > shape.max_bytes * MAX_ALLOCATED_PER_INPUT_BYTE {
            failures.push(format!(
                "{}: {cost_at_limit} bytes allocated for {} input bytes",
                shape.name, shape.max_bytes
            ));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

impl InputShape {
    /// Returns the total bytes allocated while parsing an input of `length` bytes.
    fn cost(&self, length: usize) -> usize {
        let input = (self.input)(length);
        let tolerance = length / 50 + 100;
        assert!(
            input.len().abs_diff(length) < tolerance,
            "{}: {} bytes, not {length}",
            self.name,
            input.len()
        );
        let region = Region::new(ALLOCATOR);
        let accepted = (self.parse)(&input);
        let cost = region.change().bytes_allocated;
        assert_eq!(accepted, self.accepted, "{} of {length} bytes", self.name);
        cost
    }
}

/// Builds an input of up to `length` bytes: `prefix`, as many numbered pieces as fit, then `suffix`.
fn fill_to(length: usize, prefix: &str, piece: impl Fn(usize) -> String, suffix: &str) -> Vec<u8> {
    let mut text = prefix.to_owned();
    let mut number = 0;
    loop {
        let next = piece(number);
        if text.len() + next.len() + suffix.len() > length {
            return (text + suffix).into_bytes();
        }
        text += &next;
        number += 1;
    }
}

//! Checks that the cost of parsing untrusted input is linear in its length: whatever its shape, doubling the
//! input may at most about double the allocations. The 1 MiB inputs also expose quadratic running time,
//! which would take minutes or hours.
//!
//! Run with `cargo test --test growth`. This is a separate binary because it counts every allocation in the
//! process.

mod gzip;
mod json;
mod paths;
mod xml;

use std::alloc::System;

use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// The default request body size limit.
const MOST_BODY_BYTES: usize = 1 << 20;
/// Large enough that fixed costs are negligible.
const SHORT_BYTES: usize = 64 << 10;
/// Maximum allocation ratio when the input doubles. Slightly above 2, because buffers grow by doubling.
const MOST_GROWTH: f64 = 2.5;
/// Totals up to this size are exempt from the growth check.
const NEGLIGIBLE_BYTES: usize = 256 << 10;
/// Maximum bytes allocated per input byte, including memory that is freed again.
const MOST_BYTES_PER_BYTE: usize = 40;

/// A family of potentially expensive inputs that can be generated at any length.
struct Shape {
    name: &'static str,
    /// The default size limit for this kind of input.
    most: usize,
    input: fn(usize) -> Vec<u8>,
    /// Parses the input as the server would, and returns whether it was accepted.
    read: fn(&[u8]) -> bool,
    taken: bool,
}

/// Must be the only test in this binary, so that nothing else allocates concurrently.
#[test]
fn memory_grows_with_the_length_of_input_and_no_faster() {
    let shapes = [json::shapes(), xml::shapes(), paths::shapes(), gzip::shapes()].into_iter().flatten();
    let mut wrong = Vec::new();
    for shape in shapes {
        let (once, twice) = (shape.cost(SHORT_BYTES), shape.cost(2 * SHORT_BYTES));
        if twice > NEGLIGIBLE_BYTES && twice as f64 > once as f64 * MOST_GROWTH {
            wrong.push(format!("{}: {once} bytes, but {twice} for twice the input", shape.name));
            continue;
        }
        let most = shape.cost(shape.most);
        if most > shape.most * MOST_BYTES_PER_BYTE {
            wrong.push(format!("{}: {most} bytes allocated for {} input bytes", shape.name, shape.most));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

impl Shape {
    /// Returns the total bytes allocated while parsing an input of `length` bytes.
    fn cost(&self, length: usize) -> usize {
        let input = (self.input)(length);
        let spare = length / 50 + 100;
        assert!(input.len().abs_diff(length) < spare, "{}: {} bytes, not {length}", self.name, input.len());
        let region = Region::new(ALLOCATOR);
        let taken = (self.read)(&input);
        let cost = region.change().bytes_allocated;
        assert_eq!(taken, self.taken, "{} of {length} bytes", self.name);
        cost
    }
}

/// Builds an input of up to `length` bytes: `prefix`, as many numbered pieces as fit, then `suffix`.
fn filled(length: usize, before: &str, piece: impl Fn(usize) -> String, after: &str) -> Vec<u8> {
    let mut text = before.to_owned();
    let mut number = 0;
    loop {
        let next = piece(number);
        if text.len() + next.len() + after.len() > length {
            return (text + after).into_bytes();
        }
        text += &next;
        number += 1;
    }
}

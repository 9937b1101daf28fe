//! Mutates corpus inputs by editing bytes or splicing two inputs together.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::corpus::{FuzzTarget, inputs};

/// Tokens that are special in at least one of the input formats.
const TOKENS: [&[u8]; 58] = [
    b"\0",
    b"\"",
    b"\\",
    b"\\u",
    b"\\ud800",
    b"\\udc00\\ud800",
    b"\\u0000",
    b"\\uFFFF",
    b"{",
    b"}",
    b"[",
    b"]",
    b":",
    b",",
    b"null",
    b"true",
    b"-",
    b"1e999",
    b"-0",
    b"99999999999999999999",
    b"1.5",
    b"@class",
    b"$",
    b"<",
    b">",
    b"/>",
    b"</",
    b"<!--",
    b"-->",
    b"<![CDATA[",
    b"]]>",
    b"<?x ?>",
    b"<!DOCTYPE a>",
    b"&",
    b"&lt;",
    b"&#0;",
    b"&#x1;",
    b"&#xd;",
    b"&#xFFFE;",
    b"&#x10FFFF;",
    b"&a;",
    b" xmlns:a=\"b\"",
    b"a:",
    b"_.003a",
    b"_.d83d",
    b"__",
    b"_-",
    b"%",
    b"%2F",
    b"%00",
    b"%ff",
    b";",
    b"?",
    b"&&==",
    b"+",
    b"\xff",
    b"\xed\xa0\x80",
    b"\xef\xbb\xbf",
];

#[derive(Debug, Clone)]
enum Mutation {
    Replace(Index, u8),
    Flip(Index, u8),
    Remove(Index, usize),
    Repeat(Index, usize, usize),
    Insert(Index, &'static [u8]),
    Truncate(Index),
    /// Replaces the tail with the tail of another input.
    Splice(Index, Index, Index),
}

pub fn mutated(kind: FuzzTarget) -> impl Strategy<Value = Vec<u8>> {
    let corpus: Vec<Vec<u8>> = inputs(kind).into_values().filter(|input| !input.is_empty()).collect();
    (any::<Index>(), vec(mutation(), 0..6)).prop_map(move |(first, mutations)| {
        let mut input = first.get(&corpus).clone();
        mutations.iter().for_each(|mutation| apply(mutation, &mut input, &corpus));
        input
    })
}

fn mutation() -> impl Strategy<Value = Mutation> {
    let position = any::<Index>;
    prop_oneof![
        2 => (position(), any::<u8>()).prop_map(|(at, byte)| Mutation::Replace(at, byte)),
        1 => (position(), 0_u8..8).prop_map(|(at, bit)| Mutation::Flip(at, bit)),
        2 => (position(), 1_usize..40).prop_map(|(at, length)| Mutation::Remove(at, length)),
        2 => (position(), 1_usize..80, 1_usize..20).prop_map(|(at, length, times)| Mutation::Repeat(at, length, times)),
        4 => (position(), select(TOKENS.to_vec())).prop_map(|(at, piece)| Mutation::Insert(at, piece)),
        1 => position().prop_map(Mutation::Truncate),
        1 => (position(), position(), position()).prop_map(|(at, other, from)| Mutation::Splice(at, other, from)),
    ]
}

fn apply(mutation: &Mutation, input: &mut Vec<u8>, corpus: &[Vec<u8>]) {
    let position = |at: &Index, input: &[u8]| at.index(input.len() + 1);
    let range = |at: &Index, length: usize, input: &[u8]| {
        let from = at.index(input.len() + 1);
        from..(from + length).min(input.len())
    };
    match mutation {
        Mutation::Replace(at, byte) => {
            input.iter_mut().skip(at.index(1000)).take(1).for_each(|target| *target = *byte)
        }
        Mutation::Flip(at, bit) => {
            input.iter_mut().skip(at.index(1000)).take(1).for_each(|byte| *byte ^= 1 << bit)
        }
        Mutation::Remove(at, length) => drop(input.drain(range(at, *length, input))),
        Mutation::Repeat(at, length, times) => {
            let range = range(at, *length, input);
            let piece = input[range.clone()].repeat(*times);
            input.splice(range.end..range.end, piece);
        }
        Mutation::Insert(at, piece) => {
            let at = position(at, input);
            input.splice(at..at, piece.iter().copied());
        }
        Mutation::Truncate(at) => input.truncate(position(at, input)),
        Mutation::Splice(at, other, from) => {
            let other = other.get(corpus);
            input.truncate(position(at, input));
            input.extend_from_slice(&other[from.index(other.len())..]);
        }
    }
}

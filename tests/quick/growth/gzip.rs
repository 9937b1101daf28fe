//! Compressed bodies. The decompressed size is capped, so the cost must scale with the compressed size.

use rs_registry_support::input::gunzip;
use rs_registry_testkit::gzip;

use super::{InputShape, MAX_BODY_BYTES};

/// The gzip header: magic number, deflate, no flags, no time, unknown system.
const GZIP_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];

pub fn shapes() -> Vec<InputShape> {
    let shape = |name, accepted, input: fn(usize) -> Vec<u8>| {
        let parse = |input: &[u8]| matches!(gunzip(input, MAX_BODY_BYTES), Ok(Some(_)));
        InputShape { name, max_bytes: MAX_BODY_BYTES, input, parse, accepted }
    };
    vec![
        shape("gzip: empty members", true, |n| gzip(b"").repeat(n / gzip(b"").len())),
        shape("gzip: members of one byte", true, |n| gzip(b"x").repeat(n / gzip(b"x").len())),
        shape("gzip: empty blocks", false, |n| {
            [&GZIP_HEADER[..], &[0, 0, 0, 0xff, 0xff].repeat(n / 5)].concat()
        }),
        shape("gzip: empty fixed blocks", false, |n| {
            [&GZIP_HEADER[..], &[0x02, 0x08, 0x20, 0x80, 0x00].repeat(n / 5)].concat()
        }),
        shape("gzip: a long name", false, |n| [&header_with_flags(8), vec![b'x'; n].as_slice()].concat()),
        shape("gzip: a long comment", false, |n| [&header_with_flags(16), vec![b'x'; n].as_slice()].concat()),
        shape("gzip: members with names", true, |n| {
            let mut member = gzip(b"");
            member[3] = 8;
            member.splice(10..10, *b"name\0");
            member.repeat(n / member.len())
        }),
        shape("gzip: a bomb", false, |n| {
            let bomb = gzip(&vec![0; 1 << 20]);
            bomb.repeat(n / bomb.len())
        }),
    ]
}

fn header_with_flags(flags: u8) -> Vec<u8> {
    let mut header = GZIP_HEADER.to_vec();
    header[3] = flags;
    header
}

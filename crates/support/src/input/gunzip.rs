//! Size-limited gzip decompression for request and response bodies.

use std::io::{self, Read};

use bytes::Bytes;
use flate2::read::MultiGzDecoder;

/// Decompresses single- or multi-member gzip data. Returns `None` if the output would exceed `max_bytes`.
/// Fails if the input is not gzip, is truncated, or has a bad checksum.
pub fn gunzip(packed: &[u8], max_bytes: usize) -> io::Result<Option<Bytes>> {
    let mut unpacked = Vec::new();
    MultiGzDecoder::new(packed).take(max_bytes as u64 + 1).read_to_end(&mut unpacked)?;
    Ok((unpacked.len() <= max_bytes).then(|| unpacked.into()))
}

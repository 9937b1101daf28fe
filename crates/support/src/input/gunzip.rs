//! Size-limited gzip decompression for request and response bodies.

use std::io::{self, Read};

use bytes::Bytes;
use flate2::read::MultiGzDecoder;

/// Decompresses single- or multi-member gzip data. Returns `None` if the output would exceed `max_bytes`.
/// Fails if the input is not gzip, is truncated, or has a bad checksum.
pub fn gunzip(compressed: &[u8], max_bytes: usize) -> io::Result<Option<Bytes>> {
    let mut decompressed = Vec::new();
    MultiGzDecoder::new(compressed).take(max_bytes as u64 + 1).read_to_end(&mut decompressed)?;
    Ok((decompressed.len() <= max_bytes).then(|| decompressed.into()))
}

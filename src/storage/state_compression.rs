//! Compresses state blocks as a little-endian `u32` uncompressed length followed by an LZ4 block. Records are
//! highly repetitive, and smaller blocks save memory and CPU time because sled buffers several megabytes of
//! recent writes and copies and checksums whole pages.

use bytes::Bytes;
use lz4_flex::block::{self, compress_prepend_size, uncompressed_size};
use rs_registry_core::encoding::DecodeError;

/// The maximum compression ratio of LZ4.
const MAX_RATIO: usize = 255;

pub(crate) fn compress(block: &[u8]) -> Vec<u8> {
    compress_prepend_size(block)
}

/// Reverses [`compress`]. An implausible length is rejected before any memory is allocated.
pub(crate) fn decompress(compressed: &[u8]) -> Result<Bytes, DecodeError> {
    let (length, rest) = uncompressed_size(compressed).map_err(|_| INVALID_BLOCK)?;
    if length > rest.len().saturating_mul(MAX_RATIO) {
        return Err(INVALID_BLOCK);
    }
    let block = block::decompress(rest, length).map_err(|_| INVALID_BLOCK)?;
    if block.len() == length { Ok(block.into()) } else { Err(INVALID_BLOCK) }
}

const INVALID_BLOCK: DecodeError = DecodeError::Missing("a compressed block");

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn compression_round_trips(
            words in proptest::collection::vec("[a-c]{0,9}", 0..300),
            noise in proptest::collection::vec(any::<u8>(), 0..300),
        ) {
            let block = [words.concat().as_bytes(), &noise, words.concat().as_bytes()].concat();
            let compressed = compress(&block);
            prop_assert_eq!(decompress(&compressed).unwrap(), &block);
            for cut in 0..compressed.len() {
                prop_assert!(decompress(&compressed[..cut]).is_err(), "truncated to {}", cut);
            }
        }

        #[test]
        fn arbitrary_input_fails_or_has_bounded_output(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            if let Ok(block) = decompress(&bytes) {
                prop_assert!(block.len() <= bytes.len() * MAX_RATIO);
            }
        }
    }

    #[test]
    fn rejects_wrong_length_prefix() {
        let mut compressed = compress(&[7; 1000]);
        compressed[..4].copy_from_slice(&u32::MAX.to_le_bytes());
        assert!(decompress(&compressed).is_err());
        compressed[..4].copy_from_slice(&1001_u32.to_le_bytes());
        assert!(decompress(&compressed).is_err());
    }
}

//! Compresses state blocks as a little-endian `u32` uncompressed length followed by an LZ4 block. Records are
//! highly repetitive, and smaller blocks save memory and CPU time because sled buffers several megabytes of
//! recent writes and copies and checksums whole pages.

use bytes::Bytes;
use lz4_flex::block::{self, compress_prepend_size, uncompressed_size};
use rs_registry_core::encoding::DecodeError;

/// The maximum compression ratio of LZ4.
const MAX_RATIO: usize = 255;

pub fn compress(block: &[u8]) -> Vec<u8> {
    compress_prepend_size(block)
}

/// Reverses [`compress`]. An implausible length is rejected before any memory is allocated.
pub fn decompress(compressed: &[u8]) -> Result<Bytes, DecodeError> {
    let (length, rest) = uncompressed_size(compressed).map_err(|_| NOT_COMPRESSED)?;
    if length > rest.len().saturating_mul(MAX_RATIO) {
        return Err(NOT_COMPRESSED);
    }
    let block = block::decompress(rest, length).map_err(|_| NOT_COMPRESSED)?;
    if block.len() == length { Ok(block.into()) } else { Err(NOT_COMPRESSED) }
}

const NOT_COMPRESSED: DecodeError = DecodeError::Missing("a compressed block");

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn what_was_compressed_comes_back(
            words in proptest::collection::vec("[a-c]{0,9}", 0..300),
            noise in proptest::collection::vec(any::<u8>(), 0..300),
        ) {
            let block = [words.concat().as_bytes(), &noise, words.concat().as_bytes()].concat();
            let packed = compress(&block);
            prop_assert_eq!(decompress(&packed).unwrap(), &block);
            for cut in 0..packed.len() {
                prop_assert!(decompress(&packed[..cut]).is_err(), "truncated to {}", cut);
            }
        }

        #[test]
        fn other_bytes_are_an_error_or_stay_small(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            if let Ok(block) = decompress(&bytes) {
                prop_assert!(block.len() <= bytes.len() * MAX_RATIO);
            }
        }
    }

    #[test]
    fn a_false_length_is_refused() {
        let mut packed = compress(&[7; 1000]);
        packed[..4].copy_from_slice(&u32::MAX.to_le_bytes());
        assert!(decompress(&packed).is_err());
        packed[..4].copy_from_slice(&1001_u32.to_le_bytes());
        assert!(decompress(&packed).is_err());
    }
}

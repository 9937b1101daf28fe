//! Key layout of the state store. Each kind of record has its own prefix byte.

/// Key of the header, which determines which blocks are valid.
pub(crate) const HEADER: &[u8] = b"h";
/// Prefix of block keys, followed by the generation and the block number, both big-endian.
pub(crate) const BLOCK_PREFIX: u8 = b'b';

pub(crate) fn generation(generation: u64) -> Vec<u8> {
    let mut bytes = vec![BLOCK_PREFIX];
    bytes.extend_from_slice(&generation.to_be_bytes());
    bytes
}

pub(crate) fn block(generation: u64, number: u64) -> Vec<u8> {
    let mut bytes = self::generation(generation);
    bytes.extend_from_slice(&number.to_be_bytes());
    bytes
}

//! Building blocks for assembling a gzip member (RFC 1951, RFC 1952): independently deflated segments that
//! can be concatenated in any order, and the member's header and trailer.

use bytes::{Buf, Bytes};
use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress};
use zlib_rs::crc32::{crc32_combine_gen, crc32_combine_op};

use crate::eureka::TextSink;

/// Magic number, deflate method, no flags, no mtime (for reproducible output), no extra flags, unknown OS.
pub(super) const MEMBER_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 255];

/// The header size of a stored block that starts on a byte boundary.
pub(super) const STORED_OVERHEAD_BYTES: usize = 5;

const STORED_MAX_BYTES: usize = u16::MAX as usize;

/// zlib compression level. Measured with 100,000 instances in 1,000 applications: level 6 saves under 1% of
/// the bytes for 25% more time, level 9 saves 3% for twice the time, and level 1 makes responses 60% larger.
const COMPRESSION_LEVEL: u32 = 5;

/// Longer text is compressed in segments of about this size, so that it is never in memory as a whole.
const SEGMENT_BYTES: usize = 256 * 1024;

/// The CRC-32 and length of a byte string, which suffice to compute the checksum of a concatenation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Checksum {
    crc: u32,
    len_bytes: u64,
    /// The `crc32_combine_gen` operator for this length. Cached because it costs more to compute than to
    /// apply, and it is applied for every page that includes the fragment.
    shift: u32,
}

impl Checksum {
    pub(super) fn of(text: &[u8]) -> Self {
        let len_bytes = text.len() as u64;
        Self { crc: crc32fast::hash(text), len_bytes, shift: crc32_combine_gen(len_bytes) }
    }

    pub(super) fn text_len(self) -> usize {
        self.len_bytes as usize
    }

    /// The checksum of this text followed by `other`.
    pub(super) fn combine(self, other: Checksum) -> Self {
        Self {
            crc: crc32_combine_op(self.crc, other.crc, other.shift),
            len_bytes: self.len_bytes + other.len_bytes,
            // `crc32_combine_op(a, b, op)` computes `a * op + b`, so `b = 0` yields the product of both
            // shifts.
            shift: crc32_combine_op(self.shift, 0, other.shift),
        }
    }

    /// The gzip member trailer: the CRC and the length modulo 2^32.
    pub(super) fn member_trailer(self) -> [u8; 8] {
        let [a, b, c, d] = self.crc.to_le_bytes();
        let [e, f, g, h] = (self.len_bytes as u32).to_le_bytes();
        [a, b, c, d, e, f, g, h]
    }
}

/// Appends `text` as stored blocks, which need no compressor and have no back-references. The stream must be
/// on a byte boundary. `last` terminates the stream.
pub(super) fn store(text: &[u8], last: bool, out: &mut Vec<u8>) {
    let mut rest = text;
    loop {
        let (block, after) = rest.split_at(rest.len().min(STORED_MAX_BYTES));
        let len = block.len() as u16;
        out.push(u8::from(last && after.is_empty()));
        out.extend_from_slice(&len.to_le_bytes());
        out.extend_from_slice(&(!len).to_le_bytes());
        out.extend_from_slice(block);
        if after.is_empty() {
            return;
        }
        rest = after;
    }
}

/// Compresses text while it is being encoded. Reusable after [`Self::finish`].
#[derive(Default)]
pub(super) struct DeflatingSink {
    text: Vec<u8>,
    compressed: Vec<u8>,
    checksum: Option<Checksum>,
    deflater: Option<Deflater>,
}

impl DeflatingSink {
    /// Starts the output with a stored block, which the checksum omits.
    pub(super) fn store_prefix(&mut self, prefix: &[u8]) {
        store(prefix, false, &mut self.compressed);
    }

    /// Returns the unterminated deflate stream and the checksum of its text.
    pub(super) fn finish(&mut self) -> (Bytes, Checksum) {
        let checksum = self.compress_segment();
        self.checksum = None;
        let bytes = if self.compressed.len() > SEGMENT_BYTES {
            Bytes::from(std::mem::take(&mut self.compressed).into_boxed_slice())
        } else {
            Bytes::copy_from_slice(&self.compressed)
        };
        self.compressed.clear();
        (bytes, checksum)
    }

    /// Returns the checksum of all text so far.
    fn compress_segment(&mut self) -> Checksum {
        self.deflater.get_or_insert_with(Deflater::new).deflate(&self.text, &mut self.compressed);
        let segment = Checksum::of(&self.text);
        self.text.clear();
        *self.checksum.insert(self.checksum.map_or(segment, |before| before.combine(segment)))
    }
}

impl TextSink for DeflatingSink {
    fn buffer(&mut self) -> &mut Vec<u8> {
        if self.text.len() >= SEGMENT_BYTES {
            self.compress_segment();
        }
        &mut self.text
    }
}

/// Decompresses a gzip member of a known text length, a little at a time.
#[derive(Debug)]
pub(super) struct Inflater {
    stream: Decompress,
    input: Bytes,
    remaining_bytes: usize,
}

impl Inflater {
    /// Bounds the memory of a response, and the time for which it occupies a thread.
    const CHUNK_BYTES: usize = 64 * 1024;

    /// Skips the member's header, which must be within the first chunk of `source`.
    pub(super) fn new(text_len: usize, source: &mut impl Iterator<Item = Bytes>) -> Self {
        let input = source.next().expect("a member has a header").slice(MEMBER_HEADER.len()..);
        Self { stream: Decompress::new(false), input, remaining_bytes: text_len }
    }

    /// The next chunk of text. Panics if `source` is not a member of the announced length.
    pub(super) fn next_chunk(&mut self, source: &mut impl Iterator<Item = Bytes>) -> Option<Bytes> {
        if self.remaining_bytes == 0 {
            return None;
        }
        let mut text = Vec::with_capacity(self.remaining_bytes.min(Self::CHUNK_BYTES));
        loop {
            let before = self.stream.total_in();
            self.stream
                .decompress_vec(&self.input, &mut text, FlushDecompress::None)
                .expect("this process compressed the stream");
            self.input.advance((self.stream.total_in() - before) as usize);
            if text.len() == text.capacity() {
                break;
            }
            if self.input.is_empty() {
                self.input = source.next().expect("the stream has the announced length");
            }
        }
        self.remaining_bytes -= text.len();
        Some(text.into())
    }
}

/// A reusable compressor. Creating one costs as much as compressing a small application.
pub(super) struct Deflater(Compress);

impl Deflater {
    pub(super) fn new() -> Self {
        Self(Compress::new(Compression::new(COMPRESSION_LEVEL), false))
    }

    /// Appends deflated `text` without terminating the stream. The output has no references to earlier data
    /// and is byte-aligned by a sync flush, so segments can be concatenated in any order.
    pub(super) fn deflate(&mut self, text: &[u8], out: &mut Vec<u8>) {
        // Skip the reset if unused: it costs as much as creating a compressor.
        if self.0.total_out() > 0 {
            self.0.reset();
        }
        let mut rest = text;
        loop {
            // Almost always enough; the loop handles poorly compressible input.
            out.reserve(rest.len() / 4 + 1024);
            let before = self.0.total_in();
            self.0
                .compress_vec(rest, out, FlushCompress::Sync)
                .expect("deflate should not fail on a correctly initialized stream");
            let consumed = (self.0.total_in() - before) as usize;
            rest = &rest[consumed..];
            if rest.is_empty() && out.len() < out.capacity() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    fn member(pieces: &[u8], checksum: Checksum) -> Vec<u8> {
        [&MEMBER_HEADER[..], pieces, &checksum.member_trailer()].concat()
    }

    #[test]
    fn stored_blocks_of_any_length_round_trip() {
        for len in [0, 1, STORED_MAX_BYTES - 1, STORED_MAX_BYTES, STORED_MAX_BYTES + 1, 2 * STORED_MAX_BYTES]
        {
            let text: Vec<u8> = (0..len).map(|index| index as u8).collect();
            let mut pieces = Vec::new();
            store(&text, false, &mut pieces);
            store(&text, true, &mut pieces);
            let checksum = Checksum::of(&text).combine(Checksum::of(&text));
            let mut read = Vec::new();
            flate2::read::GzDecoder::new(&member(&pieces, checksum)[..]).read_to_end(&mut read).unwrap();
            assert_eq!(read, [&text[..], &text].concat(), "{len} bytes");
        }
    }

    #[test]
    fn deflated_segments_concatenate_in_any_order() {
        let mut deflater = Deflater::new();
        let texts: [&[u8]; 3] = [b"abcabcabcabcabcabc", b"", b"abcabcabcabcabcabcabc"];
        let pieces = texts.map(|text| {
            let mut piece = Vec::new();
            deflater.deflate(text, &mut piece);
            piece
        });
        for order in [[0, 1, 2], [2, 1, 0], [1, 0, 2], [2, 2, 2]] {
            let mut stream: Vec<u8> = order.iter().flat_map(|index| pieces[*index].clone()).collect();
            store(b"", true, &mut stream);
            let checksum =
                order.iter().map(|index| Checksum::of(texts[*index])).reduce(Checksum::combine).unwrap();
            let mut read = Vec::new();
            flate2::read::GzDecoder::new(&member(&stream, checksum)[..]).read_to_end(&mut read).unwrap();
            assert_eq!(read, order.map(|index| texts[index]).concat());
        }
    }

    #[test]
    fn trailer_length_wraps_at_4_gib() {
        let checksum = Checksum { crc: 0x0403_0201, len_bytes: (1 << 32) + 5, shift: 0 };
        assert_eq!(checksum.member_trailer(), [1, 2, 3, 4, 5, 0, 0, 0]);
    }
}

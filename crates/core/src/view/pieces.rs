//! Coalesces small chunks into larger pieces, because a connection writes only a few chunks at a time and
//! each has a fixed overhead. A piece of the previous page is reused if its chunks are still adjacent.

use std::collections::HashMap;

use bytes::{Bytes, BytesMut};

use super::gzip::Checksum;

/// Maximum size of a coalesced piece. Chunks larger than a quarter of this are shared instead of copied.
const MAX_PIECE_BYTES: usize = 64 * 1024;

/// Deflated bytes and the checksum of their uncompressed text.
#[derive(Debug, Clone)]
pub(super) struct DeflatedChunk {
    pub(super) bytes: Bytes,
    pub(super) checksum: Checksum,
}

/// One or more adjacent chunks in a single buffer.
#[derive(Debug, Clone)]
pub(super) struct Piece {
    combined: DeflatedChunk,
    /// The source chunks. They are identified by address, so they are retained to prevent address reuse.
    parts: Vec<Bytes>,
}

/// Builds the pieces of one page.
pub(super) struct PieceBuilder<'f> {
    piece_bytes: usize,
    /// The previous page's pieces, keyed by the address of their first part.
    previous: HashMap<*const u8, &'f Piece>,
    finished: Vec<Piece>,
    open: OpenPiece,
}

#[derive(Default)]
struct OpenPiece {
    bytes: BytesMut,
    checksum: Option<Checksum>,
    parts: Vec<Bytes>,
}

impl<'f> PieceBuilder<'f> {
    /// Creates a builder that reuses pieces of the previous page where possible.
    pub(super) fn reusing(previous: &'f [Piece]) -> Self {
        Self::with_piece_size(MAX_PIECE_BYTES, previous)
    }

    fn with_piece_size(piece_bytes: usize, previous: &'f [Piece]) -> Self {
        // Small pieces are rebuilt instead of reused, or the page would fragment over time.
        let reusable = previous.iter().filter(|piece| piece.combined.bytes.len() > piece_bytes / 2);
        let by_address = |piece: &'f Piece| Some((piece.parts.first()?.as_ptr(), piece));
        Self {
            piece_bytes,
            previous: reusable.filter_map(by_address).collect(),
            finished: Vec::new(),
            open: OpenPiece::default(),
        }
    }

    pub(super) fn push_all(&mut self, chunks: Vec<DeflatedChunk>) {
        let mut rest = chunks.as_slice();
        while let [first, tail @ ..] = rest {
            rest = match self.reusable_piece(rest) {
                Some(piece) => {
                    self.flush_open_piece();
                    self.finished.push(piece.clone());
                    &rest[piece.parts.len()..]
                }
                None => {
                    self.push(first.clone());
                    tail
                }
            };
        }
    }

    /// A previous piece whose parts are exactly a prefix of `chunks`.
    fn reusable_piece(&self, chunks: &[DeflatedChunk]) -> Option<&'f Piece> {
        let piece = *self.previous.get(&chunks.first()?.bytes.as_ptr())?;
        let parts = chunks.get(..piece.parts.len())?;
        let same = |(chunk, part): (&DeflatedChunk, &Bytes)| {
            chunk.bytes.as_ptr() == part.as_ptr() && chunk.bytes.len() == part.len()
        };
        parts.iter().zip(&piece.parts).all(same).then_some(piece)
    }

    pub(super) fn push(&mut self, chunk: DeflatedChunk) {
        if chunk.bytes.len() > self.piece_bytes / 4 {
            self.flush_open_piece();
            let parts = vec![chunk.bytes.clone()];
            return self.finished.push(Piece { combined: chunk, parts });
        }
        if self.open.bytes.len() + chunk.bytes.len() > self.piece_bytes {
            self.flush_open_piece();
        }
        if self.open.bytes.capacity() == 0 {
            self.open.bytes = BytesMut::with_capacity(self.piece_bytes);
        }
        self.open.push(chunk);
    }

    /// The combined checksum of everything pushed so far.
    pub(super) fn checksum(&self) -> Option<Checksum> {
        let finished = self.finished.iter().map(|piece| piece.combined.checksum);
        finished.chain(self.open.checksum).reduce(Checksum::combine)
    }

    pub(super) fn finish(mut self) -> Vec<Piece> {
        self.flush_open_piece();
        self.finished
    }

    fn flush_open_piece(&mut self) {
        let OpenPiece { bytes, checksum, parts } = std::mem::take(&mut self.open);
        if let Some(checksum) = checksum {
            // Copy a mostly empty buffer, or its spare capacity would stay allocated for the page's lifetime.
            let is_full = bytes.len() > self.piece_bytes / 2;
            let bytes = if is_full { bytes.freeze() } else { Bytes::copy_from_slice(&bytes) };
            self.finished.push(Piece { combined: DeflatedChunk { bytes, checksum }, parts });
        }
    }
}

impl OpenPiece {
    fn push(&mut self, chunk: DeflatedChunk) {
        self.bytes.extend_from_slice(&chunk.bytes);
        self.checksum = Some(self.checksum.map_or(chunk.checksum, |before| before.combine(chunk.checksum)));
        self.parts.push(chunk.bytes);
    }
}

impl Piece {
    pub(super) fn is_coalesced(&self) -> bool {
        self.parts.len() > 1
    }

    pub(super) fn bytes(&self) -> &Bytes {
        &self.combined.bytes
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const SMALL_BYTES: usize = MAX_PIECE_BYTES / 4;

    fn chunk(bytes: impl Into<Bytes>) -> DeflatedChunk {
        let bytes = bytes.into();
        DeflatedChunk { checksum: Checksum::of(&bytes), bytes }
    }

    fn concat<'a>(chunks: impl IntoIterator<Item = &'a Bytes>) -> Vec<u8> {
        chunks.into_iter().flatten().copied().collect()
    }

    fn pieces_of(lens: &[usize]) -> Vec<usize> {
        let chunks: Vec<DeflatedChunk> =
            lens.iter().enumerate().map(|(number, len)| chunk(vec![number as u8; *len])).collect();
        let mut pieces = PieceBuilder::reusing(&[]);
        pieces.push_all(chunks.clone());
        let finished = pieces.finish();
        assert_eq!(
            concat(finished.iter().map(Piece::bytes)),
            concat(chunks.iter().map(|chunk| &chunk.bytes))
        );
        finished.iter().map(|piece| piece.bytes().len()).collect()
    }

    #[test]
    fn only_small_chunks_are_coalesced() {
        assert_eq!(pieces_of(&[]), [0; 0]);
        assert_eq!(pieces_of(&[10, 20, 30]), [60]);
        assert_eq!(pieces_of(&[10, SMALL_BYTES + 1, 20, 30]), [10, SMALL_BYTES + 1, 50]);
        assert_eq!(pieces_of(&[SMALL_BYTES; 9]), [MAX_PIECE_BYTES, MAX_PIECE_BYTES, SMALL_BYTES]);
        assert_eq!(pieces_of(&[10_000; 8]), [60_000, 20_000]);
    }

    #[test]
    fn large_chunk_is_not_copied() {
        let large = chunk(vec![7; SMALL_BYTES + 1]);
        let mut pieces = PieceBuilder::reusing(&[]);
        pieces.push(large.clone());
        assert_eq!(pieces.finish()[0].bytes().as_ptr(), large.bytes.as_ptr());
    }

    #[test]
    fn change_rebuilds_only_the_affected_piece() {
        let mut chunks: Vec<DeflatedChunk> = (0..200).map(|number| chunk(vec![number; 1000])).collect();
        let page = |chunks: &[DeflatedChunk], previous: &[Piece]| {
            let mut pieces = PieceBuilder::reusing(previous);
            pieces.push_all(chunks.to_vec());
            pieces.finish()
        };
        let previous = page(&chunks, &[]);
        assert_eq!(previous.len(), 4);
        chunks[70] = chunk(vec![0; 999]);
        let next = page(&chunks, &previous);
        let shared = |index: usize| next[index].bytes().as_ptr() == previous[index].bytes().as_ptr();
        assert_eq!([shared(0), shared(1), shared(2)], [true, false, true]);
    }

    #[derive(Debug, Clone)]
    enum ChunkEdit {
        Insert(usize, u8),
        Remove(usize),
        Replace(usize, u8),
    }

    fn change() -> impl Strategy<Value = ChunkEdit> {
        prop_oneof![
            (any::<usize>(), any::<u8>()).prop_map(|(at, len)| ChunkEdit::Insert(at, len)),
            any::<usize>().prop_map(ChunkEdit::Remove),
            (any::<usize>(), any::<u8>()).prop_map(|(at, len)| ChunkEdit::Replace(at, len)),
        ]
    }

    proptest! {
        /// Must hold across any sequence of chunk edits between pages.
        #[test]
        fn pieces_preserve_content_and_checksum(rounds in vec(vec(change(), 0..4), 1..12)) {
            let mut chunks: Vec<DeflatedChunk> = (0..40_u8).map(|number| chunk(vec![number; 30])).collect();
            let mut previous: Vec<Piece> = Vec::new();
            for changes in rounds {
                for change in changes {
                    let len = chunks.len();
                    match change {
                        ChunkEdit::Insert(at, size) => chunks.insert(at % (len + 1), chunk(vec![size; size.into()])),
                        ChunkEdit::Remove(at) if len > 0 => drop(chunks.remove(at % len)),
                        ChunkEdit::Replace(at, size) if len > 0 => {
                            chunks[at % len] = chunk(vec![size; size.into()]);
                        }
                        ChunkEdit::Remove(_) | ChunkEdit::Replace(..) => {}
                    }
                }
                let mut pieces = PieceBuilder::with_piece_size(256, &previous);
                pieces.push_all(chunks.clone());
                let combined = concat(chunks.iter().map(|chunk| &chunk.bytes));
                let checksum = pieces.checksum().map(Checksum::member_trailer);
                prop_assert_eq!(checksum, (!chunks.is_empty()).then(|| Checksum::of(&combined).member_trailer()));
                let next = pieces.finish();
                prop_assert_eq!(concat(next.iter().map(Piece::bytes)), combined);
                previous = next;
            }
        }
    }
}

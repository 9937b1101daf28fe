//! Encoded response bodies that are shared by all readers.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::eureka::WireFormat;

/// An encoded response body: a list of chunks with their content type and encoding. Chunks are reference
/// counted and shared between clones and between pages.
#[derive(Debug, Clone)]
pub struct Page {
    chunks: Arc<[Bytes]>,
    len_bytes: usize,
    media_type: &'static str,
    gzip: bool,
}

impl Page {
    pub(super) fn new(format: WireFormat, gzip: bool, chunks: Vec<Bytes>) -> Self {
        let len_bytes = chunks.iter().map(Bytes::len).sum();
        Self { chunks: chunks.into(), len_bytes, media_type: format.media_type(), gzip }
    }

    /// An uncompressed page with a single chunk.
    pub(super) fn from_body(format: WireFormat, body: Vec<u8>) -> Self {
        // Drop spare capacity, which would otherwise stay allocated for the page's lifetime.
        Self::new(format, false, vec![Bytes::from(body.into_boxed_slice())])
    }

    pub fn chunks(&self) -> &[Bytes] {
        &self.chunks
    }

    /// The `Content-Length`.
    pub fn len(&self) -> usize {
        self.len_bytes
    }

    /// Always false: even an empty registry has an envelope.
    pub fn is_empty(&self) -> bool {
        self.len_bytes == 0
    }

    /// The `Content-Type`.
    pub fn media_type(&self) -> &'static str {
        self.media_type
    }

    /// Whether the body is one gzip member, to be sent with `Content-Encoding: gzip`.
    pub fn gzip(&self) -> bool {
        self.gzip
    }

    /// The body as one contiguous buffer. Copies only if there are multiple chunks.
    pub fn into_bytes(self) -> Bytes {
        if let [only] = &*self.chunks {
            return only.clone();
        }
        let mut buffer = BytesMut::with_capacity(self.len_bytes);
        self.into_iter().for_each(|chunk| buffer.extend_from_slice(&chunk));
        buffer.freeze()
    }
}

impl IntoIterator for Page {
    type Item = Bytes;
    type IntoIter = PageChunks;

    fn into_iter(self) -> PageChunks {
        PageChunks { chunks: self.chunks, next: 0 }
    }
}

/// An owning iterator over the chunks of a [`Page`]. It can outlive the view.
#[derive(Debug)]
pub struct PageChunks {
    chunks: Arc<[Bytes]>,
    next: usize,
}

impl Iterator for PageChunks {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let chunk = self.chunks.get(self.next)?.clone();
        self.next += 1;
        Some(chunk)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let remaining = self.chunks.len() - self.next;
        (remaining, Some(remaining))
    }
}

impl ExactSizeIterator for PageChunks {}

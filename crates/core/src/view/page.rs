//! Encoded response bodies that are shared by all readers.
//!
//! Assembles a page from a header, fragments and a trailer. Each fragment is its own chunk, except that compressed
//! fragments are small, so a page with many of them coalesces them into larger chunks.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::fragments::{FragmentKind, FragmentList, FragmentSource, Fragments};
use super::gzip::{self, Checksum, Inflater};
use super::pieces::{DeflatedChunk, Piece, PieceBuilder};
use crate::eureka::{
    ApplicationLayout, WireFormat, application_wrapper, applications_header, applications_trailer,
};

/// How a page is stored and sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PageEncoding {
    Plain,
    /// Stored as a gzip member, and decompressed while it is sent.
    Deflated,
    Gzip,
}

/// An encoded response body: a list of chunks with their content type and encoding. Chunks are reference
/// counted and shared between clones and between pages.
#[derive(Debug, Clone)]
pub struct Page {
    chunks: Arc<[Bytes]>,
    len_bytes: usize,
    media_type: &'static str,
    encoding: PageEncoding,
}

impl Page {
    /// A page whose chunks are sent unchanged.
    fn new(format: WireFormat, encoding: PageEncoding, chunks: Vec<Bytes>) -> Self {
        let len_bytes = chunks.iter().map(Bytes::len).sum();
        Self { chunks: chunks.into(), len_bytes, media_type: format.media_type(), encoding }
    }

    fn deflated(format: WireFormat, member: Vec<Bytes>, text: Checksum) -> Self {
        Self { len_bytes: text.text_len(), ..Self::new(format, PageEncoding::Deflated, member) }
    }

    /// Sends a page that is stored compressed as it is, if the client accepts that.
    pub(super) fn for_client(self, accepts_gzip: bool) -> Self {
        if !accepts_gzip || !self.is_streamed() {
            return self;
        }
        Self { len_bytes: self.chunks.iter().map(Bytes::len).sum(), encoding: PageEncoding::Gzip, ..self }
    }

    /// The response for a single application. `encoding` is not [`PageEncoding::Gzip`].
    pub(super) fn application(app: &impl FragmentSource, format: WireFormat, encoding: PageEncoding) -> Self {
        let layout = ApplicationLayout::of_document(format);
        let mut list = FragmentList::new(FragmentKind::Application(layout), encoding);
        app.add_fragments(layout, &mut list);
        let (header, trailer) = application_wrapper(format);
        PageFrame { format, header: header.to_vec(), trailer: trailer.to_vec() }.shared(list.finish())
    }

    /// An uncompressed page with a single chunk.
    pub(super) fn from_body(format: WireFormat, body: Vec<u8>) -> Self {
        // Drop spare capacity, which would otherwise stay allocated for the page's lifetime.
        Self::new(format, PageEncoding::Plain, vec![Bytes::from(body.into_boxed_slice())])
    }

    /// The chunks as they are stored. Iterate over the page to get the body.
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
        self.encoding == PageEncoding::Gzip
    }

    /// Whether iterating decompresses, so that each chunk costs CPU time and new memory.
    pub fn is_streamed(&self) -> bool {
        self.encoding == PageEncoding::Deflated
    }

    /// The body as one contiguous buffer. Copies only if there are multiple chunks.
    pub fn into_bytes(self) -> Bytes {
        if let [only] = &*self.chunks
            && !self.is_streamed()
        {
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
        let is_streamed = self.is_streamed();
        let mut stored = StoredChunks { chunks: self.chunks, next: 0 };
        let inflater = is_streamed.then(|| Box::new(Inflater::new(self.len_bytes, &mut stored)));
        PageChunks { stored, inflater }
    }
}

/// An owning iterator over the chunks of a [`Page`]. It can outlive the view.
#[derive(Debug)]
pub struct PageChunks {
    stored: StoredChunks,
    inflater: Option<Box<Inflater>>,
}

impl Iterator for PageChunks {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        match &mut self.inflater {
            Some(inflater) => inflater.next_chunk(&mut self.stored),
            None => self.stored.next(),
        }
    }
}

#[derive(Debug)]
struct StoredChunks {
    chunks: Arc<[Bytes]>,
    next: usize,
}

impl Iterator for StoredChunks {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let chunk = self.chunks.get(self.next)?.clone();
        self.next += 1;
        Some(chunk)
    }
}

/// The values that go into the header and trailer.
pub(super) struct Envelope<'a> {
    pub(super) format: WireFormat,
    /// `versions__delta`.
    pub(super) version: &'a str,
    /// `apps__hashcode`.
    pub(super) hash: &'a str,
}

impl Envelope<'_> {
    /// Builds a page without reusing pieces of a previous one.
    pub(super) fn page<'a, F>(
        &self,
        applications: impl Iterator<Item = &'a F>,
        encoding: PageEncoding,
    ) -> Page
    where
        F: FragmentSource + 'a,
    {
        if encoding == PageEncoding::Gzip {
            return self.gzip(applications, &[]).0;
        }
        self.frame().shared(self.fragments(applications, encoding))
    }

    /// Builds a single gzip member, reusing unchanged pieces of the previous page.
    pub(super) fn gzip<'a, F>(
        &self,
        applications: impl Iterator<Item = &'a F>,
        previous: &[Piece],
    ) -> (Page, Vec<Piece>)
    where
        F: FragmentSource + 'a,
    {
        let fragments = self.fragments(applications, PageEncoding::Gzip);
        let (page, pieces) = self.frame().coalesced(fragments, previous);
        (page.for_client(true), pieces)
    }

    fn fragments<'a, F>(&self, applications: impl Iterator<Item = &'a F>, encoding: PageEncoding) -> Fragments
    where
        F: FragmentSource + 'a,
    {
        let mut list = FragmentList::new(FragmentKind::listed(self.format), encoding);
        for application in applications {
            application.add_fragments(ApplicationLayout::Listed(self.format), &mut list);
        }
        list.finish()
    }

    fn frame(&self) -> PageFrame {
        PageFrame {
            format: self.format,
            header: applications_header(self.format, self.version, self.hash),
            trailer: applications_trailer(self.format, self.version, self.hash),
        }
    }
}

/// The text around the fragments of a page. A gzip member has it in stored blocks, because it is only a few hundred
/// bytes and changes with every view.
pub(super) struct PageFrame {
    pub(super) format: WireFormat,
    pub(super) header: Vec<u8>,
    pub(super) trailer: Vec<u8>,
}

impl PageFrame {
    /// A page that copies none of its fragments.
    fn shared(self, fragments: Fragments) -> Page {
        match fragments {
            Fragments::Plain(mut chunks) => {
                chunks.insert(0, self.header.into());
                chunks.push(self.trailer.into());
                chunks.retain(|chunk| !chunk.is_empty());
                Page::new(self.format, PageEncoding::Plain, chunks)
            }
            Fragments::Deflated(mut chunks) => {
                chunks.insert(0, self.opening());
                let before = chunks.iter().map(|chunk| chunk.checksum).reduce(Checksum::combine);
                let (closing, text) = self.closing(before);
                chunks.push(closing);
                Page::deflated(self.format, chunks.into_iter().map(|chunk| chunk.bytes).collect(), text)
            }
        }
    }

    /// A page that coalesces small compressed fragments, and the pieces that the next page can reuse.
    pub(super) fn coalesced(self, fragments: Fragments, previous: &[Piece]) -> (Page, Vec<Piece>) {
        let Fragments::Deflated(chunks) = fragments else { return (self.shared(fragments), Vec::new()) };
        let mut pieces = PieceBuilder::reusing(previous);
        pieces.push(self.opening());
        pieces.push_all(chunks);
        let (closing, text) = self.closing(pieces.checksum());
        pieces.push(closing);
        let mut pieces = pieces.finish();
        let chunks = pieces.iter().map(|piece| piece.bytes().clone()).collect();
        // Reusing any other piece saves nothing, and would retain a large fragment after it has changed.
        pieces.retain(Piece::is_coalesced);
        (Page::deflated(self.format, chunks, text), pieces)
    }

    fn opening(&self) -> DeflatedChunk {
        let mut bytes = gzip::MEMBER_HEADER.to_vec();
        gzip::store(&self.header, false, &mut bytes);
        DeflatedChunk { bytes: bytes.into(), checksum: Checksum::of(&self.header) }
    }

    /// Also returns the checksum of the whole text.
    fn closing(&self, before: Option<Checksum>) -> (DeflatedChunk, Checksum) {
        let checksum = Checksum::of(&self.trailer);
        let text = before.map_or(checksum, |before| before.combine(checksum));
        let mut bytes = Vec::new();
        gzip::store(&self.trailer, true, &mut bytes);
        bytes.extend_from_slice(&text.member_trailer());
        (DeflatedChunk { bytes: bytes.into(), checksum }, text)
    }
}

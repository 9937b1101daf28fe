//! Encoded response bodies that are shared by all readers.
//!
//! Assembles multi-application pages from a header, fragments and a trailer. In a plain page each application
//! is its own chunk. Compressed fragments are small, so they are coalesced into larger chunks.

use std::sync::{Arc, OnceLock};

use bytes::{Bytes, BytesMut};

use super::application::{FragmentEncoder, FragmentSource};
use super::gzip::{self, Checksum, DeflatingSink, Inflater};
use super::pieces::{DeflatedChunk, Piece, PieceBuilder};
use crate::eureka::{TextSink, WireFormat, applications_header, applications_trailer};

/// How a page is stored and sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PageEncoding {
    Plain,
    /// Stored as a deflate stream, and decompressed while it is sent.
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

    fn deflated(format: WireFormat, chunks: Vec<Bytes>, text_len: usize) -> Self {
        Self { len_bytes: text_len, ..Self::new(format, PageEncoding::Deflated, chunks) }
    }

    /// A page that is sent uncompressed, and shares its fragments with the gzip pages.
    pub(super) fn from_deflated_fragments<'a, F>(
        format: WireFormat,
        header: &[u8],
        applications: impl Iterator<Item = &'a F>,
        trailer: &[u8],
    ) -> Self
    where
        F: FragmentSource + 'a,
    {
        let mut encoder = FragmentEncoder::default();
        let mut text_len = header.len() + trailer.len();
        let mut chunks = vec![stored_block(header)];
        for (position, application) in applications.enumerate() {
            let (bytes, checksum) = encoder.deflated(application, format, position == 0);
            text_len += checksum.text_len();
            chunks.push(bytes);
        }
        chunks.push(stored_block(trailer));
        Self::deflated(format, chunks, text_len)
    }

    /// A page that is sent uncompressed, and shares nothing with others.
    pub(super) fn from_text(
        format: WireFormat,
        encoding: PageEncoding,
        write: impl FnOnce(&mut dyn TextSink),
    ) -> Self {
        if encoding == PageEncoding::Plain {
            let mut body = Vec::new();
            write(&mut body);
            return Self::from_body(format, body);
        }
        let mut sink = DeflatingSink::default();
        write(&mut sink);
        let (bytes, checksum) = sink.finish();
        Self::deflated(format, vec![bytes], checksum.text_len())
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
        let inflater = self.is_streamed().then(|| Box::new(Inflater::new(self.len_bytes)));
        PageChunks { stored: StoredChunks { chunks: self.chunks, next: 0 }, inflater }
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

#[derive(Debug)]
pub(super) struct PerFormat<T>([OnceLock<T>; 4]);

impl<T> PerFormat<T> {
    /// Gets or initializes the value for `format`. Concurrent calls block, so `init` runs only once.
    pub(super) fn get_or_init(&self, format: WireFormat, init: impl FnOnce() -> T) -> &T {
        self.0[slot_index(format)].get_or_init(init)
    }

    /// Clones the initialized values, falling back to those of `other`.
    pub(super) fn or(&self, other: &Self) -> Self
    where
        T: Clone,
    {
        let mut values = self.0.iter().zip(&other.0).map(|(own, other)| own.get().or(other.get()).cloned());
        Self(std::array::from_fn(|_| values.next().flatten().map_or_else(OnceLock::new, OnceLock::from)))
    }

    pub(super) fn get(&self, format: WireFormat) -> Option<&T> {
        self.0[slot_index(format)].get()
    }
}

impl<T> Default for PerFormat<T> {
    fn default() -> Self {
        Self([const { OnceLock::new() }; 4])
    }
}

fn slot_index(format: WireFormat) -> usize {
    match format {
        WireFormat::Json => 0,
        WireFormat::Xml => 1,
        WireFormat::CompactJson => 2,
        WireFormat::CompactXml => 3,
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
        match encoding {
            PageEncoding::Plain => self.plain(applications),
            PageEncoding::Deflated => {
                Page::from_deflated_fragments(self.format, &self.header(), applications, &self.trailer())
            }
            PageEncoding::Gzip => self.gzip(applications, &[]).0,
        }
    }

    fn plain<'a, F>(&self, applications: impl Iterator<Item = &'a F>) -> Page
    where
        F: FragmentSource + 'a,
    {
        let mut encoder = FragmentEncoder::default();
        let mut chunks = vec![Bytes::from(self.header())];
        for (position, application) in applications.enumerate() {
            chunks.push(encoder.plain(application, self.format, position == 0));
        }
        chunks.push(Bytes::from(self.trailer()));
        Page::new(self.format, PageEncoding::Plain, chunks)
    }

    /// Builds a single gzip member, reusing unchanged pieces of the previous page. The header and trailer use
    /// stored blocks, because they are only a few hundred bytes and change with every view.
    pub(super) fn gzip<'a, F>(
        &self,
        applications: impl Iterator<Item = &'a F>,
        previous: &[Piece],
    ) -> (Page, Vec<Piece>)
    where
        F: FragmentSource + 'a,
    {
        let mut encoder = FragmentEncoder::default();
        let header = self.header();
        let mut opening = gzip::MEMBER_HEADER.to_vec();
        gzip::store(&header, false, &mut opening);
        let mut pieces = PieceBuilder::reusing(previous);
        pieces.push(DeflatedChunk { bytes: Bytes::from(opening), checksum: Checksum::of(&header) });
        let deflated = applications.enumerate().map(|(position, application)| {
            let (bytes, checksum) = encoder.deflated(application, self.format, position == 0);
            DeflatedChunk { bytes, checksum }
        });
        pieces.push_all(deflated.collect());
        let trailer = self.trailer();
        let mut closing = Vec::new();
        gzip::store(&trailer, true, &mut closing);
        let end = Checksum::of(&trailer);
        let all = pieces.checksum().map_or(end, |before| before.combine(end));
        closing.extend_from_slice(&all.member_trailer());
        pieces.push(DeflatedChunk { bytes: Bytes::from(closing), checksum: end });
        let mut pieces = pieces.finish();
        let chunks = pieces.iter().map(|piece| piece.bytes().clone()).collect();
        // Reusing any other piece saves nothing, and would retain a large fragment after it has changed.
        pieces.retain(Piece::is_coalesced);
        (Page::new(self.format, PageEncoding::Gzip, chunks), pieces)
    }

    fn header(&self) -> Vec<u8> {
        applications_header(self.format, self.version, self.hash)
    }

    fn trailer(&self) -> Vec<u8> {
        applications_trailer(self.format, self.version, self.hash)
    }
}

fn stored_block(text: &[u8]) -> Bytes {
    let mut block = Vec::new();
    gzip::store(text, false, &mut block);
    block.into()
}

//! Assembles multi-application pages from a header, fragments and a trailer. In a plain page each application
//! is its own chunk. Compressed fragments are small, so they are coalesced into larger chunks.

use bytes::Bytes;

use super::fragment::{FragmentEncoder, FragmentSource};
use super::gzip::{self, Checksum};
use super::page::Page;
use super::pieces::{DeflatedChunk, Piece, PieceBuilder};
use crate::eureka::{WireFormat, applications_header, applications_trailer};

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
    pub(super) fn page<'a, F>(&self, applications: impl Iterator<Item = &'a F>, gzip: bool) -> Page
    where
        F: FragmentSource + 'a,
    {
        if gzip { self.gzip(applications, &[]).0 } else { self.plain(applications) }
    }

    pub(super) fn plain<'a, F>(&self, applications: impl Iterator<Item = &'a F>) -> Page
    where
        F: FragmentSource + 'a,
    {
        let mut encoder = FragmentEncoder::default();
        let mut chunks = vec![Bytes::from(self.header())];
        for (position, application) in applications.enumerate() {
            chunks.push(encoder.plain(application, self.format, position == 0));
        }
        chunks.push(Bytes::from(self.trailer()));
        Page::new(self.format, false, chunks)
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
        let pieces = pieces.finish();
        let chunks = pieces.iter().map(|piece| piece.bytes().clone()).collect();
        (Page::new(self.format, true, chunks), pieces)
    }

    fn header(&self) -> Vec<u8> {
        applications_header(self.format, self.version, self.hash)
    }

    fn trailer(&self) -> Vec<u8> {
        applications_trailer(self.format, self.version, self.hash)
    }
}

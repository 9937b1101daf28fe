//! Fragments: one application's part of an envelope, encoded on first read and then cached.
//!
//! A fragment is cached with its leading separator, which every position but the first needs. The first
//! position uses a slice that skips it. All views in which the application is unchanged share the fragment,
//! and envelopes that use it as a whole chunk share its bytes.

use bytes::Bytes;

use super::gzip::{self, Checksum, Deflater};
use super::per_format::PerFormat;
use crate::eureka::{WireFormat, applications_separator};

/// A group of one application's instances that is encoded as a single fragment.
pub(super) trait FragmentSource {
    fn fragments(&self) -> &FragmentCache;

    /// Appends the application as it appears in an envelope, without a separator.
    fn encode(&self, format: WireFormat, out: &mut Vec<u8>);
}

/// The cached encodings of a fragment. Compressing does not also cache the plain text, which is ten times
/// larger and rarely needed, since most clients accept gzip.
#[derive(Debug, Default)]
pub(super) struct FragmentCache {
    plain: PerFormat<Bytes>,
    deflated: PerFormat<DeflatedFragment>,
}

impl FragmentCache {
    pub(super) fn is_cached(&self, format: WireFormat, gzip: bool) -> bool {
        if gzip { self.deflated.get(format).is_some() } else { self.plain.get(format).is_some() }
    }
}

#[derive(Debug)]
struct DeflatedFragment {
    /// The separator, if any, as a stored block, followed by the deflated application.
    bytes: Bytes,
    without_separator: Checksum,
    with_separator: Checksum,
}

/// Encodes the fragments of one envelope, reusing its buffers between them.
#[derive(Default)]
pub(super) struct FragmentEncoder {
    text: Vec<u8>,
    compressed: Vec<u8>,
    deflater: Option<Deflater>,
}

impl FragmentEncoder {
    /// The uncompressed fragment, with a leading separator unless it is `first`.
    pub(super) fn plain(
        &mut self,
        application: &impl FragmentSource,
        format: WireFormat,
        first: bool,
    ) -> Bytes {
        let separator = applications_separator(format);
        let fragment = application.fragments().plain.get_or_init(format, || {
            self.text.clear();
            self.text.extend_from_slice(separator);
            application.encode(format, &mut self.text);
            Bytes::copy_from_slice(&self.text)
        });
        fragment.slice(if first { separator.len() } else { 0 }..)
    }

    /// Like [`Self::plain`], but deflated, with the checksum of the uncompressed text.
    pub(super) fn deflated(
        &mut self,
        application: &impl FragmentSource,
        format: WireFormat,
        first: bool,
    ) -> (Bytes, Checksum) {
        let fragments = application.fragments();
        let fragment = fragments.deflated.get_or_init(format, || self.deflate(application, format));
        if first {
            let separator_len = separator_block_len(applications_separator(format));
            (fragment.bytes.slice(separator_len..), fragment.without_separator)
        } else {
            (fragment.bytes.clone(), fragment.with_separator)
        }
    }

    fn deflate(&mut self, application: &impl FragmentSource, format: WireFormat) -> DeflatedFragment {
        let separator = applications_separator(format);
        self.compressed.clear();
        if !separator.is_empty() {
            gzip::store(separator, false, &mut self.compressed);
        }
        self.text.clear();
        let text = match application.fragments().plain.get(format) {
            Some(plain) => &plain[separator.len()..],
            None => {
                application.encode(format, &mut self.text);
                &self.text
            }
        };
        self.deflater.get_or_insert_with(Deflater::new).deflate(text, &mut self.compressed);
        let without_separator = Checksum::of(text);
        DeflatedFragment {
            bytes: Bytes::copy_from_slice(&self.compressed),
            without_separator,
            with_separator: Checksum::of(separator).combine(without_separator),
        }
    }
}

fn separator_block_len(separator: &[u8]) -> usize {
    if separator.is_empty() { 0 } else { gzip::STORED_OVERHEAD_BYTES + separator.len() }
}

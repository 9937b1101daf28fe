//! Fragments: the cached encodings of a run of instances, from which every page is assembled.
//!
//! To add a response that lists instances, add a [`FragmentKind`] and pass each partition to a [`FragmentList`].

use bytes::Bytes;

use super::gzip::{self, Checksum, DeflatingSink};
use super::page::PageEncoding;
use super::pieces::DeflatedChunk;
use super::variants::VariantCache;
use crate::eureka::{
    ApplicationLayout, PartPosition, TextSink, WireFormat, application_part, applications_separator,
};
use crate::registry::{AppName, Registration};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FragmentKind {
    Application(ApplicationLayout),
    PrometheusTargets,
}

impl FragmentKind {
    /// An application within a page of applications.
    pub(super) fn listed(format: WireFormat) -> Self {
        Self::Application(ApplicationLayout::Listed(format))
    }

    pub(super) fn format(self) -> WireFormat {
        match self {
            Self::Application(layout) => layout.format(),
            Self::PrometheusTargets => WireFormat::Json,
        }
    }

    /// Applications and instances have the same separator, so a fragment need not know which of them precedes it.
    fn separator(self) -> &'static [u8] {
        applications_separator(self.format())
    }
}

/// Some or all instances of one application.
pub(super) trait FragmentSource {
    fn add_fragments(&self, layout: ApplicationLayout, list: &mut FragmentList);
}

/// The cached encodings of a fragment. Compressing does not also cache the plain text, which is ten times
/// larger and rarely needed, since most clients accept gzip.
///
/// A fragment is cached with its leading separator, which every position but the first needs. The first
/// position uses a slice that skips it. All views in which the instances are unchanged share the fragment,
/// and pages that use it as a whole chunk share its bytes.
#[derive(Debug, Clone, Default)]
pub(super) struct FragmentCache {
    plain: VariantCache<FragmentKind, Bytes>,
    deflated: VariantCache<FragmentKind, DeflatedFragment>,
}

impl FragmentCache {
    pub(super) fn is_cached(&self, kind: FragmentKind, encoding: PageEncoding) -> bool {
        match encoding {
            PageEncoding::Plain => self.plain.get(kind).is_some(),
            PageEncoding::Deflated | PageEncoding::Gzip => self.deflated.get(kind).is_some(),
        }
    }
}

#[derive(Debug, Clone)]
struct DeflatedFragment {
    /// The separator, if any, as a stored block, followed by the deflated instances.
    bytes: Bytes,
    without_separator: Checksum,
    with_separator: Checksum,
}

/// The fragments of one page, in order.
pub(super) enum Fragments {
    Plain(Vec<Bytes>),
    Deflated(Vec<DeflatedChunk>),
}

/// Collects the fragments of one page. It encodes those that are not cached, and reuses its buffers between them.
pub(super) struct FragmentList {
    kind: FragmentKind,
    fragments: Fragments,
    text: Vec<u8>,
    sink: DeflatingSink,
}

impl FragmentList {
    pub(super) fn new(kind: FragmentKind, encoding: PageEncoding) -> Self {
        let fragments = match encoding {
            PageEncoding::Plain => Fragments::Plain(Vec::new()),
            PageEncoding::Deflated | PageEncoding::Gzip => Fragments::Deflated(Vec::new()),
        };
        Self { kind, fragments, text: Vec::new(), sink: DeflatingSink::default() }
    }

    /// Adds the cached fragment, or else the text that `encode` writes, which must not start with a separator.
    pub(super) fn push(&mut self, cache: &FragmentCache, encode: impl FnOnce(&mut dyn TextSink)) {
        let separator = self.kind.separator();
        match &mut self.fragments {
            Fragments::Plain(chunks) => {
                let fragment = cache.plain.get_or_init(self.kind, || {
                    self.text.clear();
                    self.text.extend_from_slice(separator);
                    encode(&mut self.text);
                    Bytes::copy_from_slice(&self.text)
                });
                chunks.push(fragment.slice(if chunks.is_empty() { separator.len() } else { 0 }..));
            }
            Fragments::Deflated(chunks) => {
                let fragment = cache.deflated.get_or_init(self.kind, || {
                    DeflatedFragment::new(separator, &mut self.sink, |out| match cache.plain.get(self.kind) {
                        Some(plain) => out.buffer().extend_from_slice(&plain[separator.len()..]),
                        None => encode(out),
                    })
                });
                chunks.push(if chunks.is_empty() {
                    fragment.first(separator)
                } else {
                    fragment.subsequent()
                });
            }
        }
    }

    /// Adds a whole application that no other page shares.
    pub(super) fn push_uncached<'r>(
        &mut self,
        layout: ApplicationLayout,
        app: &AppName,
        instances: impl Iterator<Item = &'r Registration>,
    ) {
        self.push(&FragmentCache::default(), |out| {
            application_part(layout, app, PartPosition::WHOLE, instances, out);
        });
    }

    pub(super) fn finish(self) -> Fragments {
        self.fragments
    }
}

impl DeflatedFragment {
    fn new(separator: &[u8], sink: &mut DeflatingSink, encode: impl FnOnce(&mut dyn TextSink)) -> Self {
        if !separator.is_empty() {
            sink.store_prefix(separator);
        }
        encode(sink);
        let (bytes, without_separator) = sink.finish();
        Self { bytes, without_separator, with_separator: Checksum::of(separator).combine(without_separator) }
    }

    fn first(&self, separator: &[u8]) -> DeflatedChunk {
        let block_len = if separator.is_empty() { 0 } else { gzip::STORED_OVERHEAD_BYTES + separator.len() };
        DeflatedChunk { bytes: self.bytes.slice(block_len..), checksum: self.without_separator }
    }

    fn subsequent(&self) -> DeflatedChunk {
        DeflatedChunk { bytes: self.bytes.clone(), checksum: self.with_separator }
    }
}

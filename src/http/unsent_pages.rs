//! Bounds the memory that slow clients retain.
//!
//! A response keeps its page alive after the registry has changed, so clients that start at different times each retain
//! a version. Versions share their unchanged chunks, and each chunk counts once.

use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use foldhash::HashMap;
use rs_registry_core::view::Page;
use rs_registry_support::runtime::lock;

/// A response that retains no more than this is always sent. Socket buffers usually take all of it.
const MAX_UNCOUNTED_BYTES: usize = 256 << 10;
/// Smaller chunks are not worth a lookup.
const MIN_COUNTED_CHUNK_BYTES: usize = 4 << 10;

#[derive(Debug)]
pub(crate) struct UnsentPages {
    max_bytes: usize,
    retained: Mutex<RetainedChunks>,
}

#[derive(Debug, Default)]
struct RetainedChunks {
    by_address: HashMap<usize, RetainedChunk>,
    bytes: usize,
}

#[derive(Debug)]
struct RetainedChunk {
    bytes: usize,
    responses: usize,
}

/// Counts a page until it is dropped. It holds the page, so that no address is reused meanwhile.
#[derive(Debug)]
pub(crate) struct PagePermit {
    pages: Arc<UnsentPages>,
    page: Page,
}

/// Other responses retain too much memory.
#[derive(Debug)]
pub(crate) struct TooManyUnsentPages;

impl UnsentPages {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self { max_bytes, retained: Mutex::default() }
    }

    /// A small page needs no permit. One page of any size is admitted while no other is being sent.
    pub(crate) fn admit(self: &Arc<Self>, page: &Page) -> Result<Option<PagePermit>, TooManyUnsentPages> {
        if page.len() <= MAX_UNCOUNTED_BYTES {
            return Ok(None);
        }
        let mut retained = lock(&self.retained);
        let new_chunks =
            counted_chunks(page).filter(|chunk| !retained.by_address.contains_key(&address(chunk)));
        let new_bytes: usize = new_chunks.map(Bytes::len).sum();
        let fits = retained.bytes == 0 || retained.bytes + new_bytes <= self.max_bytes;
        if !fits && new_bytes > MAX_UNCOUNTED_BYTES {
            return Err(TooManyUnsentPages);
        }
        counted_chunks(page).for_each(|chunk| retained.add(chunk));
        Ok(Some(PagePermit { pages: self.clone(), page: page.clone() }))
    }
}

impl RetainedChunks {
    fn add(&mut self, chunk: &Bytes) {
        match self.by_address.entry(address(chunk)) {
            Entry::Occupied(known) => known.into_mut().responses += 1,
            Entry::Vacant(slot) => {
                slot.insert(RetainedChunk { bytes: chunk.len(), responses: 1 });
                self.bytes += chunk.len();
            }
        }
    }

    fn remove(&mut self, chunk: &Bytes) {
        let Entry::Occupied(mut known) = self.by_address.entry(address(chunk)) else { return };
        known.get_mut().responses -= 1;
        if known.get().responses == 0 {
            self.bytes -= known.remove().bytes;
        }
    }
}

impl Drop for PagePermit {
    fn drop(&mut self) {
        let mut retained = lock(&self.pages.retained);
        counted_chunks(&self.page).for_each(|chunk| retained.remove(chunk));
    }
}

fn counted_chunks(page: &Page) -> impl Iterator<Item = &Bytes> {
    page.chunks().iter().filter(|chunk| chunk.len() >= MIN_COUNTED_CHUNK_BYTES)
}

/// The end identifies a chunk, because the first one of a page omits its leading separator.
fn address(chunk: &Bytes) -> usize {
    chunk.as_ptr_range().end.addr()
}

#[cfg(test)]
mod tests {
    use rs_registry_core::eureka::WireFormat;
    use rs_registry_core::registry::{Instance, Metadata, Origin, Registry};
    use rs_registry_core::view::{FetchKind, View};
    use rs_registry_testkit::arbitrary::{key_of, noise, plain_instance};

    use super::*;

    /// Replaces the application's only instance, and returns the new full page.
    fn change(registry: &mut Registry, view: &mut View, app: &str, metadata_bytes: usize) -> Page {
        let key = key_of(app, "1");
        let metadata = Metadata::from_pairs([("key", noise(view.index(), metadata_bytes))]);
        let instance = Instance { metadata, ..plain_instance(&key) };
        let mut changes = Vec::new();
        registry.register(key, instance.into(), None, Origin::Client, &mut changes);
        *view = view.update(&changes, view.index() + 1);
        view.bulk(FetchKind::Full, WireFormat::Json, true)
    }

    #[test]
    fn only_unshared_chunks_count_and_only_until_their_last_response_ends() {
        let pages = Arc::new(UnsentPages::new(100_000));
        let mut registry = Registry::default();
        let mut view = View::default();
        let first = change(&mut registry, &mut view, "LARGE", 500_000);
        let alone = pages.admit(&first).unwrap();
        let sharing = pages.admit(&change(&mut registry, &mut view, "A", 10_000)).unwrap();

        let changed = change(&mut registry, &mut view, "LARGE", 500_000);
        pages.admit(&changed).unwrap_err();
        drop(alone);
        pages.admit(&changed).unwrap_err();
        drop(sharing);
        pages.admit(&changed).unwrap();
        assert!(lock(&pages.retained).by_address.is_empty());
    }
}

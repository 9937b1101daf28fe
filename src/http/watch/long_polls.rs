//! State shared by long polls: the concurrency limit, and the delta encodings that they are waiting for.

use std::sync::Mutex;

use rs_registry_core::eureka::WireFormat;
use rs_registry_support::runtime::lock;
use tokio::sync::Semaphore;

/// Limits concurrent long polls and lets them share one encoding of the delta.
pub struct LongPolls {
    pub permits: Semaphore,
    /// The encodings that waiting requests need.
    awaited: Mutex<Vec<DeltaEncoding>>,
}

/// The wire format and compression of a delta response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeltaEncoding {
    pub format: WireFormat,
    pub gzip: bool,
}

impl LongPolls {
    pub fn new(limit: usize) -> Self {
        Self { permits: Semaphore::new(limit), awaited: Mutex::default() }
    }

    /// Requests that the delta be pre-encoded this way before long polls are woken.
    pub fn prepare(&self, encoding: DeltaEncoding) {
        let mut awaited = lock(&self.awaited);
        if !awaited.contains(&encoding) {
            awaited.push(encoding);
        }
    }

    /// Returns and clears the encodings requested since the last call.
    pub fn take_awaited(&self) -> Vec<DeltaEncoding> {
        std::mem::take(&mut *lock(&self.awaited))
    }
}

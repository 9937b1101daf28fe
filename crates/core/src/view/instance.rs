//! One instance, with its renewal time, which changes while the rest stays.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use super::endpoint::Callable;
use super::page::Page;
use super::per_format::PerFormat;
use crate::eureka::{WireFormat, instance_document};
use crate::registry::{AppName, Cause, InstanceId, Lease, Registration};

/// An instance as readers see it. Shared by all views since its last visible change, and so is its
/// renewal time: a renewal is one store, seen at once through each of them.
#[derive(Debug)]
pub struct InstanceView {
    registration: Arc<Registration>,
    /// Guards no other data, so that relaxed ordering is enough.
    renewed_ms: AtomicI64,
    renew_seq: AtomicU64,
    /// Drains end without a visible change too.
    is_drained: AtomicBool,
    /// Boxed, because few instances are read by themselves.
    documents: OnceLock<Box<PerFormat<RenewedText>>>,
    /// Decoded when somebody first asks for it in DNS; `None` inside if the instance gets no calls.
    callable: OnceLock<Option<Box<Callable>>>,
}

impl InstanceView {
    pub(super) fn new(registration: Arc<Registration>) -> Self {
        let renewed_ms = AtomicI64::new(registration.lease.renewed_ms);
        let renew_seq = AtomicU64::new(registration.lease.renew_seq);
        let is_drained = AtomicBool::new(registration.drained);
        Self {
            registration,
            renewed_ms,
            renew_seq,
            is_drained,
            documents: OnceLock::new(),
            callable: OnceLock::new(),
        }
    }

    /// The registration at its last visible change. Its renewal time may be outdated, and whether it was drained: see
    /// [`Self::renewed_ms`] and [`Self::is_drained`].
    pub fn registration(&self) -> &Registration {
        &self.registration
    }

    /// The time of the last renewal, epoch milliseconds of the log's clock.
    pub fn renewed_ms(&self) -> i64 {
        self.renewed_ms.load(Ordering::Relaxed)
    }

    /// The sequence of the last renewal. Use this to detect renewals: several can share a timestamp.
    pub fn renew_seq(&self) -> u64 {
        self.renew_seq.load(Ordering::Relaxed)
    }

    /// The instance as DNS has it, if it gets calls. It is registered under this name and id.
    pub(super) fn callable(&self, app: &AppName, id: &InstanceId) -> Option<&Callable> {
        self.callable.get_or_init(|| Callable::of(app, id, &self.registration).map(Box::new)).as_deref()
    }

    /// Whether its override is that of a drain which is over, so that the next registration ends it.
    pub fn is_drained(&self) -> bool {
        self.is_drained.load(Ordering::Relaxed)
    }

    /// Applies a change that readers of documents do not see.
    pub(super) fn renew(&self, lease: &Lease, cause: Cause) {
        self.renewed_ms.store(lease.renewed_ms, Ordering::Relaxed);
        self.renew_seq.store(lease.renew_seq, Ordering::Relaxed);
        match cause {
            Cause::DrainFinished => self.is_drained.store(true, Ordering::Relaxed),
            // Somebody set the same status again, and means it to stay.
            Cause::StatusSet(_) => self.is_drained.store(false, Ordering::Relaxed),
            _ => {}
        }
    }

    /// The registration with its present renewal time.
    pub(super) fn current(&self) -> Registration {
        renewed_at(&self.registration, self.renewed_ms())
    }

    /// The instance's own document, with its present renewal time.
    pub(super) fn page(&self, format: WireFormat) -> Page {
        let text = self.documents.get_or_init(Box::default).get_or_make(format, || {
            RenewedText::of(|renewed_ms| {
                instance_document(format, &renewed_at(&self.registration, renewed_ms))
            })
        });
        Page::whole(format, text.at(self.renewed_ms()))
    }
}

fn renewed_at(registration: &Registration, renewed_ms: i64) -> Registration {
    let mut renewed = registration.clone();
    renewed.lease.renewed_ms = renewed_ms;
    renewed
}

/// An encoded document without the renewal time, and the places where that belongs.
#[derive(Debug)]
struct RenewedText {
    text: Box<[u8]>,
    /// Offsets in `text`, ascending. Empty for a format that does not show the renewal time.
    holes: Box<[usize]>,
}

impl RenewedText {
    /// Encodes twice, with times that have the same length and differ in every digit. The time is where the two texts
    /// differ, so that no text of a client can be mistaken for it.
    fn of(encode: impl Fn(i64) -> Vec<u8>) -> Self {
        let ones = encode(1_111_111_111_111);
        let twos = encode(2_222_222_222_222);
        let mut text = Vec::with_capacity(ones.len());
        let mut holes = Vec::new();
        for (one, two) in ones.iter().zip(&twos) {
            if one == two {
                text.push(*one);
            } else if holes.last() != Some(&text.len()) {
                holes.push(text.len());
            }
        }
        Self { text: text.into(), holes: holes.into() }
    }

    fn at(&self, renewed_ms: i64) -> Vec<u8> {
        let digits = renewed_ms.to_string();
        let mut filled = Vec::with_capacity(self.text.len() + self.holes.len() * digits.len());
        let mut written = 0;
        for hole in &self.holes {
            filled.extend_from_slice(&self.text[written..*hole]);
            filled.extend_from_slice(digits.as_bytes());
            written = *hole;
        }
        filled.extend_from_slice(&self.text[written..]);
        filled
    }
}

//! The view of one instance: an immutable registration plus an atomically updated renewal time.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use foldhash::HashMap;

use super::members::RoutableInstance;
use super::page::{Page, PageEncoding};
use super::variants::PerFormat;
use crate::eureka::{WireFormat, instance_document};
use crate::lock;
use crate::registry::{AppName, Change, ChangeCause, InstanceId, InstanceKey, Lease, Registration};

/// An instance as readers see it. All views since its last visible change share it, so a renewal is an atomic
/// store that is immediately visible in each of them.
#[derive(Debug)]
pub struct InstanceView {
    registration: Arc<Registration>,
    /// Does not synchronize other data, so relaxed ordering is sufficient.
    renewed_ms: AtomicI64,
    renew_seq: AtomicU64,
    heartbeat_ms: AtomicI64,
    has_heartbeat: AtomicBool,
    has_renewed: AtomicBool,
    /// See [`Lease::is_restart_loop`]. Only the first of those registrations counts as a heartbeat here.
    is_restart_loop: AtomicBool,
    is_overdue: AtomicBool,
    has_timed_out: AtomicBool,
    is_direct: AtomicBool,
    /// Updated in place, because finishing a drain is not a visible change and creates no new view.
    is_drained: AtomicBool,
    documents: PerFormat<DocumentTemplate>,
    /// Decoded lazily on the first DNS query. The inner value is `None` if the instance is not routable.
    routable: OnceLock<Option<Box<RoutableInstance>>>,
}

impl InstanceView {
    pub(super) fn new(registration: Arc<Registration>) -> Self {
        let renewed_ms = AtomicI64::new(registration.lease.renewed_ms);
        let renew_seq = AtomicU64::new(registration.lease.renew_seq);
        let is_drained = AtomicBool::new(registration.drained);
        let lease = registration.lease;
        Self {
            heartbeat_ms: lease.heartbeat_ms().into(),
            has_heartbeat: lease.heartbeat.is_some().into(),
            has_renewed: lease.has_renewed().into(),
            is_restart_loop: lease.is_restart_loop().into(),
            is_overdue: lease.is_overdue().into(),
            has_timed_out: lease.has_timed_out().into(),
            is_direct: lease.is_direct.into(),
            registration,
            renewed_ms,
            renew_seq,
            is_drained,
            documents: PerFormat::default(),
            routable: OnceLock::new(),
        }
    }

    /// The registration as of the last visible change. Its renewal, heartbeat and drain flag may be stale; use
    /// the methods of this type instead.
    pub fn registration(&self) -> &Registration {
        &self.registration
    }

    /// Log time of the last renewal, in epoch milliseconds.
    pub fn renewed_ms(&self) -> i64 {
        self.renewed_ms.load(Ordering::Relaxed)
    }

    /// See [`Lease::heartbeat_ms`].
    pub fn heartbeat_ms(&self) -> i64 {
        if self.is_restart_loop() {
            self.registration.lease.service_up_ms
        } else {
            self.heartbeat_ms.load(Ordering::Relaxed)
        }
    }

    /// The time in [`Lease::heartbeat`], to which an overdue mark must refer.
    pub fn recorded_heartbeat_ms(&self) -> Option<i64> {
        self.has_heartbeat.load(Ordering::Relaxed).then(|| self.heartbeat_ms.load(Ordering::Relaxed))
    }

    fn is_restart_loop(&self) -> bool {
        self.is_restart_loop.load(Ordering::Relaxed)
    }

    /// See [`Lease::has_renewed`].
    pub fn has_renewed(&self) -> bool {
        self.has_renewed.load(Ordering::Relaxed) && !self.is_restart_loop()
    }

    /// `None` for a lease from an older format, which has no such mark, and in a restart loop, which clears it.
    pub fn is_overdue(&self) -> Option<bool> {
        let has_mark = self.has_heartbeat.load(Ordering::Relaxed) && !self.is_restart_loop();
        has_mark.then(|| self.is_overdue.load(Ordering::Relaxed))
    }

    /// See [`Lease::has_timed_out`].
    pub fn has_timed_out(&self) -> bool {
        self.has_timed_out.load(Ordering::Relaxed)
    }

    /// See [`Lease::is_direct`].
    pub fn is_direct(&self) -> bool {
        self.is_direct.load(Ordering::Relaxed)
    }

    /// The sequence of the last renewal. Use this to detect renewals: several can share a timestamp.
    pub fn renew_seq(&self) -> u64 {
        self.renew_seq.load(Ordering::Relaxed)
    }

    /// The routing data, if the instance is routable. `app` and `id` must be this instance's own key.
    pub(super) fn routable(&self, app: &AppName, id: &InstanceId) -> Option<&RoutableInstance> {
        self.routable
            .get_or_init(|| RoutableInstance::new(app, id, &self.registration).map(Box::new))
            .as_deref()
    }

    /// Whether the override belongs to a finished drain, in which case the next registration clears it.
    pub fn is_drained(&self) -> bool {
        self.is_drained.load(Ordering::Relaxed)
    }

    /// Applies a change that does not require a new view.
    pub(super) fn renew(&self, lease: &Lease, cause: ChangeCause) {
        self.renewed_ms.store(lease.renewed_ms, Ordering::Relaxed);
        self.renew_seq.store(lease.renew_seq, Ordering::Relaxed);
        self.heartbeat_ms.store(lease.heartbeat_ms(), Ordering::Relaxed);
        self.has_heartbeat.store(lease.heartbeat.is_some(), Ordering::Relaxed);
        self.has_renewed.store(lease.has_renewed(), Ordering::Relaxed);
        self.is_restart_loop.store(lease.is_restart_loop(), Ordering::Relaxed);
        self.is_overdue.store(lease.is_overdue(), Ordering::Relaxed);
        self.has_timed_out.store(lease.has_timed_out(), Ordering::Relaxed);
        self.is_direct.store(lease.is_direct, Ordering::Relaxed);
        match cause {
            ChangeCause::DrainFinished => self.is_drained.store(true, Ordering::Relaxed),
            // The status was set again explicitly, so it must outlive the drain.
            ChangeCause::StatusSet(_) => self.is_drained.store(false, Ordering::Relaxed),
            _ => {}
        }
    }

    /// The registration with its current renewal time.
    pub(super) fn current(&self) -> Registration {
        renewed_at(&self.registration, self.renewed_ms())
    }

    /// The single-instance response, with the current renewal time.
    pub(super) fn page(&self, format: WireFormat, encoding: PageEncoding) -> Page {
        if encoding != PageEncoding::Plain {
            // One instance is encoded as quickly as it would be decompressed.
            return Page::from_body(format, instance_document(format, &self.current()));
        }
        let text = self.documents.get_or_init(format, || {
            DocumentTemplate::new(|renewed_ms| {
                instance_document(format, &renewed_at(&self.registration, renewed_ms))
            })
        });
        Page::from_body(format, text.render(self.renewed_ms()))
    }
}

fn renewed_at(registration: &Registration, renewed_ms: i64) -> Registration {
    let mut renewed = registration.clone();
    renewed.lease.renewed_ms = renewed_ms;
    renewed
}

/// An encoded document with the renewal time cut out, so that it can be filled in per request.
#[derive(Debug)]
struct DocumentTemplate {
    text: Box<[u8]>,
    /// Ascending insertion offsets in `text`. Empty if the format omits the renewal time.
    holes: Box<[usize]>,
}

impl DocumentTemplate {
    /// Encodes twice, with equal-length timestamps that differ in every digit, and diffs the results. Unlike
    /// a marker search, this cannot be fooled by client-supplied text.
    fn new(encode: impl Fn(i64) -> Vec<u8>) -> Self {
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

    fn render(&self, renewed_ms: i64) -> Vec<u8> {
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

/// A hash index of the newest view's instances for applying renewals, shared by all views derived from one
/// another. A lookup in the ordered maps costs over twice as much.
#[derive(Debug, Clone, Default)]
pub(super) struct RenewalIndex(Arc<Mutex<InstancesByKey>>);

/// Only used for lookups, so its order does not matter.
type InstancesByKey = HashMap<InstanceKey, Arc<InstanceView>>;

impl RenewalIndex {
    /// Preallocates, because growing incrementally would double the cost of a bulk load.
    pub(crate) fn with_capacity(instances: usize) -> Self {
        let mut map = InstancesByKey::default();
        map.reserve(instances);
        Self(Arc::new(Mutex::new(map)))
    }

    pub(crate) fn put(&self, key: InstanceKey, instance: Arc<InstanceView>) {
        self.instances().insert(key, instance);
    }

    pub(crate) fn remove(&self, key: &InstanceKey) {
        self.instances().remove(key);
    }

    /// Applies the renewals in `changes`, ignoring unknown instances.
    pub(crate) fn apply_renewals<'c>(&self, changes: impl IntoIterator<Item = &'c Change>) {
        let instances = self.instances();
        for change in changes {
            if let Change::Renewed { key, lease, cause } = change
                && let Some(instance) = instances.get(key)
            {
                instance.renew(lease, *cause);
            }
        }
    }

    fn instances(&self) -> MutexGuard<'_, InstancesByKey> {
        lock(&self.0)
    }
}

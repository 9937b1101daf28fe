//! The per-name state of a subscription.

use super::catalog::{Resource, Source};
use super::resource_type::ResourceType;

/// Limits on the number and length of names in a subscription.
pub const MOST_NAMES: usize = 100_000;
const MAX_NAME_BYTES: usize = 1024;

#[derive(Debug)]
pub struct Name {
    pub name: Box<str>,
    /// Whether the client requested this name explicitly, as opposed to through a wildcard.
    pub is_given: bool,
    pub sent: Sent,
    /// Nonce of the last response that included it.
    pub nonce: u64,
    /// The client rejected that response. The resource is now sent alone, so that a NACK affects no others.
    pub is_refused: bool,
    /// The client has received instances under this name, on this stream or a previous one.
    pub had_instances: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sent {
    Nothing,
    /// The client was notified that the resource does not exist.
    Absence,
    Version(u64),
}

/// A client requested too many names, or a name that is too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("resource name limit exceeded: at most {MOST_NAMES} names of up to {MAX_NAME_BYTES} bytes each")]
pub struct TooManyNames;

pub fn check<'n>(mut names: impl ExactSizeIterator<Item = &'n String>) -> Result<(), TooManyNames> {
    let is_fine = names.len() <= MOST_NAMES && names.all(|name| name.len() <= MAX_NAME_BYTES);
    if is_fine { Ok(()) } else { Err(TooManyNames) }
}

impl Name {
    pub fn new(name: &str, is_given: bool) -> Self {
        let (sent, nonce) = (Sent::Nothing, 0);
        Self { name: name.into(), is_given, sent, nonce, is_refused: false, had_instances: false }
    }

    pub fn resource(&self, source: &Source<'_>, resource_type: &ResourceType) -> Option<Resource> {
        source.resource(resource_type, &self.name, self.had_instances)
    }
}

impl Sent {
    pub fn of(resource: Option<&Resource>) -> Self {
        resource.map_or(Self::Absence, |resource| Self::Version(resource.version))
    }
}

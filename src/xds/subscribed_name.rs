//! The per-name state of a subscription.

use super::catalog::{EncodedResource, ResourceSource};
use super::resource_type::ResourceType;

/// Limits on the number and length of names in a subscription.
pub(crate) const MAX_NAMES: usize = 100_000;
const MAX_NAME_BYTES: usize = 1024;

#[derive(Debug)]
pub(crate) struct SubscribedName {
    pub name: Box<str>,
    /// Whether the client requested this name explicitly, as opposed to through a wildcard.
    pub is_explicit: bool,
    pub sent: SentState,
    /// Nonce of the last response that included it.
    pub nonce: u64,
    /// The client rejected that response. The resource is now sent alone, so that a NACK affects no others.
    pub is_rejected: bool,
    /// The client has received instances under this name, on this stream or a previous one.
    pub had_instances: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SentState {
    Unsent,
    /// The client was notified that the resource does not exist.
    Absent,
    Version(u64),
}

/// A client requested too many names, or a name that is too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("resource name limit exceeded: at most {MAX_NAMES} names of up to {MAX_NAME_BYTES} bytes each")]
pub struct TooManyNames;

pub(crate) fn check_name_limits<'n>(
    mut names: impl ExactSizeIterator<Item = &'n String>,
) -> Result<(), TooManyNames> {
    let is_within_limits = names.len() <= MAX_NAMES && names.all(|name| name.len() <= MAX_NAME_BYTES);
    if is_within_limits { Ok(()) } else { Err(TooManyNames) }
}

impl SubscribedName {
    pub(crate) fn new(name: &str, is_explicit: bool) -> Self {
        let (sent, nonce) = (SentState::Unsent, 0);
        Self { name: name.into(), is_explicit, sent, nonce, is_rejected: false, had_instances: false }
    }

    pub(crate) fn resource(
        &self,
        source: &ResourceSource<'_>,
        resource_type: &ResourceType,
    ) -> Option<EncodedResource> {
        source.resource(resource_type, &self.name, self.had_instances)
    }
}

impl SentState {
    pub(crate) fn of(resource: Option<&EncodedResource>) -> Self {
        resource.map_or(Self::Absent, |resource| Self::Version(resource.version))
    }
}

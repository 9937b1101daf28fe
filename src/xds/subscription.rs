//! A stream's subscription to one resource type: what the client requested and what it has been sent.
//!
//! At most one response per type is unacknowledged at a time. The next response reflects the latest state, so
//! a slow client skips intermediate versions and costs no more than a fast one.

use std::collections::BTreeSet;

use rs_registry_core::registry::AppName;

use super::catalog::{Resource, Source};
use super::message::RpcStatus;
use super::name;
use super::resource_type::ResourceType;
use super::wanted_name::{MOST_NAMES, Name, Sent, TooManyNames, check};

/// Larger responses are split. gRPC clients accept up to 4 MiB.
const MOST_BYTES: usize = 1024 * 1024;
#[derive(Debug)]
pub struct Subscription {
    resource_type: ResourceType,
    /// Whether the client subscribes to every application, in addition to its explicit names.
    wants_all: bool,
    /// Sorted by name.
    names: Vec<Name>,
    /// Whether the client has ever requested an explicit name.
    had_names: bool,
    /// A response is required even if nothing has changed.
    is_due: bool,
    /// Some updates did not fit in the last response.
    has_more: bool,
    /// The nonce of the last response, and whether the client has ACKed or NACKed it.
    nonce: u64,
    is_answered: bool,
    /// Whether the last response had more than one resource, counting names that were later unsubscribed.
    had_several: bool,
    /// Log index of the view against which all names were last compared.
    compared_at: u64,
    /// At that comparison, every name referred to an application or its gRPC port. Such a name is affected
    /// only by changes to that application.
    are_listed: bool,
    /// Log index up to which the client has every resource that it does not reject. `None` initially.
    delivered: Option<u64>,
    /// The acknowledged index when the client began rejecting resources. `None` if it rejects none.
    refused_at: Option<u64>,
}

/// One resource in a response.
#[derive(Debug)]
pub struct Found {
    pub name: Box<str>,
    /// `None` if the resource does not exist.
    pub resource: Option<Resource>,
    /// Whether it differs from the version last sent to the client.
    pub is_new: bool,
}

/// The client's rejection of a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    pub resource_type: ResourceType,
    pub reason: String,
}

/// Which resources a response carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// Every subscribed resource. The client deletes those that are missing.
    Whole,
    /// Only the resources that changed.
    Changes,
}

impl Subscription {
    pub fn new(resource_type: ResourceType) -> Self {
        Self {
            resource_type,
            wants_all: false,
            names: Vec::new(),
            had_names: false,
            is_due: true,
            has_more: false,
            nonce: 0,
            is_answered: true,
            had_several: false,
            compared_at: 0,
            are_listed: false,
            delivered: None,
            refused_at: None,
        }
    }

    pub fn resource_type(&self) -> &ResourceType {
        &self.resource_type
    }

    /// Until the client has requested an explicit name, an empty name list is a wildcard subscription.
    pub fn had_names(&self) -> bool {
        self.had_names
    }

    pub fn wants_all(&self) -> bool {
        self.wants_all
    }

    /// Returns the names that the client requested explicitly.
    pub fn given_names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().filter(|name| name.is_given).map(|name| &*name.name)
    }

    pub fn name_count(&self) -> usize {
        self.names.len()
    }

    /// Memory used by client-supplied names. Names added by a wildcard come from the registry and do not
    /// count.
    pub fn bytes(&self) -> usize {
        let is_foreign = |name: &&Name| name.is_given || (name.nonce == 0 && name.sent != Sent::Nothing);
        let names = self.names.iter().filter(is_foreign);
        names.map(|name| size_of::<Name>() + name.name.len()).sum()
    }

    /// Returns the log index up to which the client has acknowledged every resource that it does not reject,
    /// or `None` before the first ACK.
    pub fn delivered(&self) -> Option<u64> {
        self.delivered
    }

    /// Returns the last accepted log index and the names of the resources that the client rejects, if any.
    pub fn refused(&self) -> Option<(u64, BTreeSet<&str>)> {
        let refused_at = self.refused_at?;
        let refused = self.names.iter().filter(|name| name.is_refused);
        let names: BTreeSet<&str> = refused.map(|name| &*name.name).collect();
        (!names.is_empty()).then_some((refused_at, names))
    }

    pub fn is_latest(&self, nonce: &str) -> bool {
        nonce.parse() == Ok(self.nonce)
    }

    /// Handles the ACK or NACK of the last response. Duplicates are ignored.
    pub fn answered(&mut self, detail: Option<RpcStatus>) -> Option<Refusal> {
        if std::mem::replace(&mut self.is_answered, true) {
            return None;
        }
        let is_refused = detail.is_some();
        if is_refused {
            self.refused_at.get_or_insert(self.delivered.unwrap_or_default());
        }
        for name in self.names.iter_mut().filter(|name| name.nonce == self.nonce) {
            name.is_refused = is_refused;
            if is_refused && self.had_several && self.resource_type == ResourceType::Endpoints {
                // One bad resource may have caused the NACK, so resend each one separately.
                name.sent = Sent::Nothing;
                self.has_more = true;
            }
        }
        if !is_refused {
            self.refused_at = self.refused_at.filter(|_| self.names.iter().any(|name| name.is_refused));
            if !self.has_more {
                // The current view may already be newer than the one acknowledged.
                self.delivered = Some(self.compared_at);
            }
        }
        Some(Refusal { resource_type: self.resource_type.clone(), reason: detail?.message })
    }

    /// Replaces the set of subscribed names.
    pub fn replace(&mut self, names: Vec<String>, wants_all: bool) -> Result<(), TooManyNames> {
        self.is_due |= wants_all && !self.wants_all;
        self.wants_all = wants_all;
        let mut wanted = names;
        wanted.sort_unstable();
        wanted.dedup();
        self.names.retain_mut(|name| {
            name.is_given = wanted.binary_search_by(|wanted| (**wanted).cmp(&*name.name)).is_ok();
            name.is_given || wants_all
        });
        if wanted.is_empty() && !wants_all {
            // Nothing is subscribed, and the client may never acknowledge a response that is in flight.
            (self.is_answered, self.is_due, self.has_more, self.refused_at) = (true, false, false, None);
        }
        self.add(wanted)
    }

    /// Subscribes to `names`. Existing entries keep their state.
    pub fn add(&mut self, names: Vec<String>) -> Result<(), TooManyNames> {
        check(names.iter())?;
        let mut new = Vec::new();
        self.had_names |= !names.is_empty();
        for name in names {
            match self.place(&name) {
                Ok(place) => self.names[place].is_given = true,
                Err(_) => new.push(Name::new(&name, true)),
            }
        }
        self.is_due |= !new.is_empty();
        self.extend(new);
        if self.names.len() > MOST_NAMES { Err(TooManyNames) } else { Ok(()) }
    }

    pub fn want_all(&mut self, wants_all: bool) {
        self.is_due |= wants_all && !self.wants_all;
        self.wants_all = wants_all;
        self.names.retain(|name| name.is_given || wants_all);
    }

    /// Unsubscribes from `names`.
    pub fn remove(&mut self, names: &[String]) {
        let wants_all = self.wants_all;
        for name in names {
            if let Ok(place) = self.place(name) {
                self.names[place].is_given = false;
            }
        }
        self.names.retain(|name| name.is_given || wants_all);
    }

    /// Records the resource versions that the client received on a previous stream.
    pub fn has(&mut self, versions: Vec<(String, u64)>) -> Result<(), TooManyNames> {
        check(versions.iter().map(|(name, _)| name))?;
        let mut new = Vec::new();
        for (name, version) in versions {
            let sent = Sent::Version(version);
            match self.place(&name) {
                Ok(place) => (self.names[place].sent, self.names[place].had_instances) = (sent, true),
                Err(_) if self.wants_all => {
                    new.push(Name { sent, had_instances: true, ..Name::new(&name, false) });
                }
                Err(_) => {}
            }
        }
        self.extend(new);
        Ok(())
    }

    /// Assumes that the client received instances for each of its names on a previous stream.
    pub fn is_resumed(&mut self) {
        self.names.iter_mut().for_each(|name| name.had_instances = true);
    }

    /// Schedules the matching resources to be sent again, even if they are unchanged.
    pub fn repeat(&mut self, is_repeated: impl Fn(&str) -> bool) {
        for name in self.names.iter_mut().filter(|name| is_repeated(&name.name)) {
            name.sent = Sent::Nothing;
            self.has_more = true;
        }
    }

    fn place(&self, name: &str) -> Result<usize, usize> {
        self.names.binary_search_by(|known| (*known.name).cmp(name))
    }

    /// Returns the entries for these applications and their gRPC ports.
    fn of<'s>(&'s self, applications: &'s BTreeSet<AppName>) -> impl Iterator<Item = &'s Name> {
        let places = |app: &AppName| [self.place(app.as_str()), self.place(&name::with_grpc(app.as_str()))];
        applications.iter().flat_map(places).flatten().map(|place| &self.names[place])
    }

    fn extend(&mut self, new: Vec<Name>) {
        if !new.is_empty() {
            self.names.extend(new);
            self.names.sort_unstable_by(|one, other| one.name.cmp(&other.name));
            self.names.dedup_by(|one, other| one.name == other.name);
        }
    }

    /// Builds the next response and records it as sent under `nonce`. Returns `None` if there is nothing to
    /// send or the previous response is still unacknowledged.
    pub fn next(&mut self, source: &Source<'_>, form: Form, nonce: u64) -> Option<Vec<Found>> {
        if !self.is_answered {
            return None;
        }
        let index = source.view.index();
        if self.is_due || self.has_more || self.compared_at != index {
            let is_settled = self.are_listed && !self.is_due && !self.has_more;
            let changed = if is_settled { (source.changed_since)(self.compared_at) } else { None };
            if self.wants_all {
                self.follow(source, changed.as_ref());
            }
            let (outdated, is_complete) = self.outdated(source, changed.as_ref());
            self.are_listed = match &changed {
                None => self.names.iter().all(|name| source.is_listed(&name.name)),
                Some(changed) => self.of(changed).all(|name| source.is_listed(&name.name)),
            };
            if self.is_due || !outdated.is_empty() {
                let found = match form {
                    Form::Whole => self.whole(source),
                    Form::Changes => outdated,
                };
                self.has_more = !is_complete && form == Form::Changes;
                if !self.has_more {
                    self.compared_at = index;
                }
                return Some(self.send(found, nonce));
            }
            (self.compared_at, self.has_more) = (index, false);
        }
        self.delivered = Some(index);
        None
    }

    /// Adds new applications to a wildcard subscription. Removed ones stay until the client has been
    /// notified. If `changed` is set, only those applications are examined.
    fn follow(&mut self, source: &Source<'_>, changed: Option<&BTreeSet<AppName>>) {
        let resource_type = &self.resource_type;
        if changed.is_none() {
            self.names.retain(|name| {
                name.is_given
                    || source.is_listed(&name.name)
                    || Sent::of(name.resource(source, resource_type).as_ref()) != name.sent
            });
        }
        let names = source.names(&self.resource_type, changed).filter(|name| self.place(name).is_err());
        let new: Vec<Name> = names.map(|name| Name::new(&name, false)).collect();
        self.extend(new);
    }

    /// Returns the resources that are stale at the client, and whether the list is complete.
    fn outdated(&self, source: &Source<'_>, changed: Option<&BTreeSet<AppName>>) -> (Vec<Found>, bool) {
        let (mut found, mut bytes) = (Vec::new(), 0);
        let names: Box<dyn Iterator<Item = &Name>> = match changed {
            None => Box::new(self.names.iter()),
            Some(changed) => Box::new(self.of(changed)),
        };
        for name in names {
            // Before the first comparison, the client's versions come from another stream and must be
            // checked.
            let was_compared = self.compared_at > 0 && name.sent != Sent::Nothing;
            if was_compared && source.is_same_since(self.compared_at, &name.name) {
                continue;
            }
            let resource = name.resource(source, &self.resource_type);
            if Sent::of(resource.as_ref()) == name.sent {
                continue;
            }
            if name.is_refused && !found.is_empty() {
                return (found, false);
            }
            bytes += resource.as_ref().map_or(0, |resource| resource.value.len());
            found.push(Found { name: name.name.clone(), resource, is_new: true });
            if name.is_refused || bytes > MOST_BYTES {
                return (found, false);
            }
        }
        (found, true)
    }

    fn whole(&self, source: &Source<'_>) -> Vec<Found> {
        let found = |name: &Name| {
            let resource = name.resource(source, &self.resource_type);
            Found { name: name.name.clone(), is_new: Sent::of(resource.as_ref()) != name.sent, resource }
        };
        self.names.iter().map(found).collect()
    }

    fn send(&mut self, found: Vec<Found>, nonce: u64) -> Vec<Found> {
        for Found { name, resource, .. } in &found {
            if let Ok(place) = self.place(name) {
                let name = &mut self.names[place];
                (name.sent, name.nonce) = (Sent::of(resource.as_ref()), nonce);
                name.had_instances |= resource.as_ref().is_some_and(|resource| resource.is_registered);
            }
        }
        (self.nonce, self.is_answered, self.is_due) = (nonce, false, false);
        self.had_several = found.len() > 1;
        found
    }
}

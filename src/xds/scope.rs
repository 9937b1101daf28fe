//! The set of names that a stream watches, so that unrelated changes do not wake it.

use std::collections::BTreeSet;

use rs_registry_core::registry::AppName;
use rs_registry_core::view::{AppView, Members, View};

use super::name;
use super::protocol::Subscriptions;
use super::resource_type::ResourceType;
use crate::changes::Topic;
use crate::readers::Interest;

/// A stream with more names than this watches all changes.
const MOST_NAMES: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scope {
    /// Sorted by name. Empty if the stream watches all changes.
    names: Vec<Meaning>,
}

/// A requested name and the applications it resolves to in a view.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Meaning {
    /// The name as the client sent it.
    name: Box<str>,
    /// The name without its port suffix, unless the suffix is part of the registered name.
    spoken: Box<str>,
    /// The applications that its instances belong to. Empty if nothing is registered under the name.
    applications: Vec<AppName>,
    /// Log index of the first view in which the name resolved to these applications. The applications
    /// themselves may have last changed earlier.
    since: u64,
}

impl Scope {
    /// Resolves the subscribed names against `view`.
    pub fn of(subscriptions: &Subscriptions, view: &View) -> Self {
        let mut names = BTreeSet::new();
        // Unsupported types never have resources, so no change affects them.
        let known = subscriptions.iter().filter(|it| !matches!(it.resource_type(), ResourceType::Other(_)));
        for subscription in known {
            if subscription.wants_all() {
                return Self::everything();
            }
            names.extend(subscription.given_names().take(MOST_NAMES + 1));
        }
        Self::of_names(&names, view)
    }

    fn everything() -> Self {
        Self { names: Vec::new() }
    }

    /// Returns the scope that covers exactly these names.
    pub fn of_names(names: &BTreeSet<&str>, view: &View) -> Self {
        if names.len() > MOST_NAMES {
            return Self::everything();
        }
        Self { names: names.iter().map(|name| Meaning::of(name, view)).collect() }
    }

    /// Carries over `since` from the previous scope for names that still resolve to the same applications.
    #[must_use]
    pub fn after(mut self, former: &Self) -> Self {
        for meaning in &mut self.names {
            let place = former.names.binary_search_by(|known| known.name.cmp(&meaning.name));
            if let Ok(place) = place
                && former.names[place].applications == meaning.applications
            {
                meaning.since = former.names[place].since;
            }
        }
        self
    }

    /// Returns the change feed topics to watch; empty means all. Each name is watched as both an application
    /// and a VIP address, because it can become either at any time.
    pub fn topics(&self) -> Vec<Topic> {
        let application = |name: &str| AppName::parse(name).ok().map(Topic::App);
        let names = self.names.iter().flat_map(|meaning| [&*meaning.name, name::without_port(&meaning.name)]);
        let topics = names.flat_map(|name| [application(name), Some(Topic::vip(name))]);
        topics.flatten().collect::<BTreeSet<Topic>>().into_iter().collect()
    }

    /// Describes the scope for the list of readers.
    pub fn interest(&self) -> Interest<'static> {
        match &self.names[..] {
            [] => Interest::Everything,
            [only] if only.is_vip() => Interest::Vip(only.spoken.to_string().into()),
            names => {
                let applications: BTreeSet<String> = names.iter().flat_map(Meaning::applications).collect();
                Interest::Applications(Vec::from_iter(applications).join("+").into())
            }
        }
    }

    /// Returns the log index of the last change that affects the stream.
    pub fn last_change(&self, view: &View) -> u64 {
        let last = |meaning: &Meaning| meaning.last_change(view);
        self.names.iter().map(last).max().unwrap_or_else(|| view.newest_change(None))
    }
}

impl Meaning {
    fn of(name: &str, view: &View) -> Self {
        let (spoken, members) = match name::spoken(view, name) {
            Some((spoken, members)) => (spoken, Some(members)),
            None => (name::without_port(name), None),
        };
        let applications = applications(members.as_ref()).map(|application| application.name().clone());
        let applications = applications.collect();
        Self { name: name.into(), spoken: spoken.into(), applications, since: view.index() }
    }

    fn is_vip(&self) -> bool {
        self.applications.first().is_some_and(|first| *first.as_str() != *self.spoken.to_uppercase())
    }

    /// Returns the applications that the name resolves to, or would resolve to once registered.
    fn applications(&self) -> Vec<String> {
        if self.applications.is_empty() {
            return vec![self.spoken.to_uppercase()];
        }
        self.applications.iter().map(AppName::to_string).collect()
    }

    fn last_change(&self, view: &View) -> u64 {
        let members = name::members(view, &self.name);
        let now = || applications(members.as_ref());
        if !now().map(AppView::name).eq(&self.applications) {
            // The resolution changed and the stream has not processed that yet, so it cannot be up to date.
            return u64::MAX;
        }
        now().map(AppView::changed_at).max().unwrap_or_default().max(self.since)
    }
}

fn applications<'m>(members: Option<&'m Members<'_>>) -> impl Iterator<Item = &'m AppView> {
    members.into_iter().flat_map(Members::applications)
}

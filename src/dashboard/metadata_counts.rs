//! Counts the metadata values of an application's instances, in bounded memory and without copying them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use rs_registry_core::registry::redact_value;
use rs_registry_core::view::AppView;

/// Keys and values can differ on every instance. Only the first ones, in the order of the instance IDs, are counted.
const MAX_KEYS: usize = 1000;
const MAX_VALUES_PER_KEY: usize = 64;

/// The values of one key. Secrets are redacted.
#[derive(Debug, Default)]
pub(super) struct ValueCounts<'v> {
    pub by_value: BTreeMap<Cow<'v, str>, usize>,
    /// The instances that have the key, including those whose value is beyond the limit.
    pub instances: usize,
}

impl ValueCounts<'_> {
    pub(super) fn uncounted_instances(&self) -> usize {
        self.instances - self.by_value.values().sum::<usize>()
    }
}

pub(super) fn count_metadata(app: &AppView) -> BTreeMap<&str, ValueCounts<'_>> {
    let mut keys: BTreeMap<&str, ValueCounts<'_>> = BTreeMap::new();
    for (name, value) in app.instances().flat_map(|(_, instance)| instance.registration().instance.metadata())
    {
        if keys.len() == MAX_KEYS && !keys.contains_key(name) {
            continue;
        }
        let counts = keys.entry(name).or_default();
        counts.instances += 1;
        let value = redact_value(name, value);
        if counts.by_value.len() < MAX_VALUES_PER_KEY || counts.by_value.contains_key(&value) {
            *counts.by_value.entry(value).or_default() += 1;
        }
    }
    keys
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::{Instance, Metadata, Origin, Registry};
    use rs_registry_core::view::View;
    use rs_registry_testkit::arbitrary::{key_of, plain_instance};

    use super::*;

    #[test]
    fn known_keys_and_values_are_counted_beyond_the_limits() {
        let mut registry = Registry::default();
        for number in 0..1200 {
            let key = key_of("A", &format!("{number:04}"));
            let own_key = format!("key-{number}");
            let shard = (number % 100).to_string();
            let metadata = Metadata::from_pairs([("password", &*shard), ("shard", &shard), (&own_key, "")]);
            let instance = Instance { metadata, ..plain_instance(&key) };
            registry.register(key, instance.into(), None, Origin::Client, &mut Vec::new());
        }
        let view = View::from_registry(&registry, 1);
        let keys = count_metadata(view.application("A").unwrap());
        assert_eq!(keys.len(), MAX_KEYS);
        assert_eq!(keys["password"].by_value, BTreeMap::from([("******".into(), 1200)]));
        assert_eq!(keys["shard"].by_value["0"], 12);
        assert_eq!(keys["shard"].uncounted_instances(), (100 - MAX_VALUES_PER_KEY) * 12);
    }
}

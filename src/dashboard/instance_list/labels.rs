//! Short instance labels: IDs without the prefix and suffix shared across the application.

use std::collections::BTreeSet;

use rs_registry_core::registry::InstanceId;
use rs_registry_core::view::AppView;

/// A common prefix is stripped only if it is longer than this many bytes.
const PREFIX_STRIP_THRESHOLD: usize = 12;

/// The common prefix and suffix of an application's instance IDs.
#[derive(Debug, Default)]
pub(crate) struct IdShortener {
    /// Whether the part before the first colon, usually the host, is unique per instance.
    by_host: bool,
    prefix_len: usize,
    suffix_len: usize,
}

impl IdShortener {
    pub(crate) fn for_app(app: &AppView) -> Self {
        Self::from_ids(&app.instances().map(|(id, _)| id.as_str()).collect::<Vec<_>>())
    }

    fn from_ids(ids: &[&str]) -> Self {
        let hosts: BTreeSet<&str> = ids.iter().map(|id| host(id)).collect();
        let by_host = hosts.len() == ids.len() && !hosts.contains("");
        let names: Vec<&str> = ids.iter().map(|id| if by_host { host(id) } else { id }).collect();
        let Some((first, others)) = names.split_first().filter(|(_, others)| !others.is_empty()) else {
            return Self { by_host, prefix_len: 0, suffix_len: 0 };
        };
        let (mut prefix_len, mut suffix_len) = (first.len(), first.len());
        for other in others {
            prefix_len = first
                .bytes()
                .zip(other.bytes())
                .take_while(|(one, other)| one == other)
                .count()
                .min(prefix_len);
            let same = first.bytes().rev().zip(other.bytes().rev()).take_while(|(one, other)| one == other);
            suffix_len = same.count().min(suffix_len);
        }
        // Strip only whole words. Keep a suffix without letters: it is part of an IP address.
        let prefix_len = first[..floor_char_boundary(first, prefix_len)]
            .rfind(|letter: char| !letter.is_alphanumeric())
            .map_or(0, |at| at + 1);
        let shared = &first[ceil_char_boundary(first, first.len() - suffix_len)..];
        let suffix_len = shared.find('.').map_or("", |at| &shared[at..]);
        let suffix_len =
            if suffix_len.contains(|letter: char| letter.is_alphabetic()) { suffix_len.len() } else { 0 };
        Self {
            by_host,
            prefix_len: if prefix_len > PREFIX_STRIP_THRESHOLD { prefix_len } else { 0 },
            suffix_len,
        }
    }

    pub(crate) fn label(&self, id: &InstanceId) -> String {
        self.label_of(id.as_str())
    }

    fn label_of(&self, id: &str) -> String {
        let name = if self.by_host { host(id) } else { id };
        match name.get(self.prefix_len..name.len().saturating_sub(self.suffix_len)) {
            Some(unique_part) if !unique_part.is_empty() && self.prefix_len > 0 => format!("…{unique_part}"),
            Some(unique_part) if !unique_part.is_empty() => unique_part.to_owned(),
            _ => name.to_owned(),
        }
    }
}

fn host(id: &str) -> &str {
    id.split(':').next().unwrap_or_default()
}

/// Returns the last character boundary at or before `at`.
fn floor_char_boundary(text: &str, at: usize) -> usize {
    (0..=at).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0)
}

/// Returns the first character boundary at or after `at`.
fn ceil_char_boundary(text: &str, at: usize) -> usize {
    (at..=text.len()).find(|at| text.is_char_boundary(*at)).unwrap_or(text.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_omit_the_common_prefix_and_suffix() {
        for (ids, labels) in [
            (
                &["ip-10-1.eu-west-1.internal:search:8080", "ip-10-2.eu-west-1.internal:search:8080"][..],
                &["ip-10-1", "ip-10-2"][..],
            ),
            (&["orders-1.shop.internal:8080"], &["orders-1.shop.internal"]),
            (&["10.0.1.5", "10.0.2.5"], &["10.0.1.5", "10.0.2.5"]),
            (&["h:a:80", "h:a:81"], &["h:a:80", "h:a:81"]),
            (&["api-gateway-03eeddf52e-qtgv7", "api-gateway-03eeddf52e-x2x"], &["…qtgv7", "…x2x"]),
            (&["ż1.ü", "ż2.ü"], &["ż1", "ż2"]),
            (&[":a", ":b"], &[":a", ":b"]),
            (&["a.b", ".b"], &["a", ".b"]),
        ] {
            let actual = IdShortener::from_ids(ids);
            let actual: Vec<String> = ids.iter().map(|id| actual.label_of(id)).collect();
            assert_eq!(actual, labels, "{ids:?}");
        }
    }
}

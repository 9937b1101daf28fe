//! Short instance labels: IDs without the prefix and suffix shared across the application.

use std::collections::BTreeSet;

use rs_registry_core::registry::InstanceId;
use rs_registry_core::view::AppView;

/// A common prefix is stripped only if it is longer than this many bytes.
const LONG_BEGIN: usize = 12;

/// The common prefix and suffix of an application's instance IDs.
#[derive(Debug, Default)]
pub struct Labels {
    /// Whether the part before the first colon, usually the host, is unique per instance.
    by_host: bool,
    begin: usize,
    end: usize,
}

impl Labels {
    pub fn of(app: &AppView) -> Self {
        Self::of_ids(&app.instances().map(|(id, _)| id.as_str()).collect::<Vec<_>>())
    }

    fn of_ids(ids: &[&str]) -> Self {
        let hosts: BTreeSet<&str> = ids.iter().map(|id| host(id)).collect();
        let by_host = hosts.len() == ids.len() && !hosts.contains("");
        let names: Vec<&str> = ids.iter().map(|id| if by_host { host(id) } else { id }).collect();
        let Some((first, others)) = names.split_first().filter(|(_, others)| !others.is_empty()) else {
            return Self { by_host, begin: 0, end: 0 };
        };
        let (mut begin, mut end) = (first.len(), first.len());
        for other in others {
            begin =
                first.bytes().zip(other.bytes()).take_while(|(one, other)| one == other).count().min(begin);
            let same = first.bytes().rev().zip(other.bytes().rev()).take_while(|(one, other)| one == other);
            end = same.count().min(end);
        }
        // Strip only whole words. Keep a suffix without letters: it is part of an IP address.
        let begin = first[..floor(first, begin)]
            .rfind(|letter: char| !letter.is_alphanumeric())
            .map_or(0, |at| at + 1);
        let shared = &first[ceil(first, first.len() - end)..];
        let end = shared.find('.').map_or("", |at| &shared[at..]);
        let end = if end.contains(|letter: char| letter.is_alphabetic()) { end.len() } else { 0 };
        Self { by_host, begin: if begin > LONG_BEGIN { begin } else { 0 }, end }
    }

    pub fn label(&self, id: &InstanceId) -> String {
        self.label_of(id.as_str())
    }

    fn label_of(&self, id: &str) -> String {
        let name = if self.by_host { host(id) } else { id };
        match name.get(self.begin..name.len().saturating_sub(self.end)) {
            Some(own) if !own.is_empty() && self.begin > 0 => format!("…{own}"),
            Some(own) if !own.is_empty() => own.to_owned(),
            _ => name.to_owned(),
        }
    }
}

fn host(id: &str) -> &str {
    id.split(':').next().unwrap_or_default()
}

/// Returns the last character boundary at or before `at`.
fn floor(text: &str, at: usize) -> usize {
    (0..=at).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0)
}

/// Returns the first character boundary at or after `at`.
fn ceil(text: &str, at: usize) -> usize {
    (at..=text.len()).find(|at| text.is_char_boundary(*at)).unwrap_or(text.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_lack_what_all_share() {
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
            let found = Labels::of_ids(ids);
            let found: Vec<String> = ids.iter().map(|id| found.label_of(id)).collect();
            assert_eq!(found, labels, "{ids:?}");
        }
    }
}

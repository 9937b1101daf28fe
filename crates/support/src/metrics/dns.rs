//! Counts DNS queries by type and result.

use prometheus_client::metrics::counter::Counter;

/// The record type requested by a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DnsQueryType {
    A,
    Aaaa,
    Srv,
    Other,
}

/// The outcome of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DnsResult {
    /// All records were returned.
    Answered,
    /// Only some of the records fit in the response.
    Truncated,
    /// The name exists but has no records of this type (NODATA).
    Empty,
    /// The name does not exist (NXDOMAIN).
    Unknown,
    /// The query is for another domain or is not supported.
    Refused,
    /// The message is not a valid query.
    Malformed,
    /// This node has no registry data yet.
    NotReady,
    /// The source address exceeded the UDP rate limit and must retry over TCP.
    RateLimited,
}

#[derive(Debug, Default)]
pub struct DnsQueryCounters([[Counter; DnsResult::ALL.len()]; DnsQueryType::ALL.len()]);

impl DnsQueryType {
    const ALL: [Self; 4] = [Self::A, Self::Aaaa, Self::Srv, Self::Other];

    fn as_str(self) -> &'static str {
        match self {
            Self::A => "A",
            Self::Aaaa => "AAAA",
            Self::Srv => "SRV",
            Self::Other => "other",
        }
    }
}

impl DnsResult {
    const ALL: [Self; 8] = [
        Self::Answered,
        Self::Truncated,
        Self::Empty,
        Self::Unknown,
        Self::Refused,
        Self::Malformed,
        Self::NotReady,
        Self::RateLimited,
    ];

    fn as_str(self) -> &'static str {
        match self {
            Self::Answered => "answered",
            Self::Truncated => "truncated",
            Self::Empty => "empty",
            Self::Unknown => "unknown",
            Self::Refused => "refused",
            Self::Malformed => "malformed",
            Self::NotReady => "not_ready",
            Self::RateLimited => "limited",
        }
    }
}

impl DnsQueryCounters {
    pub fn count(&self, query_type: DnsQueryType, result: DnsResult) {
        self.0[query_type as usize][result as usize].inc();
    }

    /// The nonzero counters with their label values.
    pub(super) fn by_type_and_result(
        &self,
    ) -> impl Iterator<Item = (&'static str, &'static str, Counter)> + '_ {
        DnsQueryType::ALL.into_iter().flat_map(move |query_type| {
            let counters = &self.0[query_type as usize];
            let labeled = move |result: DnsResult| {
                (query_type.as_str(), result.as_str(), counters[result as usize].clone())
            };
            DnsResult::ALL.map(labeled).into_iter().filter(|(_, _, counter)| counter.get() > 0)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_type_and_result_has_a_separate_counter() {
        let queries = DnsQueryCounters::default();
        for (times, result) in DnsResult::ALL.into_iter().enumerate() {
            (0..times).for_each(|_| queries.count(DnsQueryType::Srv, result));
        }
        let counts = queries.by_type_and_result();
        let counts: Vec<_> = counts.map(|(query_type, result, it)| (query_type, result, it.get())).collect();
        assert_eq!(counts.len(), 7);
        assert!(counts.iter().all(|(query_type, ..)| *query_type == "SRV"), "{counts:?}");
        assert_eq!((counts[0], counts[6]), (("SRV", "truncated", 1), ("SRV", "limited", 7)));
    }
}

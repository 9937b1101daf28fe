//! Counts DNS queries by type and result.

use prometheus_client::metrics::counter::Counter;

/// The record type requested by a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DnsQuestionType {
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
    Limited,
}

#[derive(Debug, Default)]
pub struct DnsQuestions([[Counter; DnsResult::ALL.len()]; DnsQuestionType::ALL.len()]);

impl DnsQuestionType {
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
        Self::Limited,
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
            Self::Limited => "limited",
        }
    }
}

impl DnsQuestions {
    pub fn count(&self, question: DnsQuestionType, result: DnsResult) {
        self.0[question as usize][result as usize].inc();
    }

    /// The nonzero counters with their label values.
    pub(super) fn by_type_and_result(
        &self,
    ) -> impl Iterator<Item = (&'static str, &'static str, Counter)> + '_ {
        DnsQuestionType::ALL.into_iter().flat_map(move |question| {
            let counters = &self.0[question as usize];
            let labelled = move |result: DnsResult| {
                (question.as_str(), result.as_str(), counters[result as usize].clone())
            };
            DnsResult::ALL.map(labelled).into_iter().filter(|(_, _, counter)| counter.get() > 0)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_type_and_result_has_a_counter_of_its_own() {
        let questions = DnsQuestions::default();
        for (times, result) in DnsResult::ALL.into_iter().enumerate() {
            (0..times).for_each(|_| questions.count(DnsQuestionType::Srv, result));
        }
        let counts = questions.by_type_and_result();
        let counts: Vec<_> = counts.map(|(question, result, it)| (question, result, it.get())).collect();
        assert_eq!(counts.len(), 7);
        assert!(counts.iter().all(|(question, ..)| *question == "SRV"), "{counts:?}");
        assert_eq!((counts[0], counts[6]), (("SRV", "truncated", 1), ("SRV", "limited", 7)));
    }
}

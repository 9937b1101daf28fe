//! Drops redundant appends. An empty append carries only the commit index, which the next append also
//! carries. One that would commit only renewals waits briefly to be superseded: renewals are invisible to
//! readers, and a follower that forwarded them learns the index from the leader's response.

use std::time::Duration;

use futures_util::{FutureExt, Stream, StreamExt, stream};
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, timeout_at};

use crate::raft::types::{RaftEntry, TypeConfig};

/// Maximum delay of an empty append. Under load, the next entries arrive sooner.
const MAX_RENEWAL_COMMIT_DELAY: Duration = Duration::from_millis(20);

/// Drops an empty append if another append follows it.
pub(crate) fn skip_superseded_appends<S>(
    requests: S,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + 'static
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + 'static,
{
    stream::unfold(
        (Box::pin(requests.fuse()), FollowerProgress::default()),
        |(mut requests, mut progress)| async move {
            let mut request = requests.next().await?;
            let deadline = Instant::now() + MAX_RENEWAL_COMMIT_DELAY;
            while request.entries.is_empty() {
                let next = if progress.commits_only_renewals(&request) {
                    timeout_at(deadline, requests.next()).await.ok().flatten()
                } else {
                    requests.next().now_or_never().flatten()
                };
                let Some(next) = next else { break };
                request = next;
            }
            progress.record(&request);
            Some((request, (requests, progress)))
        },
    )
}

/// What the follower has been sent on this stream.
#[derive(Default)]
struct FollowerProgress {
    /// The highest commit index sent.
    committed: u64,
    /// Index of the last entry that may contain commands other than renewals. `None` until the first request.
    last_non_renewal: Option<u64>,
}

impl FollowerProgress {
    /// Whether the append advances the commit index, and the newly committed entries contain only renewals.
    fn commits_only_renewals(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        commit(request) > self.committed && self.last_non_renewal.is_some_and(|last| last <= self.committed)
    }

    fn record(&mut self, request: &AppendEntriesRequest<TypeConfig>) {
        let prev_index = request.prev_log_id.map_or(0, |prev| prev.index);
        let non_renewals = request.entries.iter().filter(|entry| !contains_only_renewals(entry));
        let last = non_renewals.map(|entry| entry.log_id.index).last();
        self.last_non_renewal = last.or(self.last_non_renewal).or(Some(prev_index));
        self.committed = self.committed.max(commit(request));
    }
}

fn commit(request: &AppendEntriesRequest<TypeConfig>) -> u64 {
    request.leader_commit.map_or(0, |commit| commit.index)
}

fn contains_only_renewals(entry: &RaftEntry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(batch) if batch.is_renewals_only())
}

#[cfg(test)]
mod tests {
    use openraft::Vote;
    use rs_registry_core::cluster::StorageFormat;
    use rs_registry_core::command::Command;
    use rs_registry_core::encoding::{EncodedBatch, EncodedCommands};
    use rs_registry_core::registry::Origin;
    use rs_registry_testkit::arbitrary::key_of;
    use tokio::sync::mpsc;

    use super::*;
    use crate::raft::types::{RaftMembership, log_id};

    type Request = AppendEntriesRequest<TypeConfig>;
    type Payload = EntryPayload<EncodedBatch, RaftMembership>;

    /// A request with these entries after index `prev`.
    fn request(prev: u64, payloads: impl IntoIterator<Item = Payload>, commit: u64) -> Request {
        let entry = |(index, payload)| RaftEntry { log_id: log_id(1, index), payload };
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(log_id(1, prev)),
            entries: (prev + 1..).zip(payloads).map(entry).collect(),
            leader_commit: Some(log_id(1, commit)),
        }
    }

    fn blank(prev: u64, commit: u64) -> Request {
        request(prev, [EntryPayload::Blank], commit)
    }

    fn renewal(prev: u64, commit: u64) -> Request {
        let (key, origin) = (key_of("A", "a"), Origin::Client);
        let renew = Command::Renew { key, last_dirty_ms: None, overridden: None, reported: None, origin };
        let batch = EncodedCommands::single(&renew).into_batch(1, StorageFormat::FIRST);
        request(prev, [EntryPayload::Normal(batch)], commit)
    }

    fn empty_append(prev: u64, commit: u64) -> Request {
        request(prev, [], commit)
    }

    fn entries_and_commit(request: &Request) -> (usize, u64) {
        (request.entries.len(), commit(request))
    }

    fn open() -> (mpsc::UnboundedSender<Request>, impl Stream<Item = Request> + Unpin) {
        let (sender, mut requests) = mpsc::unbounded_channel();
        let requests = stream::poll_fn(move |context| requests.poll_recv(context));
        (sender, Box::pin(skip_superseded_appends(requests)))
    }

    #[tokio::test(start_paused = true)]
    async fn commit_is_piggybacked_on_queued_entries() {
        let (sender, mut sent) = open();
        let start = Instant::now();
        for request in [
            blank(1, 1),
            empty_append(2, 2),
            empty_append(2, 2),
            blank(2, 2),
            blank(3, 2),
            empty_append(4, 4),
        ] {
            sender.send(request).unwrap();
        }
        let mut next = async || entries_and_commit(&sent.next().await.unwrap());
        assert_eq!(next().await, (1, 1));
        assert_eq!(next().await, (1, 2), "empty appends are superseded");
        assert_eq!(next().await, (1, 2), "appends with entries are not superseded");
        assert_eq!(next().await, (0, 4), "the last append is not superseded");
        sender.send(empty_append(4, 5)).unwrap();
        drop(sender);
        assert_eq!(next().await, (0, 5));
        assert_eq!(start.elapsed(), Duration::ZERO);
        assert!(sent.next().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn renewal_only_commit_waits_for_next_entries() {
        let (sender, mut sent) = open();
        let mut next = async |request| {
            let start = Instant::now();
            sender.send(request).unwrap();
            let sent = sent.next().await.unwrap();
            (entries_and_commit(&sent), start.elapsed())
        };
        assert_eq!(next(renewal(1, 0)).await, ((1, 0), Duration::ZERO));
        assert_eq!(next(empty_append(2, 2)).await, ((0, 2), Duration::ZERO), "entry 1 may not be a renewal");
        assert_eq!(next(renewal(2, 2)).await, ((1, 2), Duration::ZERO));
        assert_eq!(next(empty_append(3, 3)).await, ((0, 3), MAX_RENEWAL_COMMIT_DELAY));
        assert_eq!(next(empty_append(3, 3)).await, ((0, 3), Duration::ZERO), "the commit index is unchanged");
        assert_eq!(next(blank(3, 3)).await, ((1, 3), Duration::ZERO));
        assert_eq!(next(renewal(4, 3)).await, ((1, 3), Duration::ZERO));
        assert_eq!(next(empty_append(5, 5)).await, ((0, 5), Duration::ZERO), "entry 4 is not a renewal");
        sender.send(renewal(5, 5)).unwrap();
        sender.send(empty_append(6, 6)).unwrap();
        let later = async {
            tokio::time::sleep(MAX_RENEWAL_COMMIT_DELAY / 2).await;
            sender.send(renewal(6, 6)).unwrap();
        };
        let ((first, second), ()) = tokio::join!(async { (sent.next().await, sent.next().await) }, later);
        assert_eq!([first, second].map(|sent| entries_and_commit(&sent.unwrap())), [(1, 5), (1, 6)]);
    }
}

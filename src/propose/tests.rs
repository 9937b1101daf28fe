mod abandoned;

use futures_util::FutureExt;
use rs_registry_core::registry::{AppName, CommandOutcome, InstanceId, InstanceKey, Origin};

use super::batch_queue::{FLUSH_INTERVAL, LARGE_BATCH_COMMANDS, MAX_LINGER, MIN_LINGER_COMMANDS};
use super::*;

fn commands(id: &str) -> EncodedCommands {
    let key = InstanceKey::new(AppName::parse("A").unwrap(), InstanceId::parse(id).unwrap());
    EncodedCommands::single(&Command::Cancel { key, origin: Origin::Client })
}

fn new_queue() -> (mpsc::Sender<Proposal>, BatchQueue) {
    let (sender, proposals) = mpsc::channel(QUEUE_CAPACITY);
    (sender, BatchQueue::new(proposals))
}

fn request(retry: RetryAction, id: &str, deferrable: bool) -> ProposalRequest {
    ProposalRequest {
        commands: commands(id),
        retry,
        may_be_written: false,
        source: ProposalSource::Client,
        client: ClientConnection::default(),
        deferrable,
        span: None,
    }
}

fn enqueue(sender: &mpsc::Sender<Proposal>, id: &str, deferrable: bool) {
    let request = request(RetryAction::Never, id, deferrable);
    let deadline = Instant::now() + Duration::from_secs(1);
    assert!(sender.try_send(Proposal { request, deadline, reply: oneshot::channel().0 }).is_ok());
}

fn full_interval() -> Duration {
    FLUSH_INTERVAL
}

fn take_batch_len(queue: &mut BatchQueue) -> usize {
    queue.take_batch().len()
}

#[tokio::test(start_paused = true)]
async fn urgent_command_flushes_the_queue_immediately() {
    let (sender, mut queue) = new_queue();
    enqueue(&sender, "a", false);
    assert_eq!(queue.batch_due(full_interval, true).now_or_never(), Some(true));
    assert_eq!(take_batch_len(&mut queue), 1);

    enqueue(&sender, "b", true);
    enqueue(&sender, "c", true);
    assert_eq!(queue.batch_due(full_interval, true).now_or_never(), None);
    enqueue(&sender, "d", false);
    enqueue(&sender, "e", true);
    assert_eq!(queue.batch_due(full_interval, true).now_or_never(), Some(true));
    assert_eq!(take_batch_len(&mut queue), 4);
    assert!(queue.is_empty());
}

#[tokio::test(start_paused = true)]
async fn deferrable_commands_are_sent_at_the_next_flush() {
    let (sender, mut queue) = new_queue();
    let start = Instant::now();
    let until_flush = || {
        let intervals_elapsed = (start.elapsed().as_micros() / FLUSH_INTERVAL.as_micros()) as u32;
        FLUSH_INTERVAL * (intervals_elapsed + 1) - start.elapsed()
    };
    tokio::time::sleep(FLUSH_INTERVAL / 5).await;
    enqueue(&sender, "a", true);
    assert_eq!(queue.batch_due(until_flush, true).now_or_never(), None);
    tokio::time::sleep(FLUSH_INTERVAL / 5).await;
    enqueue(&sender, "b", true);
    assert!(queue.batch_due(until_flush, true).await);
    assert_eq!(start.elapsed(), FLUSH_INTERVAL);
    assert_eq!(take_batch_len(&mut queue), 2);

    enqueue(&sender, "c", true);
    assert!(queue.batch_due(until_flush, true).await);
    assert_eq!(start.elapsed(), 2 * FLUSH_INTERVAL);
}

#[tokio::test(start_paused = true)]
async fn large_deferrable_batch_is_sent_immediately() {
    let (sender, mut queue) = new_queue();
    let start = Instant::now();
    for number in 0..LARGE_BATCH_COMMANDS {
        enqueue(&sender, &number.to_string(), true);
    }
    assert!(queue.batch_due(full_interval, true).await);
    assert_eq!(start.elapsed(), Duration::ZERO);
    assert_eq!(take_batch_len(&mut queue), LARGE_BATCH_COMMANDS as usize);

    for number in 1..LARGE_BATCH_COMMANDS {
        enqueue(&sender, &number.to_string(), true);
    }
    assert!(queue.batch_due(full_interval, true).await);
    assert_eq!(start.elapsed(), FLUSH_INTERVAL);
}

#[tokio::test(start_paused = true)]
async fn queue_drains_after_the_last_proposer_is_dropped() {
    let (sender, mut queue) = new_queue();
    enqueue(&sender, "a", true);
    drop(sender);
    assert!(queue.batch_due(full_interval, true).await);
    assert_eq!(take_batch_len(&mut queue), 1);
    assert!(!queue.batch_due(full_interval, true).await);
}

/// Returns a queue that has just sent a batch with the given number of commands.
fn queue_after_batch(commands: u32) -> (mpsc::Sender<Proposal>, BatchQueue) {
    let (sender, mut queue) = new_queue();
    (0..commands).for_each(|number| enqueue(&sender, &number.to_string(), false));
    assert_eq!(queue.batch_due(full_interval, true).now_or_never(), Some(true));
    assert_eq!(take_batch_len(&mut queue), commands as usize);
    (sender, queue)
}

#[tokio::test(start_paused = true)]
async fn batch_lingers_for_most_of_the_recent_command_count() {
    let (sender, mut queue) = queue_after_batch(20);
    // These arrive while that batch is in flight.
    (0..4).for_each(|number| enqueue(&sender, &number.to_string(), false));
    assert_eq!(queue.batch_due(full_interval, true).now_or_never(), None);
    (4..19).for_each(|number| enqueue(&sender, &number.to_string(), false));
    assert_eq!(queue.batch_due(full_interval, true).now_or_never(), None);
    enqueue(&sender, "85% of 24", false);
    assert_eq!(queue.batch_due(full_interval, true).now_or_never(), Some(true));
    enqueue(&sender, "on the way to the log", false);
    assert_eq!(take_batch_len(&mut queue), 21);
}

#[tokio::test(start_paused = true)]
async fn linger_time_is_bounded() {
    let (sender, mut queue) = queue_after_batch(20);
    let start = Instant::now();
    enqueue(&sender, "a", true);
    enqueue(&sender, "b", false);
    assert_eq!(queue.batch_due(full_interval, true).now_or_never(), None);
    enqueue(&sender, "c", false);
    assert!(queue.batch_due(full_interval, true).await);
    assert_eq!((start.elapsed(), take_batch_len(&mut queue)), (MAX_LINGER, 3));

    // A batch that starts long after the previous one does not linger.
    assert_eq!(queue.batch_due(full_interval, true).now_or_never(), None);
    (0..20).for_each(|number| enqueue(&sender, &number.to_string(), false));
    assert!(queue.batch_due(full_interval, true).await);
    assert_eq!(take_batch_len(&mut queue), 20);
    let late = async {
        tokio::time::sleep(2 * MAX_LINGER).await;
        enqueue(&sender, "a", false);
    };
    let start = Instant::now();
    assert!(tokio::join!(queue.batch_due(full_interval, true), late).0);
    assert_eq!((start.elapsed(), take_batch_len(&mut queue)), (2 * MAX_LINGER, 1));

    // A follower does not linger: the leader merges its batch with others anyway.
    let (sender, mut queue) = queue_after_batch(20);
    enqueue(&sender, "a", false);
    assert_eq!(queue.batch_due(full_interval, false).now_or_never(), Some(true));

    // Small batches do not linger.
    let (sender, mut queue) = queue_after_batch(MIN_LINGER_COMMANDS - 2);
    enqueue(&sender, "a", false);
    assert_eq!(queue.batch_due(full_interval, true).now_or_never(), Some(true));
}

#[tokio::test]
async fn batch_size_is_limited() {
    let (sender, mut queue) = new_queue();
    let length = 250;
    let per_batch = (1 << 20) / commands(&"i".repeat(length)).len();
    for _ in 0..per_batch + 2 {
        enqueue(&sender, &"i".repeat(length), false);
    }
    assert!(queue.batch_due(full_interval, true).await);
    assert_eq!(take_batch_len(&mut queue), per_batch);
    assert!(queue.batch_due(full_interval, true).await);
    assert_eq!(take_batch_len(&mut queue), 2);
}

#[test]
fn deregistration_retry_is_idempotent() {
    let key = InstanceKey::new(AppName::parse("A").unwrap(), InstanceId::parse("a").unwrap());
    let replacement = EncodedCommands::single(&Command::CancelUnrenewed { key, renew_seq: 7 });
    let length = replacement.len();
    let mut request = request(RetryAction::Replace(replacement), "a", false);
    assert_eq!(request.caller_error(ProposeError::NoQuorum), ProposeError::NoQuorum);
    for _ in 0..2 {
        assert!(request.prepare_retry());
        assert_eq!((request.commands.len(), request.commands.count()), (length, 1));
    }
    assert_eq!(
        request.caller_error(ProposeError::NoQuorum),
        ProposeError::Unknown,
        "first attempt may have committed"
    );
    let result_for =
        |outcome| request.caller_result(CommittedBatch { log_index: 1, term: 1, outcomes: vec![outcome] });
    assert!(result_for(CommandOutcome::Done).is_ok());
    assert_eq!(
        result_for(CommandOutcome::NotFound).unwrap_err(),
        ProposeError::Unknown,
        "NotFound is ambiguous"
    );
}

#[tokio::test(start_paused = true)]
async fn only_a_follower_limits_its_batches_to_a_transfer_window() {
    let id = "i".repeat(200);
    for (is_leader, expected) in [(true, 2000), (false, (256 << 10) / commands(&id).len())] {
        let (sender, mut queue) = new_queue();
        for _ in 0..2000 {
            enqueue(&sender, &id, false);
        }
        assert!(queue.batch_due(full_interval, is_leader).await);
        assert_eq!(take_batch_len(&mut queue), expected);
    }
}

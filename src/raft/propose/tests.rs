mod abandoned;

use futures_util::FutureExt;
use rs_registry_core::registry::{AppName, InstanceId, Key, Origin};

use super::batch_queue::{LARGE_BATCH, LEAST_TO_GATHER, LONGEST_WAIT};
use super::flush_schedule::PERIOD;
use super::*;

fn commands(id: &str) -> EncodedCommands {
    let key = Key::new(AppName::parse("A").unwrap(), InstanceId::parse(id).unwrap());
    EncodedCommands::one(&Command::Cancel { key, origin: Origin::Client })
}

fn new_queue() -> (mpsc::Sender<Proposal>, BatchQueue) {
    let (sender, proposals) = mpsc::channel(QUEUE);
    (sender, BatchQueue::new(proposals))
}

fn request(retry: Retry, id: &str, deferrable: bool) -> Request {
    Request {
        commands: commands(id),
        retry,
        may_be_written: false,
        source: Source::Client,
        client: ClientConnection::default(),
        deferrable,
        span: None,
    }
}

fn put(sender: &mpsc::Sender<Proposal>, id: &str, deferrable: bool) {
    let request = request(Retry::Never, id, deferrable);
    let deadline = Instant::now() + Duration::from_secs(1);
    assert!(sender.try_send(Proposal { request, deadline, reply: oneshot::channel().0 }).is_ok());
}

fn one_period() -> Duration {
    PERIOD
}

fn taken(queue: &mut BatchQueue) -> usize {
    queue.take_batch().len()
}

#[tokio::test(start_paused = true)]
async fn an_urgent_command_is_sent_at_once_with_all_that_wait() {
    let (sender, mut queue) = new_queue();
    put(&sender, "a", false);
    assert_eq!(queue.batch_due(one_period, true).now_or_never(), Some(true));
    assert_eq!(taken(&mut queue), 1);

    put(&sender, "b", true);
    put(&sender, "c", true);
    assert_eq!(queue.batch_due(one_period, true).now_or_never(), None);
    put(&sender, "d", false);
    put(&sender, "e", true);
    assert_eq!(queue.batch_due(one_period, true).now_or_never(), Some(true));
    assert_eq!(taken(&mut queue), 4);
    assert!(queue.is_empty());
}

#[tokio::test(start_paused = true)]
async fn deferrable_commands_are_sent_at_the_next_flush() {
    let (sender, mut queue) = new_queue();
    let start = Instant::now();
    let until_flush = || {
        let periods_over = (start.elapsed().as_micros() / PERIOD.as_micros()) as u32;
        PERIOD * (periods_over + 1) - start.elapsed()
    };
    tokio::time::sleep(PERIOD / 5).await;
    put(&sender, "a", true);
    assert_eq!(queue.batch_due(until_flush, true).now_or_never(), None);
    tokio::time::sleep(PERIOD / 5).await;
    put(&sender, "b", true);
    assert!(queue.batch_due(until_flush, true).await);
    assert_eq!(start.elapsed(), PERIOD);
    assert_eq!(taken(&mut queue), 2);

    put(&sender, "c", true);
    assert!(queue.batch_due(until_flush, true).await);
    assert_eq!(start.elapsed(), 2 * PERIOD);
}

#[tokio::test(start_paused = true)]
async fn a_large_batch_of_deferrable_commands_does_not_wait() {
    let (sender, mut queue) = new_queue();
    let start = Instant::now();
    for number in 0..LARGE_BATCH {
        put(&sender, &number.to_string(), true);
    }
    assert!(queue.batch_due(one_period, true).await);
    assert_eq!(start.elapsed(), Duration::ZERO);
    assert_eq!(taken(&mut queue), LARGE_BATCH as usize);

    for number in 1..LARGE_BATCH {
        put(&sender, &number.to_string(), true);
    }
    assert!(queue.batch_due(one_period, true).await);
    assert_eq!(start.elapsed(), PERIOD);
}

#[tokio::test(start_paused = true)]
async fn waiting_commands_are_sent_after_the_last_proposer_is_gone() {
    let (sender, mut queue) = new_queue();
    put(&sender, "a", true);
    drop(sender);
    assert!(queue.batch_due(one_period, true).await);
    assert_eq!(taken(&mut queue), 1);
    assert!(!queue.batch_due(one_period, true).await);
}

/// Returns a queue that has just sent a batch with the given number of commands.
fn after_a_batch_of(commands: u32) -> (mpsc::Sender<Proposal>, BatchQueue) {
    let (sender, mut queue) = new_queue();
    (0..commands).for_each(|number| put(&sender, &number.to_string(), false));
    assert_eq!(queue.batch_due(one_period, true).now_or_never(), Some(true));
    assert_eq!(taken(&mut queue), commands as usize);
    (sender, queue)
}

#[tokio::test(start_paused = true)]
async fn a_batch_waits_for_half_as_many_commands_as_were_written_lately() {
    let (sender, mut queue) = after_a_batch_of(20);
    // These arrive while that batch is in flight.
    (0..4).for_each(|number| put(&sender, &number.to_string(), false));
    assert_eq!(queue.batch_due(one_period, true).now_or_never(), None);
    (4..11).for_each(|number| put(&sender, &number.to_string(), false));
    assert_eq!(queue.batch_due(one_period, true).now_or_never(), None);
    put(&sender, "the twelfth", false);
    assert_eq!(queue.batch_due(one_period, true).now_or_never(), Some(true));
    put(&sender, "on the way to the log", false);
    assert_eq!(taken(&mut queue), 13);
}

#[tokio::test(start_paused = true)]
async fn a_batch_does_not_wait_long_for_commands_that_do_not_come() {
    let (sender, mut queue) = after_a_batch_of(20);
    let start = Instant::now();
    put(&sender, "a", true);
    put(&sender, "b", false);
    assert_eq!(queue.batch_due(one_period, true).now_or_never(), None);
    put(&sender, "c", false);
    assert!(queue.batch_due(one_period, true).await);
    assert_eq!((start.elapsed(), taken(&mut queue)), (LONGEST_WAIT, 3));

    // A batch that starts long after the previous one does not linger.
    assert_eq!(queue.batch_due(one_period, true).now_or_never(), None);
    (0..20).for_each(|number| put(&sender, &number.to_string(), false));
    assert!(queue.batch_due(one_period, true).await);
    assert_eq!(taken(&mut queue), 20);
    let late = async {
        tokio::time::sleep(2 * LONGEST_WAIT).await;
        put(&sender, "a", false);
    };
    let start = Instant::now();
    assert!(tokio::join!(queue.batch_due(one_period, true), late).0);
    assert_eq!((start.elapsed(), taken(&mut queue)), (2 * LONGEST_WAIT, 1));

    // A follower does not linger: the leader merges its batch with others anyway.
    let (sender, mut queue) = after_a_batch_of(20);
    put(&sender, "a", false);
    assert_eq!(queue.batch_due(one_period, false).now_or_never(), Some(true));

    // Small batches do not linger.
    let (sender, mut queue) = after_a_batch_of(LEAST_TO_GATHER - 2);
    put(&sender, "a", false);
    assert_eq!(queue.batch_due(one_period, true).now_or_never(), Some(true));
}

#[tokio::test]
async fn a_batch_has_bounds() {
    let (sender, mut queue) = new_queue();
    let length = 250;
    let of_a_batch = (1 << 20) / commands(&"i".repeat(length)).len();
    for _ in 0..of_a_batch + 2 {
        put(&sender, &"i".repeat(length), false);
    }
    assert!(queue.batch_due(one_period, true).await);
    assert_eq!(taken(&mut queue), of_a_batch);
    assert!(queue.batch_due(one_period, true).await);
    assert_eq!(taken(&mut queue), 2);
}

#[test]
fn a_cancellation_is_sent_again_in_a_form_that_does_nothing_twice() {
    let key = Key::new(AppName::parse("A").unwrap(), InstanceId::parse("a").unwrap());
    let again = EncodedCommands::one(&Command::CancelUnrenewed { key, renew_seq: 7 });
    let length = again.len();
    let mut request = request(Retry::With(again), "a", false);
    assert_eq!(request.error(ProposeError::NoQuorum), ProposeError::NoQuorum);
    for _ in 0..2 {
        assert!(request.prepare_retry());
        assert_eq!((request.commands.len(), request.commands.count()), (length, 1));
    }
    assert_eq!(
        request.error(ProposeError::NoQuorum),
        ProposeError::Unknown,
        "first attempt may have committed"
    );
    let answer = |outcome| request.answer(Written { log_index: 1, term: 1, outcomes: vec![outcome] });
    assert!(answer(Outcome::Done).is_ok());
    assert_eq!(answer(Outcome::NotFound).unwrap_err(), ProposeError::Unknown, "NotFound is ambiguous");
}

//! Retry policy for webhook deliveries.
//!
//! A rejected batch is split by application, so that one application's events cannot block the others.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::answer::{LONGEST_WAIT, Refusal, RefusalKind};
use super::message::{Event, fitting};

const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// Events that are still undelivered after this time are dropped, so that later ones can proceed.
/// `Retry-After` extends it by up to [`LONGEST_WAIT`].
const GIVE_UP_AFTER: Duration = Duration::from_secs(180);
/// Attempts before dropping events that an otherwise healthy receiver rejects.
const FEW_TRIES: u32 = 3;

/// The outcome of delivering a list of events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delivered {
    All,
    /// Some events were dropped.
    NotAll,
    /// The receiver returned 404, and the events were dropped.
    NotFound,
    /// The receiver returned 410 and must not be called again.
    Gone,
}

/// Sends webhook requests, and reports their outcomes to logs and metrics.
pub trait Sender {
    fn send(&self, events: &[Event]) -> impl Future<Output = Result<(), Refusal>> + Send;

    /// Called after each failed attempt. `attempts` starts at 1.
    fn refused(&self, refusal: &Refusal, tries: u32);

    /// Called when delivery succeeds after an earlier failure.
    fn recovered(&self);

    /// Called when events are dropped and will not be retried.
    fn given_up(&self, events: usize, reason: &str);
}

/// Delivers events in order. Dropped events are replaced by a `missed` event.
pub async fn deliver_all(mut events: Vec<Event>, sender: &impl Sender) -> Delivered {
    let mut delivered = Delivered::All;
    while let Some(last) = events.get(fitting(&events) - 1) {
        let at_ms = last.at_ms;
        let rest = events.split_off(fitting(&events));
        let is_notice = events.iter().all(Event::is_missed);
        match deliver(events, sender).await {
            Delivered::All => events = rest,
            // Do not replace a dropped `missed` event with another, or this would loop forever.
            Delivered::NotAll if is_notice => (events, delivered) = (rest, Delivered::NotAll),
            Delivered::NotAll => events = [vec![Event::missed(at_ms)], rest].concat(),
            Delivered::NotFound => {
                if !rest.is_empty() {
                    sender.given_up(rest.len(), "webhook URL not found");
                }
                return Delivered::NotFound;
            }
            Delivered::Gone => return Delivered::Gone,
        }
    }
    delivered
}

/// Delivers one batch, with retries.
async fn deliver(events: Vec<Event>, sender: &impl Sender) -> Delivered {
    let (begin, mut pause, mut tries) = (Instant::now(), FIRST_PAUSE, 0);
    let mut wanted_time = Duration::ZERO;
    let mut groups = vec![events];
    let mut accepts_others = false;
    loop {
        let Round { left, accepts_some, refusal } = round(groups, sender).await;
        let Some(refusal) = refusal else {
            if tries > 0 {
                sender.recovered();
            }
            return Delivered::All;
        };
        groups = left;
        accepts_others |= accepts_some;
        tries += 1;
        sender.refused(&refusal, tries);
        let (is_about_these, wait) = match refusal.kind {
            RefusalKind::Gone => return Delivered::Gone,
            RefusalKind::NotFound => {
                sender.given_up(groups.iter().map(Vec::len).sum(), &refusal.reason);
                return Delivered::NotFound;
            }
            RefusalKind::Busy(wait) => (false, wait),
            RefusalKind::Body => (true, Duration::ZERO),
            RefusalKind::Other => (accepts_others, Duration::ZERO),
        };
        let patience = GIVE_UP_AFTER + wanted_time.min(LONGEST_WAIT);
        if (is_about_these && tries >= FEW_TRIES) || begin.elapsed() >= patience {
            sender.given_up(groups.iter().map(Vec::len).sum(), &refusal.reason);
            return Delivered::NotAll;
        }
        let is_busy = matches!(refusal.kind, RefusalKind::Busy(_));
        if refusal.kind == RefusalKind::Body || (tries >= FEW_TRIES && !is_busy) {
            groups = groups.into_iter().flat_map(by_application).collect();
        }
        // Jitter keeps multiple clusters from retrying a recovering receiver in lockstep.
        sleep(wait.max(pause.mul_f64(rand::random_range(0.75..1.25)))).await;
        wanted_time += wait;
        pause = (pause * 2).min(LONGEST_PAUSE);
    }
}

/// The result of sending each group once.
struct Round {
    /// The groups that still need to be delivered.
    left: Vec<Vec<Event>>,
    accepts_some: bool,
    /// The last failure in this round.
    refusal: Option<Refusal>,
}

async fn round(groups: Vec<Vec<Event>>, sender: &impl Sender) -> Round {
    let (before, mut left, mut last) = (groups.len(), Vec::new(), None);
    let mut groups = groups.into_iter();
    for group in groups.by_ref() {
        let Err(refusal) = sender.send(&group).await else { continue };
        left.push(group);
        let is_over =
            matches!(refusal.kind, RefusalKind::Busy(_) | RefusalKind::NotFound | RefusalKind::Gone);
        last = Some(refusal);
        if is_over {
            break;
        }
    }
    left.extend(groups);
    Round { accepts_some: left.len() < before, left, refusal: last }
}

/// Groups events by application, preserving their order.
fn by_application(events: Vec<Event>) -> Vec<Vec<Event>> {
    let mut groups: Vec<Vec<Event>> = Vec::new();
    for event in events {
        match groups.iter_mut().find(|group| group[0].application == event.application) {
            Some(group) => group.push(event),
            None => groups.push(vec![event]),
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    /// A fake receiver that responds as `handler` decides and records what it accepted.
    struct Receiver<J> {
        judge: J,
        accepted: Mutex<Vec<String>>,
        requests: Mutex<Vec<(Duration, usize)>>,
        begin: Instant,
    }

    impl<J: Fn(&[Event], Duration) -> Result<(), RefusalKind> + Sync> Receiver<J> {
        fn new(judge: J) -> Self {
            let (accepted, requests) = Default::default();
            Self { judge, accepted, requests, begin: Instant::now() }
        }

        fn accepted(&self) -> Vec<String> {
            self.accepted.lock().unwrap().clone()
        }
    }

    impl<J: Fn(&[Event], Duration) -> Result<(), RefusalKind> + Sync> Sender for Receiver<J> {
        async fn send(&self, events: &[Event]) -> Result<(), Refusal> {
            let at = self.begin.elapsed();
            self.requests.lock().unwrap().push((at, events.len()));
            (self.judge)(events, at).map_err(|kind| Refusal { kind, reason: String::new() })?;
            self.accepted.lock().unwrap().extend(events.iter().map(|event| event.id.clone()));
            Ok(())
        }

        fn refused(&self, _: &Refusal, _: u32) {}
        fn recovered(&self) {}
        fn given_up(&self, _: usize, _: &str) {}
    }

    fn event(application: &str, id: &str) -> Event {
        Event { id: id.to_owned(), application: Some(application.to_owned()), ..Event::missed(7) }
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_refused_of_one_application_holds_up_no_other() {
        for kind in [RefusalKind::Body, RefusalKind::Other] {
            let is_bad = |event: &Event| event.application.as_deref() == Some("BAD");
            let receiver = Receiver::new(
                |events: &[Event], _| if events.iter().any(is_bad) { Err(kind) } else { Ok(()) },
            );
            let events = vec![event("A", "a1"), event("BAD", "b1"), event("C", "c1"), event("A", "a2")];
            assert_eq!(deliver_all(events, &receiver).await, Delivered::All);
            assert_eq!(receiver.accepted(), ["a1", "a2", "c1", "missed-7"]);
            assert!(receiver.begin.elapsed() < Duration::from_secs(30), "{:?}", receiver.begin.elapsed());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_receiver_is_asked_again_when_it_says_so() {
        let ready = Duration::from_secs(240);
        let receiver = Receiver::new(
            |_: &[Event], at| {
                if at < ready { Err(RefusalKind::Busy(ready - at)) } else { Ok(()) }
            },
        );
        assert_eq!(deliver_all(vec![event("A", "a1")], &receiver).await, Delivered::All);
        let requests = receiver.requests.lock().unwrap().clone();
        assert_eq!(requests, [(Duration::ZERO, 1), (ready, 1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_receiver_that_always_asks_for_more_time_is_given_up() {
        for (wait_s, longest_s, most_requests) in [(0, 300, 30), (60, 900, 40), (600, 1900, 6)] {
            let wait = Duration::from_secs(wait_s);
            let receiver = Receiver::new(|_: &[Event], _| Err(RefusalKind::Busy(wait)));
            let delivered = deliver(vec![event("A", "a1")], &receiver).await;
            assert_eq!(delivered, Delivered::NotAll);
            assert!(receiver.begin.elapsed() < Duration::from_secs(longest_s), "{wait_s}");
            assert!(receiver.requests.lock().unwrap().len() < most_requests, "{wait_s}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_receiver_that_was_away_learns_that_it_lacks_events() {
        let back = GIVE_UP_AFTER + Duration::from_secs(60);
        let receiver =
            Receiver::new(|_: &[Event], at| if at < back { Err(RefusalKind::Other) } else { Ok(()) });
        let events = (0..150).map(|number| event("A", &number.to_string())).collect();
        assert_eq!(deliver_all(events, &receiver).await, Delivered::All);
        let accepted = receiver.accepted();
        assert_eq!((accepted.len(), &*accepted[0], &*accepted[1]), (51, "missed-7", "100"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_receiver_that_is_gone_is_asked_once() {
        let receiver = Receiver::new(|_: &[Event], _| Err(RefusalKind::Gone));
        assert_eq!(deliver_all(vec![event("A", "a1"), event("B", "b1")], &receiver).await, Delivered::Gone);
        assert_eq!(receiver.requests.lock().unwrap().len(), 1);
    }
}

//! Sends events until they are accepted, or until it is clear that they will not be.
//!
//! Events of several applications that are refused together are sent apart, so that one application holds up no other.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::answer::{LONGEST_WAIT, Refusal, RefusalKind};
use super::message::{Event, fitting};

const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// Events that are not accepted for so long are given up, so that later ones arrive. A receiver that asks for more time gets
/// up to [`LONGEST_WAIT`] beside this.
const GIVE_UP_AFTER: Duration = Duration::from_secs(180);
/// Events are given up after so many tries if the receiver works, but does not take these.
const FEW_TRIES: u32 = 3;

/// What became of events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delivered {
    All,
    /// The receiver lacks some.
    NotAll,
    /// It responded with 404, and the events were dropped.
    NotFound,
    /// It wants no more requests.
    Gone,
}

/// Sends the requests, and logs and counts how that goes.
pub trait Sender {
    /// # Errors
    /// [`Refusal`] if the events were not accepted.
    fn send(&self, events: &[Event]) -> impl Future<Output = Result<(), Refusal>> + Send;

    /// The events were not accepted, for the `tries`th time.
    fn refused(&self, refusal: &Refusal, tries: u32);

    /// All were accepted at last.
    fn recovered(&self);

    /// These are not sent again.
    fn given_up(&self, events: usize, reason: &str);
}

/// Sends events in their order. In place of those that are given up, their receiver gets one that says so.
pub async fn deliver_all(mut events: Vec<Event>, sender: &impl Sender) -> Delivered {
    let mut delivered = Delivered::All;
    while let Some(last) = events.get(fitting(&events) - 1) {
        let at_ms = last.at_ms;
        let rest = events.split_off(fitting(&events));
        let is_notice = events.iter().all(Event::is_missed);
        match deliver(events, sender).await {
            Delivered::All => events = rest,
            // A receiver that takes not even this would be asked for ever.
            Delivered::NotAll if is_notice => (events, delivered) = (rest, Delivered::NotAll),
            Delivered::NotAll => events = [vec![Event::missed(at_ms)], rest].concat(),
            Delivered::NotFound => {
                if !rest.is_empty() {
                    sender.given_up(rest.len(), "the URL was not found");
                }
                return Delivered::NotFound;
            }
            Delivered::Gone => return Delivered::Gone,
        }
    }
    delivered
}

/// Sends the events of one request.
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
        // Receivers that were away are not asked by all clusters at the same moment.
        sleep(wait.max(pause.mul_f64(rand::random_range(0.75..1.25)))).await;
        wanted_time += wait;
        pause = (pause * 2).min(LONGEST_PAUSE);
    }
}

/// How it went when each group was sent once.
struct Round {
    /// The groups that were not accepted.
    left: Vec<Vec<Event>>,
    accepts_some: bool,
    /// Why the last of these was not accepted.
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

/// The events of each application, in their order.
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

    /// A receiver that answers as `judge` says, and what it accepted.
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

//! Converts readers and their queries to and from the messages of the `Readers` RPC.

use std::time::Duration;

use rs_registry_core::registry::{AppName, InstanceId, InstanceKey};
use rs_registry_support::runtime::millis;
use tokio::time::Instant;

use crate::peers::peer;
use crate::peers::peer::reader::interest::Interest as InterestMessage;
use crate::peers::peer::{Reader, ReadersRequest, reader, reader_fetches};
use crate::readers::{Fetch, Interest, ReaderFetches, ReaderId, ReaderInfo, ReaderQuery};

pub(super) fn to_request(query: &ReaderQuery) -> ReadersRequest {
    ReadersRequest {
        behind: query.behind,
        name: query.name.clone(),
        applications: query.applications.clone(),
        drained: query.drained.iter().map(to_instance).collect(),
        ..ReadersRequest::default()
    }
}

fn to_instance(key: &InstanceKey) -> reader::Instance {
    reader::Instance { app: key.app.as_str().to_owned(), id: key.id.as_str().to_owned() }
}

pub(super) fn to_key(instance: reader::Instance) -> Option<InstanceKey> {
    Some(InstanceKey::new(AppName::parse(&instance.app).ok()?, InstanceId::parse(&instance.id).ok()?))
}

pub(super) fn to_message(info: ReaderInfo, now: Instant) -> Reader {
    Reader {
        id: info.reader.to_u64(),
        address: info.address.to_string(),
        agent: info.agent,
        has_cookie: info.has_cookie,
        is_connected: info.is_connected,
        instances: info.instances.iter().map(to_instance).collect(),
        interests: info.interests.into_iter().map(to_interest_message).collect(),
        interval_ms: info.interval.map(millis),
        silent_ms: millis(now.duration_since(info.last_read)),
        index: info.index,
    }
}

/// Returns `None` if the peer sent a value that this version cannot parse.
pub(super) fn from_message(message: Reader, now: Instant) -> Option<ReaderInfo> {
    Some(ReaderInfo {
        reader: ReaderId::from_u64(message.id),
        address: message.address.parse().ok()?,
        agent: message.agent,
        has_cookie: message.has_cookie,
        is_connected: message.is_connected,
        instances: message.instances.into_iter().filter_map(to_key).collect(),
        interests: message.interests.into_iter().filter_map(from_interest_message).collect(),
        interval: message.interval_ms.map(Duration::from_millis),
        last_read: now.checked_sub(Duration::from_millis(message.silent_ms)).unwrap_or(now),
        index: message.index,
    })
}

fn to_interest_message(interest: Interest<'_>) -> reader::Interest {
    let interest = match interest {
        Interest::Everything => InterestMessage::Everything(true),
        Interest::Applications(names) => InterestMessage::Applications(names.into_owned()),
        Interest::Vip(name) => InterestMessage::Vip(name.into_owned()),
    };
    reader::Interest { interest: Some(interest) }
}

fn from_interest_message(message: reader::Interest) -> Option<Interest<'static>> {
    Some(match message.interest? {
        InterestMessage::Everything(_) => Interest::Everything,
        InterestMessage::Applications(names) => Interest::Applications(names.into()),
        InterestMessage::Vip(name) => Interest::Vip(name.into()),
    })
}

pub(super) fn to_fetches_message(part: ReaderFetches) -> peer::ReaderFetches {
    let fetches = part.fetches.iter().map(|fetch| reader_fetches::Fetch {
        started_ms_ago: millis(fetch.age),
        duration_ms: millis(fetch.duration),
        index: fetch.index,
        has_cache: fetch.has_cache,
        is_merged: fetch.is_merged,
    });
    peer::ReaderFetches {
        id: part.reader.to_u64(),
        address: part.address.to_string(),
        fetches: fetches.collect(),
        agent: part.agent,
        interest: Some(to_interest_message(part.interest)),
        is_cached: part.is_cached,
        silent_ms: millis(part.idle_time),
    }
}

pub(super) fn from_fetches_message(message: peer::ReaderFetches) -> Option<ReaderFetches> {
    let fetches = message.fetches.iter().map(|fetch| Fetch {
        age: Duration::from_millis(fetch.started_ms_ago),
        duration: Duration::from_millis(fetch.duration_ms),
        index: fetch.index,
        has_cache: fetch.has_cache,
        is_merged: fetch.is_merged,
    });
    Some(ReaderFetches {
        reader: ReaderId::from_u64(message.id),
        address: message.address.parse().ok()?,
        fetches: fetches.collect(),
        agent: message.agent,
        interest: from_interest_message(message.interest?)?,
        is_cached: message.is_cached,
        idle_time: Duration::from_millis(message.silent_ms),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reader_round_trips() {
        let now = Instant::now() + Duration::from_secs(100);
        let key = |app, id| InstanceKey::new(AppName::parse(app).unwrap(), InstanceId::parse(id).unwrap());
        let reader = ReaderInfo {
            reader: ReaderId::from_u64(7),
            address: "10.0.0.7".parse().unwrap(),
            agent: "Java".to_owned(),
            has_cookie: true,
            is_connected: true,
            instances: vec![key("BILLING", "i-1")],
            interests: vec![
                Interest::Everything,
                Interest::Applications("A+B".into()),
                Interest::Vip("v".into()),
            ],
            interval: Some(Duration::from_secs(30)),
            last_read: now - Duration::from_secs(3),
            index: 17,
        };
        assert_eq!(from_message(to_message(reader.clone(), now), now), Some(reader.clone()));
        let once = ReaderInfo { interval: None, ..reader };
        assert_eq!(from_message(to_message(once.clone(), now), now), Some(once));
    }

    #[test]
    fn fetches_round_trip() {
        let fetch = Fetch {
            age: Duration::from_secs(9),
            duration: Duration::from_secs(1),
            index: 17,
            has_cache: true,
            is_merged: false,
        };
        let part = ReaderFetches {
            reader: ReaderId::from_u64(7),
            address: "10.0.0.7".parse().unwrap(),
            agent: "lua".to_owned(),
            interest: Interest::Vip("v".into()),
            is_cached: true,
            idle_time: Duration::from_secs(8),
            fetches: vec![fetch],
        };
        assert_eq!(from_fetches_message(to_fetches_message(part.clone())), Some(part));
    }
}

//! State shared by open dashboards: the latest event and the time series for future events.

use std::sync::{Arc, Mutex};

use axum::body::Bytes;
use rs_registry_support::runtime::lock;
use tokio::sync::{Semaphore, watch};

use crate::dashboard::{Rates, Series};

const MAX_VIEWERS: usize = 100;

/// Broadcasts dashboard events to a limited number of viewers.
pub struct Live {
    pub latest: watch::Sender<Latest>,
    pub series: Mutex<Series>,
    pub places: Arc<Semaphore>,
}

#[derive(Clone)]
pub enum Latest {
    Nothing,
    Event(Bytes),
    /// The node is shutting down; all streams end.
    End,
}

impl Default for Live {
    fn default() -> Self {
        Self {
            latest: watch::Sender::new(Latest::Nothing),
            series: Mutex::default(),
            places: Arc::new(Semaphore::new(MAX_VIEWERS)),
        }
    }
}

impl Live {
    /// Ends all streams and rejects new ones.
    pub fn close(&self) {
        self.places.close();
        self.latest.send_replace(Latest::End);
    }

    pub fn add(&self, rates: Rates) -> Rates {
        lock(&self.series).add(rates);
        rates
    }

    pub fn series(&self) -> Vec<Rates> {
        lock(&self.series).to_vec()
    }

    pub fn send(&self, event: Bytes) {
        self.latest.send_if_modified(|latest| {
            let goes_on = !matches!(latest, Latest::End);
            if goes_on {
                *latest = Latest::Event(event);
            }
            goes_on
        });
    }
}

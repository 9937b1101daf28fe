//! Validated benchmark options.

use std::sync::Arc;
use std::time::Duration;

use rs_registry_support::http_client::ServerUrl;
use rustls::ClientConfig;

#[derive(Debug, Clone)]
pub struct BenchPlan {
    pub workload: Workload,
    /// Never empty.
    pub urls: Vec<ServerUrl>,
    /// `None` if no URL uses TLS.
    pub tls: Option<Arc<ClientConfig>>,
    pub connections: usize,
    pub warm_up: Duration,
    pub duration: Duration,
    /// At least one.
    pub instances: usize,
    pub instances_per_app: usize,
    /// Uppercase, as servers report it.
    pub app_prefix: String,
    pub document: DocumentKind,
    pub lease_secs: u32,
    /// Whether the instances stay registered at the end.
    pub keep: bool,
    /// Requests per second across all connections; `None` for unthrottled.
    pub rate: Option<f64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    Register,
    Renew,
    Fetch {
        resource: Resource,
        gzip: bool,
    },
    Delta {
        gzip: bool,
    },
    Visible,
    Paced {
        renew: Duration,
        fetch: Duration,
    },
    /// `Paced` with a connection per client.
    Clients(ClientTiming),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientTiming {
    pub renew: Duration,
    pub fetch: Duration,
    /// For one attempt, including connecting.
    pub timeout: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Resource {
    /// The whole registry
    Apps,
    /// One application
    App,
    /// One instance
    Instance,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum DocumentKind {
    /// A typical Spring Cloud registration, about 1 KB
    Spring,
    /// The smallest document that every server accepts
    Small,
}

/// Default registrations per second for `visible`.
const DEFAULT_VISIBLE_RATE: u32 = 500;

impl Workload {
    /// The effective rate given the `--rate` value; `None` for unthrottled.
    pub fn rate(self, requested: Option<u32>) -> Option<f64> {
        let rate = match self {
            // The simulated clients follow their own schedule.
            Self::Paced { .. } | Self::Clients(_) => None,
            Self::Visible => Some(requested.unwrap_or(DEFAULT_VISIBLE_RATE)),
            _ => requested,
        };
        rate.filter(|rate| *rate > 0).map(f64::from)
    }

    /// `None` unless each instance renews on a schedule.
    pub(super) fn renewal_interval(self) -> Option<Duration> {
        match self {
            Self::Paced { renew, .. } | Self::Clients(ClientTiming { renew, .. }) => Some(renew),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::Renew => "renew",
            Self::Fetch { .. } => "fetch",
            Self::Delta { .. } => "delta",
            Self::Visible => "visible",
            Self::Paced { .. } | Self::Clients(_) => "paced",
        }
    }
}

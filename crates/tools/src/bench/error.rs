//! Errors that abort a benchmark.

use std::io;

use thiserror::Error;

use super::connection::RequestFailure;

#[derive(Debug, Error)]
pub enum BenchError {
    #[error("cannot resolve the host of {url}; check the name in --urls: {source}")]
    Lookup { url: String, source: io::Error },
    #[error("cannot register instances at {url}: {failure}{}", hint(failure))]
    Register { url: String, failure: RequestFailure },
    #[error("cannot read from {url} before the benchmark: {failure}{}", hint(failure))]
    Read { url: String, failure: RequestFailure },
    #[error(
        "{url} rejects reads with 403; a standalone Netflix server does this for five minutes after startup, \
         and always for the delta if disableDelta is set"
    )]
    Forbidden { url: String },
    #[error("{url} does not return the registered instances after {waited_secs} s: {reason}")]
    InstancesNotVisible { url: String, waited_secs: u64, reason: String },
    #[error("visible registers at one server and reads from the others; give at least two URLs in --urls")]
    TooFewUrls,
    #[error(
        "visible registers at each server in turn; set --connections to at least the number of URLs in --urls"
    )]
    TooFewConnections,
    #[error("a benchmark task failed (this is a bug): {0}")]
    Task(String),
    #[error("{error}; {left} instances could not be deregistered and remain until their leases expire")]
    CleanupIncomplete { error: Box<BenchError>, left: u64 },
    #[error("interrupted by {signal}; no report was produced")]
    Interrupted { signal: &'static str },
}

impl BenchError {
    /// Whether a server responded with 401.
    pub fn is_unauthorized(&self) -> bool {
        match self {
            Self::Register { failure, .. } | Self::Read { failure, .. } => {
                matches!(failure, RequestFailure::Status(401))
            }
            Self::CleanupIncomplete { error, .. } => error.is_unauthorized(),
            _ => false,
        }
    }
}

/// A hint to append to the message of a setup failure.
fn hint(failure: &RequestFailure) -> &'static str {
    match failure {
        RequestFailure::Status(401) => "",
        RequestFailure::Status(403) => "; the user or token needs the write role",
        RequestFailure::Status(404 | 405) => {
            "; --urls must point to the Eureka API, usually http://HOST:PORT/eureka"
        }
        _ => "; check the server URLs in --urls",
    }
}

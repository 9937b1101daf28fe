//! Errors that abort a benchmark.

use std::io;

use thiserror::Error;

use super::connection::Failure;

#[derive(Debug, Error)]
pub enum BenchError {
    #[error("cannot resolve the host of {url}; check the name in --urls: {source}")]
    Lookup { url: String, source: io::Error },
    #[error("cannot register instances at {url}: {failure}{}", advice(failure))]
    Register { url: String, failure: Failure },
    #[error("cannot read from {url} before the benchmark: {failure}{}", advice(failure))]
    Read { url: String, failure: Failure },
    #[error(
        "{url} rejects reads with 403; a standalone Netflix server does this for five minutes after startup, \
         and always for the delta if disableDelta is set"
    )]
    Refused { url: String },
    #[error("{url} does not return the registered instances after {waited_secs} s: {reason}")]
    Unexpected { url: String, waited_secs: u64, reason: String },
    #[error("visible registers at one server and reads from the others; give at least two URLs in --urls")]
    OneUrl,
    #[error(
        "visible registers at each server in turn; set --connections to at least the number of URLs in --urls"
    )]
    FewConnections,
    #[error("a benchmark task failed (this is a bug): {0}")]
    Task(String),
    #[error("{error}; {left} instances could not be deregistered and remain until their leases expire")]
    Left { error: Box<BenchError>, left: u64 },
    #[error("interrupted by {signal}; no report was produced")]
    Stopped { signal: &'static str },
}

impl BenchError {
    /// Whether a server responded with 401.
    pub fn is_about_credentials(&self) -> bool {
        match self {
            Self::Register { failure, .. } | Self::Read { failure, .. } => {
                matches!(failure, Failure::Status(401))
            }
            Self::Left { error, .. } => error.is_about_credentials(),
            _ => false,
        }
    }
}

/// A hint to append to the message of a setup failure.
fn advice(failure: &Failure) -> &'static str {
    match failure {
        Failure::Status(401) => "",
        Failure::Status(403) => "; the user or token needs the write role",
        Failure::Status(404 | 405) => {
            "; --urls must point to the Eureka API, usually http://HOST:PORT/eureka"
        }
        _ => "; check the server URLs in --urls",
    }
}

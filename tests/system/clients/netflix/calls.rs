//! Drives the library's `EurekaHttpClient` one call at a time.
//!
//! The driver uses the [`ClientProcess`] line protocol. Besides `stop`, it accepts these commands:
//!
//! | command | effect |
//! | --- | --- |
//! | `connect NAME ACCESS CODEC ACCEPT URLS` | creates and selects a transport; replies `done` |
//! | `select NAME` | selects an existing transport for subsequent calls; replies `done` |
//! | `node` | replies with the host and port of the last request, as a JSON string |
//! | `register DOCUMENT`, `renew DOCUMENT` | calls `register`, `sendHeartBeat` |
//! | `override DOCUMENT STATUS`, `remove-override DOCUMENT` | calls `statusUpdate`, `deleteStatusOverride` |
//! | `cancel APP ID` | calls `cancel` |
//! | `all [REGION …]`, `delta [REGION …]` | calls `getApplications`, `getDelta` |
//! | `vip VIP [REGION …]`, `svip VIP [REGION …]` | calls `getVip`, `getSecureVip` |
//! | `app APP`, `instance APP ID`, `instance-by-id ID` | calls `getApplication` or a `getInstance` overload |
//!
//! Each call replies with a JSON [`CallResult`]. Documents use Eureka's field names. The driver converts them
//! to and from library objects with the objects' own accessors, so only the library's codecs sit between a
//! registered document and the one read back.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use serde::Deserialize;
use serde_json::Value;

use super::super::application::ClientProcess;

/// How a transport handles failures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransportMode {
    /// Sends to a single node and returns its response as is.
    Direct,
    /// Configured like `DiscoveryClient`'s transport: tries the next node after an error and after most
    /// non-2xx responses.
    Retrying,
}

/// The formats that a transport sends and accepts.
#[derive(Debug, Clone, Copy)]
pub struct TransportFormat {
    /// The library's name for the codec.
    pub codec: &'static str,
    pub accept: Accept,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Accept {
    Full,
    Compact,
    /// The header that 2.0.6 sends. It is invalid, so the server returns full documents.
    CompactInBrackets,
}

/// Every format that the library supports, plus XML, which needs an extra filter. The library can read
/// compact JSON but not write it.
pub const TRANSPORT_FORMATS: [TransportFormat; 7] = [
    TransportFormat { codec: "LegacyJacksonJson", accept: Accept::Full },
    TransportFormat { codec: "JacksonJson", accept: Accept::Full },
    TransportFormat { codec: "XStreamJson", accept: Accept::Full },
    TransportFormat { codec: "XStreamXml", accept: Accept::Full },
    TransportFormat { codec: "LegacyJacksonJson", accept: Accept::Compact },
    TransportFormat { codec: "XStreamXml", accept: Accept::Compact },
    TransportFormat { codec: "LegacyJacksonJson", accept: Accept::CompactInBrackets },
];

impl TransportFormat {
    /// Returns a unique transport name for this format.
    pub fn name(&self) -> String {
        format!("{}-{}", self.codec, self.accept.name())
    }
}

impl Accept {
    fn name(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Compact => "compact",
            Self::CompactInBrackets => "[compact]",
        }
    }
}

/// The result of a call.
#[derive(Debug, PartialEq, Deserialize)]
pub struct CallResult {
    pub status: u16,
    pub entity: Value,
}

pub struct HttpClientDriver {
    driver: ClientProcess,
}

impl HttpClientDriver {
    pub fn start(mut driver: Command, log_file: PathBuf) -> Self {
        Self { driver: ClientProcess::start(&mut driver, log_file) }
    }

    /// Creates and selects a transport to `nodes`, named after the format.
    pub fn connect(&mut self, access: TransportMode, form: TransportFormat, nodes: &[SocketAddr]) {
        let access = match access {
            TransportMode::Direct => "direct",
            TransportMode::Retrying => "retrying",
        };
        let urls: Vec<String> = nodes.iter().map(|addr| format!("http://{addr}/eureka/")).collect();
        let args = [&form.name(), access, form.codec, form.accept.name(), &urls.join(",")];
        self.driver.execute("connect", &args).unwrap_or_else(|error| panic!("{error}"));
    }

    pub fn select(&mut self, form: TransportFormat) {
        self.driver.execute("select", &[&form.name()]).unwrap_or_else(|error| panic!("{error}"));
    }

    /// Returns the node that received the last request.
    pub fn node(&mut self) -> SocketAddr {
        self.driver.query("node", &[]).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Makes a library call. If the library throws, the exception is returned as the error.
    pub fn call(&mut self, line: &[&str]) -> Result<CallResult, String> {
        self.driver.query(line[0], &line[1..])
    }

    pub fn stop(self) {
        self.driver.stop();
    }
}

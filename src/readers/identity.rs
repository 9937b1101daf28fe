//! Identifies readers: who sent a request, and whether it caches the instance list.

use std::net::IpAddr;

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Identifies a reader. The ID is the same on every node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct ReaderId(u64);

/// The client that sent a read.
#[derive(Debug, Clone, Copy)]
pub struct ReadRequester<'r> {
    pub address: IpAddr,
    /// `DiscoveryIdentity-Id` if present, otherwise `User-Agent`.
    pub agent: &'r str,
    /// The ID from the reader cookie, if the client returned one.
    pub cookie: Option<ReaderId>,
}

impl ReaderId {
    /// Generates the ID for a new cookie.
    pub fn random() -> Self {
        Self(rand::random())
    }

    pub fn from_u64(id: u64) -> Self {
        Self(id)
    }

    pub fn to_u64(self) -> u64 {
        self.0
    }
}

impl ReadRequester<'_> {
    /// The cookie ID, falling back to a hash of the address and agent.
    pub fn id(&self) -> ReaderId {
        self.cookie.unwrap_or_else(|| self.id_by_address())
    }

    /// The ID of a client that sends no cookie.
    pub fn id_by_address(&self) -> ReaderId {
        let address = match self.address.to_canonical() {
            IpAddr::V4(address) => u64::from(address.to_bits()),
            IpAddr::V6(address) => xxh3_64_with_seed(&address.octets(), 0),
        };
        ReaderId(xxh3_64_with_seed(self.agent.as_bytes(), address))
    }
}

/// `User-Agent` prefixes of tools that never cache. `Mozilla` also covers PowerShell.
const TOOL_AGENTS: [&str; 18] = [
    "bruno-runtime",
    "check_http",
    "curl",
    "ELB-HealthChecker",
    "GoogleHC",
    "HTTPie",
    "hurl",
    "insomnia",
    "IntelliJ HTTP Client",
    "kube-probe",
    "Lynx",
    "Mozilla",
    "PostmanRuntime",
    "Thunder Client",
    "vscode-restclient",
    "Wget",
    "wget2",
    "xh",
];

/// Whether a client caches the instance list, as inferred from its request.
///
/// Only a caching client can call an instance after it was removed, so only those count as readers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CacheBehavior {
    /// An interactive or scripting tool, or a client that an operator has exempted.
    NoCache,
    /// An unrecognized client. It is assumed to have a cache if it polls regularly.
    Unknown,
    /// A Eureka client that may be filling its cache for the first time.
    FillsCache,
    /// The client fetches a delta or sends `If-None-Match`, so it already has a cache.
    HasCache,
}

impl CacheBehavior {
    pub(super) fn is_caching(self) -> bool {
        matches!(self, Self::FillsCache | Self::HasCache)
    }
}

/// Whether the `User-Agent` belongs to a tool that never caches.
pub fn is_tool(user_agent: &str) -> bool {
    let matches_tool = |tool: &&str| {
        let (name, rest) = user_agent.as_bytes().split_at_checked(tool.len()).unwrap_or_default();
        name.eq_ignore_ascii_case(tool.as_bytes()) && matches!(rest.first(), None | Some(b'/' | b' '))
    };
    // Java appends its version to a custom process-wide agent, which may imitate a tool.
    TOOL_AGENTS.iter().any(matches_tool) && !user_agent.contains(" Java/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tools_are_detected_by_user_agent() {
        for tool in [
            "curl/8.5.0",
            "Wget/1.21.3",
            "Wget",
            "HTTPie/3.2.4",
            "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0",
            "Mozilla/5.0 (Windows NT; Windows NT 10.0; en-US) WindowsPowerShell/5.1.26100.4202",
            "Mozilla/5.0 (Macintosh; Darwin 21.6.0; en-US) PowerShell/7.2.7",
            "PostmanRuntime/7.43.3",
            "insomnia/11.1.0",
            "IntelliJ HTTP Client/GoLand 2024.1.3",
        ] {
            assert!(is_tool(tool), "{tool}");
        }
    }

    #[test]
    fn http_libraries_are_not_tools() {
        for agent in [
            "",
            "Java/17.0.15",
            "Mozilla/5.0 Java/17.0.15",
            "Java-http-client/17.0.15",
            "Java-EurekaClient/v2.0.4",
            "Apache-HttpClient/5.4.4 (Java/21.0.7)",
            "ReactorNetty/1.2.3",
            "Python-urllib/3.11",
            "python-httpx/0.28.1",
            "python-requests/2.32.3",
            "node",
            "axios/1.7.4",
            "Go-http-client/1.1",
            "Prometheus/3.1.0",
            "GuzzleHttp/6.3.3 curl/7.58.0 PHP/7.2",
            "curlew/1.0",
            "my-gateway",
        ] {
            assert!(!is_tool(agent), "{agent}");
        }
    }
}

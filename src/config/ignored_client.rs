//! The value type of `ignored_clients`.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use thiserror::Error;

use super::IpNetwork;
use super::dns::IpNetworkError;

/// Clients that drains do not wait for: `AGENT`, `AGENT@NETWORK` or `@NETWORK`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IgnoredClient {
    agent_prefix: String,
    network: Option<IpNetwork>,
}

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum IgnoredClientError {
    #[error(transparent)]
    Network(#[from] IpNetworkError),
    #[error("{0:?} is an address, not the start of a User-Agent: write @{0}")]
    MissingAt(String),
}

impl IgnoredClient {
    pub fn matches(&self, agent: &str, address: IpAddr) -> bool {
        let prefix = agent.get(..self.agent_prefix.len());
        prefix.is_some_and(|prefix| prefix.eq_ignore_ascii_case(&self.agent_prefix))
            && self.network.as_ref().is_none_or(|network| network.contains(address))
    }
}

impl FromStr for IgnoredClient {
    type Err = IgnoredClientError;

    fn from_str(text: &str) -> Result<Self, IgnoredClientError> {
        match text.rsplit_once('@') {
            Some((agent, network)) => {
                Ok(Self { agent_prefix: agent.trim().to_owned(), network: Some(network.trim().parse()?) })
            }
            None if text.parse::<IpNetwork>().is_ok() => Err(IgnoredClientError::MissingAt(text.to_owned())),
            None => Ok(Self { agent_prefix: text.to_owned(), network: None }),
        }
    }
}

impl fmt::Display for IgnoredClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.agent_prefix)?;
        match &self.network {
            Some(network) => write!(f, "@{network}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_and_network_must_both_match() {
        let address = "::ffff:10.0.0.9".parse().unwrap();
        let matches =
            |text: &str| text.parse::<IgnoredClient>().unwrap().matches("python-requests/2.32.3", address);
        for text in ["python-requests", "Python-Requests/2 @ 10.0.0.0/8", "@10.0.0.9"] {
            assert!(matches(text), "{text}");
        }
        for text in ["requests", "python-requests/2.32.30", "python-requests@10.0.0.8", "Java@10.0.0.9"] {
            assert!(!matches(text), "{text}");
        }
    }

    #[test]
    fn errors_name_the_fix() {
        let error = |text: &str| text.parse::<IgnoredClient>().unwrap_err().to_string();
        assert!(error("10.0.0.9").ends_with("write @10.0.0.9"));
        assert!(error("monitor@").contains("use CIDR notation"));
        assert!(error("@").contains("use CIDR notation"));
    }
}

//! Derives a reader's identity from its request.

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

//! DNS interface: serves the addresses and ports of `UP` instances from this node's view.
//!
//! [`Responder`] is a pure function from a query and a view to a response. `lookup` resolves names, and
//! `endpoints` converts instances into records. [`DnsService`] listens on UDP and TCP, and `rate_limit`
//! guards against amplification attacks. The server is authoritative only: it never recurses or forwards.

mod lookup;
mod responder;
mod server;
#[cfg(test)]
mod tests;
mod udp;

pub(crate) use responder::Responder;
pub(crate) use server::{DnsService, DnsSockets, MAX_CONNECTIONS};

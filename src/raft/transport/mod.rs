//! Connections to the other nodes, and the messages that this node sends on them.
//!
//! `outgoing` is openraft's network: it sends appends, votes and snapshots. `append_stream` leaves out appends that are
//! `superseded` by the next one. `forward_stream` takes batches to the leader, which finds by `transit` those that were long on
//! their way. Both use a `connection`, which a `connector` makes to where the `address_book` has the node; the `resolver` looks up
//! the name in that address.
//!
//! Transfers time out on lack of `progress`, not on total time. `retention` keeps the log that a slow follower still needs.

mod address_book;
mod append_stream;
mod connection;
mod connector;
mod download;
mod forward_stream;
mod outgoing;
mod progress;
mod resolver;
mod retention;
mod revocable;
mod rpc_error;
mod superseded;
mod transit;

pub use address_book::{AddressBook, AddressChange};
pub(super) use connection::{PeerConnection, root_cause};
pub(super) use connector::CONNECT_TIMEOUT;
pub use connector::Connector;
#[cfg(test)]
pub(super) use connector::TcpConnector;
pub(super) use download::download_snapshot;
pub use forward_stream::Forwarded;
pub(super) use forward_stream::{ForwardStream, NotSent};
pub(super) use outgoing::{NetworkFactory, snapshot_chunks};
pub use progress::{MeteredConnection, ReceivedBytes};
pub use resolver::Resolver;
pub(super) use retention::LogRetention;
pub use transit::{Arrivals, CallClock};

//! Peer connections and outgoing messages.
//!
//! `outgoing` implements openraft's network: appends, votes and snapshots. `append_stream` pipelines appends,
//! dropping `superseded` ones. `forward_stream` carries batches to the leader, where `transit` detects late
//! ones. Both use a `connection`, which a `connector` opens to the address in the `address_book`; the
//! `resolver` resolves its host name.
//!
//! Transfers time out on lack of `progress`, not on total time. `retention` keeps the log that a slow
//! follower still needs.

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
pub use connector::PeerConnector;
#[cfg(test)]
pub(super) use connector::TcpConnector;
pub(super) use download::download_snapshot;
pub use forward_stream::ForwardedBatch;
pub(super) use forward_stream::{ForwardStream, NotSent};
pub(super) use outgoing::{NetworkFactory, snapshot_chunks};
pub use progress::{MeteredConnection, ReceivedBytes};
pub use resolver::Resolver;
pub(super) use retention::LogRetention;
pub use transit::{LateBatchDetector, StreamClock};

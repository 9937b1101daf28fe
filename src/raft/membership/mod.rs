//! Membership changes: operator requests, auto-join, and replacement of a lost node.
//!
//! `message` defines the requests, `rules` validates them, and `change` executes them. `pending` completes
//! changes that a previous leader started.

mod advertised_address;
mod auto_join;
mod change;
mod message;
mod peer_list;
mod pending;
mod replace;
mod rules;
mod two_voters;

pub use auto_join::auto_join;
pub use message::{MembershipChange, MembershipError};
pub use peer_list::sync_peers_with_membership;
pub use pending::VoterChange;
pub use replace::replace_lost_node;
pub use two_voters::{voter_count_warning, warn_about_two_voters};

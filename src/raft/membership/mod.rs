//! Changes of the cluster's members: by an operator, by a new node that joins by itself, or by one that replaces a lost
//! node.
//!
//! `message` is a change as it is asked for, `rules` decides whether the leader makes it, and `change` makes it.
//! `unfinished` finishes what a former leader began.

mod auto_join;
mod change;
mod message;
mod own_address;
mod peer_list;
mod replace;
mod rules;
mod two_voters;
mod unfinished;

pub use auto_join::auto_join;
pub use message::{MembershipChange, MembershipError};
pub use peer_list::keep_peers_current;
pub use replace::replace_lost_node;
pub use two_voters::{voter_count_warning, warn_about_two_voters};
pub use unfinished::VoterChange;

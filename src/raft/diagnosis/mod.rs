//! Explains why there is no leader or why this node is not ready, and how to fix it.
//!
//! `causes` derives readiness blockers from local state and the peers' latest reports. `readiness` decides
//! whether this node is ready to serve.

mod causes;
mod readiness;

pub use causes::{log_readiness_blockers, readiness_blockers};

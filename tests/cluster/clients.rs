//! Helpers for background client threads.

use std::sync::atomic::{AtomicBool, Ordering};

/// Sets a stop flag on drop, so client threads exit even if the test panics.
pub struct StopOnDrop<'a>(pub &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

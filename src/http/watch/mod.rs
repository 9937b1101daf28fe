//! Change propagation to clients: long polls, watches, reader tracking and drains.

pub mod catch_up;
pub mod drain;
pub mod held_requests;
pub mod hold;
pub mod reader_cookie;
pub mod reading;
pub mod version;
pub mod watchers;

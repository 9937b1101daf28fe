//! Change propagation to clients: long polls, watches, reader tracking and drains.

pub mod catch_up;
pub mod drain;
pub mod long_poll;
pub mod long_polls;
pub mod reader_cookie;
pub mod reading;
pub mod version;
pub mod watchers;

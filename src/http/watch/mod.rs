//! Change propagation to clients: long polls, watches, reader tracking and drains.

pub(crate) mod catch_up;
pub(crate) mod drain;
pub(crate) mod long_poll;
pub(crate) mod long_polls;
pub(crate) mod reader_cookie;
pub(crate) mod reading;
pub(crate) mod version;
pub(crate) mod watchers;

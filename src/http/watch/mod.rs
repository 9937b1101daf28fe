//! Change propagation to clients: long polls, watches, reader tracking and drains.

pub(crate) mod drain;
pub(crate) mod long_poll;
pub(crate) mod reader_cookie;
pub(crate) mod reading;
pub(crate) mod watchers;

//! XML codec for instances.

pub mod decode;
pub mod encode;
pub mod names;
pub mod reader;
pub mod writer;

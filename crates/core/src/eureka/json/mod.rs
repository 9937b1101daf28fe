//! JSON codec for instances.

pub mod data_center;
pub mod decode;
pub mod encode;
pub mod metadata;
pub mod value;

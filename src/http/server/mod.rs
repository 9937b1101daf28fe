//! Accepts client connections and serves HTTP/1 and HTTP/2 on them.

mod client_stream;
mod http2;
mod linger;
pub(crate) mod listen;
mod preface;
mod protocol_mismatch;

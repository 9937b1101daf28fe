//! Access control and TLS.

mod access;
mod ca_rotation;
mod certificate_warnings;
mod client_tls;
mod command_line;
mod file_reads;
mod identities;
mod limits;
mod peer_tls;
mod permissions;
mod secret_leaks;

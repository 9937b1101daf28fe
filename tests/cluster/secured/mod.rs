//! Access control and TLS.

mod access;
mod ca_rotation;
mod certificate_reloads;
mod certificate_trust;
mod certificate_warnings;
mod cli_identity;
mod client_tls;
mod command_line;
mod file_reads;
mod identities;
mod limits;
mod misconfiguration;
mod peer_tls;
mod permissions;
mod secret_leaks;

//! Sets up a secure cluster: [`init`] writes each node's files on the operator's machine, and [`install`] puts one
//! node's files in place on its own machine. In the Helm chart, [`kubernetes`] writes the same keys and users to Secrets.
//!
//! All compare the desired files with those that exist, and compute every change before they make the first.
//! [`staging`] checks the result as a starting node would. An invalid request or file therefore changes nothing, and a
//! run can be repeated.

mod authority;
mod copies;
mod deployment;
mod drop_in;
mod files;
mod host;
pub(crate) mod init;
pub(crate) mod install;
pub(crate) mod kubernetes;
mod members;
mod named_files;
mod operator;
mod staging;
mod system;

pub(crate) use authority::RotationStep;
pub(crate) use deployment::Deployment;
pub(crate) use host::{HostName, NodeNames, parse_certificate_name};
pub(crate) use operator::{PasswordStep, service_url_property};

// The files of a node, both in its generated directory and once installed.
pub(crate) const CONFIG_FILE: &str = "node.toml";
pub(crate) const CA_FILE: &str = "ca.pem";
pub(crate) const CERT_FILE: &str = "node.pem";
pub(crate) const KEY_FILE: &str = "node.key";
pub(crate) const AUTH_FILE: &str = "auth.toml";

const INSTALLED_CONFIG_DIR: &str = "/etc/rs-registry";
const STATE_DIR: &str = "/var/lib/rs-registry";
const INSTALLED_DATA_DIR: &str = "/var/lib/rs-registry/node";

/// Every certificate covers these, for health checks and port forwarding.
const LOCAL_NAMES: [&str; 2] = ["localhost", "127.0.0.1"];

const CLIENT_PORT: u16 = 8761;
const PEER_PORT: u16 = 9761;

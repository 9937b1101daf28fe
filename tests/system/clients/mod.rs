//! Unmodified Eureka clients for Java, Go, JavaScript and Python work with a cluster, also while each of
//! its nodes is killed.
//!
//! `tests/system/clients/run.sh` fetches and builds the clients in `target/clients` and runs these tests, which are ignored
//! otherwise. `tests/system/clients/run.sh spring::` runs those of one module.

pub mod application;
mod change_delay;
mod client;
mod deployment;
pub mod drivers;
mod edge_cases;
mod fargo;
mod frameworks;
mod go_kit;
mod hanging_node;
mod javascript;
mod lanes;
mod load;
mod netflix;
mod prometheus;
mod python;
mod registry_view;
mod scenario;
mod spring;
mod watch;

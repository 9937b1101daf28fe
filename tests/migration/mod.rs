//! Moves real clients from Spring Cloud's Eureka servers to a cluster and back without a gap, while both replicate to
//! each other.
//!
//! A prober looks up every service at every server a few times a second: there must always be a live instance that is
//! `UP`. Clients reach the servers through recording proxies ([`door`]), which check that no renewal of a live client
//! gets a 404.
//!
//! `tests/migration/run.sh` builds the server and the clients and runs these tests, which are ignored otherwise. A
//! failed run prints what happened, the registry of each server, and the end of each log. The logs stay in
//! `target/migration/NAME`.

mod back;
mod door;
mod eureka_server;
mod fleet;
mod ledger;
mod listing;
mod moving;
mod overriding;
mod pace;
mod planted;
mod prober;
mod proxy;
mod repeater;
mod report;
mod retried;
mod stage;
mod story;
mod there;

use crate::clients::{application, program};

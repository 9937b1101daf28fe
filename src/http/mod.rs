//! The HTTP server for clients, browsers and operators.
//!
//! [`route_table`] has every route. [`connection`] accepts clients, admits their requests and notices what they were sent. By its
//! [`routing`], [`service`] hands a request to a handler:
//!
//! - [`eureka`] answers Eureka's clients. A handler that writes makes a command of the request, proposes it, and answers by its
//!   outcome. Reads are answered from this node's own view.
//! - [`following`] has what waits for changes: held reads, watchers and drains.
//! - [`operators`] has the node's own pages: health checks, metrics, the dashboard and the API behind it.
//!
//! Each uses those below it in this list of files: connection, service, operators, eureka, following, state, and what all share.

mod answer;
mod base_options;
mod connection;
mod error;
mod eureka;
mod following;
mod ip_address;
mod operators;
mod permitted;
mod request;
mod request_body;
mod route_table;
mod routing;
mod service;
mod state;
mod tag;
mod write;

pub use connection::access_control::AccessControl;
pub use connection::listen::{Guard, serve};
pub use following::hold::encode_awaited_delta;
pub use operators::events::send_dashboard_events;
pub use request::{AfterPause, Parameters};
pub use route_table::EurekaAction;
pub use routing::{LeadsTo, Target};
pub use service::HttpService;
pub use state::{AppState, ClusterInfo};

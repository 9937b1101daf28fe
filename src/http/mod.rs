//! The HTTP server for clients, browsers and operators.
//!
//! [`route_table`] lists every route. [`connection`] accepts clients, admits requests and tracks response
//! delivery. [`service`] then dispatches each request, using [`routing`]:
//!
//! - [`eureka`] serves Eureka clients. Write handlers propose a command and map its outcome to a response.
//!   Reads are served from the local view.
//! - [`following`] handles requests that wait for changes: long polls, watches and drains.
//! - [`operators`] serves health checks, metrics, the dashboard and the admin API.
//!
//! Each module depends only on later ones in this list: `connection`, `service`, `operators`, `eureka`,
//! `following`, `state`, and the shared helpers.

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

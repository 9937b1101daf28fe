//! The HTTP server for clients, browsers and operators.
//!
//! `route_table` lists every route. `server` accepts clients, admits requests and tracks response
//! delivery. `service` then dispatches each request, using `routing`:
//!
//! - `eureka` serves Eureka clients. Write handlers propose a command and map its outcome to a response.
//!   Reads are served from the local view.
//! - `watch` handles requests that wait for changes: long polls, watches and drains.
//! - `admin` serves health checks, metrics, the dashboard and the admin API.
//!
//! Each module depends only on later ones in this list: `server`, `service`, `admin`, `eureka`,
//! `watch`, `state`, and the shared helpers.

mod admin;
mod base_options;
mod error;
mod eureka;
mod middleware;
mod overload;
mod rejection;
mod request;
mod request_body;
mod response;
mod route_table;
mod routing;
mod server;
mod service;
mod session;
mod state;
mod watch;
mod write;

pub use admin::dashboard::send_dashboard_events;
pub use middleware::Pipeline;
pub use middleware::access_control::AccessControl;
pub use request::{AfterIdle, ConnectedClient, QueryParameters};
pub use route_table::EurekaAction;
pub use routing::{Destination, RouteMatch};
pub(crate) use server::LISTEN_BACKLOG;
pub use server::{PortSecurity, serve};
pub use service::HttpService;
pub use state::{AppState, ClusterInfo};
pub use watch::long_poll::encode_awaited_delta;

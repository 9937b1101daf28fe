//! The HTTP server for clients, browsers and operators.
//!
//! Start with `routes`, which lists every route. `server` accepts a connection, `path` normalizes each request's
//! path, and the axum router from `routing` matches it. `middleware` then admits the request and calls its handler:
//!
//! - `eureka` serves Eureka clients. Write handlers propose a command and map its outcome to a response.
//!   Reads are served from the local view.
//! - `watch` handles requests that wait for changes: long polls, watches and drains.
//! - `admin` serves health checks, metrics, the dashboard and the admin API.

mod admin;
mod base_options;
mod error;
mod eureka;
mod extract;
mod fallback;
mod middleware;
mod overload;
mod path;
mod rejection;
mod request;
mod request_body;
mod response;
mod routes;
mod routing;
mod server;
mod session;
mod state;
mod unsent_pages;
mod warnings;
mod watch;
mod write;

pub use admin::dashboard::send_dashboard_events;
pub use middleware::Pipeline;
pub use middleware::access_control::AccessControl;
pub use request::{AfterIdle, ConnectedClient, QueryParameters};
pub use routing::resolve_route;
pub(crate) use server::LISTEN_BACKLOG;
pub use server::{PortSecurity, serve};
pub use state::AppState;
pub(crate) use warnings::publish_warnings;
pub(crate) use watch::long_poll::wake_subscribers;

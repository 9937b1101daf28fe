//! Admits the gRPC streams of applications and Envoy proxies, and passes them to [xDS](crate::xds).

use std::sync::Arc;

use axum::http::{Request, Response, Uri, header};
use hyper::body::Incoming;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::Service;

use crate::auth::AuthError;
use crate::http::middleware::access_control::AccessControl;
use crate::http::rejection::log_stream_rejection;
use crate::http::request::ConnectedClient;
use crate::xds::{XdsCaller, XdsServer, ads_method_for};

pub(super) fn is_grpc(request: &Request<Incoming>) -> bool {
    let content_type = request.headers().get(header::CONTENT_TYPE);
    content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

pub(super) struct GrpcHandler {
    pub server: XdsServer,
    pub access_control: Arc<AccessControl>,
}

impl GrpcHandler {
    /// Calls `on_stream_limit` if the stream is rejected because `max_xds_streams` is reached.
    pub(super) async fn handle(
        &self,
        mut request: Request<Incoming>,
        client: &ConnectedClient,
        on_stream_limit: impl FnOnce(),
    ) -> Response<Body> {
        if let Err(error) = self.access_control.check_host(&request, client) {
            return Status::permission_denied(error.to_string()).into_http();
        }
        let (wildcard_method, from) = (ads_method_for(request.uri().path()), client.from);
        let caller = match self.access_control.admit_stream(request.headers(), client).await {
            Ok(permissions) => {
                XdsCaller { address: from.ip(), permissions, is_non_ads: wildcard_method.is_some() }
            }
            Err(rejection) => return status(&rejection).into_http(),
        };
        if let Some(method) = wildcard_method {
            *request.uri_mut() = Uri::from_static(method);
        }
        request.extensions_mut().insert(caller);
        let Ok(response) = self.server.clone().call(request).await;
        let status = Status::from_header_map(response.headers());
        if status.is_some_and(|status| status.code() == Code::ResourceExhausted) {
            log_stream_rejection(from, "max_xds_streams is reached");
            on_stream_limit();
        }
        response
    }
}

fn status(rejection: &AuthError) -> Status {
    match rejection {
        AuthError::MissingCredentials | AuthError::MalformedCredentials | AuthError::InvalidCredentials => {
            Status::unauthenticated(
                "send the credentials of a user or token with the read role in the authorization metadata",
            )
        }
        AuthError::Rejected(reason) => Status::unauthenticated(reason),
        AuthError::NoGrant(reason) => Status::permission_denied(reason),
        AuthError::KeysUnavailable(reason) => Status::unavailable(reason),
        AuthError::Busy => Status::unavailable("too many concurrent authentication attempts; retry later"),
        AuthError::RateLimited(wait) => {
            Status::resource_exhausted(format!("too many requests from this address; retry in {wait:?}"))
        }
    }
}

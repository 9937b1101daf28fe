//! The extractors of the Eureka API.

use axum::extract::{FromRequestParts, RawPathParams};
use axum::http::request::Parts;
use rs_registry_core::eureka::WireFormat;
use rs_registry_core::registry::{InstanceKey, LaneName};

use crate::http::error::HttpError;
use crate::http::extract::RequestContext;
use crate::http::path::PathError;
use crate::http::request;

/// The parameters of a Eureka path. An empty one at its end is absent, which `Path` would reject.
pub(crate) struct PathNames {
    pub app: String,
    pub id: String,
    pub name: String,
}

impl<S: Send + Sync> FromRequestParts<S> for PathNames {
    type Rejection = HttpError;

    async fn from_request_parts(head: &mut Parts, state: &S) -> Result<Self, HttpError> {
        let parameters =
            RawPathParams::from_request_parts(head, state).await.map_err(|_| PathError::NotUtf8)?;
        let get = |name| parameters.iter().find(|(key, _)| *key == name).unwrap_or_default().1.to_owned();
        Ok(Self { app: get("app"), id: get("id"), name: get("name") })
    }
}

/// The instance that a write addresses.
pub(crate) struct TargetInstance {
    /// Has the lane-qualified name that the instance is registered under.
    pub key: InstanceKey,
    /// The application name that the client sent.
    pub app: String,
    pub lane: Option<LaneName>,
    /// Like Eureka, every write negotiates a response format, even if its response has no body.
    pub format: WireFormat,
}

impl FromRequestParts<RequestContext> for TargetInstance {
    type Rejection = HttpError;

    async fn from_request_parts(head: &mut Parts, context: &RequestContext) -> Result<Self, HttpError> {
        let PathNames { app, id, .. } = PathNames::from_request_parts(head, context).await?;
        let format = request::format(&head.headers)?;
        let options = &context.arrival.path.options;
        let key = request::key(&options.qualify_app(&app), &id)?;
        Ok(Self { key, app, lane: options.lane.clone(), format })
    }
}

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
pub(crate) struct PathNames(RawPathParams);

impl PathNames {
    pub(crate) fn app(&self) -> &str {
        self.get("app")
    }

    pub(crate) fn id(&self) -> &str {
        self.get("id")
    }

    pub(crate) fn name(&self) -> &str {
        self.get("name")
    }

    fn get(&self, parameter: &str) -> &str {
        self.0.iter().find(|(name, _)| *name == parameter).map_or("", |(_, value)| value)
    }
}

impl<S: Send + Sync> FromRequestParts<S> for PathNames {
    type Rejection = HttpError;

    async fn from_request_parts(head: &mut Parts, state: &S) -> Result<Self, HttpError> {
        let parameters =
            RawPathParams::from_request_parts(head, state).await.map_err(|_| PathError::NotUtf8)?;
        Ok(Self(parameters))
    }
}

/// The instance that a write addresses.
pub(crate) struct TargetInstance {
    /// Has the lane-qualified name that the instance is registered under.
    pub key: InstanceKey,
    /// The names that the client sent.
    pub path: PathNames,
    pub lane: Option<LaneName>,
    /// Like Eureka, every write negotiates a response format, even if its response has no body.
    pub format: WireFormat,
}

impl FromRequestParts<RequestContext> for TargetInstance {
    type Rejection = HttpError;

    async fn from_request_parts(head: &mut Parts, context: &RequestContext) -> Result<Self, HttpError> {
        let path = PathNames::from_request_parts(head, context).await?;
        let format = request::format(&head.headers)?;
        let options = &context.arrival.path.options;
        let key = request::key(&options.qualify_app(path.app()), path.id())?;
        Ok(Self { key, path, lane: options.lane.clone(), format })
    }
}

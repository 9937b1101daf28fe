//! An optional URL prefix for all routes, for clients and proxies that used one with their Eureka server.

use std::ops::Deref;
use std::str::FromStr;
use std::sync::Arc;

use serde::Deserialize;
use thiserror::Error;

/// First path segments of the node's routes. `eureka` is allowed as a base path because it contains only the
/// Eureka API.
const RESERVED_SEGMENTS: [&str; 9] =
    ["actuator", "api", "dashboard", "livez", "metrics", "readyz", "serverinfo", "v1", "v2"];

/// Either empty, or a path with a leading slash and no trailing slash.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct BasePath(Arc<str>);

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum BasePathError {
    #[error("invalid path {0:?}: segments may contain only a-z A-Z 0-9 . _ ~ - (for example /registry)")]
    Malformed(String),
    #[error("/{0} is reserved for the node's own routes; choose another path")]
    Reserved(String),
}

impl Deref for BasePath {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl FromStr for BasePath {
    type Err = BasePathError;

    fn from_str(text: &str) -> Result<Self, BasePathError> {
        let path = text.trim().trim_matches('/');
        if path.is_empty() {
            return Ok(Self::default());
        }
        let is_valid_segment = |segment: &str| {
            !matches!(segment, "" | "." | "..")
                && segment.bytes().all(|b| b.is_ascii_alphanumeric() || b"._~-".contains(&b))
        };
        if !path.split('/').all(is_valid_segment) {
            return Err(BasePathError::Malformed(text.to_owned()));
        }
        match path.split('/').next().filter(|first| RESERVED_SEGMENTS.contains(first)) {
            Some(reserved) => Err(BasePathError::Reserved(reserved.to_owned())),
            None => Ok(Self(format!("/{path}").into())),
        }
    }
}

impl TryFrom<String> for BasePath {
    type Error = BasePathError;

    fn try_from(text: String) -> Result<Self, BasePathError> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_leading_and_trailing_slashes() {
        for text in ["registry", "/registry", "/registry/", " registry/ "] {
            assert_eq!(text.parse::<BasePath>().as_deref(), Ok("/registry"), "{text:?}");
        }
        assert_eq!("/infra/eureka-1".parse::<BasePath>().as_deref(), Ok("/infra/eureka-1"));
        for empty in ["", "/"] {
            assert_eq!(empty.parse::<BasePath>(), Ok(BasePath::default()), "{empty:?}");
        }
    }

    #[test]
    fn rejects_malformed_and_reserved_paths() {
        for text in ["http://n1/registry", "/a//b", "/../b", "/a b", "/a?b", "/{a}"] {
            assert_eq!(text.parse::<BasePath>(), Err(BasePathError::Malformed(text.to_owned())));
        }
        assert_eq!("/api/eureka".parse::<BasePath>(), Err(BasePathError::Reserved("api".to_owned())));
    }
}

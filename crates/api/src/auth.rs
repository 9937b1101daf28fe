//! `/api/whoami`, and the reason for a rejected request.

use serde::{Deserialize, Serialize};

/// A response header: why the credentials were not accepted, as `CODE; TEXT`. The code is `missing`, `malformed`,
/// `rejected` (including expired), `no_grant` or `unavailable`. The text never contains a credential.
pub const AUTH_ERROR_HEADER: &str = "x-registry-auth-error";

/// The identity and permissions that apply to a request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Identity {
    /// The name in the audit log and the history.
    pub name: String,
    /// `user`, `token`, `certificate`, `jwt`, `session` (single sign-on), `anonymous`, or `none` if the node has no
    /// auth file.
    pub source: String,
    /// Null except for `jwt` and `session`.
    pub issuer: Option<String>,
    /// `read`, `write` or `admin`.
    pub role: String,
    /// The patterns of the applications that may be written. Null if only the role restricts writes.
    pub applications: Option<Vec<String>>,
    /// Whether writes outside `applications` are only logged.
    pub is_log_only: bool,
    /// When the token or certificate expires.
    pub expires_ms: Option<i64>,
    /// Why a client certificate was not accepted, if the request fell back to anonymous access.
    pub certificate_error: Option<String>,
}

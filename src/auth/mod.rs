//! Authentication and authorization, based on users and tokens from a hot-reloaded auth file.

pub mod audit;
mod audited_proposer;
mod auth_file;
mod authenticator;
mod authorizer;
mod credentials;
mod denied_writes;
mod rate_limiter;
mod reserve;
mod stored_secret;
mod verifier;

use std::fmt::{self, Display};
use std::sync::Arc;

pub use audited_proposer::AuditedProposer;
pub use auth_file::{ANONYMOUS, check_token_name};
pub use authenticator::{Accounts, AuthError, AuthVersion, Authenticator};
use authorizer::AllowedApplications;
pub use authorizer::{Forbidden, WriteAuthorizer, WriteIntent};
use credentials::CredentialKind;
pub use credentials::{GrpcToken, SecretError, hash};
pub use denied_writes::DeniedWrite;
pub use rate_limiter::RateLimiter;

/// Roles in ascending order of privilege. Each role includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Read,
    Write,
    Admin,
}

impl Role {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
        }
    }
}

/// An authenticated user or token, or the anonymous client.
#[derive(Debug)]
pub struct Principal {
    pub name: Arc<str>,
    pub role: Role,
    /// `None` if the request had no credentials.
    kind: Option<CredentialKind>,
    /// `None` if only the role restricts access.
    scope: Option<WriteScope>,
}

/// Restricts a principal with the `write` role to specific applications.
#[derive(Debug)]
struct WriteScope {
    applications: AllowedApplications,
    /// If false, violations are logged but allowed.
    is_enforced: bool,
}

impl Principal {
    /// Whether this principal is restricted to specific applications.
    pub fn is_scoped(&self) -> bool {
        self.scope.is_some()
    }

    /// Whether the scope allows writes to `application`. Always true in log-only mode. Does not check the
    /// role.
    pub fn may_write(&self, application: &str) -> bool {
        let scope = self.scope.as_ref().filter(|scope| scope.is_enforced);
        scope.is_none_or(|scope| scope.applications.contains(application))
    }
}

impl Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            Some(kind) => write!(f, "{} {}", kind.as_str(), self.name),
            None => f.write_str("a client without credentials"),
        }
    }
}

/// Joins names with commas for display, truncating long lists.
fn join_truncated(names: &[impl Display]) -> String {
    const MAX_LISTED_NAMES: usize = 10;
    let mut text =
        names.iter().take(MAX_LISTED_NAMES).map(ToString::to_string).collect::<Vec<_>>().join(", ");
    if names.len() > MAX_LISTED_NAMES {
        text.push_str(&format!(" and {} more", names.len() - MAX_LISTED_NAMES));
    }
    text
}

#[cfg(test)]
impl Principal {
    pub fn for_user(name: &str, role: Role) -> Self {
        Self { name: name.into(), role, kind: Some(CredentialKind::User), scope: None }
    }

    /// Creates a user whose write access is restricted to `applications`.
    pub fn scoped(name: &str, applications: &[&str]) -> Self {
        let scope = WriteScope { applications: AllowedApplications::named(applications), is_enforced: true };
        Self { scope: Some(scope), ..Self::for_user(name, Role::Write) }
    }
}

//! Authentication and authorization, based on a hot-reloaded auth file.
//!
//! Users, tokens, client certificates, JWTs and dashboard sessions all resolve to a [`Principal`]. Nothing after
//! [`Authenticator`] depends on which one it was.

pub mod audit;
mod audited_proposer;
mod auth_file;
mod authenticator;
mod authorizer;
mod certificate;
mod credentials;
mod denied_writes;
mod grants;
mod identity_entries;
mod identity_log;
mod jwt;
mod rate_limiter;
mod reserve;
mod session;
mod sign_in;
mod stored_secret;
mod verifier;

use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub use audited_proposer::AuditedProposer;
pub use auth_file::{ANONYMOUS, check_token_name};
pub use authenticator::{Accounts, AuthError, AuthVersion, Authenticator, PresentedCredentials};
use authorizer::AllowedApplications;
pub use authorizer::{Forbidden, WriteAuthorizer, WriteIntent};
pub use certificate::ClientCertificate;
pub use credentials::{GrpcToken, SecretError, hash};
pub(crate) use credentials::{bearer_token, random, verify};
pub use denied_writes::DeniedWrite;
pub use jwt::IssuerActivity;
pub use rate_limiter::RateLimiter;
use rs_registry_api::auth::Identity;
use rs_registry_core::registry::IssuerId;
pub use sign_in::{PendingSignIn, SignInOption, describe_provider_error};

use crate::propose::ClientToken;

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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdentitySource {
    Anonymous,
    User,
    Token,
    Certificate,
    Jwt,
    /// Single sign-on.
    Session,
}

impl IdentitySource {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Anonymous => ANONYMOUS,
            Self::User => "user",
            Self::Token => "token",
            Self::Certificate => "certificate",
            Self::Jwt => "jwt",
            Self::Session => "session",
        }
    }
}

/// An authenticated identity with its permissions, or the anonymous client.
#[derive(Debug, Clone)]
pub struct Principal {
    pub name: Arc<str>,
    pub role: Role,
    pub source: IdentitySource,
    /// `None` if only the role restricts access.
    scope: Option<WriteScope>,
    issuer: Option<Arc<str>>,
    /// The last second, since the Unix epoch, in which the token or certificate is valid.
    expires_at: Option<u64>,
    /// Why an anonymous client's certificate was not accepted.
    certificate_error: Option<Box<str>>,
}

/// Restricts a principal with the `write` role to specific applications.
#[derive(Debug, Clone)]
struct WriteScope {
    applications: Arc<AllowedApplications>,
    /// If false, violations are logged but allowed.
    is_enforced: bool,
}

impl WriteScope {
    fn new(role: Role, applications: AllowedApplications, is_enforced: bool) -> anyhow::Result<Self> {
        match role {
            Role::Write => Ok(Self { applications: applications.into(), is_enforced }),
            Role::Read => anyhow::bail!("the read role cannot write; remove this line or use the write role"),
            Role::Admin => {
                anyhow::bail!("the admin role cannot be restricted; remove this line or use the write role")
            }
        }
    }
}

/// Tokens and certificates expire by the wall clock, not by log time.
fn epoch_secs() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

impl Principal {
    fn new(name: &str, role: Role, source: IdentitySource) -> Self {
        Self {
            name: name.into(),
            role,
            source,
            scope: None,
            issuer: None,
            expires_at: None,
            certificate_error: None,
        }
    }

    /// A writer with a token from `issuer`, for the simulation, which does not authenticate requests.
    #[doc(hidden)]
    pub fn simulated(issuer: &str, is_running_out: bool) -> Self {
        Self {
            issuer: Some(issuer.into()),
            expires_at: Some(if is_running_out { 0 } else { u64::MAX }),
            ..Self::new("simulated", Role::Write, IdentitySource::Jwt)
        }
    }

    fn token(&self) -> Option<ClientToken> {
        Some(ClientToken {
            issuer: IssuerId::of(self.issuer.as_deref()?),
            remaining: Duration::from_secs(self.expires_at?.saturating_sub(epoch_secs())),
        })
    }

    pub fn is_expired(&self) -> bool {
        self.expires_at.is_some_and(|secs| epoch_secs() > secs)
    }

    pub fn identity(&self) -> Identity {
        Identity {
            name: self.name.to_string(),
            source: self.source.as_str().to_owned(),
            issuer: self.issuer.as_deref().map(str::to_owned),
            role: self.role.as_str().to_owned(),
            applications: self.scope.as_ref().map(|scope| scope.applications.patterns()),
            is_log_only: self.scope.as_ref().is_some_and(|scope| !scope.is_enforced),
            expires_ms: self.expires_at.and_then(|secs| i64::try_from(secs).ok()?.checked_mul(1000)),
            certificate_error: self.certificate_error.as_deref().map(str::to_owned),
        }
    }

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
        match self.source {
            IdentitySource::Anonymous => f.write_str("a client without credentials"),
            IdentitySource::Jwt => write!(f, "token {}", self.name),
            IdentitySource::Session => write!(f, "user {}", self.name),
            source => write!(f, "{} {}", source.as_str(), self.name),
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
        Self::new(name, role, IdentitySource::User)
    }

    /// Creates a user whose write access is restricted to `applications`.
    pub fn scoped(name: &str, applications: &[&str]) -> Self {
        let scope =
            WriteScope { applications: AllowedApplications::named(applications).into(), is_enforced: true };
        Self { scope: Some(scope), ..Self::for_user(name, Role::Write) }
    }
}

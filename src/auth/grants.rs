//! Maps identities from outside the auth file, certificates and tokens, to permissions.

use std::sync::Arc;

use super::authorizer::AllowedApplications;
use super::{ANONYMOUS, AuthError, IdentitySource, Principal, Role, WriteScope};

/// Longer names are rejected, because every write stores its author.
const MAX_NAME_BYTES: usize = 256;

/// The permissions for identities with a matching name or claim.
#[derive(Debug)]
pub(super) struct Grant {
    pub role: Role,
    pub scope: Option<WriteScope>,
}

#[derive(Debug)]
pub(super) struct CertificateRule {
    /// Case-sensitive; `*` matches anything.
    pub pattern: String,
    pub grant: Grant,
}

#[derive(Debug)]
pub(super) struct ClaimRule {
    /// Claims and their patterns, all of which must match. Never empty.
    pub conditions: Vec<(String, String)>,
    pub grant: Grant,
}

/// Combines all grants that match an identity: the highest role applies, to all of their applications. Returns `None`
/// if there are none.
pub(super) fn principal(
    name: &str,
    source: IdentitySource,
    grants: &[&Grant],
) -> Result<Option<Principal>, AuthError> {
    if name.is_empty() || name.len() > MAX_NAME_BYTES || name.contains(char::is_control) || name == ANONYMOUS
    {
        return Err(AuthError::Rejected(format!(
            "the name of this {} is not 1 to {MAX_NAME_BYTES} bytes of text, or is \"{ANONYMOUS}\"",
            source.as_str()
        )));
    }
    let Some(role) = grants.iter().map(|grant| grant.role).max() else { return Ok(None) };
    let scopes: Option<Vec<&WriteScope>> =
        grants.iter().filter(|grant| grant.role == role).map(|grant| grant.scope.as_ref()).collect();
    let scope = scopes.map(|scopes| match scopes[..] {
        [scope] => scope.clone(),
        _ => WriteScope {
            applications: Arc::new(AllowedApplications::union(scopes.iter().map(|it| &*it.applications))),
            is_enforced: scopes.iter().all(|scope| scope.is_enforced),
        },
    });
    Ok(Some(Principal { scope, ..Principal::new(name, role, source) }))
}

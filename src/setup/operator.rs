//! The operator's files, apart from the CA: the users, their passwords, and the variables for the CLI.

use std::path::{self, Path};

use rs_registry_support::ownership::shell_word;

use super::files::{FileChanges, read_optional};
use super::{AUTH_FILE, CA_FILE};
use crate::auth;

pub(super) const OPERATOR_DIR: &str = "operator";
/// Names and roles.
const USERS: [(&str, &str); 2] = [("admin", "admin"), ("apps", "write")];

/// Returns the auth file, which is created only if it does not exist.
pub(super) fn prepare_users(dir: &Path, changes: &mut FileChanges) -> anyhow::Result<String> {
    if let Some(existing) = read_optional(&dir.join(AUTH_FILE))? {
        return Ok(existing);
    }
    let contents = create_auth_file(|name| {
        changes.read_or_create(dir.join(format!("{name}.password")), || Ok(generate_password()? + "\n"))
    })?;
    changes.write(dir.join(AUTH_FILE), &contents);
    Ok(contents)
}

/// The auth file of a new cluster. `password_of` is given each user's name.
pub(super) fn create_auth_file(
    mut password_of: impl FnMut(&str) -> anyhow::Result<String>,
) -> anyhow::Result<String> {
    let mut entries = Vec::new();
    for (name, role) in USERS {
        let hash = auth::hash(password_of(name)?.trim_end_matches(['\r', '\n']).as_bytes())?;
        entries.push(format!("[[user]]\nname = \"{name}\"\npassword_hash = \"{hash}\"\nrole = \"{role}\"\n"));
    }
    Ok(entries.join("\n"))
}

/// Hexadecimal, so that it needs no escaping in a URL.
pub(super) fn generate_password() -> anyhow::Result<String> {
    let digits = auth::random::<24>()?.map(|byte| format!("{byte:02x}"));
    Ok(digits.concat())
}

/// A script for any POSIX shell to source.
pub(super) fn cli_variables(dir: &Path, client_addrs: &[String]) -> anyhow::Result<String> {
    let dir = path::absolute(dir)?;
    let urls: Vec<String> = client_addrs.iter().map(|addr| format!("https://admin@{addr}")).collect();
    Ok(format!(
        "# Written by each run of rs-registry init.\n\
         export RS_REGISTRY_URLS='{}'\n\
         export RS_REGISTRY_CA_FILE={}\n\
         export RS_REGISTRY_PASSWORD_FILE={}\n",
        urls.join(","),
        shell_word(&dir.join(CA_FILE)),
        shell_word(&dir.join("admin.password")),
    ))
}

//! The operator's files, apart from the CA: the users, their passwords, and the settings of the CLI and of Spring.

use std::path::{self, Path, PathBuf};

use anyhow::{Context, bail};
use rs_registry_support::ownership::shell_word;
use toml_edit::{DocumentMut, Item, Table, value};

use super::files::{FileChanges, read_optional, read_toml};
use super::{AUTH_FILE, CA_FILE};
use crate::auth;

pub(super) const OPERATOR_DIR: &str = "operator";
/// Names and roles.
const USERS: [(&str, &str); 2] = [("admin", "admin"), ("apps", "write")];

/// The file is in the chart, because Helm reads none outside it.
const RECOMMENDED_PROPERTIES: &str = include_str!("../../deploy/helm/rs-registry/spring.properties");

pub(super) const HASH_KEY: &str = "password_hash";
pub(super) const PREVIOUS_HASH_KEY: &str = "previous_password_hash";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PasswordStep {
    Add,
    RemoveOld,
}

/// Returns the auth file, which is created only if it does not exist.
pub(super) fn prepare_users(
    dir: &Path,
    step: Option<PasswordStep>,
    changes: &mut FileChanges,
) -> anyhow::Result<String> {
    if let Some(step) = step {
        return change_passwords(dir, step, changes);
    }
    if let Some(existing) = read_optional(&dir.join(AUTH_FILE))? {
        return Ok(existing);
    }
    let contents = create_auth_file(|name| {
        changes.read_or_create(password_file(dir, name), || Ok(generate_password()? + "\n"))
    })?;
    changes.write(dir.join(AUTH_FILE), &contents);
    Ok(contents)
}

fn password_file(dir: &Path, user: &str) -> PathBuf {
    dir.join(format!("{user}.password"))
}

/// The entries of the users that `init` created, by name.
pub(super) fn generated_users(document: &mut DocumentMut) -> Vec<(&'static str, &mut Table)> {
    let users = document.get_mut("user").and_then(Item::as_array_of_tables_mut);
    let mut generated = Vec::new();
    for user in users.into_iter().flat_map(|users| users.iter_mut()) {
        if let Some((name, _)) =
            USERS.iter().find(|(name, _)| user.get("name").and_then(Item::as_str) == Some(name))
        {
            generated.push((*name, user));
        }
    }
    generated
}

/// Whether the user has a password file that its entry does not accept.
fn has_wrong_password_file(dir: &Path, name: &str, user: &Table) -> anyhow::Result<bool> {
    let Some(password) = read_optional(&password_file(dir, name))? else { return Ok(false) };
    Ok(!has_password(user, &password))
}

pub(super) fn has_password(user: &Table, password: &str) -> bool {
    let hash = user.get(HASH_KEY).and_then(Item::as_str).unwrap_or_default();
    auth::verify(hash.trim(), password.trim_end_matches(['\r', '\n']).as_bytes())
}

/// Returns the user's new password. The current one becomes the previous one.
pub(super) fn add_password(name: &str, user: &mut Table) -> anyhow::Result<String> {
    let password = generate_password()?;
    let hash = user.get(HASH_KEY).and_then(Item::as_str).map(str::to_owned);
    user[PREVIOUS_HASH_KEY] = value(hash.with_context(|| format!("{name} has no {HASH_KEY}"))?);
    user[HASH_KEY] = value(auth::hash(password.as_bytes())?);
    Ok(password)
}

/// The nodes know only the hashes, so editing a password file changes nothing.
pub(super) fn password_warnings(dir: &Path) -> anyhow::Result<Vec<String>> {
    let mut warnings = Vec::new();
    let Ok(mut document) = read_toml(&dir.join(AUTH_FILE)) else { return Ok(warnings) };
    for (name, user) in generated_users(&mut document) {
        if has_wrong_password_file(dir, name, user)? {
            warnings.push(format!(
                "the nodes do not accept the password in {}: it does not match the hash in {AUTH_FILE}. Restore it, \
                 or get new passwords with --add-passwords",
                password_file(dir, name).display()
            ));
        }
    }
    Ok(warnings)
}

fn change_passwords(dir: &Path, step: PasswordStep, changes: &mut FileChanges) -> anyhow::Result<String> {
    let file = dir.join(AUTH_FILE);
    let mut document = read_toml(&file)?;
    let users = generated_users(&mut document);
    if users.is_empty() {
        bail!(
            "{} has neither admin nor apps; change other passwords as docs/operate/identity.md describes",
            file.display()
        );
    }
    let is_changing = users.iter().any(|(_, user)| user.contains_key(PREVIOUS_HASH_KEY));
    if is_changing == (step == PasswordStep::Add) {
        bail!(
            "this step is out of order: run --add-passwords and --remove-old-passwords, and deploy the files after each"
        );
    }
    for (name, user) in users {
        match step {
            // The password files are written first, so an interrupted step can be repeated.
            PasswordStep::Add => changes.write(password_file(dir, name), add_password(name, user)? + "\n"),
            PasswordStep::RemoveOld if has_wrong_password_file(dir, name, user)? => {
                bail!(
                    "{} does not have the new password; restore it from a copy",
                    password_file(dir, name).display()
                )
            }
            PasswordStep::RemoveOld => drop(user.remove(PREVIOUS_HASH_KEY)),
        }
    }
    let contents = document.to_string();
    changes.write(file, &contents);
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

/// Has no secret, so that it can be committed with an application.
pub(super) fn spring_properties(client_addrs: &[String]) -> String {
    format!(
        "# Written by each run of rs-registry init. Set REGISTRY_PASSWORD to the contents of apps.password.\n\
         {}\n{RECOMMENDED_PROPERTIES}",
        service_url_property(client_addrs)
    )
}

pub(crate) fn service_url_property(client_addrs: &[String]) -> String {
    let urls: Vec<String> = client_addrs
        .iter()
        .map(|addr| format!("https://apps:${{REGISTRY_PASSWORD}}@{addr}/eureka/"))
        .collect();
    format!("eureka.client.service-url.defaultZone={}", urls.join(","))
}

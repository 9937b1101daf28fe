//! The generated users: one Secret has their passwords, and another the auth file with the hashes.

use anyhow::{Context, ensure};
use toml_edit::{DocumentMut, Table};

use super::api::Secret;
use super::required;
use crate::setup::operator::{
    HASH_KEY, PREVIOUS_HASH_KEY, add_password, create_auth_file, generate_password, generated_users,
    has_password,
};
use crate::setup::{AUTH_FILE, PasswordStep};

/// An existing auth file belongs to the operator, who may have changed its users and deleted the passwords.
pub(super) fn complete_users(passwords: &mut Secret, users: &mut Secret) -> anyhow::Result<()> {
    if users.get(AUTH_FILE).is_none() {
        users.set(AUTH_FILE, create_auth_file(|name| passwords.get_or_create(name, generate_password))?);
        return Ok(());
    }
    for (name, entry) in generated_users(&mut parse_auth_file(users)?) {
        check_password(passwords, users, name, entry)?;
    }
    Ok(())
}

pub(super) fn change_passwords(
    passwords: &mut Secret,
    users: &mut Secret,
    step: PasswordStep,
) -> anyhow::Result<()> {
    let mut document = parse_auth_file(users)?;
    let entries = generated_users(&mut document);
    ensure!(
        !entries.is_empty(),
        "the Secret {} has neither admin nor apps; change other passwords as docs/operate/identity.md describes",
        users.name
    );
    let is_changing = entries.iter().any(|(_, entry)| entry.contains_key(PREVIOUS_HASH_KEY));
    let next_flag = if is_changing { "--remove-old-passwords" } else { "--add-passwords" };
    ensure!(
        is_changing == (step == PasswordStep::RemoveOld),
        "this step is out of order: the next one is {next_flag}"
    );
    for (name, entry) in entries {
        match step {
            PasswordStep::Add => passwords.set(name, add_password(name, entry)?),
            PasswordStep::RemoveOld => {
                check_password(passwords, users, name, entry)?;
                entry.remove(PREVIOUS_HASH_KEY);
            }
        }
    }
    users.set(AUTH_FILE, document.to_string());
    Ok(())
}

/// A mismatch is never applied: if the operator replaced the hash instead, that would restore a revoked password.
fn check_password(passwords: &Secret, users: &Secret, name: &str, entry: &Table) -> anyhow::Result<()> {
    ensure!(
        passwords.get(name).is_none_or(|password| has_password(entry, password)),
        "the password of {name} in the Secret {} does not match its {HASH_KEY} in the Secret {}. Store the matching \
         password, or remove the key {name:?}. To get a new one, see \"Change the passwords\" in docs/operate/kubernetes-secrets.md",
        passwords.name,
        users.name
    );
    Ok(())
}

/// Discards the parser's error, which quotes the file.
fn parse_auth_file(users: &Secret) -> anyhow::Result<DocumentMut> {
    let document = required(users, AUTH_FILE)?.parse().ok();
    document.with_context(|| {
        format!(
            "{AUTH_FILE} in the Secret {} is not valid TOML; correct the line that the nodes log",
            users.name
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn installed() -> (Secret, Secret) {
        let mut passwords = Secret::absent("passwords".to_owned());
        let mut users = Secret::absent("users".to_owned());
        complete_users(&mut passwords, &mut users).unwrap();
        (passwords.stored(), users.stored())
    }

    #[test]
    fn a_change_keeps_the_old_hash_until_its_second_step() {
        let (mut passwords, mut users) = installed();
        let old_hash = parse_auth_file(&users).unwrap()["user"][0][HASH_KEY].as_str().unwrap().to_owned();
        users.set(AUTH_FILE, format!("# edited\n{}", users.get(AUTH_FILE).unwrap()));
        for step in [PasswordStep::Add, PasswordStep::RemoveOld] {
            change_passwords(&mut passwords, &mut users, step).unwrap();
            complete_users(&mut passwords, &mut users).unwrap();
            let error = change_passwords(&mut passwords, &mut users, step).unwrap_err();
            assert!(error.to_string().contains("out of order"), "{error}");
            let file = users.get(AUTH_FILE).unwrap();
            assert!(file.starts_with("# edited"));
            assert_eq!(file.contains(&old_hash), step == PasswordStep::Add);
        }
    }

    #[test]
    fn an_edited_password_is_rejected_unless_it_is_being_replaced() {
        let (mut passwords, mut users) = installed();
        passwords.set("apps", "hunter2".to_owned());
        let error = complete_users(&mut passwords, &mut users).unwrap_err().to_string();
        assert!(error.contains("the password of apps") && !error.contains("hunter2"), "{error}");
        assert!(!users.is_modified());

        change_passwords(&mut passwords, &mut users, PasswordStep::Add).unwrap();
        complete_users(&mut passwords, &mut users).unwrap();
        passwords.set("apps", "hunter2".to_owned());
        change_passwords(&mut passwords, &mut users, PasswordStep::RemoveOld).unwrap_err();
    }

    #[test]
    fn an_invalid_auth_file_is_rejected_without_quoting_it() {
        let (mut passwords, mut users) = installed();
        users.set(AUTH_FILE, "password_hash = hunter2".to_owned());
        let error = complete_users(&mut passwords, &mut users).unwrap_err();
        assert!(!format!("{error:#}").contains("hunter2"), "{error:#}");
    }
}

//! Parses and validates the auth file, which defines users, tokens, certificates and issuers.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail};
use ring::digest::{SHA256, digest};
use rs_registry_support::input::{TomlFile, TomlLayout, word};
use serde::de::{Deserialize, Deserializer, Error as _};
use toml::Spanned;

use super::authenticator::{Account, Accounts};
use super::authorizer::AllowedApplications;
use super::credentials::{CredentialKind, SecretError, check_hash};
use super::identity_entries::{CertificateEntry, IssuerEntry};
use super::jwt::{Issuer, Issuers};
use super::{IdentitySource, Principal, Role, WriteScope};

const MAX_NAME_LEN: usize = 64;
/// The name recorded in the audit log for requests without credentials.
pub const ANONYMOUS: &str = "anonymous";
const LAYOUT: TomlLayout =
    TomlLayout { keys: &["anonymous", "rights"], table_arrays: &["user", "token", "certificate", "issuer"] };

/// Whether the file is being loaded at startup or reloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoadPhase {
    Startup,
    Reload,
}

#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct AuthFile {
    #[serde(default, deserialize_with = "explicit_anonymous")]
    anonymous: Option<AnonymousRole>,
    #[serde(default, deserialize_with = "word")]
    rights: Enforcement,
    #[serde(default)]
    user: Vec<Spanned<UserEntry>>,
    #[serde(default)]
    token: Vec<Spanned<TokenEntry>>,
    #[serde(default)]
    certificate: Vec<Spanned<CertificateEntry>>,
    #[serde(default)]
    issuer: Vec<Spanned<IssuerEntry>>,
}

/// The role granted to requests without credentials.
#[derive(Debug, Clone, Copy, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
enum AnonymousRole {
    None,
    Read,
    Write,
}

/// Whether writes outside an account's allowed applications are denied or only logged.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
enum Enforcement {
    #[default]
    Enforce,
    Log,
}

#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct UserEntry {
    name: String,
    #[serde(deserialize_with = "hash")]
    password_hash: String,
    #[serde(default, deserialize_with = "optional_hash")]
    previous_password_hash: Option<String>,
    #[serde(deserialize_with = "word")]
    role: Role,
    applications: Option<Spanned<AllowedApplications>>,
}

#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct TokenEntry {
    name: String,
    #[serde(deserialize_with = "hash")]
    token_hash: String,
    #[serde(deserialize_with = "word")]
    role: Role,
    applications: Option<Spanned<AllowedApplications>>,
}

/// A user or token entry in normalized form.
struct AccountEntry {
    kind: CredentialKind,
    name: String,
    hash: String,
    previous_hash: Option<String>,
    role: Role,
    applications: Option<Spanned<AllowedApplications>>,
}

impl From<UserEntry> for AccountEntry {
    fn from(user: UserEntry) -> Self {
        let UserEntry {
            name,
            password_hash: hash,
            previous_password_hash: previous_hash,
            role,
            applications,
        } = user;
        Self { kind: CredentialKind::User, name, hash, previous_hash, role, applications }
    }
}

impl From<TokenEntry> for AccountEntry {
    fn from(TokenEntry { name, token_hash: hash, role, applications }: TokenEntry) -> Self {
        Self { kind: CredentialKind::Token, name, hash, previous_hash: None, role, applications }
    }
}

fn explicit_anonymous<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<AnonymousRole>, D::Error> {
    word(deserializer).map(Some)
}

/// Deserializes a hash, which must be a string. Any other value may be the password itself, so the error must
/// not echo it.
fn hash<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    match toml::Value::deserialize(deserializer)? {
        toml::Value::String(hash) => Ok(hash.trim().to_owned()),
        _ => Err(D::Error::custom("this must be a hash in quotes; generate one with `rs-registry hash`")),
    }
}

fn optional_hash<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    hash(deserializer).map(Some)
}

/// Parses the auth file. Errors are logged, so they give the line number and quote nothing: a password or token
/// can be pasted into any field, including the name.
pub(crate) fn accounts(file: &Path, contents: &[u8], phase: LoadPhase) -> anyhow::Result<Accounts> {
    read(contents, file.parent().unwrap_or(file), phase)
        .with_context(|| format!("auth_file {}", file.display()))
}

fn read(contents: &[u8], dir: &Path, phase: LoadPhase) -> anyhow::Result<Accounts> {
    let text = TomlFile::read(contents, LAYOUT)?;
    let file: AuthFile = text.parse()?;
    check_grants_access(&file, phase)?;
    let (user_count, token_count) = (file.user.len(), file.token.len());
    let is_enforced = file.rights == Enforcement::Enforce;
    let users = file.user.into_iter().map(|user| (user.span().start, AccountEntry::from(user.into_inner())));
    let tokens =
        file.token.into_iter().map(|token| (token.span().start, AccountEntry::from(token.into_inner())));
    let mut by_name = HashMap::new();
    for (start, AccountEntry { kind, name, hash, previous_hash, role, applications }) in users.chain(tokens) {
        let (line, label) = (text.line(start), format!("this {}", kind.as_str()));
        check_name(kind, &name).with_context(|| format!("line {line}: {label}"))?;
        for hash in previous_hash.iter().chain([&hash]) {
            check_hash_without_quoting(hash).with_context(|| format!("line {line}: the hash of {label}"))?;
        }
        let scope = applications.map(|applications| {
            let line = text.line(applications.span().start);
            WriteScope::new(role, applications.into_inner(), is_enforced)
                .with_context(|| format!("line {line}: the applications of {label}"))
        });
        let scope = scope.transpose()?;
        let source = if kind == CredentialKind::User { IdentitySource::User } else { IdentitySource::Token };
        let principal = Arc::new(Principal { scope, ..Principal::new(&name, role, source) });
        if by_name.insert((kind, name), Account { principal, hash, previous_hash }).is_some() {
            bail!("line {line}: two {}s have the same name", kind.as_str());
        }
    }
    let certificates = file.certificate.into_iter().map(|entry| {
        let line = text.line(entry.span().start);
        entry.into_inner().load(is_enforced).with_context(|| format!("line {line}: this certificate"))
    });
    let certificates: Vec<_> = certificates.collect::<anyhow::Result<_>>()?;
    let mut issuers: Vec<Issuer> = Vec::new();
    for entry in file.issuer {
        let line = text.line(entry.span().start);
        let issuer =
            entry.into_inner().load(dir, is_enforced).with_context(|| format!("line {line}: this issuer"))?;
        if issuers.iter().any(|other| other.url == issuer.url) {
            bail!("line {line}: two issuers have the same url; list several audiences in one instead");
        }
        issuers.push(issuer);
    }
    let (certificate_count, issuer_count) = (certificates.len(), issuers.len());
    let anonymous = match file.anonymous {
        None | Some(AnonymousRole::None) => None,
        Some(AnonymousRole::Read) => Some(Role::Read),
        Some(AnonymousRole::Write) => Some(Role::Write),
    };
    let anonymous_role = anonymous.map_or("none", Role::as_str);
    let anonymous =
        anonymous.map(|role| Arc::new(Principal::new(ANONYMOUS, role, IdentitySource::Anonymous)));
    let mut accounts = Accounts::new(by_name, anonymous, certificates, Issuers::new(issuers))
        .context("failed to hash the dummy password")?;
    accounts.digest = digest(&SHA256, canonical(&text.parse()?).as_bytes()).as_ref().to_vec();
    tracing::info!(
        users = user_count,
        tokens = token_count,
        certificates = certificate_count,
        issuers = issuer_count,
        anonymous = anonymous_role,
        "auth file loaded"
    );
    Ok(accounts)
}

/// The access rules without comments, order, or the keys that may differ between hosts. The password hashes are
/// salted, so a digest of this does not help to guess one.
fn canonical(value: &toml::Value) -> String {
    let is_local = |key: &str| key.ends_with("_file") || matches!(key, "proxy_url" | "dashboard_url");
    let mut parts: Vec<String> = match value {
        toml::Value::Table(table) => {
            let shared = table.iter().filter(|(key, _)| !is_local(key));
            shared.map(|(key, value)| format!("{key}={}", canonical(value))).collect()
        }
        toml::Value::Array(items) => items.iter().map(canonical).collect(),
        scalar => return serde_json::json!(scalar).to_string(),
    };
    parts.sort_unstable();
    format!("[{}]", parts.join(","))
}

/// Omits why a hash is invalid: a password that starts with `$` would be quoted as the name of its algorithm.
fn check_hash_without_quoting(hash: &str) -> anyhow::Result<()> {
    match check_hash(hash) {
        Err(SecretError::InvalidHash(_)) => {
            bail!("not an argon2id hash in PHC format; generate one with `rs-registry hash`")
        }
        result => Ok(result?),
    }
}

/// Rejects a file that locks out every client, which usually means a failed secret render or an incomplete
/// write.
///
/// An explicit `anonymous = "none"` is accepted at startup, for nodes that only vote or serve DNS. It is not
/// accepted on reload, because it is also what remains of a typical file truncated after its first line.
fn check_grants_access(file: &AuthFile, phase: LoadPhase) -> anyhow::Result<()> {
    const LOCKOUT_MESSAGE: &str = "it has no users, tokens or anonymous access, so every client would be locked out; add a \
                           [[user]] or [[token]], or set anonymous = \"read\"";
    if file.user.len() + file.token.len() + file.certificate.len() + file.issuer.len() > 0 {
        return Ok(());
    }
    match (file.anonymous, phase) {
        (Some(AnonymousRole::Read | AnonymousRole::Write), _) => Ok(()),
        (Some(AnonymousRole::None), LoadPhase::Startup) => {
            tracing::warn!("auth file has no users or tokens; all clients are denied");
            Ok(())
        }
        (None, LoadPhase::Startup) => {
            bail!("{LOCKOUT_MESSAGE}. To deny all clients on purpose, set anonymous = \"none\"")
        }
        (None | Some(AnonymousRole::None), LoadPhase::Reload) => bail!(LOCKOUT_MESSAGE),
    }
}

pub fn check_token_name(name: &str) -> anyhow::Result<()> {
    check_name(CredentialKind::Token, name)
}

/// Allows only names that are unambiguous in HTTP headers and log lines.
fn check_name(kind: CredentialKind, name: &str) -> anyhow::Result<()> {
    let punctuation: &[u8] = match kind {
        CredentialKind::User => b"_-.@",
        CredentialKind::Token => b"_-",
    };
    let is_valid = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || punctuation.contains(&byte));
    if name.is_empty() || name.len() > MAX_NAME_LEN || !is_valid {
        let punctuation = String::from_utf8_lossy(punctuation);
        bail!("a name must be 1 to {MAX_NAME_LEN} characters from a-z A-Z 0-9 {punctuation}");
    }
    if name == ANONYMOUS {
        bail!("this name is reserved for requests without credentials");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::credentials::hash;

    fn read(contents: &[u8]) -> anyhow::Result<Accounts> {
        super::read(contents, Path::new("."), LoadPhase::Startup)
    }

    #[test]
    fn a_file_that_locks_out_every_client_is_rejected() {
        let blank: [&[u8]; 8] = [
            b"",
            b" \t\r\n\n",
            b"# managed by Vault\n",
            b"\xef\xbb\xbf",
            b"\xff\xfe",
            b"\xff\xfe\r\0\n\0",
            b"rights = \"log\"\n",
            b"user = []\ntoken = []\n",
        ];
        for contents in blank {
            for phase in [LoadPhase::Startup, LoadPhase::Reload] {
                let error = super::read(contents, Path::new("."), phase)
                    .err()
                    .expect("file should be rejected")
                    .to_string();
                assert!(error.contains("locked out"), "{contents:?} at {phase:?}: {error}");
            }
        }
        assert!(super::read(b"anonymous = \"read\"", Path::new("."), LoadPhase::Reload).is_ok());
    }

    #[test]
    fn denying_all_clients_explicitly_is_accepted_only_at_startup() {
        let contents = b"anonymous = \"None\"\n";
        assert!(super::read(contents, Path::new("."), LoadPhase::Startup).is_ok());
        assert!(super::read(contents, Path::new("."), LoadPhase::Reload).is_err());
    }

    fn error(text: &str) -> String {
        format!("{:#}", read(text.as_bytes()).err().expect("file should be rejected"))
    }

    #[test]
    fn errors_describe_the_problem_without_leaking_hashes() {
        let hash = hash(b"long enough").unwrap();
        let user = |name: &str, role: &str| {
            format!("[[user]]\nname = \"{name}\"\npassword_hash = \"{hash}\"\nrole = \"{role}\"\n")
        };
        assert!(read(user("eve", "write").as_bytes()).is_ok());
        assert!(read(format!("\u{feff}anonymous = \"Read\"\n{}", user("eve", "Write")).as_bytes()).is_ok());
        let twice = user("eve", "write") + &user("eve", "read");
        for (text, expected) in [
            (user("eve", "root"), "line 4"),
            (user("anonymous", "read"), "reserved"),
            (user("e ve", "read"), "a name must be"),
            (twice, "two users have the same name"),
            (user("eve", "read").replace("$argon2id", "x"), "line 1: the hash of this user"),
            ("anonymous = \"admin\"".to_owned(), "line 1"),
            (user("eve:19456", "read"), "a name must be"),
            (user("eve", "19456"), "line 4: unknown variant, expected"),
            (user("eve", "read").replace(&hash, "$pw19456"), "not an argon2id hash"),
            ("pw19456 = 1".to_owned(), "unknown field, expected one of"),
            ("user = \"eve:19456\"".to_owned(), "invalid type, expected"),
            ("users = 1".to_owned(), "unknown field"),
            (
                user("eve", "read").replace("[[user]]", "[user]"),
                "line 1: [user] is an array of tables; write [[user]]",
            ),
            (
                user("eve", "read") + "anonymous = \"read\"",
                "line 5: anonymous is a top-level key but appears under [user]",
            ),
            ("[[user]]\nname = \"eve\"\npassword_hash = 19456".to_owned(), "must be a hash in quotes"),
            ("\n".to_owned() + &user("e ve", "read"), "line 2: this user: a name must be"),
            ("rights = \"off\"".to_owned(), "line 1: unknown variant, expected `enforce` or `log`"),
            (
                user("eve", "write") + "rights = \"log\"",
                "line 5: rights is a top-level key but appears under [user]",
            ),
        ] {
            let error = error(&text);
            assert!(error.contains(expected), "{expected}: {error}");
            assert!(!error.contains("19456"), "{error}");
        }
    }

    #[test]
    fn parses_applications_and_reports_error_line() {
        let hash = hash(b"long enough").unwrap();
        let file = |role: &str, applications: &str| {
            let token = format!("[[token]]\nname = \"ci\"\ntoken_hash = \"{hash}\"\nrole = \"{role}\"\n");
            format!("rights = \"Log\"\n{token}applications = {applications}\n")
        };
        for valid in [r#"["ORDERS", "orders-*"]"#, r#""ORDERS, orders-*""#, r#"["*"]"#, "[\n'A',\n]"] {
            assert!(read(file("write", valid).as_bytes()).is_ok(), "{valid}");
        }
        let many = format!("{:?}", vec!["A"; 101]);
        for (role, applications, expected) in [
            ("write", "[]", "no applications are listed; omit this line"),
            ("write", "[\" \"]", "no applications are listed"),
            ("write", "[ORDERS]", "needs quotes"),
            ("write", "[\"ORDERS\", 7]", "expected quoted names"),
            ("write", "true", "expected quoted names"),
            ("write", &many, "101 names exceed the limit of 100"),
            ("read", "[\"A\"]", "the applications of this token: the read role cannot write"),
            ("admin", "[\"A\"]", "the applications of this token: the admin role cannot be restricted"),
        ] {
            let error = error(&file(role, applications));
            assert!(error.starts_with("line 6: ") && error.contains(expected), "{applications}: {error}");
        }
    }
}

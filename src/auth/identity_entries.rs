//! Parses the auth file's `[[certificate]]` and `[[issuer]]` entries. As in the rest of that file, errors quote no value.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rs_registry_support::http_client::{HttpClient, ProxyUrl};
use rs_registry_support::input::{
    MAX_FILE_BYTES, MAX_SECRET_FILE_BYTES, Reloading, decode, expand_path, parse_duration, word,
};
use serde::{Deserialize, Deserializer};

use super::authorizer::AllowedApplications;
use super::grants::{CertificateRule, ClaimRule, Grant};
use super::jwt::provider::{KeyAccess, Provider, REQUEST_TIMEOUT, endpoint};
use super::jwt::{Issuer, KeySet, KeySource};
use super::sign_in::SignInClient;
use super::{Role, WriteScope};

const DEFAULT_SESSION_LIFETIME: Duration = Duration::from_secs(8 * 3600);
const MIN_SESSION_LIFETIME: Duration = Duration::from_secs(10);
const MAX_SESSION_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3600);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CertificateEntry {
    #[serde(rename = "match")]
    pattern: String,
    #[serde(deserialize_with = "word")]
    role: Role,
    applications: Option<AllowedApplications>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct IssuerEntry {
    url: String,
    #[serde(default, deserialize_with = "one_or_many")]
    audience: Vec<String>,
    name_claim: Option<String>,
    audience_claim: Option<String>,
    keys_file: Option<PathBuf>,
    keys_url: Option<String>,
    token_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
    proxy_url: Option<String>,
    client_id: Option<String>,
    client_secret_file: Option<PathBuf>,
    #[serde(default, deserialize_with = "one_or_many")]
    scopes: Vec<String>,
    dashboard_url: Option<String>,
    session_lifetime: Option<String>,
    #[serde(default)]
    grant: Vec<GrantEntry>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct GrantEntry {
    claim: Option<String>,
    value: Option<String>,
    #[serde(default)]
    claims: BTreeMap<String, String>,
    #[serde(deserialize_with = "word")]
    role: Role,
    applications: Option<AllowedApplications>,
}

fn one_or_many<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a string or a list of strings")]
    enum Texts {
        One(String),
        Many(Vec<String>),
    }
    let texts = match Texts::deserialize(deserializer)? {
        Texts::One(text) => vec![text],
        Texts::Many(texts) => texts,
    };
    Ok(texts.iter().map(|text| text.trim().to_owned()).filter(|text| !text.is_empty()).collect())
}

fn pattern(text: &str) -> anyhow::Result<String> {
    ensure!(!text.trim().is_empty(), "the value to match is empty; use \"*\" to match any");
    Ok(text.trim().to_owned())
}

fn grant(role: Role, applications: Option<AllowedApplications>, is_enforced: bool) -> anyhow::Result<Grant> {
    let scope = applications.map(|allowed| WriteScope::new(role, allowed, is_enforced));
    Ok(Grant { role, scope: scope.transpose().context("applications")? })
}

fn load_secret(name: &'static str, file: PathBuf) -> anyhow::Result<Reloading<String>> {
    Reloading::new(name, vec![file], MAX_SECRET_FILE_BYTES, |contents| {
        let secret = decode(&contents.concat())?.trim().to_owned();
        ensure!(!secret.is_empty(), "the file is empty");
        ensure!(!secret.contains(char::is_control), "the file must have one line of text");
        Ok(secret)
    })
}

impl CertificateEntry {
    pub(super) fn load(self, is_enforced: bool) -> anyhow::Result<CertificateRule> {
        Ok(CertificateRule {
            pattern: pattern(&self.pattern)?,
            grant: grant(self.role, self.applications, is_enforced)?,
        })
    }
}

impl GrantEntry {
    fn load(self, is_enforced: bool) -> anyhow::Result<ClaimRule> {
        ensure!(self.claim.is_some() == self.value.is_some(), "set claim and value together");
        let mut conditions = Vec::new();
        for (claim, value) in self.claim.zip(self.value).into_iter().chain(self.claims) {
            conditions.push((claim.trim().to_owned(), pattern(&value)?));
        }
        ensure!(!conditions.is_empty(), "every token would match; set claim and value, or claims");
        Ok(ClaimRule { conditions, grant: grant(self.role, self.applications, is_enforced)? })
    }
}

/// A file without a usable key is a revocation. It loads at startup too, so that the node can still restart.
fn load_keys_file(file: &Path, contents: &[u8]) -> anyhow::Result<KeySet> {
    let keys = KeySet::parse(&decode(contents)?)?;
    if let Err(error) = keys.check_usable() {
        tracing::warn!(%error, file = %file.display(), "keys file has no usable key");
    }
    Ok(keys)
}

impl IssuerEntry {
    /// Relative paths start at `dir`.
    pub(super) fn load(self, dir: &Path, is_enforced: bool) -> anyhow::Result<Issuer> {
        let url = self.url.trim();
        let path = |path: &Option<PathBuf>| {
            path.as_deref().map(|it| expand_path(it).map(|it| dir.join(it))).transpose()
        };
        let keys = match path(&self.keys_file)? {
            Some(_) if self.client_id.is_some() => {
                bail!("sign-in needs the discovery document; remove keys_file")
            }
            Some(_) if self.keys_url.is_some() || self.token_file.is_some() => {
                bail!("keys_file replaces keys_url and token_file; remove it or them")
            }
            Some(file) => {
                let path = file.clone();
                let load = move |contents: &[Vec<u8>]| load_keys_file(&path, &contents.concat());
                KeySource::File(
                    Reloading::new("keys file", vec![file], MAX_FILE_BYTES, load).context("keys_file")?,
                )
            }
            None => {
                let keys_url = self.keys_url.as_deref().map(|url| url.trim().to_owned());
                keys_url.as_deref().map(endpoint).transpose().context("keys_url")?;
                let needs_discovery = keys_url.is_none() || self.client_id.is_some();
                if needs_discovery {
                    ensure!(!endpoint(url).context("url")?.1.contains('?'), "url must not have a query");
                }
                let token = path(&self.token_file)?.map(|file| load_secret("issuer token", file));
                let access =
                    KeyAccess { keys_url, needs_discovery, token: token.transpose().context("token_file")? };
                let proxy =
                    self.proxy_url.as_deref().map(str::parse::<ProxyUrl>).transpose().context("proxy_url")?;
                let client = HttpClient::with_proxy(path(&self.ca_file)?.as_deref(), REQUEST_TIMEOUT, proxy)?;
                KeySource::Discovery(Arc::new(Provider::new(url.to_owned(), client, access)))
            }
        };
        let sign_in = self.sign_in_client(path(&self.client_secret_file)?)?;
        ensure!(
            !self.audience.is_empty() || sign_in.is_some(),
            "set audience, so that tokens for other services are rejected"
        );
        ensure!(!self.grant.is_empty(), "no token would have access; add an [[issuer.grant]]");
        let grants = (1..)
            .zip(self.grant)
            .map(|(number, entry)| entry.load(is_enforced).with_context(|| format!("grant {number}")));
        Ok(Issuer {
            url: url.into(),
            audiences: self.audience,
            audience_claim: self.audience_claim.as_deref().unwrap_or("aud").trim().to_owned(),
            name_claim: self.name_claim.as_deref().unwrap_or("sub").trim().to_owned(),
            grants: grants.collect::<anyhow::Result<_>>()?,
            keys,
            sign_in,
            newest_token: Default::default(),
        })
    }

    fn sign_in_client(&self, secret_file: Option<PathBuf>) -> anyhow::Result<Option<SignInClient>> {
        let Some(client_id) = self.client_id.as_deref().map(str::trim).filter(|id| !id.is_empty()) else {
            let has_options = secret_file.is_some()
                || !self.scopes.is_empty()
                || self.dashboard_url.is_some()
                || self.session_lifetime.is_some();
            ensure!(
                !has_options,
                "client_secret_file, scopes, session_lifetime and dashboard_url need client_id"
            );
            return Ok(None);
        };
        let secret = secret_file.map(|file| load_secret("client secret", file));
        let session_lifetime = match &self.session_lifetime {
            Some(text) => parse_duration(text).unwrap_or_default(),
            None => DEFAULT_SESSION_LIFETIME,
        };
        ensure!(
            (MIN_SESSION_LIFETIME..=MAX_SESSION_LIFETIME).contains(&session_lifetime),
            "session_lifetime must be a duration from 10s to 7d, such as \"8h\""
        );
        let dashboard_url = self.dashboard_url.as_deref().map(|url| {
            let url = format!("{}/", url.trim().trim_end_matches('/'));
            ensure!(!endpoint(&url)?.1.contains(['?', ';']), "must not have a query or parameters");
            Ok(url.parse()?)
        });
        let scopes = if self.scopes.is_empty() { "profile email".to_owned() } else { self.scopes.join(" ") };
        let scopes: Vec<&str> =
            ["openid"].into_iter().chain(scopes.split(' ').filter(|it| *it != "openid")).collect();
        Ok(Some(SignInClient {
            client_id: client_id.to_owned(),
            secret: secret.transpose().context("client_secret_file")?,
            scopes: scopes.join(" "),
            session_lifetime,
            dashboard_url: dashboard_url.transpose().context("dashboard_url")?,
        }))
    }
}

//! Parses the auth file's `[[certificate]]` and `[[issuer]]` entries. As in the rest of that file, errors quote no value.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use rs_registry_support::http_client::{HttpClient, ProxyUrl};
use rs_registry_support::input::{
    MAX_FILE_BYTES, MAX_SECRET_FILE_BYTES, Reloading, decode, expand_path, word,
};
use serde::{Deserialize, Deserializer};

use super::authorizer::AllowedApplications;
use super::grants::Grant;
use super::jwt::provider::{Provider, REQUEST_TIMEOUT, endpoint};
use super::jwt::{Issuer, KeySet, KeySource};
use super::sign_in::SignInClient;
use super::{Role, WriteScope};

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
    keys_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
    proxy_url: Option<String>,
    client_id: Option<String>,
    client_secret_file: Option<PathBuf>,
    #[serde(default, deserialize_with = "one_or_many")]
    scopes: Vec<String>,
    dashboard_url: Option<String>,
    #[serde(default)]
    grant: Vec<GrantEntry>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct GrantEntry {
    claim: String,
    value: String,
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

fn grant(
    pattern: &str,
    role: Role,
    applications: Option<AllowedApplications>,
    is_enforced: bool,
) -> anyhow::Result<Grant> {
    ensure!(!pattern.trim().is_empty(), "the value to match is empty; use \"*\" to match any");
    let scope =
        applications.map(|it| WriteScope::new(role, it, is_enforced)).transpose().context("applications")?;
    Ok(Grant { pattern: pattern.trim().to_owned(), role, scope })
}

impl CertificateEntry {
    pub(super) fn load(self, is_enforced: bool) -> anyhow::Result<Grant> {
        grant(&self.pattern, self.role, self.applications, is_enforced)
    }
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
            Some(file) => {
                let load = |contents: &[Vec<u8>]| KeySet::parse(&decode(&contents.concat())?);
                KeySource::File(
                    Reloading::new("keys file", vec![file], MAX_FILE_BYTES, load).context("keys_file")?,
                )
            }
            None => {
                ensure!(!endpoint(url).context("url")?.1.contains('?'), "url must not have a query");
                let proxy =
                    self.proxy_url.as_deref().map(str::parse::<ProxyUrl>).transpose().context("proxy_url")?;
                let client = HttpClient::with_proxy(path(&self.ca_file)?.as_deref(), REQUEST_TIMEOUT, proxy)?;
                KeySource::Discovery(Arc::new(Provider::new(url.to_owned(), client)))
            }
        };
        let sign_in = self.sign_in_client(path(&self.client_secret_file)?)?;
        ensure!(
            !self.audience.is_empty() || sign_in.is_some(),
            "set audience, so that tokens for other services are rejected"
        );
        ensure!(!self.grant.is_empty(), "no token would have access; add an [[issuer.grant]]");
        let grants =
            (1..).zip(self.grant).map(|(number, GrantEntry { claim, value, role, applications })| {
                let grant = grant(&value, role, applications, is_enforced)
                    .with_context(|| format!("grant {number}"))?;
                Ok((claim.trim().to_owned(), grant))
            });
        Ok(Issuer {
            url: url.into(),
            audiences: self.audience,
            name_claim: self.name_claim.as_deref().unwrap_or("sub").trim().to_owned(),
            grants: grants.collect::<anyhow::Result<_>>()?,
            keys,
            sign_in,
        })
    }

    fn sign_in_client(&self, secret_file: Option<PathBuf>) -> anyhow::Result<Option<SignInClient>> {
        let Some(client_id) = self.client_id.as_deref().map(str::trim).filter(|id| !id.is_empty()) else {
            let has_options =
                secret_file.is_some() || !self.scopes.is_empty() || self.dashboard_url.is_some();
            ensure!(!has_options, "client_secret_file, scopes and dashboard_url need client_id");
            return Ok(None);
        };
        let load = |contents: &[Vec<u8>]| {
            let secret = decode(&contents.concat())?.trim().to_owned();
            ensure!(!secret.is_empty(), "the file is empty");
            Ok(secret)
        };
        let secret =
            secret_file.map(|file| Reloading::new("client secret", vec![file], MAX_SECRET_FILE_BYTES, load));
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
            dashboard_url: dashboard_url.transpose().context("dashboard_url")?,
        }))
    }
}

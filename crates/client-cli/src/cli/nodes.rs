//! Connection flags shared by all subcommands that talk to nodes: URLs, the CA and credentials.
//!
//! Users copy node URLs from client configuration, so they may end with the Eureka API path
//! and URL options: `http://node1:8761/eureka/hold-900ms/`.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use rs_registry_core::eureka::negotiate::{LANE, is_option};
use rs_registry_core::registry::{LaneName, LaneNameError};
use rs_registry_support::http_client::{HttpClient, HttpClientError, ServerUrl};
use rs_registry_support::input::{CommaList, MAX_SECRET_FILE_BYTES, Reloading, SecretParser, decode};
use rs_registry_support::tls::CertKeyFiles;

use super::admin_client::AdminClient;
use crate::auth_failure::TOKEN_FORMAT_HINT;

/// The largest JWT that nodes accept.
const MAX_TOKEN_BYTES: usize = 15 * 1024;

#[derive(Debug, Args)]
pub struct NodesArgs {
    /// Node URLs, tried in order: http://HOST:PORT or https://USER:PASSWORD@HOST:PORT
    ///
    /// A URL may include a proxy path. Client URLs, which end with /eureka/ and optional URL options, are
    /// accepted too.
    #[arg(
        long,
        global = true,
        value_name = "URL,…",
        value_parser = SecretParser::<CommaList<ServerUrl>>::new(),
        env = "RS_REGISTRY_URLS",
        hide_env_values = true,
        default_value = "http://127.0.0.1:8761"
    )]
    urls: Vec<CommaList<ServerUrl>>,

    #[command(flatten)]
    tls: TlsArgs,

    #[command(flatten)]
    credentials: Credentials,
}

impl NodesArgs {
    /// Builds the client for `run`, where a token takes precedence over credentials in the URL.
    pub fn client_preferring_token(&self) -> anyhow::Result<AdminClient> {
        let mut urls = CommaList::concat(&self.urls);
        if self.credentials.has_token() {
            urls = urls.into_iter().map(ServerUrl::without_user).collect();
        }
        AdminClient::new(urls, &self.tls, &self.credentials)
    }

    /// The lane specified in the URLs, for `run`. All URLs must agree.
    pub fn lane(&self) -> anyhow::Result<Option<LaneName>> {
        let lanes = CommaList::concat(&self.urls).iter().map(lane).collect::<Result<Vec<_>, _>>()?;
        if lanes.windows(2).any(|pair| pair[0] != pair[1]) {
            bail!(
                "the URLs in --urls specify different lanes, or one lacks lane-…; the instance would switch \
                 lanes on failover"
            );
        }
        Ok(lanes.into_iter().next().flatten())
    }

    /// A client that does not read the credential files.
    pub fn anonymous_client(&self) -> anyhow::Result<AdminClient> {
        let tls = TlsArgs { ca_file: self.tls.ca_file.clone(), ..TlsArgs::default() };
        AdminClient::new(CommaList::concat(&self.urls), &tls, &Credentials::default())
    }

    /// A client with the configured credentials.
    pub fn client(&self) -> anyhow::Result<AdminClient> {
        AdminClient::new(CommaList::concat(&self.urls), &self.tls, &self.credentials)
    }
}

#[derive(Debug, Default, Args)]
pub struct TlsArgs {
    /// CA certificates (PEM) for the nodes [default: the system trust store]
    #[arg(long, global = true, value_name = "FILE", env = "RS_REGISTRY_CA_FILE")]
    ca_file: Option<PathBuf>,

    /// Client certificate chain (PEM) to authenticate with at https:// nodes; requires --key-file
    #[arg(long, global = true, value_name = "FILE", env = "RS_REGISTRY_CERT_FILE")]
    cert_file: Option<PathBuf>,

    /// Unencrypted private key (PEM) for --cert-file
    #[arg(long, global = true, value_name = "FILE", env = "RS_REGISTRY_KEY_FILE")]
    key_file: Option<PathBuf>,
}

impl TlsArgs {
    /// A client for `urls` that reloads the files when they change. The certificate is read only if a URL uses TLS.
    pub(crate) fn client(&self, urls: &[ServerUrl], connect_timeout: Duration) -> anyhow::Result<HttpClient> {
        // clap's `requires` rejects a pair of global options that is split between a command and its subcommand.
        ensure!(self.cert_file.is_some() == self.key_file.is_some(), "pass both --cert-file and --key-file");
        let ca_file = self.ca_file.as_deref();
        let client = match self.cert_file.clone().zip(self.key_file.clone()) {
            Some((cert_file, key_file)) if urls.iter().any(ServerUrl::is_https) => {
                HttpClient::with_certificate(ca_file, CertKeyFiles { cert_file, key_file }, connect_timeout)
            }
            _ => HttpClient::new(ca_file, connect_timeout),
        };
        client.and_then(|client| client.preload_roots(urls).map(|()| client)).map_err(|error| match error {
            HttpClientError::NoRoots(source) => anyhow::Error::new(source)
                .context("the system trust store has no CA certificates; pass --ca-file"),
            error => error.into(),
        })
    }
}

#[derive(Debug, Clone, Default, Args)]
pub struct Credentials {
    /// File containing an API token (NAME.SECRET) or a JWT, used for URLs without a user
    #[arg(long, global = true, value_name = "FILE", env = "RS_REGISTRY_TOKEN_FILE")]
    token_file: Option<PathBuf>,

    /// File containing the password for URLs of the form https://USER@HOST:PORT
    #[arg(long, global = true, value_name = "FILE", env = "RS_REGISTRY_PASSWORD_FILE")]
    password_file: Option<PathBuf>,
}

impl Credentials {
    pub fn from_token_file(token_file: Option<PathBuf>) -> Self {
        Self { token_file, password_file: None }
    }

    pub fn has_token(&self) -> bool {
        self.token_file.is_some()
    }

    /// Returns `urls` with any missing credentials read from the files, which are reloaded when they change.
    /// A file that no URL needs is not read.
    pub fn apply_to(&self, urls: Vec<ServerUrl>) -> anyhow::Result<Reloading<Vec<ServerUrl>>> {
        // This is not an error, because the variable may be set for other clusters too.
        if self.password_file.is_some() && !self.has_token() && !urls.iter().any(ServerUrl::has_user) {
            super::print_to_stderr(
                "--password-file has no effect without a user; use a URL such as https://USER@HOST:PORT",
            );
        }
        let mut files: Vec<PathBuf> = urls.iter().filter_map(|url| self.file_for(url)).cloned().collect();
        files.sort();
        files.dedup();
        let credentials = self.clone();
        Reloading::new("credentials", files.clone(), MAX_SECRET_FILE_BYTES, move |contents| {
            let apply = |url: &ServerUrl| {
                let needed = credentials.file_for(url);
                match files.iter().zip(contents).find(|(file, _)| Some(*file) == needed) {
                    Some((file, secret)) => with_secret(url.clone(), secret)
                        .with_context(|| format!("invalid credentials file {}", file.display())),
                    None => Ok(url.clone()),
                }
            };
            urls.iter().map(apply).collect()
        })
    }

    fn file_for(&self, url: &ServerUrl) -> Option<&PathBuf> {
        if url.has_user() {
            self.password_file.as_ref().filter(|_| url.lacks_password())
        } else {
            self.token_file.as_ref()
        }
    }
}

/// Adds the contents of a file, without surrounding whitespace, as the user's password or else as a token.
fn with_secret(url: ServerUrl, contents: &[u8]) -> anyhow::Result<ServerUrl> {
    let text = decode(contents)?;
    let secret = text.trim();
    // A file is briefly empty while it is rewritten, and that must not replace a working secret.
    ensure!(!secret.is_empty(), "it is empty; check the command or volume that writes it");
    if url.has_user() {
        return Ok(url.with_password(secret)?);
    }
    ensure!(
        secret.len() <= MAX_TOKEN_BYTES,
        "the token exceeds the limit of 15 KiB; request one with fewer claims"
    );
    url.with_token(secret).ok().with_context(|| {
        format!("the token is malformed (it has line breaks or control characters); {TOKEN_FORMAT_HINT}")
    })
}

/// The paths under which nodes serve the Eureka API, longest first.
const EUREKA_PATHS: [&str; 5] = ["/eureka/v2", "/eureka/v1", "/eureka", "/v2", "/v1"];
/// Suffix of the URLs that the Node.js client uses.
const APPS_SUFFIX: &str = "/apps";

/// The base URL for node paths such as `/readyz` and `/eureka/apps`. A proxy prefix is preserved.
pub(crate) fn root(url: ServerUrl) -> ServerUrl {
    let path = eureka(url.path()).map(|(root, _)| root.to_owned());
    match path {
        Some(path) => url.with_path(&path),
        None => url,
    }
}

/// The Eureka API URL without options, since commands need all applications and must not long poll.
pub(crate) fn without_options(url: ServerUrl) -> ServerUrl {
    let path = eureka(url.path()).map(|(root, eureka)| format!("{root}{eureka}"));
    match path {
        Some(path) => url.with_path(&path),
        None => url,
    }
}

/// The lane that clients using this URL register in.
pub(crate) fn lane(url: &ServerUrl) -> Result<Option<LaneName>, LaneNameError> {
    let options = eureka(url.path()).map_or("", |(root, eureka)| &url.path()[root.len() + eureka.len()..]);
    options.split('/').find_map(|option| option.strip_prefix(LANE)).map(LaneName::parse).transpose()
}

/// Splits a path into its prefix and the Eureka API path, dropping any trailing options.
fn eureka(path: &str) -> Option<(&str, &'static str)> {
    let mut path = path.strip_suffix(APPS_SUFFIX).unwrap_or(path).trim_end_matches('/');
    while let Some((before, _)) = path.rsplit_once('/').filter(|(_, last)| is_option(last)) {
        path = before.trim_end_matches('/');
    }
    EUREKA_PATHS.iter().find_map(|eureka| Some((path.strip_suffix(eureka)?, *eureka)))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn apply(credentials: &Credentials, url: &ServerUrl) -> anyhow::Result<ServerUrl> {
        Ok(credentials.apply_to(vec![url.clone()])?.current()[0].clone())
    }

    #[test]
    fn files_supply_credentials_missing_from_the_url() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = |name: &str, content: &[u8]| {
            let path = dir.path().join(name);
            fs::write(&path, content).expect("to write");
            Some(path)
        };
        let url = |text: &str| -> ServerUrl { text.parse().expect(text) };
        let token =
            Credentials { token_file: file("token", b"\xef\xbb\xbfci.secret\r\n"), password_file: None };
        let with_token = url("http://a").with_token("ci.secret").expect("a token");
        assert_eq!(apply(&token, &url("http://a")).expect("a URL"), with_token);
        let named = url("http://ann:pw@a");
        assert_eq!(apply(&token, &named).expect("a URL"), named);

        let password = Credentials { password_file: file("password", b"p w\n"), ..token };
        assert_eq!(apply(&password, &url("http://ann@a")).expect("a URL"), url("http://ann:p%20w@a"));
        assert_eq!(apply(&password, &named).expect("a URL"), named);
        assert_eq!(apply(&password, &url("http://a")).expect("a URL"), with_token);

        let empty = Credentials { token_file: file("empty", b"\n"), password_file: None };
        let error = format!("{:#}", apply(&empty, &url("http://a")).expect_err("no token"));
        assert!(error.contains("invalid credentials file") && error.contains("it is empty"), "{error}");
    }

    #[test]
    fn lane_option_follows_the_eureka_path() {
        let lane = |path: &str| lane(&format!("http://node1{path}").parse().expect(path));
        let pr = LaneName::parse("pr-512").expect("a lane");
        for path in ["/eureka/lane-pr-512/", "/registry/eureka/v2/hold-1s/lane-PR-512/else-b/apps"] {
            assert_eq!(lane(path), Ok(Some(pr.clone())), "{path}");
        }
        for path in ["", "/eureka/", "/eureka/else-b", "/lane-pr-512", "/lane-pr-512/eureka"] {
            assert_eq!(lane(path), Ok(None), "{path}");
        }
        assert!(lane("/eureka/lane-a_b").is_err());
    }

    #[test]
    fn eureka_path_is_optional() {
        for (path, root_path, api_path) in [
            ("", "", ""),
            ("/", "", ""),
            ("/eureka", "", "/eureka"),
            ("/eureka/", "", "/eureka"),
            ("/eureka/v2/", "", "/eureka/v2"),
            ("/v2", "", "/v2"),
            ("/registry", "/registry", "/registry"),
            ("/registry/eureka/", "/registry", "/registry/eureka"),
            // A proxy that serves the nodes under /eureka.
            ("/eureka/eureka/", "/eureka", "/eureka/eureka"),
            ("/my-eureka", "/my-eureka", "/my-eureka"),
            ("/eureka/hold-900ms/", "", "/eureka"),
            ("/registry/v2/only-A+B/hold-4s", "/registry", "/registry/v2"),
            ("/eureka/hold-900ms/apps/", "", "/eureka"),
            ("/hold-900ms", "/hold-900ms", "/hold-900ms"),
            ("/apps", "/apps", "/apps"),
        ] {
            let url: ServerUrl = format!("https://u:p@proxy{path}").parse().expect(path);
            assert_eq!(root(url.clone()).path(), root_path, "{path}");
            assert_eq!(without_options(url).path(), api_path, "{path}");
        }
    }
}

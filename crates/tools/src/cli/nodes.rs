//! Connection flags shared by all subcommands that talk to nodes.

use std::path::PathBuf;

use anyhow::bail;
use clap::Args;
use rs_registry_core::registry::LaneName;
use rs_registry_support::http_client::ServerUrl;
use rs_registry_support::input::{CommaList, SecretParser};

use super::admin_client::AdminClient;
use super::credentials::Credentials;
use super::node_url;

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

    /// CA certificate (PEM) for the nodes [default: the system trust store]
    #[arg(long, global = true, value_name = "FILE", env = "RS_REGISTRY_CA_FILE")]
    ca_file: Option<PathBuf>,

    #[command(flatten)]
    credentials: Credentials,
}

impl NodesArgs {
    /// A client for `run`, where a token takes precedence over a user in the URL.
    pub fn client_preferring_token(&self) -> anyhow::Result<AdminClient> {
        let mut urls = CommaList::concat(&self.urls);
        if self.credentials.has_token() {
            urls = urls.into_iter().map(ServerUrl::without_user).collect();
        }
        AdminClient::new(urls, self.ca_file.as_deref(), self.credentials.clone())
    }

    /// The lane specified in the URLs, for `run`. All URLs must agree.
    pub fn lane(&self) -> anyhow::Result<Option<LaneName>> {
        let lanes =
            CommaList::concat(&self.urls).iter().map(node_url::lane).collect::<Result<Vec<_>, _>>()?;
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
        AdminClient::new(CommaList::concat(&self.urls), self.ca_file.as_deref(), Credentials::default())
    }

    /// A client with the configured credentials.
    pub fn client(&self) -> anyhow::Result<AdminClient> {
        AdminClient::new(CommaList::concat(&self.urls), self.ca_file.as_deref(), self.credentials.clone())
    }
}

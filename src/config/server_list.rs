//! List values in the configuration: plain lists, and lists of Eureka peers or webhooks.

use std::fmt;
use std::fmt::Display;
use std::marker::PhantomData;
use std::ops::Deref;
use std::path::PathBuf;
use std::str::FromStr;

use rs_registry_support::http_client::{ProxyUrlError, ServerUrlError};
use rs_registry_support::input::{self, PathError};
use serde::Deserialize;
use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeOwned, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// An entry of a [`ServerList`].
pub trait ServerEntry: Sized {
    /// The config file table for one server. A bare URL converts into a table.
    type Table: DeserializeOwned + From<String>;
    /// Describes the accepted syntax in error messages.
    const EXPECTED: &'static str;
    const MAX_ENTRIES: usize;

    fn new(table: Self::Table) -> Result<Self, ServerEntryError>;

    /// A description of the server with secrets removed.
    fn redacted(&self) -> String;

    fn is_same_server(&self, other: &Self) -> bool;
}

/// A possibly empty list of servers. `Display` omits secrets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerList<S>(Vec<S>);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServerEntryError {
    #[error(transparent)]
    Url(#[from] ServerUrlError),
    #[error(transparent)]
    File(#[from] PathError),
    #[error(transparent)]
    Proxy(#[from] ProxyUrlError),
    #[error("needs url, or urls with at most {max} entries")]
    UrlCount { max: usize },
}

/// An invalid server list. Messages never quote the input, which may contain secrets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServerListError {
    #[error("entry {number} {cause}")]
    InvalidEntry { number: usize, cause: ServerEntryError },
    #[error("entry {number}: duplicate server {server}")]
    Duplicate { number: usize, server: String },
    #[error("too many servers: got {count}, the maximum is {max}")]
    TooMany { count: usize, max: usize },
}

impl<S: ServerEntry> ServerList<S> {
    fn new(tables: impl IntoIterator<Item = S::Table>) -> Result<Self, ServerListError> {
        let mut servers: Vec<S> = Vec::new();
        for (table, number) in tables.into_iter().zip(1..) {
            let server = S::new(table).map_err(|cause| ServerListError::InvalidEntry { number, cause })?;
            if servers.iter().any(|other| other.is_same_server(&server)) {
                return Err(ServerListError::Duplicate { number, server: server.redacted() });
            }
            servers.push(server);
        }
        if servers.len() > S::MAX_ENTRIES {
            return Err(ServerListError::TooMany { count: servers.len(), max: S::MAX_ENTRIES });
        }
        Ok(Self(servers))
    }
}

/// Expands a leading `~`. Fails if there is no home directory.
pub(crate) fn expand_optional_path(file: Option<PathBuf>) -> Result<Option<PathBuf>, PathError> {
    file.map(|file| input::expand_path(&file)).transpose()
}

impl<S> Default for ServerList<S> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<S> Deref for ServerList<S> {
    type Target = [S];

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<S: ServerEntry> FromStr for ServerList<S> {
    type Err = ServerListError;

    fn from_str(text: &str) -> Result<Self, ServerListError> {
        let urls = text.split(',').map(str::trim).filter(|url| !url.is_empty());
        Self::new(urls.map(|url| url.to_owned().into()))
    }
}

impl<S: ServerEntry> fmt::Display for ServerList<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let servers: Vec<String> = self.iter().map(S::redacted).collect();
        f.write_str(&servers.join(","))
    }
}

/// Accepts the flag's string syntax, an array of URLs, or an array of tables.
impl<'de, S: ServerEntry> Deserialize<'de> for ServerList<S> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ServerListVisitor(PhantomData))
    }
}

struct ServerListVisitor<S>(PhantomData<S>);

impl<'de, S: ServerEntry> Visitor<'de> for ServerListVisitor<S> {
    type Value = ServerList<S>;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str(S::EXPECTED)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        text.parse().map_err(E::custom)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let mut tables = Vec::new();
        while let Some(UrlOrTable(table)) = items.next_element()? {
            tables.push(table);
        }
        ServerList::new(tables).map_err(A::Error::custom)
    }
}

/// A URL or a table. Not an untagged enum, because its errors would not name an unknown key.
struct UrlOrTable<T>(T);

impl<'de, T: Deserialize<'de> + From<String>> Deserialize<'de> for UrlOrTable<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(UrlOrTableVisitor(PhantomData))
    }
}

struct UrlOrTableVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de> + From<String>> Visitor<'de> for UrlOrTableVisitor<T> {
    type Value = UrlOrTable<T>;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("a URL or a table with a url key")
    }

    fn visit_str<E: Error>(self, url: &str) -> Result<Self::Value, E> {
        Ok(UrlOrTable(url.to_owned().into()))
    }

    fn visit_map<A: MapAccess<'de>>(self, table: A) -> Result<Self::Value, A::Error> {
        T::deserialize(MapAccessDeserializer::new(table)).map(UrlOrTable)
    }
}

/// List values: a comma-separated string, or an array in the config file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommaList<T>(Vec<T>);

impl<T> Default for CommaList<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> Deref for CommaList<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.0
    }
}

impl<T: FromStr> FromStr for CommaList<T> {
    type Err = T::Err;

    fn from_str(text: &str) -> Result<Self, T::Err> {
        let values = text.split(',').map(str::trim).filter(|value| !value.is_empty());
        values.map(str::parse).collect::<Result<_, _>>().map(Self)
    }
}

impl<'de, T: FromStr<Err: Display>> Deserialize<'de> for CommaList<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "expected a comma-separated string or an array of strings")]
        enum RawList {
            Text(String),
            Array(Vec<String>),
        }
        let parsed = match RawList::deserialize(deserializer)? {
            RawList::Text(text) => text.parse(),
            RawList::Array(values) => values.join(",").parse(),
        };
        parsed.map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use crate::config::tests::required_flags;
    use crate::config::{Config, ConfigFlags, CorsOrigin};

    fn count_origins(
        file: &str,
        flags: &[(&str, &str)],
        variables: &[(&str, &str)],
    ) -> Result<usize, String> {
        let mut config_file = tempfile::NamedTempFile::new().expect("create temp file");
        config_file.write_all(file.as_bytes()).expect("write temp file");
        let flags = ConfigFlags::from_pairs(required_flags().iter().chain(flags).copied());
        let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let config =
            Config::load(&flags, Some(config_file.path()), variables).map_err(|error| error.to_string())?;
        let is_named =
            |origin: &CorsOrigin| matches!(origin, CorsOrigin::Exact(name) if name.starts_with("http://"));
        assert!(config.cors_origins.iter().all(is_named), "{:?}", config.cors_origins);
        Ok(config.cors_origins.len())
    }

    #[test]
    fn string_and_array_forms_are_equivalent() {
        let text = "http://a, http://b,";
        assert_eq!(count_origins("", &[], &[]), Ok(0));
        assert_eq!(count_origins("", &[("cors_origins", text)], &[]), Ok(2));
        assert_eq!(count_origins("", &[], &[("RS_REGISTRY_CORS_ORIGINS", text)]), Ok(2));
        assert_eq!(count_origins(&format!("cors_origins = \"{text}\"\n"), &[], &[]), Ok(2));
        assert_eq!(count_origins("cors_origins = [\"http://a\", \"http://b\"]\n", &[], &[]), Ok(2));
        for invalid in ["cors_origins = [\"http://a\", \"b\"]\n", "cors_origins = \"http://a,b\"\n"] {
            let error = count_origins(invalid, &[], &[]).unwrap_err();
            assert!(
                error.starts_with("cors_origins in the config file") && error.contains("\"b\""),
                "{error}"
            );
        }
    }
}

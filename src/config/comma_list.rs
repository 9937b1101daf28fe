//! List values: a comma-separated string, or an array in the config file.

use std::fmt::Display;
use std::ops::Deref;
use std::str::FromStr;

use serde::Deserialize;
use serde::de::{Deserializer, Error as _};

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

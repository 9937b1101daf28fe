//! List values: a comma-separated string, or an array in the config file.

use std::fmt::Display;
use std::ops::Deref;
use std::str::FromStr;

use serde::Deserialize;
use serde::de::{Deserializer, Error as _};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct List<T>(Vec<T>);

impl<T> Default for List<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> Deref for List<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.0
    }
}

impl<T: FromStr> FromStr for List<T> {
    type Err = T::Err;

    fn from_str(text: &str) -> Result<Self, T::Err> {
        let values = text.split(',').map(str::trim).filter(|value| !value.is_empty());
        values.map(str::parse).collect::<Result<_, _>>().map(Self)
    }
}

impl<'de, T: FromStr<Err: Display>> Deserialize<'de> for List<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "expected a comma-separated string or an array of strings")]
        enum Form {
            Text(String),
            Array(Vec<String>),
        }
        let parsed = match Form::deserialize(deserializer)? {
            Form::Text(text) => text.parse(),
            Form::Array(values) => values.join(",").parse(),
        };
        parsed.map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use crate::config::tests::base;
    use crate::config::{Config, Flags, Origin};

    fn origins(file: &str, flags: &[(&str, &str)], variables: &[(&str, &str)]) -> Result<usize, String> {
        let mut written = tempfile::NamedTempFile::new().expect("create temp file");
        written.write_all(file.as_bytes()).expect("write temp file");
        let flags = Flags::from_pairs(base().iter().chain(flags).copied());
        let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let config =
            Config::load(&flags, Some(written.path()), variables).map_err(|error| error.to_string())?;
        let is_named = |origin: &Origin| matches!(origin, Origin::Of(name) if name.starts_with("http://"));
        assert!(config.cors_origins.iter().all(is_named), "{:?}", config.cors_origins);
        Ok(config.cors_origins.len())
    }

    #[test]
    fn a_list_is_the_same_as_text_and_as_an_array() {
        let text = "http://a, http://b,";
        assert_eq!(origins("", &[], &[]), Ok(0));
        assert_eq!(origins("", &[("cors_origins", text)], &[]), Ok(2));
        assert_eq!(origins("", &[], &[("RS_REGISTRY_CORS_ORIGINS", text)]), Ok(2));
        assert_eq!(origins(&format!("cors_origins = \"{text}\"\n"), &[], &[]), Ok(2));
        assert_eq!(origins("cors_origins = [\"http://a\", \"http://b\"]\n", &[], &[]), Ok(2));
        for wrong in ["cors_origins = [\"http://a\", \"b\"]\n", "cors_origins = \"http://a,b\"\n"] {
            let error = origins(wrong, &[], &[]).unwrap_err();
            assert!(
                error.starts_with("cors_origins in the config file") && error.contains("\"b\""),
                "{error}"
            );
        }
    }
}

//! Parsers for flags and environment variables: integers, comma-separated lists, paths, and values that may
//! contain a password.

use std::ffi::OsStr;
use std::fmt::Display;
use std::marker::PhantomData;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::{env, fmt};

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::error::ErrorKind;
use clap::{Arg, Command};

use super::text::unquoted;

/// Returns a clap value parser for integers in `range`. Its error states the allowed range.
pub fn integer_in_range<N>(
    range: RangeInclusive<N>,
) -> impl Fn(&str) -> Result<N, String> + Clone + Send + Sync
where
    N: FromStr + PartialOrd + Display + Clone + Send + Sync,
{
    move |text| {
        let number = text.trim().parse().ok().filter(|number| range.contains(number));
        number.ok_or_else(|| {
            format!("expected an integer from {} to {}, without a unit", range.start(), range.end())
        })
    }
}

/// A non-empty list. Whitespace and extra commas are ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommaList<T>(pub Vec<T>);

impl<T: Clone> CommaList<T> {
    /// Concatenates the values of a repeated flag.
    pub fn concat(lists: &[Self]) -> Vec<T> {
        lists.iter().flat_map(|list| list.0.iter().cloned()).collect()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ListError<E: Display> {
    #[error("the list is empty")]
    Empty,
    #[error("item {number} {cause}")]
    InvalidItem { number: usize, cause: E },
}

impl<T: FromStr<Err: Display>> FromStr for CommaList<T> {
    type Err = ListError<T::Err>;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty()).enumerate();
        let parts = parts.map(|(index, part)| {
            part.parse().map_err(|cause| ListError::InvalidItem { number: index + 1, cause })
        });
        let parts = parts.collect::<Result<Vec<T>, _>>()?;
        if parts.is_empty() { Err(ListError::Empty) } else { Ok(Self(parts)) }
    }
}

/// A clap value parser whose errors never echo the value.
pub struct SecretParser<T>(PhantomData<fn() -> T>);

impl<T> SecretParser<T> {
    pub const fn new() -> Self {
        Self(PhantomData)
    }
}

impl<T> Default for SecretParser<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Clone for SecretParser<T> {
    fn clone(&self) -> Self {
        Self::new()
    }
}

impl<T> fmt::Debug for SecretParser<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretParser")
    }
}

impl<T: FromStr<Err: Display> + Clone + Send + Sync + 'static> TypedValueParser for SecretParser<T> {
    type Value = T;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<T, clap::Error> {
        let text = value.to_str().ok_or_else(|| "is not UTF-8".to_owned());
        let parsed = text.and_then(|text| text.parse().map_err(|cause: T::Err| cause.to_string()));
        parsed.map_err(|problem| error_without_value(command, arg, &problem))
    }
}

fn error_without_value(command: &Command, arg: Option<&Arg>, problem: &dyn Display) -> clap::Error {
    let name = arg.map(Arg::to_string).unwrap_or_default();
    clap::Error::raw(ErrorKind::ValueValidation, format!("{name}: {problem}\n")).with_cmd(command)
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    #[error("cannot expand ~ in {0:?}: unknown home directory; use an absolute path")]
    UnknownHome(String),
    #[error("expected a path, but got PEM text; save it to a file and use the path of that file")]
    PemText,
}

/// Whether `text` is the contents of a certificate or key file, which must not be echoed as if it were a path.
pub fn is_pem(text: &str) -> bool {
    text.contains("-----BEGIN")
}

/// Expands `~` to the home directory and strips quotes and whitespace (see [`unquoted`]). A path that exists
/// exactly as written is left unchanged, so a directory previously created under such a name is still found.
pub fn expand_path(raw: &Path) -> Result<PathBuf, PathError> {
    expand(raw, env::home_dir())
}

fn expand(raw: &Path, home: Option<PathBuf>) -> Result<PathBuf, PathError> {
    let Some(text) = raw.to_str().filter(|_| !raw.exists()) else {
        return Ok(raw.to_owned());
    };
    if is_pem(text) {
        return Err(PathError::PemText);
    }
    let text = unquoted(text);
    let Some(relative) = text.strip_prefix('~') else {
        return Ok(text.into());
    };
    let home = home.filter(|home| home.is_absolute() && (relative.is_empty() || relative.starts_with('/')));
    let home = home.ok_or_else(|| PathError::UnknownHome(text.to_owned()))?;
    Ok(match relative.trim_start_matches('/') {
        "" => home,
        relative => home.join(relative),
    })
}

/// A clap value parser that applies [`expand_path`].
#[derive(Debug, Clone, Copy)]
pub struct PathParser;

impl TypedValueParser for PathParser {
    type Value = PathBuf;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<PathBuf, clap::Error> {
        if value.to_str().is_some_and(is_pem) {
            return Err(error_without_value(command, arg, &PathError::PemText));
        }
        PathBufValueParser::new().try_map(|raw| expand_path(&raw)).parse_ref(command, arg, value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_states_allowed_range() {
        let parse = integer_in_range::<u32>(1..=300);
        assert_eq!(parse("300"), Ok(300));
        for text in ["5s", "0", "301", "-1", "", "1.5"] {
            assert!(parse(text).is_err_and(|error| error.contains("from 1 to 300")), "{text}");
        }
    }

    #[test]
    fn ignores_whitespace_and_extra_commas() {
        assert_eq!(" 1, 2 ,3,".parse(), Ok(CommaList(vec![1, 2, 3])));
        assert_eq!(" , ".parse::<CommaList<u32>>(), Err(ListError::Empty));
        let error = "1,,two".parse::<CommaList<u32>>().unwrap_err().to_string();
        assert!(error.starts_with("item 2 "), "{error}");
    }

    #[test]
    fn error_does_not_echo_value() {
        let command =
            Command::new("test").arg(Arg::new("n").long("n").value_parser(SecretParser::<u32>::new()));
        let matches = command.clone().try_get_matches_from(["test", "--n", "7"]).unwrap();
        assert_eq!(matches.get_one("n"), Some(&7_u32));
        let error = command.try_get_matches_from(["test", "--n", "secret"]).unwrap_err().to_string();
        assert!(error.contains("--n <n>: invalid digit") && !error.contains("secret"), "{error}");
    }

    fn expand(raw: &str, home: &str) -> Result<PathBuf, PathError> {
        super::expand(Path::new(raw), Some(home.into()))
    }

    #[test]
    fn expands_tilde_to_home_directory() {
        for (raw, expected) in [
            ("~", "/home/eve"),
            ("~/data", "/home/eve/data"),
            ("/srv/data\r", "/srv/data"),
            ("\"/srv/data\"", "/srv/data"),
            ("data/~", "data/~"),
        ] {
            assert_eq!(expand(raw, "/home/eve"), Ok(expected.into()), "{raw}");
        }
        for (raw, home) in [("~bob/data", "/home/eve"), ("~/data", "")] {
            let error = expand(raw, home).unwrap_err().to_string();
            assert!(error.contains(raw) && error.contains("an absolute path"), "{error}");
        }
    }

    #[test]
    fn existing_literal_path_is_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        let odd = dir.path().join("data\r");
        let odd = odd.to_str().unwrap();
        assert_eq!(expand(odd, "/home/eve"), Ok(odd.trim_end().into()));
        std::fs::create_dir(odd).unwrap();
        assert_eq!(expand(odd, "/home/eve"), Ok(odd.into()));
    }
}

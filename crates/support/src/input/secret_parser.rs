//! Parses command-line arguments that may contain a password.

use std::ffi::OsStr;
use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::str::FromStr;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{Arg, Command};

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
        parsed.map_err(|problem| {
            let name = arg.map(Arg::to_string).unwrap_or_default();
            clap::Error::raw(ErrorKind::ValueValidation, format!("{name}: {problem}\n")).with_cmd(command)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_does_not_echo_value() {
        let command =
            Command::new("test").arg(Arg::new("n").long("n").value_parser(SecretParser::<u32>::new()));
        let matches = command.clone().try_get_matches_from(["test", "--n", "7"]).unwrap();
        assert_eq!(matches.get_one("n"), Some(&7_u32));
        let error = command.try_get_matches_from(["test", "--n", "secret"]).unwrap_err().to_string();
        assert!(error.contains("--n <n>: invalid digit") && !error.contains("secret"), "{error}");
    }
}

//! Expands paths from the configuration, where no shell has expanded them.

use std::env;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Arg, Command};

use super::text::unquoted;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    #[error("cannot expand ~ in {0:?}: unknown home directory; use an absolute path")]
    UnknownHome(String),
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
        PathBufValueParser::new().try_map(|raw| expand_path(&raw)).parse_ref(command, arg, value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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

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
    Home(String),
}

/// Expands `~` to the home directory and strips quotes and whitespace (see [`unquoted`]). A path that exists
/// exactly as written is left unchanged, so a directory previously created under such a name is still found.
pub fn expand_path(written: &Path) -> Result<PathBuf, PathError> {
    expand(written, env::home_dir())
}

fn expand(written: &Path, home: Option<PathBuf>) -> Result<PathBuf, PathError> {
    let Some(text) = written.to_str().filter(|_| !written.exists()) else {
        return Ok(written.to_owned());
    };
    let text = unquoted(text);
    let Some(below) = text.strip_prefix('~') else {
        return Ok(text.into());
    };
    let home = home.filter(|home| home.is_absolute() && (below.is_empty() || below.starts_with('/')));
    let home = home.ok_or_else(|| PathError::Home(text.to_owned()))?;
    Ok(match below.trim_start_matches('/') {
        "" => home,
        below => home.join(below),
    })
}

/// A clap value parser that applies [`expand_path`].
#[derive(Debug, Clone, Copy)]
pub struct PathParser;

impl TypedValueParser for PathParser {
    type Value = PathBuf;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<PathBuf, clap::Error> {
        PathBufValueParser::new().try_map(|written| expand_path(&written)).parse_ref(command, arg, value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expand(written: &str, home: &str) -> Result<PathBuf, PathError> {
        super::expand(Path::new(written), Some(home.into()))
    }

    #[test]
    fn a_tilde_is_the_home_directory() {
        for (written, meant) in [
            ("~", "/home/eve"),
            ("~/data", "/home/eve/data"),
            ("/srv/data\r", "/srv/data"),
            ("\"/srv/data\"", "/srv/data"),
            ("data/~", "data/~"),
        ] {
            assert_eq!(expand(written, "/home/eve"), Ok(meant.into()), "{written}");
        }
        for (written, home) in [("~bob/data", "/home/eve"), ("~/data", "")] {
            let error = expand(written, home).unwrap_err().to_string();
            assert!(error.contains(written) && error.contains("an absolute path"), "{error}");
        }
    }

    #[test]
    fn a_path_that_exists_as_written_is_not_changed() {
        let dir = tempfile::tempdir().unwrap();
        let odd = dir.path().join("data\r");
        let odd = odd.to_str().unwrap();
        assert_eq!(expand(odd, "/home/eve"), Ok(odd.trim_end().into()));
        std::fs::create_dir(odd).unwrap();
        assert_eq!(expand(odd, "/home/eve"), Ok(odd.into()));
    }
}

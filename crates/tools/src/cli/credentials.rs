//! Client credentials, taken from the URL or from files that keep secrets off the command line.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use rs_registry_support::http_client::ServerUrl;
use rs_registry_support::input::decode;

/// Hint appended to the error for a 401 response.
pub const CREDENTIALS_HINT: &str = "pass a token with --token-file, or put the user and password in the URL \
 (https://USER:PASSWORD@HOST:PORT); use --password-file to keep the password out of the URL";

#[derive(Debug, Clone, Default, Args)]
pub struct Credentials {
    /// File containing an API token (NAME.SECRET), used for URLs without a user
    #[arg(long, global = true, value_name = "FILE", env = "RS_REGISTRY_TOKEN_FILE")]
    token_file: Option<PathBuf>,

    /// File containing the password for URLs of the form https://USER@HOST:PORT
    #[arg(long, global = true, value_name = "FILE", env = "RS_REGISTRY_PASSWORD_FILE")]
    password_file: Option<PathBuf>,
}

impl Credentials {
    pub fn has_token(&self) -> bool {
        self.token_file.is_some()
    }

    /// Returns `url` with any missing credentials read from the files.
    pub fn apply_to(&self, url: &ServerUrl) -> anyhow::Result<ServerUrl> {
        let url = url.clone();
        match (&self.token_file, &self.password_file) {
            (_, Some(file)) if url.lacks_password() => {
                url.with_password(&read_secret(file)?).with_context(|| invalid_file_message(file))
            }
            (Some(file), _) if !url.has_user() => {
                url.with_token(&read_secret(file)?).with_context(|| invalid_file_message(file))
            }
            _ => Ok(url),
        }
    }
}

fn invalid_file_message(file: &Path) -> String {
    format!("invalid credentials file {}", file.display())
}

/// Reads a secret from a file, trimming surrounding whitespace.
fn read_secret(file: &Path) -> anyhow::Result<String> {
    let bytes = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    let text = decode(&bytes).with_context(|| invalid_file_message(file))?;
    Ok(text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert_eq!(token.apply_to(&url("http://a")).expect("a URL"), with_token);
        let named = url("http://ann:pw@a");
        assert_eq!(token.apply_to(&named).expect("a URL"), named);

        let password = Credentials { password_file: file("password", b"p w\n"), ..token };
        assert_eq!(password.apply_to(&url("http://ann@a")).expect("a URL"), url("http://ann:p%20w@a"));
        assert_eq!(password.apply_to(&named).expect("a URL"), named);
        assert_eq!(password.apply_to(&url("http://a")).expect("a URL"), with_token);

        let empty = Credentials { token_file: file("empty", b"\n"), password_file: None };
        let error = format!("{:#}", empty.apply_to(&url("http://a")).expect_err("no token"));
        assert!(error.contains("invalid credentials file") && error.contains("empty token"), "{error}");
    }
}

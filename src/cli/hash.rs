//! `hash`: prints the hash of a password or token.

use std::fs::OpenOptions;
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use rs_registry_support::input;
use serde_json::json;

use super::output::OutputArgs;
use super::print_to_stderr;
use crate::auth;

/// Hash a password or token for the auth file (--auth-file)
///
/// Reads the secret from standard input, a file or an environment variable, because other users can see
/// command-line arguments. One trailing newline and any byte order mark are stripped. UTF-16 is converted to
/// UTF-8, the encoding that clients send.
///
/// With --grpc-token, generates a token in the format that gRPC clients send and prints its auth file entry.
#[derive(Debug, clap::Args)]
pub(crate) struct HashArgs {
    /// Read the secret from this file
    #[arg(long, value_name = "FILE", conflicts_with = "env")]
    file: Option<PathBuf>,

    /// Read the secret from this environment variable
    #[arg(long, value_name = "NAME")]
    env: Option<String>,

    /// Generate a gRPC client token with this name
    #[arg(long, value_name = "NAME", requires = "write", conflicts_with_all = ["file", "env"])]
    grpc_token: Option<String>,

    /// Write the generated token to this new file, for gRPC clients to read
    #[arg(long, value_name = "FILE", requires = "grpc_token")]
    write: Option<PathBuf>,

    #[command(flatten)]
    output: OutputArgs,
}

/// Longer input most likely comes from the wrong file.
const MAX_SECRET_BYTES: u64 = 1024;
/// Shorter secrets only cause a warning, because existing clients may already send them.
const MIN_RECOMMENDED_SECRET_BYTES: usize = 8;

pub(crate) fn run(args: HashArgs) -> anyhow::Result<()> {
    if let (Some(name), Some(file)) = (&args.grpc_token, &args.write) {
        return generate_grpc_token(name, file, args.output);
    }
    let secret = match (&args.file, &args.env) {
        (Some(file), _) => {
            let opened = std::fs::File::open(file);
            read(opened.with_context(|| format!("cannot read {}", file.display()))?)?
        }
        // Not `env::var`, whose error quotes a value that is not UTF-8.
        (None, Some(name)) => std::env::var_os(name)
            .with_context(|| format!("the environment variable {name} is not set"))?
            .into_encoded_bytes(),
        (None, None) => read(io::stdin().lock())?,
    };
    let text = input::decode(&secret);
    if let Err(cause) = &text {
        print_to_stderr(&format!(
            "the secret is not UTF-8 and is hashed as raw bytes; clients that send it as UTF-8 will be \
             rejected: {cause}"
        ));
    }
    let secret = text.as_ref().map_or(&secret[..], |text| text.as_bytes());
    let secret = strip_trailing_newline(secret);
    let hash = auth::hash(secret)?;
    if secret.len() < MIN_RECOMMENDED_SECRET_BYTES {
        print_to_stderr(&format!(
            "warning: the secret is shorter than {MIN_RECOMMENDED_SECRET_BYTES} bytes and easy to guess; \
             replace it when you can update the clients"
        ));
    }
    args.output.print(&format!("{hash}\n"), &json!({"hash": hash}))
}

fn generate_grpc_token(name: &str, file: &Path, output: OutputArgs) -> anyhow::Result<()> {
    auth::check_token_name(name)?;
    let token = auth::GrpcToken::new(name)?;
    let hash = auth::hash(token.secret.as_bytes())?;
    let opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(file);
    let written = opened.and_then(|mut opened| opened.write_all(token.text.as_bytes()));
    written.with_context(|| format!("cannot create {}", file.display()))?;
    print_to_stderr(&format!(
        "wrote the token to {}; add this to the auth file (--auth-file):",
        file.display()
    ));
    let json = json!({"name": name, "token_hash": hash, "role": "read"});
    output.print(&format!("[[token]]\nname = \"{name}\"\ntoken_hash = \"{hash}\"\nrole = \"read\"\n"), &json)
}

fn read(from: impl Read) -> anyhow::Result<Vec<u8>> {
    let mut secret = Vec::new();
    from.take(MAX_SECRET_BYTES + 1).read_to_end(&mut secret).context("cannot read the secret")?;
    if secret.len() as u64 > MAX_SECRET_BYTES {
        bail!("the secret is longer than {MAX_SECRET_BYTES} bytes");
    }
    Ok(secret)
}

fn strip_trailing_newline(secret: &[u8]) -> &[u8] {
    let secret = secret.strip_suffix(b"\n").unwrap_or(secret);
    secret.strip_suffix(b"\r").unwrap_or(secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_trailing_newline_is_stripped() {
        for text in ["a secret", "a secret\n", "a secret\r\n"] {
            assert_eq!(strip_trailing_newline(text.as_bytes()), b"a secret");
        }
        assert_eq!(strip_trailing_newline(b"\n\n"), b"\n");
    }
}

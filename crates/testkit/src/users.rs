//! Helpers for auth files and client credentials.

use std::fs;
use std::path::Path;
use std::process::Command;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use crate::{Cluster, Credentials, NodeSpec};

pub const PASSWORD: &str = "correct horse battery";

/// Builds HTTP Basic credentials.
pub fn basic(name: &str, password: &str) -> Credentials {
    let pair = BASE64_STANDARD.encode(format!("{name}:{password}"));
    Credentials { authorization: Some(format!("Basic {pair}")), tls: None }
}

pub fn bearer(token: &str) -> Credentials {
    Credentials { authorization: Some(format!("Bearer {token}")), tls: None }
}

/// Hashes a secret with `rs-registry hash`.
pub fn hash_secret(secret: &str) -> String {
    let mut command = Command::new(&*crate::SERVER);
    let output = command.args(["hash", "--env", "SECRET"]).env("SECRET", secret).output().expect("run hash");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("UTF-8").trim().to_owned()
}

/// Writes an auth file with the users `reader`, `writer` and `admin`, and a `ci` token with the write role.
/// All use `password` as their secret.
pub fn write_auth_file(file: &Path, password: &str) {
    let hash = hash_secret(password);
    let users = ["reader", "writer", "admin"].map(|name| {
        let role = name.replace("reader", "read").replace("writer", "write");
        format!("[[user]]\nname = \"{name}\"\npassword_hash = \"{hash}\"\nrole = \"{role}\"\n")
    });
    let token = format!("[[token]]\nname = \"ci\"\ntoken_hash = \"{hash}\"\nrole = \"write\"\n");
    fs::write(file, users.concat() + &token).expect("write auth file");
}

/// Sets a node's auth file, waives peer TLS, and makes the harness authenticate as `admin`.
pub fn enable_auth(spec: &mut NodeSpec, file: &Path) {
    spec.environment.push(("RS_REGISTRY_INSECURE".to_owned(), "true".to_owned()));
    spec.extra_flags.extend(["--auth-file".to_owned(), file.display().to_string()]);
    spec.credentials.authorization = basic("admin", PASSWORD).authorization;
}

/// Writes an auth file and starts a single node that uses it.
pub fn start_node_with_auth(file: &Path, extra_flags: &[&str]) -> Cluster {
    write_auth_file(file, PASSWORD);
    Cluster::start_prepared(1, |specs| {
        specs[0].extra_flags = extra_flags.iter().map(|flag| (*flag).to_owned()).collect();
        enable_auth(&mut specs[0], file);
    })
}

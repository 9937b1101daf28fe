//! The CA's files, and its rotation.
//!
//! `ca.pem` lists every trusted CA, and starts with the one that signs, whose key is `ca.key`. The other files show how
//! far a rotation has come. Each step changes the deciding one last, so an interrupted step can be repeated.

use std::path::Path;

use anyhow::{Context, bail};
use rs_registry_support::tls::CertKeyFiles;
use rs_registry_support::tls::issuing::{CertificateAuthority, create_ca, generate_key};

use super::CA_FILE;
use super::files::{FileChanges, read_optional, read_text};

const KEY: &str = "ca.key";
const NEW_CERT: &str = "ca-new.pem";
const NEW_KEY: &str = "ca-new.key";
const OLD_CERT: &str = "ca-old.pem";
const OLD_KEY: &str = "ca-old.key";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RotationStep {
    Add,
    Switch,
    RemoveOld,
}

pub(super) struct Authority {
    pub signer: CertificateAuthority,
    /// The contents of `ca.pem`.
    pub trusted: String,
}

impl Authority {
    /// Loads or creates the CA in `dir`, and takes a step of its rotation.
    pub(super) fn prepare(
        dir: &Path,
        step: Option<RotationStep>,
        changes: &mut FileChanges,
    ) -> anyhow::Result<Self> {
        let (trusted, key) = match (read_optional(&dir.join(CA_FILE))?, step) {
            (Some(trusted), Some(step)) => rotate(dir, trusted, step, changes)?,
            (Some(trusted), None) => (trusted, read_text(&dir.join(KEY))?),
            (None, Some(_)) => bail!(
                "cannot rotate the CA: {} does not exist; pass the directory of your installation",
                dir.join(CA_FILE).display()
            ),
            (None, None) => create(dir, CA_FILE, KEY, changes)?,
        };
        let files = CertKeyFiles { cert_file: dir.join(CA_FILE), key_file: dir.join(KEY) };
        let signer = CertificateAuthority::parse(&files, trusted.as_bytes(), key.as_bytes())
            .with_context(|| format!("cannot use the CA in {}", dir.display()))?;
        Ok(Self { signer, trusted })
    }
}

/// Returns the certificate and the key.
fn create(
    dir: &Path,
    cert_file: &str,
    key_file: &str,
    changes: &mut FileChanges,
) -> anyhow::Result<(String, String)> {
    let key = changes.read_or_create(dir.join(key_file), || Ok(generate_key()?))?;
    let cert = changes.read_or_create(dir.join(cert_file), || Ok(create_ca(&key)?))?;
    Ok((cert, key))
}

/// Returns the trusted certificates and the signing key after the step.
fn rotate(
    dir: &Path,
    trusted: String,
    step: RotationStep,
    changes: &mut FileChanges,
) -> anyhow::Result<(String, String)> {
    let last_step = if dir.join(NEW_KEY).exists() {
        RotationStep::Add
    } else if dir.join(NEW_CERT).exists() {
        RotationStep::Switch
    } else {
        RotationStep::RemoveOld
    };
    let key = read_text(&dir.join(KEY))?;
    match (last_step, step) {
        (RotationStep::RemoveOld | RotationStep::Add, RotationStep::Add) => {
            let old = changes.read_or_create(dir.join(OLD_CERT), || Ok(trusted))?;
            let (new, _) = create(dir, NEW_CERT, NEW_KEY, changes)?;
            let trusted = concatenate(&old, &new);
            changes.write(dir.join(CA_FILE), &trusted);
            Ok((trusted, key))
        }
        (RotationStep::Add, RotationStep::Switch) => {
            let trusted = concatenate(&read_text(&dir.join(NEW_CERT))?, &read_text(&dir.join(OLD_CERT))?);
            changes.write(dir.join(OLD_KEY), key);
            changes.write(dir.join(CA_FILE), &trusted);
            changes.rename(dir.join(NEW_KEY), dir.join(KEY));
            Ok((trusted, read_text(&dir.join(NEW_KEY))?))
        }
        (RotationStep::Switch, RotationStep::Switch) => Ok((trusted, key)),
        (RotationStep::Switch, RotationStep::RemoveOld) => {
            changes.remove(dir.join(OLD_KEY));
            changes.remove(dir.join(OLD_CERT));
            changes.rename(dir.join(NEW_CERT), dir.join(CA_FILE));
            Ok((read_text(&dir.join(NEW_CERT))?, key))
        }
        _ => bail!(
            "this step is out of order: run --add-ca, --switch-ca and --remove-old-ca, and deploy the files after each"
        ),
    }
}

pub(super) fn concatenate(first: &str, second: &str) -> String {
    format!("{}\n{second}", first.trim_end())
}

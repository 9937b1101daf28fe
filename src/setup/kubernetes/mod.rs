//! Creates the Secrets of a Helm release, and renews its certificate. It runs in the chart's Jobs.
//!
//! The chart does not own these Secrets, so an upgrade, a rollback, an uninstall or a tool that only renders the chart
//! cannot replace them. A run adds only what is missing, and replaces nothing but the certificate. Each Secret is
//! written after the one from which it is derived, so an interrupted run can be repeated.

mod api;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, bail};
use rs_registry_support::tls::CertKeyFiles;
use rs_registry_support::tls::issuing::{
    CertificateAuthority, certificate_expiry, certificate_hosts, create_ca, generate_key,
};

use self::api::{Secret, SecretsApi};
use super::operator::{create_auth_file, generate_password};
use super::{AUTH_FILE, LOCAL_NAMES};

const CA_CERT: &str = "ca.crt";
const CA_KEY: &str = "ca.key";
const TLS_CERT: &str = "tls.crt";
const TLS_KEY: &str = "tls.key";
/// A third of a certificate's life, which leaves months to notice a failing renewal.
const RENEWAL_PERIOD: Duration = Duration::from_secs(120 * 86_400);

pub(crate) struct SecretsRequest<'a> {
    pub tls_prefix: Option<&'a str>,
    pub users_prefix: Option<&'a str>,
    pub certificate_names: &'a [String],
}

/// Returns the names of the Secrets that were written.
pub(crate) async fn update_secrets(request: &SecretsRequest<'_>) -> anyhow::Result<Vec<String>> {
    let api = SecretsApi::in_cluster()?;
    let mut secrets = Vec::new();
    if let Some(prefix) = request.tls_prefix {
        let mut ca = api.get(format!("{prefix}-ca")).await?;
        let mut tls = api.get(format!("{prefix}-tls")).await?;
        complete_certificate(&mut ca, &mut tls, request.certificate_names, UNIX_EPOCH.elapsed()?)?;
        secrets.extend([ca, tls]);
    }
    if let Some(prefix) = request.users_prefix {
        let mut passwords = api.get(format!("{prefix}-passwords")).await?;
        let mut users = api.get(format!("{prefix}-users")).await?;
        complete_users(&mut passwords, &mut users)?;
        secrets.extend([passwords, users]);
    }
    secrets.retain(Secret::is_modified);
    for secret in &secrets {
        api.put(secret).await?;
    }
    Ok(secrets.into_iter().map(|secret| secret.name).collect())
}

/// `now` is relative to the epoch.
fn complete_certificate(
    ca: &mut Secret,
    tls: &mut Secret,
    names: &[String],
    now: Duration,
) -> anyhow::Result<()> {
    let names: BTreeSet<String> = names.iter().cloned().chain(LOCAL_NAMES.map(str::to_owned)).collect();
    let has_ca = ca.get(CA_CERT).is_some() && ca.get(CA_KEY).is_some();
    let has_same_ca = !has_ca || ca.get(CA_CERT) == tls.get(CA_CERT);
    if has_same_ca && is_current(tls, &names, now) {
        return Ok(());
    }
    if !has_ca && tls.get(CA_CERT).is_some() {
        bail!(
            "cannot renew the certificate: the Secret {} lacks {CA_CERT} or {CA_KEY}, and a new CA would cut off every \
             client. Restore it from a copy, or delete the Secret {} too if you want a new CA",
            ca.name,
            tls.name
        );
    }
    let ca_key = ca.get_or_create(CA_KEY, || Ok(generate_key()?))?;
    let trusted = ca.get_or_create(CA_CERT, || Ok(create_ca(&ca_key)?))?;
    let files = CertKeyFiles { cert_file: CA_CERT.into(), key_file: CA_KEY.into() };
    let signer = CertificateAuthority::parse(&files, trusted.as_bytes(), ca_key.as_bytes())
        .with_context(|| format!("cannot use the CA in the Secret {}", ca.name))?;
    let key = tls.get_or_create(TLS_KEY, || Ok(generate_key()?))?;
    let cert = signer.issue(&key, names.into_iter().collect()).context("cannot issue the certificate")?;
    tls.set(TLS_CERT, cert);
    tls.set(CA_CERT, trusted);
    Ok(())
}

fn is_current(tls: &Secret, names: &BTreeSet<String>, now: Duration) -> bool {
    let (Some(cert), Some(_)) = (tls.get(TLS_CERT), tls.get(TLS_KEY)) else { return false };
    let file = Path::new(TLS_CERT);
    let hosts = certificate_hosts(file, cert.as_bytes()).unwrap_or_default();
    let expires_at = Duration::from_secs(certificate_expiry(file, cert.as_bytes()).unwrap_or(0));
    BTreeSet::from_iter(hosts) == *names && expires_at > now + RENEWAL_PERIOD
}

/// An existing auth file belongs to the operator, who may have changed its users and deleted the passwords.
fn complete_users(passwords: &mut Secret, users: &mut Secret) -> anyhow::Result<()> {
    if users.get(AUTH_FILE).is_none() {
        users.set(AUTH_FILE, create_auth_file(|name| passwords.get_or_create(name, generate_password))?);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    /// Returns the Secrets as the next run finds them, and whether each was written.
    fn run(
        mut ca: Secret,
        mut tls: Secret,
        name: &str,
        days: u32,
    ) -> anyhow::Result<(Secret, Secret, [bool; 2])> {
        complete_certificate(&mut ca, &mut tls, &[name.to_owned()], UNIX_EPOCH.elapsed()? + DAY * days)?;
        let written = [ca.is_modified(), tls.is_modified()];
        Ok((ca.stored(), tls.stored(), written))
    }

    fn absent() -> Secret {
        Secret::absent("absent".to_owned())
    }

    #[test]
    fn only_the_certificate_is_replaced_and_only_when_it_must_be() {
        let (ca, tls, written) = run(absent(), absent(), "*.peers.test", 0).unwrap();
        assert_eq!(written, [true, true]);
        for (name, days, is_renewed) in [
            ("*.peers.test", 0, false),
            ("*.peers.test", 244, false),
            ("*.peers.test", 246, true),
            ("lb.test", 0, true),
        ] {
            let (_, renewed, written) = run(ca.clone(), tls.clone(), name, days).unwrap();
            assert_eq!(written, [false, is_renewed], "{name} after {days} days");
            assert_eq!(renewed.get(TLS_KEY), tls.get(TLS_KEY));
            assert_eq!(renewed.get(CA_CERT), ca.get(CA_CERT));
        }
    }

    #[test]
    fn an_interrupted_run_continues_with_its_ca() {
        let (ca, _, _) = run(absent(), absent(), "a.test", 0).unwrap();
        let (_, tls, written) = run(ca.clone(), absent(), "a.test", 0).unwrap();
        assert_eq!(written, [false, true]);
        assert_eq!(tls.get(CA_CERT), ca.get(CA_CERT));
    }

    #[test]
    fn a_lost_ca_is_not_replaced_and_fails_only_a_renewal() {
        let (_, tls, _) = run(absent(), absent(), "a.test", 0).unwrap();
        assert_eq!(run(absent(), tls.clone(), "a.test", 0).unwrap().2, [false, false]);
        let error = run(absent(), tls, "a.test", 300).err().expect("no CA");
        assert!(error.to_string().contains("Restore it from a copy"), "{error}");
    }

    #[test]
    fn passwords_and_an_existing_auth_file_are_kept() {
        let mut passwords = absent();
        let mut users = absent();
        complete_users(&mut passwords, &mut users).unwrap();
        assert_ne!(passwords.get("admin"), passwords.get("apps"));

        let mut deleted = absent();
        let mut users = users.stored();
        complete_users(&mut deleted, &mut users).unwrap();
        assert!(!deleted.is_modified() && !users.is_modified());

        let mut passwords = passwords.stored();
        let mut users = absent();
        complete_users(&mut passwords, &mut users).unwrap();
        assert!(!passwords.is_modified() && users.is_modified());
    }
}

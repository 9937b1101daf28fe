//! Creates the Secrets of a Helm release, and renews its certificate. It runs in the chart's Jobs.
//!
//! The chart does not own these Secrets, so an upgrade, a rollback, an uninstall or a tool that only renders the chart
//! cannot replace them. Unless it takes a step of a password change or CA rotation, a run adds only what is missing,
//! and replaces nothing but the certificate. Each Secret is written after the one from which it is derived, so an
//! interrupted run can be repeated.

mod api;
mod users;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, bail, ensure};
use rs_registry_support::tls::CertKeyFiles;
use rs_registry_support::tls::issuing::{
    CertificateAuthority, certificate_expiry, certificate_hosts, create_ca, generate_key,
};

use self::api::{Secret, SecretsApi};
use self::users::{change_passwords, complete_users};
use super::authority::concatenate;
use super::{LOCAL_NAMES, PasswordStep, RotationStep};

const CA_CERT: &str = "ca.crt";
const CA_KEY: &str = "ca.key";
const NEW_CA_CERT: &str = "ca-new.crt";
const NEW_CA_KEY: &str = "ca-new.key";
const OLD_CA_CERT: &str = "ca-old.crt";
const TLS_CERT: &str = "tls.crt";
const TLS_KEY: &str = "tls.key";
/// A third of a certificate's life, which leaves months to notice a failing renewal.
const RENEWAL_PERIOD: Duration = Duration::from_secs(120 * 86_400);

pub(crate) struct SecretsRequest<'a> {
    pub tls_prefix: Option<&'a str>,
    pub users_prefix: Option<&'a str>,
    pub certificate_names: &'a [String],
    pub rotation: Option<RotationStep>,
    pub password_step: Option<PasswordStep>,
}

/// Returns the names of the Secrets that were written.
pub(crate) async fn update_secrets(request: &SecretsRequest<'_>) -> anyhow::Result<Vec<String>> {
    let api = SecretsApi::in_cluster()?;
    if request.rotation.is_some() {
        let prefix = request
            .tls_prefix
            .context("cannot rotate the CA: the chart did not generate it; update your own TLS Secrets")?;
        return update_certificate(&api, prefix, request).await;
    }
    if request.password_step.is_some() {
        let prefix = request.users_prefix.context(
            "cannot change the passwords: the chart did not generate them; edit the auth file in auth.secret",
        )?;
        return update_users(&api, prefix, request.password_step).await;
    }
    let mut written = Vec::new();
    // The certificate is first, so that a wrong password does not block its renewal.
    if let Some(prefix) = request.tls_prefix {
        written.extend(update_certificate(&api, prefix, request).await?);
    }
    if let Some(prefix) = request.users_prefix {
        written.extend(update_users(&api, prefix, None).await?);
    }
    Ok(written)
}

async fn update_certificate(
    api: &SecretsApi,
    prefix: &str,
    request: &SecretsRequest<'_>,
) -> anyhow::Result<Vec<String>> {
    let mut ca = api.get(format!("{prefix}-ca")).await?;
    let mut tls = api.get(format!("{prefix}-tls")).await?;
    if let Some(step) = request.rotation {
        rotate_ca(&mut ca, &tls, step)?;
    }
    complete_certificate(&mut ca, &mut tls, request.certificate_names, UNIX_EPOCH.elapsed()?)?;
    api.save([ca, tls]).await
}

async fn update_users(
    api: &SecretsApi,
    prefix: &str,
    step: Option<PasswordStep>,
) -> anyhow::Result<Vec<String>> {
    let mut passwords = api.get(format!("{prefix}-passwords")).await?;
    let mut users = api.get(format!("{prefix}-users")).await?;
    match step {
        Some(step) => change_passwords(&mut passwords, &mut users, step)?,
        None => complete_users(&mut passwords, &mut users)?,
    }
    api.save([passwords, users]).await
}

/// `ca.crt` lists every trusted CA, and starts with the one that signs. The other keys show which step is next.
fn rotate_ca(ca: &mut Secret, tls: &Secret, step: RotationStep) -> anyhow::Result<()> {
    let trusted = required(ca, CA_CERT)?;
    ensure!(
        ca.get(CA_CERT) == tls.get(CA_CERT),
        "cannot rotate the CA: {CA_CERT} differs between the Secrets {} and {}, as after an interrupted step. Run the \
         renewal Job first",
        ca.name,
        tls.name
    );
    let (next_step, next_flag) = match (ca.get(NEW_CA_CERT), ca.get(NEW_CA_KEY)) {
        (None, _) => (RotationStep::Add, "--add-ca"),
        (Some(_), Some(_)) => (RotationStep::Switch, "--switch-ca"),
        (Some(_), None) => (RotationStep::RemoveOld, "--remove-old-ca"),
    };
    ensure!(step == next_step, "this step is out of order: the next one is {next_flag}");
    match step {
        RotationStep::Add => {
            let key = generate_key()?;
            let cert = create_ca(&key)?;
            ca.set(CA_CERT, concatenate(&trusted, &cert));
            ca.set(OLD_CA_CERT, trusted);
            ca.set(NEW_CA_CERT, cert);
            ca.set(NEW_CA_KEY, key);
        }
        RotationStep::Switch => {
            ca.set(CA_CERT, concatenate(&required(ca, NEW_CA_CERT)?, &required(ca, OLD_CA_CERT)?));
            ca.set(CA_KEY, required(ca, NEW_CA_KEY)?);
            ca.remove(NEW_CA_KEY);
        }
        RotationStep::RemoveOld => {
            ca.set(CA_CERT, required(ca, NEW_CA_CERT)?);
            ca.remove(NEW_CA_CERT);
            ca.remove(OLD_CA_CERT);
        }
    }
    Ok(())
}

fn required(secret: &Secret, key: &str) -> anyhow::Result<String> {
    let value = secret.get(key).map(str::to_owned);
    value.with_context(|| format!("the Secret {} lacks {key}; restore it from a copy", secret.name))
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
    let old_cert = tls.get(TLS_CERT).unwrap_or_default();
    if matches!(signer.has_issued(Path::new(TLS_CERT), old_cert.as_bytes()), Ok(false)) {
        // A leak of this key may be the reason for the new CA.
        tls.remove(TLS_KEY);
    }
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
    fn a_rotation_takes_its_steps_in_order_and_replaces_both_keys() {
        use RotationStep::{Add, RemoveOld, Switch};
        let (mut ca, mut tls, _) = run(absent(), absent(), "a.test", 0).unwrap();
        for (step, next, trusted_count) in
            [(Add, Switch, 2), (Switch, RemoveOld, 2), (RemoveOld, Add, 1), (Add, Switch, 2)]
        {
            for other in [Add, Switch, RemoveOld] {
                assert_eq!(rotate_ca(&mut ca.clone(), &tls, other).is_ok(), other == step, "{other:?}");
            }
            let old_ca = ca.clone();
            let old_tls = tls.clone();
            rotate_ca(&mut ca, &tls, step).unwrap();
            let error = rotate_ca(&mut ca, &tls, next).unwrap_err();
            assert!(error.to_string().contains("interrupted"), "{error}");

            (ca, tls, _) = run(ca, tls, "a.test", 0).unwrap();
            assert_eq!(tls.get(CA_CERT).unwrap().matches("-BEGIN").count(), trusted_count);
            assert_eq!(ca.get(CA_KEY) != old_ca.get(CA_KEY), step == Switch);
            assert_eq!(tls.get(TLS_KEY) != old_tls.get(TLS_KEY), step == Switch);
        }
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

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures_util::FutureExt;
use futures_util::future::join_all;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use super::*;
use crate::auth::credentials::hash;
use crate::auth::verifier::{MAX_CONCURRENT_VERIFICATIONS, VERIFICATION_BURST};
use crate::auth::{Role, reserve};

const FROM: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
const SECRET: &str = "long enough";

fn user(name: &str, hash: &str, role: &str) -> String {
    format!("[[user]]\nname = \"{name}\"\npassword_hash = \"{hash}\"\nrole = \"{role}\"\n")
}

fn basic(name: &str, secret: &str) -> Vec<u8> {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{name}:{secret}"))).into_bytes()
}

/// An authenticator with the users `eve`, `bob` and `joe` and the token `ci`, which all use [`SECRET`].
struct Fixture {
    authenticator: Authenticator,
    hash: String,
    dir: TempDir,
}

impl Fixture {
    fn new(anonymous: &str) -> Self {
        let (dir, hash) = (tempfile::tempdir().unwrap(), hash(SECRET.as_bytes()).unwrap());
        let users = ["eve", "bob", "joe"].map(|name| user(name, &hash, "write")).concat();
        let token = format!("[[token]]\nname = \"ci\"\ntoken_hash = \"{hash}\"\nrole = \"read\"\n");
        let file = dir.path().join("auth.toml");
        std::fs::write(&file, format!("anonymous = \"{anonymous}\"\n{users}{token}")).unwrap();
        let (authenticator, watcher) = Authenticator::from_file(file, None).unwrap();
        tokio::spawn(watcher.run());
        Self { authenticator, hash, dir }
    }

    async fn reload(&self, contents: &str) {
        let (version, staged) = (self.authenticator.auth_version(), self.dir.path().join("staged"));
        std::fs::write(&staged, contents).unwrap();
        std::fs::rename(staged, self.dir.path().join("auth.toml")).unwrap();
        while version.is_current() {
            sleep(Duration::from_millis(10)).await;
        }
    }

    async fn role(&self, header: Vec<u8>) -> Result<Role, AuthError> {
        self.authenticator
            .authenticate(PresentedCredentials { authorization: Some(&header), ..Default::default() }, FROM)
            .await
            .map(|principal| principal.role)
    }

    /// `None` if the request has to wait.
    fn cached_role(&self, header: Vec<u8>) -> Option<Result<Role, AuthError>> {
        self.role(header).now_or_never()
    }
}

// Paused time does not advance during a verification, so these tests do not depend on the machine's speed.

#[tokio::test(start_paused = true)]
async fn concurrent_requests_share_one_verification() {
    let fixture = Fixture::new("none");
    for (secret, expected) in [("wrong", Err(AuthError::InvalidCredentials)), (SECRET, Ok(Role::Write))] {
        let all =
            join_all((0..2 * VERIFICATION_BURST.get()).map(|_| fixture.role(basic("eve", secret)))).await;
        assert!(all.iter().all(|result| *result == expected), "{all:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_verifications_are_limited() {
    let fixture = Fixture::new("none");
    let all = join_all((0..10).map(|n| fixture.role(basic("eve", &format!("guess {n}"))))).await;
    let count = |error| all.iter().filter(|result| result.as_ref().err() == Some(&error)).count();
    assert_eq!(count(AuthError::InvalidCredentials), MAX_CONCURRENT_VERIFICATIONS);
    assert_eq!(count(AuthError::Busy), all.len() - MAX_CONCURRENT_VERIFICATIONS);
    let error = fixture.role(basic("eve", "another guess")).await;
    assert_eq!(error, Err(AuthError::InvalidCredentials), "verification permits were not released");
}

#[tokio::test(start_paused = true)]
async fn repeated_wrong_credentials_are_verified_once() {
    let fixture = Fixture::new("none");
    for header in [basic("eve", "stale"), basic("unknown", SECRET), b"Bearer ci.stale".to_vec()] {
        assert_eq!(fixture.role(header.clone()).await, Err(AuthError::InvalidCredentials));
        for _ in 0..2 * VERIFICATION_BURST.get() {
            assert_eq!(fixture.cached_role(header.clone()), Some(Err(AuthError::InvalidCredentials)));
        }
    }
    assert_eq!(fixture.role(basic("eve", "new guess")).await, Err(AuthError::InvalidCredentials));
}

#[tokio::test(start_paused = true)]
async fn valid_credentials_pass_while_their_address_is_rate_limited() {
    let mut fixture = Fixture::new("none");
    fixture.authenticator.verifier = Verifier::with_burst(1);
    fixture.authenticator.verifier.exhaust_rate_limit(FROM);
    let stale = (0..90).map(|n| basic("eve", &format!("stale {}", n % 3)));
    let guesses = (0..100).map(|n| basic(if n % 2 == 0 { "joe" } else { "unknown" }, &format!("guess {n}")));
    let valid = [basic("eve", SECRET), basic("bob", SECRET), format!("Bearer ci.{SECRET}").into_bytes()];
    let results = join_all(stale.chain(guesses).chain(valid).map(|header| fixture.role(header))).await;
    let (wrong, valid) = results.split_at(190);
    assert_eq!(valid, [Ok(Role::Write), Ok(Role::Write), Ok(Role::Read)]);
    assert!(wrong.iter().all(Result::is_err));
    assert_eq!(fixture.cached_role(basic("eve", SECRET)), Some(Ok(Role::Write)));
}

#[tokio::test(start_paused = true)]
async fn guessing_an_unused_account_is_rate_limited() {
    let mut fixture = Fixture::new("none");
    fixture.authenticator.verifier = Verifier::with_burst(1);
    fixture.authenticator.verifier.exhaust_rate_limit(FROM);
    let guesses = (0..2 * reserve::VERIFICATION_BURST.get()).map(|n| format!("guess {n}"));
    let guesses = guesses.chain([SECRET.to_owned()]);
    let results = join_all(guesses.map(|guess| fixture.role(basic("eve", &guess)))).await;
    assert!(matches!(results.last(), Some(Err(AuthError::RateLimited(_)))), "{results:?}");
}

#[tokio::test(start_paused = true)]
async fn rate_limited_responses_do_not_reveal_which_names_exist() {
    let mut fixture = Fixture::new("none");
    fixture.authenticator.verifier = Verifier::with_burst(1);
    assert_eq!(fixture.role(basic("bob", SECRET)).await, Ok(Role::Write));
    // The second round would see a failure that the first one cached.
    for name in ["eve", "bob", "unknown"].repeat(2) {
        let start = Instant::now();
        fixture.authenticator.verifier = Verifier::with_burst(1);
        fixture.authenticator.verifier.exhaust_rate_limit(FROM);
        let result = fixture.role(basic(name, "wrong")).await;
        assert!(matches!(result, Err(AuthError::RateLimited(_))), "{name}: {result:?}");
        assert_eq!(start.elapsed(), reserve::MAX_WAIT, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn valid_credentials_pass_on_retry_if_too_many_requests_wait() {
    let fixture = Fixture::new("none");
    let flood = (0..2 * reserve::MAX_WAITING_REQUESTS).map(|n| fixture.role(basic(&n.to_string(), "wrong")));
    let mut flood = Box::pin(join_all(flood.map(tokio::task::unconstrained)));
    assert!(tokio::task::unconstrained(flood.as_mut()).now_or_never().is_none());
    assert_eq!(fixture.cached_role(basic("eve", SECRET)), Some(Err(AuthError::Busy)));
    flood.await;
    assert_eq!(fixture.cached_role(basic("eve", SECRET)), Some(Ok(Role::Write)));
}

#[tokio::test(start_paused = true)]
async fn reload_retains_only_the_results_for_unchanged_hashes() {
    let fixture = Fixture::new("none");
    for name in ["eve", "bob", "joe"] {
        assert_eq!(fixture.role(basic(name, SECRET)).await, Ok(Role::Write));
    }
    let (changed, added) = (basic("bob", "a new secret"), basic("ann", SECRET));
    for early in [&changed, &added] {
        assert_eq!(fixture.role(early.clone()).await, Err(AuthError::InvalidCredentials));
    }
    let new_hash = hash(b"a new secret").unwrap();
    let users = [
        user("eve", &fixture.hash, "read"),
        user("bob", &new_hash, "write"),
        user("ann", &fixture.hash, "admin"),
    ];
    fixture.reload(&users.concat()).await;
    assert_eq!(fixture.cached_role(basic("eve", SECRET)), Some(Ok(Role::Read)));
    for revoked in ["bob", "joe"] {
        assert_eq!(fixture.role(basic(revoked, SECRET)).await, Err(AuthError::InvalidCredentials));
    }
    assert_eq!(fixture.role(changed).await, Ok(Role::Write));
    assert_eq!(fixture.role(added).await, Ok(Role::Admin));
}

#[tokio::test(start_paused = true)]
async fn only_requests_without_credentials_are_anonymous() {
    let error = Fixture::new("none")
        .authenticator
        .authenticate(PresentedCredentials { authorization: None, ..Default::default() }, FROM)
        .await
        .err();
    assert_eq!(error, Some(AuthError::MissingCredentials));
    let fixture = Fixture::new("read");
    assert_eq!(
        fixture
            .authenticator
            .authenticate(PresentedCredentials { authorization: None, ..Default::default() }, FROM)
            .await
            .unwrap()
            .role,
        Role::Read
    );
    assert_eq!(fixture.role(basic("eve", "wrong")).await, Err(AuthError::InvalidCredentials));
    assert_eq!(fixture.role(b"Digest x".to_vec()).await, Err(AuthError::MalformedCredentials));
}

#[tokio::test]
async fn previous_password_works_until_it_is_removed() {
    let fixture = Fixture::new("none");
    let accepts = async |secret| {
        let header = basic("eve", secret);
        let presented =
            PresentedCredentials { authorization: Some(&header), ..PresentedCredentials::default() };
        fixture.authenticator.authenticate(presented, FROM).await.is_ok()
    };
    let changed = user("eve", &hash(b"new").unwrap(), "write");
    fixture.reload(&format!("{changed}previous_password_hash = \"{}\"\n", fixture.hash)).await;
    assert_eq!([accepts(SECRET).await, accepts("new").await, accepts("other").await], [true, true, false]);
    fixture.reload(&changed).await;
    assert_eq!([accepts(SECRET).await, accepts("new").await], [false, true]);
}

/// The entry of `eve`, whose password changes from "old" to [`SECRET`].
fn changing_user(fixture: &Fixture) -> String {
    format!("{}previous_password_hash = \"{}\"\n", user("eve", &fixture.hash, "write"), hash(b"old").unwrap())
}

#[tokio::test(start_paused = true)]
async fn rejected_password_works_once_it_is_added_as_the_previous_one() {
    let fixture = Fixture::new("none");
    assert_eq!(fixture.role(basic("eve", "old")).await, Err(AuthError::InvalidCredentials));
    fixture.reload(&changing_user(&fixture)).await;
    assert_eq!(fixture.role(basic("eve", "old")).await, Ok(Role::Write));
}

#[tokio::test(start_paused = true)]
async fn both_passwords_pass_without_delay_while_their_address_is_rate_limited() {
    for passwords in [["old", SECRET], [SECRET, "old"]] {
        let mut fixture = Fixture::new("none");
        fixture.reload(&changing_user(&fixture)).await;
        for password in passwords {
            fixture.authenticator.verifier = Verifier::with_burst(1);
            fixture.authenticator.verifier.exhaust_rate_limit(FROM);
            let start = Instant::now();
            assert_eq!(fixture.role(basic("eve", password)).await, Ok(Role::Write));
            assert!(start.elapsed() < reserve::MAX_WAIT);
        }
        assert_eq!(fixture.authenticator.metrics.previous_password_uses.get(), 1);
    }
}

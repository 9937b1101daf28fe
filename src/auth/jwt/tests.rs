use std::path::Path;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use ring::hmac;
use rs_registry_testkit::test_issuer::{TestIssuer, epoch_secs};
use serde_json::json;

use super::*;
use crate::auth::auth_file::{self, LoadPhase};
use crate::auth::{Authenticator, GrpcToken, PresentedCredentials, hash};

const URL: &str = "https://sso.example/realms/main";

struct Fixture {
    issuer: TestIssuer,
    authenticator: Authenticator,
    dir: tempfile::TempDir,
}

impl Fixture {
    /// `more` continues the auth file after the issuer's grants.
    fn new(more: &str) -> Self {
        let (issuer, dir) = (TestIssuer::new(URL), tempfile::tempdir().unwrap());
        let file = dir.path().join("auth.toml");
        std::fs::write(&file, format!("anonymous = \"read\"\n{}{more}", issuer.auth_entry(dir.path())))
            .unwrap();
        Self { issuer, authenticator: Authenticator::from_file(file, None).unwrap().0, dir }
    }

    /// The name, role and applications, or the error.
    async fn outcome(&self, token: &str) -> String {
        let header = format!("Bearer {token}");
        let presented = PresentedCredentials { authorization: Some(header.as_bytes()), ..Default::default() };
        match self.authenticator.authenticate(presented, [127, 0, 0, 1].into()).await.map(|it| it.identity())
        {
            Ok(it) => format!("{} {} {}", it.name, it.role, it.applications.unwrap_or_default().join(",")),
            Err(error) => format!("error: {error}"),
        }
    }
}

#[tokio::test]
async fn invalid_tokens_are_rejected_with_a_reason() {
    let fixture = Fixture::new("");
    let (issuer, now) = (&fixture.issuer, epoch_secs());
    let valid = issuer.token(json!({}));
    assert_eq!(fixture.outcome(&valid).await, "ann@example.org write ORDERS");
    let message = |token: &str| token.rsplit_once('.').unwrap().0.to_owned();
    let with_header = |header| issuer.token_with_header(header, json!({}));
    let hmac_signed = |key: &[u8]| {
        let message = message(&with_header(json!({"alg": "HS256"})));
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message.as_bytes());
        format!("{message}.{}", BASE64.encode(tag))
    };
    let mut impostor = TestIssuer::new(URL);
    let own_key = impostor.token_with_header(json!({"jwk": impostor.jwks()["keys"][0]}), json!({}));
    impostor.key_id.clone_from(&issuer.key_id);
    let altered = message(&issuer.token(json!({"groups": "admins"}))) + &valid[message(&valid).len()..];
    for (token, expected) in [
        (message(&with_header(json!({"alg": "none"}))) + ".", "is not signed with"),
        (with_header(json!({"alg": "None"})), "is not signed with"),
        (message(&valid) + ".", "invalid signature"),
        (hmac_signed(issuer.jwks().to_string().as_bytes()), "is not signed with"),
        (with_header(json!({"alg": "ES384"})), "invalid signature"),
        (with_header(json!({"alg": "RS256"})), "a key that this node does not have"),
        (own_key, "a key that this node does not have"),
        (impostor.token(json!({})), "invalid signature"),
        (altered, "invalid signature"),
        (with_header(json!({"crit": ["x"], "x": 1})), "is malformed"),
        (with_header(json!({"typ": "logout+jwt"})), "another purpose"),
        (issuer.token(json!({"exp": now - 2})), "expired at 20"),
        (issuer.token(json!({"exp": null})), "no valid exp"),
        (issuer.token(json!({"exp": "never"})), "no valid exp"),
        (issuer.token(json!({"nbf": now + 300})), "not valid yet"),
        (issuer.token(json!({"nbf": "later"})), "no valid nbf"),
        (issuer.token(json!({"pad": "x".repeat(MAX_TOKEN_BYTES)})), "exceeds 15360 bytes"),
        (issuer.token(json!({"iss": format!("{URL}/")})), "not the url of an [[issuer]]"),
        (issuer.token(json!({"aud": ["billing"]})), "for the audience [\"billing\"]"),
        (issuer.token(json!({"aud": null})), "no valid aud"),
        (issuer.token(json!({"groups": ["Shop-eu", "my-shop-eu"]})), "no [[issuer.grant]]"),
        (issuer.token(json!({"groups": null})), "whose groups is missing"),
        (issuer.token(json!({"email": "anonymous"})), "the name of this jwt"),
        (issuer.token(json!({"email": "ann\nwho=admin"})), "the name of this jwt"),
    ] {
        let outcome = fixture.outcome(&token).await;
        assert!(outcome.starts_with("error: ") && outcome.contains(expected), "{expected}: {outcome}");
        assert!(token.split('.').all(|part| part.is_empty() || !outcome.contains(part)), "{outcome}");
    }
}

#[tokio::test]
async fn matching_grants_are_combined() {
    let grant = |claim: &str, value: &str, rest: &str| {
        format!("[[issuer.grant]]\nclaim = \"{claim}\"\nvalue = \"{value}\"\nrole = {rest}\n")
    };
    let grants = [
        grant("kubernetes.io.namespace", "billing", "\"write\"\napplications = \"BILLING\""),
        grant("scope", "registry.write", "\"write\""),
        grant("email", "*@partner.example", "\"read\""),
    ];
    let fixture = Fixture::new(&grants.concat());
    let partner =
        |verified| json!({"groups": null, "email": "bo@partner.example", "email_verified": verified});
    for (claims, expected) in [
        (
            json!({"groups": "shop-us", "aud": ["x", "rs-registry"], "nbf": epoch_secs() + 30}),
            "ann@example.org write ORDERS",
        ),
        (json!({"email": null}), "u-1 write ORDERS"),
        (json!({"kubernetes.io": {"namespace": "billing"}}), "ann@example.org write ORDERS,BILLING"),
        (json!({"scope": "openid registry.write"}), "ann@example.org write "),
        (json!({"groups": ["shop-eu", "admins"]}), "ann@example.org admin "),
        (partner(true), "bo@partner.example read "),
        (partner(false), "error: no [[issuer.grant]] in the auth file matches u-1"),
    ] {
        let outcome = fixture.outcome(&fixture.issuer.token(claims)).await;
        assert!(
            outcome == expected || (expected.starts_with("error") && outcome.starts_with(expected)),
            "{outcome}"
        );
    }
}

#[tokio::test]
async fn a_cached_token_ends_with_its_lifetime_or_its_key() {
    let fixture = Fixture::new("");
    let [brief, lasting] = [3, 3600].map(|secs| fixture.issuer.token(json!({"exp": epoch_secs() + secs})));
    let wait_for = async |token: &str, expected: &str| {
        let poll = async {
            while !fixture.outcome(token).await.contains(expected) {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), poll).await.expect(expected);
    };
    wait_for(&brief, "write").await;
    wait_for(&lasting, "write").await;
    let issuers = fixture.authenticator.accounts().issuers.clone();
    assert!(issuers.cached(lasting.as_bytes()).is_some());
    assert!(issuers.all[0].verify(lasting.as_bytes(), IdentitySource::Session).await.is_err());
    wait_for(&brief, "expired").await;
    issuers.prune();
    assert_eq!(issuers.cache.read().unwrap().len(), 1);
    TestIssuer::new(URL).auth_entry(fixture.dir.path());
    wait_for(&lasting, "a key that this node does not have").await;
}

#[test]
fn only_a_well_formed_key_set_can_be_empty() {
    for json in
        [r#"{"keys": []}"#, r#"{"keys": [{"kty": "oct", "k": "YQ"}]}"#, r#"{"keys": [{"kty": "AKP"}]}"#]
    {
        assert!(KeySet::parse(json).expect(json).check_usable().is_err(), "{json}");
    }
    for json in
        ["", "{}", "[[]]", "<html>", r#"{"keys": ["#, r#"{"keys": null}"#, r#"{"keys": ["error", {}]}"#]
    {
        assert!(KeySet::parse(json).is_err(), "{json}");
    }
}

#[tokio::test]
async fn tokens_from_the_auth_file_still_work() {
    let grpc = GrpcToken::new("grpc").unwrap();
    let entry = |name: &str, secret: &str| {
        format!(
            "[[token]]\nname = \"{name}\"\ntoken_hash = \"{}\"\nrole = \"read\"\n",
            hash(secret.as_bytes()).unwrap()
        )
    };
    let fixture = Fixture::new(&(entry("grpc", &grpc.secret) + &entry("eye", "a.b")));
    assert_eq!(fixture.outcome(&grpc.text).await, "grpc read ");
    assert_eq!(fixture.outcome("eye.a.b").await, "eye read ");
}

/// Keys and tokens from OpenSSL, through Node.js, for the algorithms that `TestIssuer` lacks.
#[tokio::test]
async fn every_asymmetric_algorithm_verifies() {
    let vectors: Value = serde_json::from_str(include_str!("../../../tests/fixtures/jwt.json")).unwrap();
    let fixture = Fixture::new("");
    std::fs::write(fixture.dir.path().join("jwks.json"), vectors.to_string()).unwrap();
    let authenticator = Authenticator::from_file(fixture.dir.path().join("auth.toml"), None).unwrap().0;
    let (fixture, tokens) = (Fixture { authenticator, ..fixture }, vectors["tokens"].as_object().unwrap());
    assert_eq!(tokens.len(), 9);
    for (name, token) in tokens {
        let expected = if name == "RS256 with 1024 bits" {
            "error: the token is signed with a key that was skipped because it has fewer than 2,048 bits"
        } else {
            "u admin "
        };
        assert_eq!(fixture.outcome(token.as_str().unwrap()).await, expected, "{name}");
    }
}

#[test]
fn configuration_errors_name_the_entry_and_quote_no_value() {
    let entry = |url: &str, settings: &str| TestIssuer::new(url).auth_entry_with(settings);
    let load =
        |text: &str| auth_file::accounts(Path::new("/none/auth.toml"), text.as_bytes(), LoadPhase::Startup);
    assert!(load(&entry("http://127.0.0.1:1/", "client_id = \"a\"\nscopes = [\"groups\"]")).is_ok());
    for (text, expected) in [
        (entry("http://sso.example/hunter2", ""), "line 1: this issuer: url: must use https://"),
        (entry("https://a:hunter2@sso.example", ""), "must not contain credentials"),
        (entry(URL, "").replace("audience", "#"), "set audience"),
        (entry(URL, "") + &entry(URL, ""), "two issuers have the same url"),
        (entry(URL, "keys_file = \"jwks.json\""), "cannot read /none/jwks.json"),
        (entry(URL, "keys_file = \"a\"\nclient_id = \"a\""), "remove keys_file"),
        (entry(URL, "client_secret_file = \"a\""), "need client_id"),
        (entry(URL, "client_secret = \"hunter2\""), "line 5: unknown field"),
        (entry(URL, "proxy_url = \"ftp://a:hunter2@proxy\""), "proxy_url"),
        (
            entry(URL, "") + "applications = \"A\"",
            "grant 2: applications: the admin role cannot be restricted",
        ),
        (format!("[[issuer]]\nurl = \"{URL}\"\naudience = \"a\""), "add an [[issuer.grant]]"),
        (
            "\n[[certificate]]\nmatch = \" \"\nrole = \"read\"".to_owned(),
            "line 2: this certificate: the value to match is empty",
        ),
    ] {
        let error = format!("{:#}", load(&text).err().expect(expected));
        assert!(error.contains(expected) && !error.contains("hunter2"), "{expected}: {error}");
    }
}

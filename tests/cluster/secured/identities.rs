//! Client certificates and JWTs on real nodes. `tests/system/identity/` has single sign-on, with a real provider.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};
use std::{fs, thread};

use rs_registry_testkit::test_ca::{CertFiles, IssuedCert, TestCa, tls_client_config};
use rs_registry_testkit::test_issuer::{TestIssuer, epoch_secs};
use rs_registry_testkit::users::{PASSWORD, basic, bearer, enable_auth, write_auth_file};
use rs_registry_testkit::webhook::WebhookReceiver;
use rs_registry_testkit::{Cluster, Connection, Credentials, Document, Request, Response, TestDir, until};
use rustls::ClientConfig;
use serde_json::{Value, json};
use tonic::Code;

use crate::xds::{XdsClient, XdsConnectOptions};

const TIMEOUT: Duration = Duration::from_secs(60);
const ORDERS: &str = "spiffe://example.org/ns/shop/sa/orders";
const RULES: &str = "[[certificate]]\nmatch = \"spiffe://example.org/ns/shop/*\"\nrole = \"write\"\n\
    applications = [\"ORDERS\"]\n[[certificate]]\nmatch = \"*.ops.example\"\nrole = \"read\"\n";

/// The identity as one line, or the status and the reason.
fn outcome(response: &Response) -> String {
    if response.status != 200 {
        return format!(
            "{} {}",
            response.status,
            response.header("x-registry-auth-error").unwrap_or_default()
        );
    }
    let identity = response.value();
    ["source", "name", "role"].map(|name| identity[name].as_str().unwrap().to_owned()).join(" ")
}

pub(super) fn whoami(addr: SocketAddr, credentials: &Credentials) -> String {
    outcome(&Request::get("/api/whoami").with(credentials).expect(addr))
}

pub(super) fn until_starts_with(expected: &str, mut probe: impl FnMut() -> String) {
    until(expected, || {
        let found = probe();
        found.starts_with(expected).then_some(()).ok_or(found)
    });
}

/// One unstarted node with the users of [`write_auth_file`], followed by `entries`.
fn configure(entries: impl FnOnce(&Cluster) -> String) -> Cluster {
    let mut cluster = Cluster::configure_in(TestDir::temporary(), 1, |_| {});
    let file = cluster.scratch("auth.toml");
    write_auth_file(&file, PASSWORD);
    fs::write(&file, fs::read_to_string(&file).unwrap() + &entries(&cluster)).unwrap();
    enable_auth(&mut cluster.nodes[0].spec, &file);
    cluster
}

/// Returns the node with its own CA, which is also the peers' CA, and the clients' CA.
fn start_with_client_ca() -> (Cluster, TestCa, TestCa) {
    let (mut cluster, own_ca, client_ca) = (configure(|_| RULES.to_owned()), TestCa::new(), TestCa::new());
    let files = CertFiles::issue(&own_ca, &cluster.scratch(""), "node");
    let mut flags = [
        files.flags("--tls-cert-file", "--tls-key-file"),
        files.flags("--peer-tls-cert-file", "--peer-tls-key-file"),
    ]
    .concat();
    for (flag, ca) in [("tls-client-ca-file", &client_ca), ("peer-tls-ca-file", &own_ca)] {
        fs::write(cluster.scratch(flag), ca.pem()).unwrap();
        flags.push(format!("--{flag}={}", cluster.scratch(flag).display()));
    }
    let spec = &mut cluster.nodes[0].spec;
    spec.extra_flags.extend(flags);
    spec.credentials.tls = Some(tls_client_config(&own_ca));
    cluster.start_nodes();
    (cluster, own_ca, client_ca)
}

#[test]
fn certificates_are_identified_or_rejected_with_a_reason() {
    let (cluster, own_ca, ca) = start_with_client_ca();
    let addr = cluster.addrs()[0];
    let presenting =
        |cert: &IssuedCert| Credentials { authorization: None, tls: Some(cert.client_config(&own_ca)) };
    let orders = ca.issue_client("x", &["other.example", ORDERS], None);
    let expired = ca.issue_client("x", &[ORDERS], Some(SystemTime::now() - Duration::from_secs(60)));
    let intermediate = ca.intermediate();
    let mut chained = intermediate.issue_client("x", &["b.ops.example"], None);
    chained.cert += &intermediate.pem();
    for (cert, expected) in [
        (&orders, format!("certificate {ORDERS} write").as_str()),
        (&ca.issue_client("x", &["A.ops.example"], None), "certificate a.ops.example read"),
        (&ca.issue_client("cn.ops.example", &[], None), "certificate cn.ops.example read"),
        (&chained, "certificate b.ops.example read"),
        (&ca.issue_client("cn.ops.example", &["other.example"], None), "403 no_grant; no [[certificate]]"),
        (&ca.issue_client(ORDERS, &[], None), "403 no_grant"),
        (&ca.issue_client("x", &["spiffe://example.org/ns/SHOP/a"], None), "403 no_grant"),
        (&expired, "401 rejected; the client certificate expired on"),
        (
            &TestCa::new().issue_client("x", &[ORDERS], None),
            "401 rejected; the client certificate is not from a CA",
        ),
        (&own_ca.issue_client("x", &[ORDERS], None), "401 rejected; the client certificate is not from a CA"),
    ] {
        let found = whoami(addr, &presenting(cert));
        assert!(found.starts_with(expected), "{expected}: {found}");
    }
    let without = Credentials { authorization: None, tls: Some(tls_client_config(&own_ca)) };
    assert!(whoami(addr, &without).starts_with("401 missing"));
    assert_eq!(Request::get("/readyz").with(&without).expect(addr).status, 200);
    // The header takes precedence, whether it or the certificate is wrong.
    for (cert, password, expected) in
        [(&expired, PASSWORD, "user reader read"), (&orders, "wrong", "401 rejected")]
    {
        let credentials = Credentials { tls: presenting(cert).tls, ..basic("reader", password) };
        assert!(whoami(addr, &credentials).starts_with(expected), "{expected}");
    }

    Document::new("ORDERS", "1").register().with(&presenting(&orders)).expect_eventually(addr, 204);
    assert_eq!(Document::new("BILLING", "1").register().with(&presenting(&orders)).expect(addr).status, 403);
    let changes = Request::get("/api/changes?app=ORDERS").with(&presenting(&orders)).expect(addr).value();
    assert_eq!(changes["changes"][0]["who"], ORDERS);
    for line in [
        &format!("\"message\":\"write\",\"who\":\"{ORDERS}\",\"source\":\"certificate\""),
        "identity accepted",
        "identity rejected",
    ] {
        cluster.nodes[0].wait_for_log(line);
    }
    let peer = Connection::open_tls(cluster.nodes[0].spec.peer, TIMEOUT, &orders.client_config(&own_ca));
    assert!(peer.and_then(|mut it| it.receive("GET")).is_err());
    cluster.nodes[0].wait_for_log("rejected connection on the peer port");
}

#[test]
fn auth_file_and_ca_changes_apply_to_open_connections() {
    let (mut cluster, own_ca, ca) = start_with_client_ca();
    let (addr, tls) = (cluster.addrs()[0], ca.issue_client("x", &[ORDERS], None).client_config(&own_ca));
    let mut connection = Connection::open_tls(addr, TIMEOUT, &tls).unwrap();
    let mut request = || {
        connection.send(&Request::get("/api/whoami").bytes(addr)).unwrap();
        outcome(&connection.receive("GET").unwrap())
    };
    assert_eq!(request(), format!("certificate {ORDERS} write"));
    let auth_file = cluster.scratch("auth.toml");
    let renamed = fs::read_to_string(&auth_file).unwrap().replace("ns/shop", "ns/other");
    fs::write(&auth_file, renamed).unwrap();
    until_starts_with("403 no_grant", &mut request);
    fs::write(cluster.scratch("tls-client-ca-file"), TestCa::new().pem()).unwrap();
    until_starts_with("401 rejected", &mut request);

    // Neither a reload nor a restart accepts a CA that would open the peer port to clients.
    fs::write(cluster.scratch("tls-client-ca-file"), own_ca.pem()).unwrap();
    let node = &mut cluster.nodes[0];
    node.wait_for_log("use a dedicated CA for peers");
    node.kill();
    let output = node.spec.command().output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("use a dedicated CA for peers"), "{output:?}");
}

#[test]
fn a_connection_closes_before_its_certificate_expires() {
    let (cluster, own_ca, ca) = start_with_client_ca();
    let addr = cluster.addrs()[0];
    for (remaining_secs, stays_open) in [(3600, true), (50, false)] {
        let not_after = SystemTime::now() + Duration::from_secs(remaining_secs);
        let tls = ca.issue_client("x", &[ORDERS], Some(not_after)).client_config(&own_ca);
        let mut connection = Connection::open_tls(addr, TIMEOUT, &tls).unwrap();
        let mut request = || {
            connection.send(&Request::get("/api/whoami").bytes(addr))?;
            connection.receive("GET")
        };
        assert_eq!(request().unwrap().status, 200);
        assert_eq!(request().is_ok(), stays_open);
    }
}

#[test]
fn issuer_options_admit_tokens_without_discovery_or_aud() {
    let provider = MockProvider::start();
    let issuer = TestIssuer::new("https://issuer.invalid");
    *provider.jwks.lock().unwrap() = issuer.jwks();
    let settings = format!("keys_url = '{}/keys'\naudience_claim = 'client_id'", provider.url);
    let grant = "[[issuer.grant]]\nclaims = { repository = 'shop/*', ref = 'main' }\nrole = 'read'\n";
    let mut cluster = configure(|_| issuer.auth_entry_with(&settings) + grant);
    cluster.start_nodes();
    let addr = cluster.addrs()[0];
    let token = |client_id: &str, branch: &str| {
        let claims = json!({"aud": null, "groups": null, "client_id": client_id, "repository": "shop/a", "ref": branch});
        bearer(&issuer.token(claims))
    };
    until_starts_with("jwt ann@example.org read", || whoami(addr, &token("rs-registry", "main")));
    assert!(whoami(addr, &token("rs-registry", "fork")).starts_with("403 no_grant"));
    let rejected = Request::get("/api/whoami").with(&token("other", "main")).expect(addr);
    assert!(outcome(&rejected).starts_with("401 rejected; the token has no client_id"));
    assert!(rejected.headers().iter().any(|(_, value)| value.contains("error=\"invalid_token\"")));
}

#[test]
fn notifications_link_to_the_dashboard_url() {
    let provider = MockProvider::start();
    let issuer = TestIssuer::new(&provider.url);
    *provider.jwks.lock().unwrap() = issuer.jwks();
    let mut cluster =
        configure(|_| issuer.auth_entry_with("client_id = 'a'\ndashboard_url = 'https://ops.example/r'"));
    let receiver = WebhookReceiver::start(0);
    let config = cluster.scratch("config.toml");
    fs::write(&config, format!("[[webhook]]\nurl = 'http://{}'\nevents = 'alerts'\n", receiver.addr))
        .unwrap();
    cluster.nodes[0].spec.extra_flags.push(format!("--config={}", config.display()));
    cluster.start_nodes();
    let spec = &cluster.nodes[0].spec;
    let down = Document::new("ORDERS", "1").set("status", json!("DOWN"));
    down.register().with(&spec.credentials).expect_eventually(spec.http, 204);
    until("a notification has the link", || {
        let texts = receiver.texts().join("\n");
        texts.contains(" https://ops.example/r/#app=ORDERS").then_some(()).ok_or(texts)
    });
}

#[test]
fn xds_stream_needs_a_trusted_certificate_throughout() {
    let (cluster, own_ca, ca) = start_with_client_ca();
    let spec = &cluster.nodes[0].spec;
    Document::new("ORDERS", "1").register().with(&spec.credentials).expect_eventually(spec.http, 204);
    let mut tls = ClientConfig::clone(&ca.issue_client("x", &[ORDERS], None).client_config(&own_ca));
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let options = XdsConnectOptions { tls: Some(Arc::new(tls)), authorization: None };
    let mut client = XdsClient::open(spec.http, "orders", &options).unwrap();
    assert_eq!(client.next().unwrap().0, [8080]);

    fs::write(cluster.scratch("tls-client-ca-file"), TestCa::new().pem()).unwrap();
    assert_eq!(client.next().unwrap_err().code(), Code::Unavailable);
    let reopened = XdsClient::open(spec.http, "orders", &options);
    assert_eq!(reopened.err().map(|status| status.code()), Some(Code::Unauthenticated));
}

#[test]
fn streams_end_when_their_token_expires() {
    let issuer = TestIssuer::new("kubernetes/serviceaccount");
    let mut cluster = configure(|cluster| issuer.auth_entry(&cluster.scratch("")));
    cluster.start_nodes();
    let (addr, expires) = (cluster.addrs()[0], epoch_secs() + 5);
    let token = bearer(&issuer.token(json!({"exp": expires})));
    thread::scope(|scope| {
        for path in ["/api/watch", "/api/dashboard/events"] {
            let request =
                Request::get(path).header("Accept", "text/event-stream").with(&token).read_timeout(TIMEOUT);
            scope.spawn(move || {
                assert_eq!(request.expect(addr).status, 200, "{path}");
                assert!((expires..expires + 30).contains(&epoch_secs()), "{path}");
            });
        }
    });
    assert!(whoami(addr, &token).starts_with("401 rejected; the token expired"));
}

/// Serves a discovery document, keys and `id_token`, or a 503 while `jwks` is null.
struct MockProvider {
    url: String,
    jwks: Arc<Mutex<Value>>,
    id_token: Arc<Mutex<String>>,
    requests: Arc<AtomicUsize>,
}

impl MockProvider {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let provider = Self {
            url: url.clone(),
            jwks: Arc::default(),
            id_token: Arc::default(),
            requests: Arc::default(),
        };
        let id_token = provider.id_token.clone();
        let (jwks, requests) = (provider.jwks.clone(), provider.requests.clone());
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let head = read_request(&stream);
                let (jwks, is_for_keys) = (jwks.lock().unwrap().clone(), head.contains(" /keys "));
                requests.fetch_add(usize::from(!is_for_keys), Ordering::Relaxed);
                let status = if jwks.is_null() { 503 } else { 200 };
                let body = if is_for_keys {
                    jwks
                } else if head.starts_with("POST /token ") {
                    json!({"id_token": *id_token.lock().unwrap()})
                } else {
                    json!({
                        "issuer": url, "jwks_uri": format!("{url}/keys"),
                        "authorization_endpoint": format!("{url}/authorize"), "token_endpoint": format!("{url}/token"),
                    })
                };
                let length = body.to_string().len();
                drop(write!(
                    stream,
                    "HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
                ));
            }
        });
        provider
    }
}

/// Returns the head. Also consumes the body, or closing the connection would reset it.
fn read_request(stream: &TcpStream) -> String {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    drop(reader.read_exact(&mut vec![0; length.unwrap_or(0)]));
    head.concat()
}

#[test]
fn keys_rotate_and_outlast_a_provider_outage() {
    let provider = MockProvider::start();
    let [old, new] = [(); 2].map(|()| TestIssuer::new(&provider.url));
    *provider.jwks.lock().unwrap() = old.jwks();
    let mut cluster = configure(|_| old.auth_entry_with(""));
    cluster.start_nodes();
    let addr = cluster.addrs()[0];
    let admin = cluster.nodes[0].spec.credentials.clone();
    let signed_by = |issuer: &TestIssuer| whoami(addr, &bearer(&issuer.token(json!({}))));
    until_starts_with("jwt ann@example.org write", || signed_by(&old));

    let (started, before) = (epoch_secs(), provider.requests.load(Ordering::Relaxed));
    (0..50)
        .for_each(|_| assert!(signed_by(&new).starts_with("401 rejected; the token is signed with a key")));
    *provider.jwks.lock().unwrap() = new.jwks();
    until_starts_with("jwt", || signed_by(&new));
    let refreshes = provider.requests.load(Ordering::Relaxed) - before;
    assert!(refreshes as i64 <= 1 + (epoch_secs() - started + 1) / 10, "{refreshes}");
    assert!(signed_by(&old).starts_with("401"));
    until("the new key is cached", || {
        let mut files = fs::read_dir(cluster.nodes[0].spec.data_dir.join("issuers")).unwrap().flatten();
        let has_key = |path| fs::read_to_string(path).is_ok_and(|it| it.contains(&new.key_id));
        files
            .any(|it| it.path().extension().unwrap() == "json" && has_key(it.path()))
            .then_some(())
            .ok_or(String::new())
    });

    *provider.jwks.lock().unwrap() = Value::Null;
    cluster.nodes[0].restart();
    assert_eq!(signed_by(&new), "jwt ann@example.org write");
    let has_alert = || {
        let alerts = Request::get("/api/alerts").with(&admin).expect(addr).text();
        alerts.contains("identity_provider_unreachable").to_string()
    };
    until_starts_with("true", has_alert);
    *provider.jwks.lock().unwrap() = new.jwks();
    until_starts_with("false", has_alert);
}

#[test]
fn key_set_without_a_usable_key_revokes_tokens_across_restarts() {
    let provider = MockProvider::start();
    let issuer = TestIssuer::new(&provider.url);
    let publish = |jwks: Value| *provider.jwks.lock().unwrap() = jwks;
    publish(issuer.jwks());
    let mut cluster = configure(|_| issuer.auth_entry_with(""));
    cluster.start_nodes();
    let addr = cluster.addrs()[0];
    let admin = cluster.nodes[0].spec.credentials.clone();
    let token = bearer(&issuer.token(json!({})));
    let cache_dir = cluster.nodes[0].spec.data_dir.join("issuers");
    let is_key_cached = || {
        let files = fs::read_dir(&cache_dir).into_iter().flatten().flatten().map(|entry| entry.path());
        let mut caches = files.filter(|path| path.extension().is_some_and(|extension| extension == "json"));
        caches
            .any(|path| fs::read_to_string(path).is_ok_and(|text| text.contains(&issuer.key_id)))
            .to_string()
    };
    let until_alert = |text: &str| {
        until(text, || {
            let alerts = Request::get("/api/alerts").with(&admin).expect(addr).text();
            alerts.contains(text).then_some(()).ok_or(alerts)
        });
    };
    until_starts_with("true", is_key_cached);

    publish(json!({"error": "try again"}));
    cluster.nodes[0].restart();
    until_alert("tokens with cached keys still work");
    assert_eq!(whoami(addr, &token), "jwt ann@example.org write");

    publish(json!({"keys": []}));
    until_starts_with("401 rejected; the token is signed with a key", || whoami(addr, &token));
    until_alert("has no usable key");
    until_starts_with("false", is_key_cached);

    publish(Value::Null);
    cluster.nodes[0].restart();
    until_alert("no token works");
    assert!(whoami(addr, &token).starts_with("401 rejected"));

    publish(issuer.jwks());
    until_starts_with("jwt", || whoami(addr, &token));
}

#[test]
fn keys_file_without_a_usable_key_revokes_tokens() {
    let issuer = TestIssuer::new("https://sso.example");
    let mut cluster = configure(|cluster| issuer.auth_entry(&cluster.scratch("")));
    cluster.start_nodes();
    let addr = cluster.addrs()[0];
    let token = bearer(&issuer.token(json!({})));
    assert_eq!(whoami(addr, &token), "jwt ann@example.org write");

    fs::write(cluster.scratch("jwks.json"), r#"{"keys": []}"#).unwrap();
    until_starts_with("401 rejected", || whoami(addr, &token));
    cluster.nodes[0].wait_for_log("keys file has no usable key");
    cluster.nodes[0].restart();
    assert!(whoami(addr, &token).starts_with("401 rejected"));
}

/// The `Cookie` header that a browser sends after this response.
fn cookies(response: &Response) -> String {
    let headers = response.headers().iter().filter(|(name, _)| name.eq_ignore_ascii_case("set-cookie"));
    let pairs = headers.filter_map(|(_, value)| value.split(';').next());
    pairs.filter(|pair| !pair.ends_with('=')).collect::<Vec<_>>().join("; ")
}

fn query_parameter<'u>(url: &'u str, prefix: &str) -> &'u str {
    url.split('&').find_map(|pair| pair.strip_prefix(prefix)).expect(prefix)
}

/// Returns the session's `Cookie` header.
fn sign_in(addr: SocketAddr, provider: &MockProvider, issuer: &TestIssuer) -> String {
    let start = Request::get(&format!("/api/dashboard/sign-in?issuer={}", provider.url));
    let redirect = start.retry_until(addr, &[302, 303]);
    let location = redirect.header("location").unwrap();
    let claims = json!({"aud": "dashboard", "nonce": query_parameter(location, "nonce=")});
    *provider.id_token.lock().unwrap() = issuer.token(claims);
    let callback = format!("/api/dashboard/callback?code=1&state={}", query_parameter(location, "state="));
    cookies(&Request::get(&callback).header("Cookie", &cookies(&redirect)).expect(addr))
}

fn until_session(cluster: &Cluster, cookie: &str, expected: &str) {
    let request = Request::get("/api/whoami").header("Cookie", cookie);
    for addr in cluster.addrs() {
        until_starts_with(expected, || outcome(&request.expect(addr)));
    }
}

#[test]
#[ignore = "restarts a node four times"]
fn documented_procedures_revoke_sessions_on_every_node() {
    let provider = MockProvider::start();
    let issuer = TestIssuer::new(&provider.url);
    *provider.jwks.lock().unwrap() = issuer.jwks();
    let mut cluster = Cluster::configure_in(TestDir::temporary(), 3, |_| {});
    let auth_file = cluster.scratch("auth.toml");
    write_auth_file(&auth_file, PASSWORD);
    let entries =
        fs::read_to_string(&auth_file).unwrap() + &issuer.auth_entry_with("client_id = 'dashboard'");
    fs::write(&auth_file, &entries).unwrap();
    cluster.nodes.iter_mut().for_each(|node| enable_auth(&mut node.spec, &auth_file));
    cluster.start_nodes();
    let sessions: Vec<String> =
        cluster.addrs().into_iter().map(|addr| sign_in(addr, &provider, &issuer)).collect();
    sessions.iter().for_each(|session| until_session(&cluster, session, "session ann"));

    fs::write(&auth_file, entries.replace("'dashboard'", "'replaced'")).unwrap();
    until_session(&cluster, &sessions[0], "401 rejected");
    fs::write(&auth_file, &entries).unwrap();
    // A restart alone revokes nothing.
    cluster.nodes[0].restart();

    for (index, session) in sessions.iter().enumerate() {
        until_session(&cluster, session, "session ann");
        let node = &mut cluster.nodes[index];
        node.terminate();
        fs::remove_file(node.spec.data_dir.join("issuers/sessions.key")).unwrap();
        node.start();
        node.wait_ready();
        until_session(&cluster, session, "401 rejected; the session is not from a member");
    }
    until_session(&cluster, &sign_in(cluster.addrs()[0], &provider, &issuer), "session ann");
}

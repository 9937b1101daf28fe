//! Property: however a file with a secret is corrupted or misplaced, no output contains part of the secret.
//! Set `SEED` to try other corruptions.

use std::fs;
use std::process::Output;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rs_registry_testkit::test_ca::{CertFiles, TestCa, tls_client_config};
use rs_registry_testkit::users::{PASSWORD, enable_auth, hash_secret, write_auth_file};
use rs_registry_testkit::{Cluster, TestDir, env_value, free_addr, run, until};

const SECRET: &str = "Zq7xK2vN9pLw4RtY8mBc3HdF6gJs5TaE";
/// This many consecutive bytes of a secret count as a leak.
const FRAGMENT_LEN: usize = 8;
const RANDOM_CORRUPTIONS: usize = 8;

fn assert_no_leak(output: &str, secret: &str, input: &[u8]) {
    let output = output.to_lowercase();
    for fragment in secret.as_bytes().windows(FRAGMENT_LEN) {
        let text = String::from_utf8_lossy(fragment).to_lowercase();
        let byte_list = format!("{fragment:?}").replace(['[', ']'], "");
        let is_leaked = output.contains(&text) || output.contains(&byte_list);
        assert!(!is_leaked, "{text} leaked from {:?}:\n{output}", String::from_utf8_lossy(input));
    }
}

/// Common accidents, followed by random edits.
fn corruptions(text: &str, rng: &mut StdRng) -> Vec<Vec<u8>> {
    let accidents = [("\n", " "), ("\n", "\\n"), ("\n", ""), ("\"", ""), ("-----\n", "\n")];
    let mut corrupt: Vec<Vec<u8>> = accidents.map(|(from, to)| text.replace(from, to).into_bytes()).into();
    corrupt.push(text.into());
    corrupt.dedup();
    for _ in 0..RANDOM_CORRUPTIONS {
        let mut bytes = text.as_bytes().to_vec();
        let at = rng.random_range(0..bytes.len());
        let insertions: [&[u8]; 8] =
            [b"\n", b"\"", b"=", b"\xff", b"\0", b" = 1\n", b"\"\nrole = \"", b"-----"];
        match rng.random_range(0..5) {
            0 => bytes.truncate(at),
            1 => drop(bytes.drain(..at)),
            2 => drop(bytes.drain(at..bytes.len().min(at + 12))),
            _ => drop(bytes.splice(at..at, insertions[rng.random_range(0..insertions.len())].to_vec())),
        }
        corrupt.push(bytes);
    }
    corrupt
}

fn key_body(key: &str) -> String {
    key.lines().filter(|line| !line.starts_with("-----")).collect()
}

fn auth_file_text(hash: &str) -> String {
    format!("[[user]]\nname = \"eve\"\npassword_hash = \"{hash}\"\nrole = \"read\"\n")
}

#[test]
fn commands_never_print_a_secret() {
    let mut rng = StdRng::seed_from_u64(env_value("SEED").unwrap_or(1));
    let dir = TestDir::temporary();
    let (file, tables) = (dir.path().join("file"), dir.path().join("tables.toml"));
    let files = CertFiles::issue(&TestCa::new(), dir.path(), "node");
    let (path, cert) = (file.display(), files.cert.display());
    let (http, peer) = (free_addr(), free_addr());
    let settings = format!(
        "--node-id 1 --data-dir {} --http-addr {http} --peer-addr {peer} --initial-cluster 1={peer}",
        dir.path().join("data").display()
    );
    let text = format!(
        "[[webhook]]\nurl = 'http://{http}/a'\ntoken_file = '{path}'\nsecret_file = '{path}'\n\
         [[eureka_peer]]\nurl = 'http://u@{peer}'\npassword_file = '{path}'\n"
    );
    fs::write(&tables, text).expect("write config file");
    let as_config = format!("config check --settings-only {settings} --config {path}");
    // `config check` reports the errors of all files together.
    let as_node_files = format!(
        "config check {settings} --config {} --auth-file {path} --tls-cert-file {cert} --tls-key-file {path} \
         --peer-tls-cert-file {path} --peer-tls-key-file {path} --peer-tls-ca-file {path}",
        tables.display()
    );
    let at_startup =
        format!("serve {settings} --tls-cert-file {cert} --tls-key-file {path} --auth-file {cert}");
    let as_credentials =
        format!("get --urls http://{http},http://u@{http} --token-file {path} --password-file {path}");
    let as_ca = format!("get --urls https://{http} --ca-file {path}");

    let key = fs::read_to_string(&files.key).expect("read key");
    let hash = hash_secret(PASSWORD);
    let config = format!(
        "otlp_endpoint = \"http://u:{SECRET}@a:4317\"\n[[eureka_peer]]\nurls = [\"http://u:{SECRET}@a\"]\n\
         [[webhook]]\nurl = \"https://a/{SECRET}?sig={SECRET}\"\n"
    );
    let misplaced = [
        format!("[[eureka_peer]]\nurls = \"http://u:{SECRET}@a\"\n"),
        format!("[[webhook]]\nurl = \"http://a\"\nevents = \"{SECRET}\"\n"),
        format!("[[webhook]]\nurl = \"http://a\"\n{SECRET} = 1\n"),
        format!("cors_origins = \"http://u:{SECRET}@a/b\"\n"),
        format!("otlp_endpoint = \"http://a:4317/?key={SECRET}\"\n"),
        format!("tls_key_file = \"-----BEGIN PRIVATE KEY----- {SECRET}\"\ntls_cert_file = \"a\"\n"),
        format!("{SECRET} = 1\n"),
        format!("{SECRET}==\n"),
        auth_file_text(&format!("${}", SECRET.to_lowercase())),
        auth_file_text(&hash).replace("eve", &format!("eve:{SECRET}")),
    ];
    for (inputs, secret, commands) in [
        (corruptions(&key, &mut rng), key_body(&key), vec![&as_node_files, &at_startup, &as_ca]),
        (
            corruptions(&auth_file_text(&hash), &mut rng),
            hash[hash.len() - 60..].to_owned(),
            vec![&as_node_files],
        ),
        (
            corruptions(&format!("ci.{SECRET}==\n"), &mut rng),
            SECRET.to_owned(),
            vec![&as_node_files, &as_credentials],
        ),
        (corruptions(&config, &mut rng), SECRET.to_owned(), vec![&as_config]),
        (misplaced.map(String::into_bytes).into(), SECRET.to_owned(), vec![&as_config, &as_node_files]),
    ] {
        for input in inputs {
            fs::write(&file, &input).expect("write file");
            for command in &commands {
                let Output { status, stdout, stderr } = run(&command.split(' ').collect::<Vec<_>>());
                let output = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
                assert!(matches!(status.code(), Some(0 | 1)), "{command}: {status}: {output}");
                assert_no_leak(&output, &secret, &input);
            }
        }
    }
}

#[test]
fn failed_reloads_never_log_a_secret() {
    let ca = TestCa::new();
    let dir = TestDir::temporary();
    let (files, auth_file) = (CertFiles::issue(&ca, dir.path(), "node"), dir.path().join("auth.toml"));
    write_auth_file(&auth_file, PASSWORD);
    let cluster = Cluster::start_prepared(1, |specs| {
        specs[0].extra_flags = files.flags("--tls-cert-file", "--tls-key-file");
        specs[0].credentials.tls = Some(tls_client_config(&ca));
        enable_auth(&mut specs[0], &auth_file);
    });
    let key = fs::read_to_string(&files.key).expect("read key");
    let (joined, pasted) = (key.replace('\n', " "), format!("anonymous = \"{SECRET}\"\n"));
    fs::write(&files.key, &joined).expect("write key");
    fs::write(&auth_file, &pasted).expect("write auth file");
    let log = until("both reloads fail", || {
        let log = cluster.nodes[0].log();
        if log.contains("line breaks are missing") && log.contains("unknown variant") {
            Ok(log)
        } else {
            Err(log)
        }
    });
    assert_no_leak(&log, &key_body(&key), joined.as_bytes());
    assert_no_leak(&log, SECRET, pasted.as_bytes());
}

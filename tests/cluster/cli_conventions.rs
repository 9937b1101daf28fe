//! The conventions that the CLI shares with kubectl and etcdctl: `-o json`, dry runs, `-` for stdout, and aliases.

use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Command, Output, Stdio};
use std::{fs, thread};

use rs_registry_testkit::{Cluster, Document, Request, SERVER, TestDir, free_addr, until};
use serde_json::{Value, json};

/// Runs command lines, which are split at spaces, in a scratch directory.
struct Shell {
    urls: String,
    dir: TestDir,
}

impl Shell {
    fn new(urls: String) -> Self {
        Self { urls, dir: TestDir::temporary() }
    }

    fn connected_to(cluster: &Cluster) -> Self {
        Self::new(format!("http://{}", cluster.addrs()[0]))
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&*SERVER);
        command.env_clear().env("RS_REGISTRY_URLS", &self.urls).env("SECRET", "long enough");
        command.env("TMPDIR", self.dir.path().join("missing")).current_dir(self.dir.path());
        command.args(line.split(' '));
        command
    }

    #[track_caller]
    fn run(&self, line: &str, code: i32) -> Output {
        let output = self.command(line).output().expect("run command");
        assert_eq!(output.status.code(), Some(code), "{line}: {}", stderr(&output));
        output
    }

    #[track_caller]
    fn text(&self, line: &str, code: i32) -> String {
        String::from_utf8(self.run(line, code).stdout).expect("UTF-8")
    }

    /// Asserts that stdout is exactly one JSON document.
    #[track_caller]
    fn json(&self, line: &str, code: i32) -> Value {
        let text = self.text(&format!("{line} -o json"), code);
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{line}: {error}: {text}"))
    }

    fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        fs::write(self.dir.path().join(name), contents).expect("write file");
    }
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn register(cluster: &Cluster, instances: &[(&str, &str, &str)]) {
    for (app, id, zone) in instances {
        let document = Document::new(app, id).lease_secs(600).set("metadata", json!({"zone": zone}));
        document.register().expect_eventually(cluster.addrs()[0], 204);
    }
}

#[test]
fn commands_print_one_json_document() {
    let cluster = Cluster::start(1);
    let shell = Shell::connected_to(&cluster);
    register(&cluster, &[("ORDERS", "o-1", "a"), ("ORDERS", "o-2", "b"), ("CART", "c-1", "a")]);
    shell.write(
        "application.yml",
        "server:\n  port: 8761\neureka:\n  client:\n    register-with-eureka: false\n",
    );
    let restore =
        "restore --in b --data-dir d --node-id 7 --initial-cluster 7=127.0.0.1:1 --cluster-name new";
    for (line, code, pointer, expected) in [
        ("health", 0, "/ready", json!(true)),
        ("whoami", 0, "/source", json!("none")),
        ("cluster status", 0, "/leader_id", json!(1)),
        ("cluster wait-healthy --timeout 1m", 0, "/status/voters", json!([1])),
        ("cluster wait-healthy --timeout 1500ms --member 9", 1, "/healthy", json!(false)),
        ("cluster remove 9", 0, "/done", json!("node 9 is not a member; current members: 1")),
        ("get nodes", 0, "/leader_id", json!(1)),
        ("get CART", 0, "/application/name", json!("CART")),
        ("get changes --id o-2 --limit 1", 0, "/changes/0/app", json!("ORDERS")),
        ("put-status orders o-1 down --for 5m", 0, "/override", json!("DOWN")),
        ("get overrides", 0, "/overrides/0/id", json!("o-1")),
        ("put-status orders o-1 remove", 0, "/override", Value::Null),
        ("alert silence cart --for 1h --reason move", 0, "/silence/reason", json!("move")),
        ("alert list CART", 0, "/silences/0/key", json!("all CART")),
        ("alert unsilence cart", 0, "/action", json!("unsilence")),
        ("alert clear cart", 0, "/app", json!("CART")),
        ("backup --out b", 0, "/consistency", json!("linearizable")),
        ("backup verify b", 0, "/instances", json!(3)),
        (restore, 0, "/backup/instances", json!(3)),
        ("recover --data-dir d --members 7=127.0.0.1:2", 1, "/applied", json!(false)),
        ("recover --data-dir d --members 7=127.0.0.1:2 --yes", 0, "/plan/node_id", json!(7)),
        ("delete orders o-2", 0, "/deregistered", json!(true)),
        ("config check --settings-only", 0, "/valid", json!(true)),
        ("config check --settings-only --node-id 2 --initial-cluster 1=a:1", 1, "/valid", json!(false)),
        ("hash --grpc-token grpc --write token", 0, "/name", json!("grpc")),
    ] {
        let document = shell.json(line, code);
        assert_eq!(document.pointer(pointer), Some(&expected), "{line}: {document}");
    }
    assert_eq!(shell.json("hash --env SECRET", 0)["hash"].as_str().map(str::is_empty), Some(false));
    let translated = shell.json("config from-eureka application.yml", 0);
    assert_eq!(translated["config"], shell.text("config from-eureka application.yml", 0));
    let bench = "bench renew --instances 2 --connections 1 --warm-up 0s --duration 1500ms --lease 2m --urls";
    assert_eq!(shell.json(&format!("{bench} {}", shell.urls), 0)["duration_secs"], 1.5);
    assert_eq!(shell.text("get MISSING -o json", 1), "");
    assert_eq!(Shell::new(format!("http://{}", free_addr())).json("health", 1)["ready"], false);
}

#[test]
fn import_reports_json_and_accepts_urls() {
    let (source, target) = (Cluster::start(1), Cluster::start(1));
    register(&source, &[("ORDERS", "o-1", "a"), ("ORDERS", "o-${port}", "a")]);
    let shell = Shell::new(format!("http://{}", free_addr()));
    let import = format!("import --from http://user:secret@{}", source.addrs()[0]);
    let to_target = format!("{import} --urls http://{}", target.addrs()[0]);

    let preview = shell.json(&format!("{to_target} --dry-run"), 0);
    assert_eq!((&preview["to_register"], &preview["existing"]), (&json!(2), &json!(0)), "{preview}");
    assert!(!preview.to_string().contains("secret@"), "{preview}");
    let problems = preview["check"]["problems"].as_array().expect("problems");
    let placeholder = problems.iter().find(|it| it["message"].to_string().contains("placeholder"));
    assert_eq!(placeholder.map(|it| &it["instances"]), Some(&json!(["o-${port}"])), "{preview}");
    let unreachable = shell.json(&format!("{import} --dry-run"), 1);
    assert_eq!((&unreachable["read"]["instances"], &unreachable["existing"]), (&json!(2), &Value::Null));

    assert_eq!(shell.json(&to_target, 0)["written"]["registered"], 2);
    assert_eq!(Document::new("ORDERS", "o-1").read().expect(target.addrs()[0]).status, 200);
}

#[test]
fn dry_run_lists_what_a_drain_then_takes_out_of_service() {
    let cluster = Cluster::start(1);
    let shell = Shell::connected_to(&cluster);
    register(&cluster, &[("ORDERS", "o-1", "a"), ("ORDERS", "o-2", "b"), ("CART", "c-1", "a")]);
    let overridden = || shell.text("get instances", 0).matches("OUT_OF_SERVICE").count();

    assert_eq!(shell.text("drain ORDERS o-2 --dry-run", 0), "application  instance\nORDERS       o-2\n");
    assert_eq!(shell.text("drain --match zone=c --dry-run", 1), "");
    let rejected = shell.run("drain --match zone=a --dry-run", 1);
    assert_eq!(rejected.stdout, b"application  instance\nCART         c-1\nORDERS       o-1\n");
    assert_eq!(stderr(&rejected), stderr(&shell.run("drain --match zone=a", 1)));
    let preview = shell.json("drain --match zone=a --force --settle 0s --dry-run", 0);
    assert_eq!(preview["instances"], json!([{"app": "CART", "id": "c-1"}, {"app": "ORDERS", "id": "o-1"}]));
    assert_eq!(preview["applications_left_down"], json!(["CART"]));
    assert_eq!(overridden(), 0);

    let drained = shell.json("drain --match zone=a --force --settle 0s", 0);
    assert_eq!((&drained["drained"], &drained["instances"]), (&json!(true), &preview["instances"]));
    assert_eq!(overridden(), 2);
}

#[test]
fn aliases_share_the_output_and_exit_code_of_their_command() {
    let mut cluster = Cluster::start(2);
    let shell = Shell::connected_to(&cluster);
    register(&cluster, &[("NODES", "n-1", "a")]);
    assert!(shell.text("get nodes --exit-code", 0).contains("peer address"));
    for line in ["get NODES", "get nodes n-1"] {
        assert!(shell.text(line, 0).contains("n-1"), "{line}");
    }
    assert!(stderr(&shell.run("alert list NODSE", 1)).contains("application NODSE not found"));

    cluster.nodes[1].kill();
    for (line, code) in
        [("get nodes --exit-code", 3), ("get alerts --exit-code", 4), ("alert ls --exit-code", 4)]
    {
        until(line, || {
            let output = shell.command(line).output().expect("run command");
            if output.status.code() == Some(code) { Ok(()) } else { Err(format!("{output:?}")) }
        });
    }
    assert!(shell.text("get nodes", 0).contains("Why there is no leader"));
    assert!(shell.text("alert list", 0).contains("Quorum lost"));
}

#[test]
fn wide_characters_do_not_shift_columns() {
    let cluster = Cluster::start(1);
    for id in ["注文-1", "orders-1"] {
        let document = Document::new("ORDERS", id).set("hostName", json!("host"));
        document.register().expect_eventually(cluster.addrs()[0], 204);
    }
    let table = Shell::connected_to(&cluster).text("get ORDERS", 0);
    assert!(table.contains("orders-1  UP") && table.contains("注文-1    UP"), "{table}");
}

/// Serves one response that promises `length` bytes, and returns its URL.
fn serve_once(body: Vec<u8>, length: usize) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
    let url = format!("http://{}", listener.local_addr().expect("address"));
    thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("accept");
        BufReader::new(&stream)
            .lines()
            .map_while(Result::ok)
            .take_while(|line| !line.is_empty())
            .for_each(drop);
        write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n").expect("write head");
        stream.write_all(&body).expect("write body");
    });
    url
}

#[test]
fn backup_to_stdout_is_complete_or_fails() {
    let cluster = Cluster::start(1);
    let shell = Shell::connected_to(&cluster);
    register(&cluster, &[("ORDERS", "o-1", "a")]);

    // Creating or removing a temporary file would update the directory.
    let modified = || shell.dir.path().metadata().and_then(|it| it.modified()).expect("modification time");
    let before = modified();
    let output = shell.run("backup --out - -o json", 0);
    assert_eq!(modified(), before);
    shell.write("piped", &output.stdout);
    let summary: Value = serde_json::from_slice(&output.stderr).expect("JSON");
    let verified = shell.json("backup verify piped", 0);
    assert_eq!((&verified["instances"], &verified["sha256"]), (&json!(1), &summary["sha256"]));

    let intact = Request::get("/api/backup").expect(cluster.addrs()[0]).decoded().expect("a backup");
    let (length, half) = (intact.len(), intact[..intact.len() / 2].to_vec());
    let mut corrupt = intact;
    corrupt[length / 2] ^= 1;
    for (url, cause) in [
        (serve_once(half.clone(), length), "closed the connection"),
        (serve_once(half.clone(), half.len()), "corrupt or truncated"),
        (serve_once(corrupt, length), "corrupt or truncated"),
    ] {
        let output = shell.run(&format!("backup --out - --urls {url}"), 1);
        assert!(output.stdout.is_empty() && stderr(&output).contains(cause), "{output:?}");
    }

    let failover = format!("--urls {},{}", serve_once(half.clone(), length), shell.urls);
    let output = shell.run(&format!("backup --out - {failover}"), 0);
    assert!(stderr(&output).contains(" 1 instance, "), "{}", stderr(&output));
    shell.write("piped", &output.stdout);
    shell.run("backup verify piped", 0);
    shell.run(&format!("backup --out file --urls {},{}", serve_once(half, length), shell.urls), 0);

    let (reader, writer) = io::pipe().expect("create pipe");
    drop(reader);
    let output = shell.command("backup --out -").stdout(Stdio::from(writer)).output().expect("run command");
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr(&output).contains("cannot write the whole backup"), "{}", stderr(&output));
}

/// On Linux, the master side of a pseudoterminal is itself a terminal.
#[cfg(target_os = "linux")]
#[test]
fn backup_is_not_written_to_a_terminal() {
    let terminal = fs::File::options().read(true).write(true).open("/dev/ptmx").expect("a pseudoterminal");
    let shell = Shell::new(format!("http://{}", free_addr()));
    let output = shell.command("backup --out -").stdout(terminal).output().expect("run command");
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr(&output).contains("to a terminal"), "{}", stderr(&output));
}

//! `init` and `install`. `tests/deploy/install/manual.sh` runs them on machines with systemd.

#[cfg(target_os = "linux")]
mod conflicts;
mod defaults;
mod sequences;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use rs_registry_support::tls::issuing::certificate_hosts;
use rs_registry_testkit::{SERVER, ServerProcess, TestDir, until};

/// The operator's working directory. Its name needs quoting.
struct Workspace {
    path: PathBuf,
    _parent: TestDir,
}

impl Workspace {
    fn new() -> Self {
        let parent = TestDir::temporary();
        let path = parent.path().join("operator's files");
        fs::create_dir(&path).unwrap();
        Self { path, _parent: parent }
    }

    fn with_cluster() -> Self {
        let workspace = Self::new();
        workspace.ok("$RS_REGISTRY init a b c --san lb.example");
        workspace
    }

    /// A machine image that has the service's user.
    fn prepare_root(&self) {
        self.ok("mkdir -p root/etc; echo rs-registry:x:990:990::/: >root/etc/passwd");
    }

    /// With a package, no run copies the binary.
    fn install_with_package(&self) {
        self.prepare_root();
        self.ok("mkdir -p root/usr/{bin,lib/systemd/system}; touch root/usr/{bin/rs-registry,lib/systemd/system/rs-registry.service}");
        self.ok("$RS_REGISTRY install --root root a");
    }

    fn path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    fn run(&self, script: &str) -> Output {
        let mut shell = Command::new("bash");
        shell.args(["-ec", &format!("IFS=; {script}")]).current_dir(&self.path).env("RS_REGISTRY", &*SERVER);
        shell
            .env("SCRIPT", concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/certificates.sh"))
            .output()
            .unwrap()
    }

    /// Returns stdout and stderr.
    fn ok(&self, script: &str) -> String {
        let output = self.run(script);
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success(), "{script}: {text}");
        text
    }

    fn assert_rejected(&self, script: &str, reason: &str) {
        let before = self.files();
        let output = self.run(script);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && stderr.contains(reason), "{script}: {stderr}");
        assert!(self.files() == before, "{script} changed a file");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    fn mode(&self, name: impl AsRef<Path>) -> u32 {
        self.path.join(name).metadata().unwrap().permissions().mode() & 0o777
    }

    /// All files but the binary.
    fn files(&self) -> BTreeMap<String, String> {
        self.ok("find . -type f ! -name rs-registry")
            .lines()
            .map(|name| (name.to_owned(), self.read(name)))
            .collect()
    }

    fn names(&self, host: &str) -> String {
        certificate_hosts(Path::new(host), self.read(&format!("{host}/node.pem")).as_bytes())
            .unwrap()
            .join(" ")
    }

    /// A node's membership settings on one line.
    fn membership(&self, host: &str) -> String {
        let config: toml::Table = self.read(&format!("{host}/node.toml")).parse().unwrap();
        let keys = ["node_id", "join", "auto_join", "replaces", "initial_cluster", "additional_members"];
        let settings = keys.iter().filter_map(|key| Some(format!("{key}={}", config.get(*key)?)));
        settings.map(|text| text.replace(":9761", "").replace([' ', '"'], "")).collect::<Vec<_>>().join(" ")
    }

    fn serve(&self, host: &str) -> ServerProcess {
        let mut command = Command::new(&*SERVER);
        command.arg("serve").arg("--config").arg(self.path(host).join("node.toml"));
        let http = format!("{host}:8761").parse().unwrap();
        ServerProcess::spawn(&mut command, http, self.path(&format!("{host}.log")))
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs several loopback addresses")]
fn cluster_runs_in_place_through_a_replacement_a_restore_and_a_recovery() {
    let workspace = Workspace::new();
    let subnet = rs_registry_testkit::own_subnet();
    let [a, b, c, d] = [1, 2, 3, 4].map(|number| format!("127.93.{subnet}.{number}"));
    let cli = |arguments: &str| workspace.ok(&format!(". operator/env; $RS_REGISTRY {arguments}"));
    workspace.ok(&format!("$RS_REGISTRY init {a} {b} {c} --probe-networks 127.93.{subnet}.0/24"));
    let mut nodes = Vec::from([&a, &b, &c].map(|host| workspace.serve(host)));
    cli("cluster wait-healthy");

    cli(&format!("init --replace {c} {d}"));
    nodes.push(workspace.serve(&d));
    until("wait-healthy names the node that blocks the replacement", || {
        let output =
            workspace.run(". operator/env; $RS_REGISTRY cluster wait-healthy --member 4 --timeout 2s");
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        if stderr.contains("node 3 is still responding") { Ok(()) } else { Err(stderr) }
    });
    nodes.remove(2);
    cli("cluster wait-healthy --member 4");
    cli("backup --out backup");
    let rename = workspace.run("$RS_REGISTRY init --cluster-name second");
    assert!(String::from_utf8_lossy(&rename.stderr).contains("cannot be renamed"), "{rename:?}");

    workspace.ok("cp operator/admin.password old.password");
    for (step, accepts_old) in [("--add-passwords", true), ("--remove-old-passwords", false)] {
        cli(&format!("init {step}"));
        until(&format!("{step} takes effect"), || {
            let accepts = |file| {
                workspace
                    .run(&format!(". operator/env; $RS_REGISTRY whoami --password-file {file}"))
                    .status
                    .success()
            };
            let accepted = ["operator/admin.password", "old.password"].map(accepts);
            if accepted == [true, accepts_old] { Ok(()) } else { Err(format!("{accepted:?}")) }
        });
    }

    nodes.clear();
    let failure = workspace.run(". operator/env; $RS_REGISTRY get");
    let stderr = String::from_utf8_lossy(&failure.stderr);
    assert!([&a, &b, &d].iter().all(|host| stderr.contains(*host)), "{stderr}");
    cli("init --cluster-name second");
    for host in [&a, &b, &d] {
        fs::remove_dir_all(workspace.path(host).join("data")).unwrap();
        cli(&format!("restore --in backup --config {host}/node.toml"));
        nodes.push(workspace.serve(host));
    }
    assert!(cli("cluster wait-healthy && $RS_REGISTRY cluster status").contains("3 voters"));

    nodes.clear();
    cli(&format!("init --rename {b} {c}"));
    let preview = workspace.run(&format!("$RS_REGISTRY recover --config {a}/node.toml --new-addresses"));
    assert!(String::from_utf8_lossy(&preview.stdout).contains(&format!("node 2 at {c}:9761")), "{preview:?}");
    cli(&format!("recover --config {d}/node.toml --yes"));
    nodes.push(workspace.serve(&d));
    cli(&format!("init --remove {a} {c} && $RS_REGISTRY init --add {a}"));
    nodes.push(workspace.serve(&a));
    cli("cluster wait-healthy --member 5");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs several loopback addresses")]
fn single_node_grows_to_three_by_the_printed_steps() {
    let workspace = Workspace::new();
    let subnet = rs_registry_testkit::own_subnet();
    let [a, b, c] = [1, 2, 3].map(|number| format!("127.94.{subnet}.{number}"));
    workspace.ok(&format!("$RS_REGISTRY init {a} --probe-networks none"));
    let single = workspace.serve(&a);
    workspace.ok(". operator/env; $RS_REGISTRY cluster wait-healthy");

    let printed = workspace.ok(&format!("$RS_REGISTRY init --add {b} {c}"));
    let _learners = [&b, &c].map(|host| workspace.serve(host));
    let (_, after_restart) = printed.split_once(&format!("Restart {a},")).expect("a restart");
    drop(single);
    let _founder = workspace.serve(&a);
    let commands =
        after_restart.split("\n\n").find(|text| text.contains("cluster promote")).expect("commands");
    let promoted = workspace.ok(&commands.replace("rs-registry ", "$RS_REGISTRY "));
    assert!(promoted.contains("node 3 is now a voter"), "{promoted}");
}

#[test]
fn only_a_single_node_must_restart_when_its_cluster_grows() {
    let workspace = Workspace::new();
    for (arguments, needs_restart) in [("a", false), ("", false), ("--add b c", true), ("--add d", false)] {
        let printed = workspace.ok(&format!("$RS_REGISTRY init {arguments}"));
        assert_eq!(printed.contains("systemctl restart"), needs_restart, "{arguments}: {printed}");
    }
}

/// `config from-eureka` writes such a configuration for a standalone server.
#[test]
fn node_without_cluster_settings_gets_none() {
    let workspace = Workspace::new();
    workspace.ok("$RS_REGISTRY init a; grep -E '^(data_dir|http_addr|tls_|auth_file)' a/node.toml >single");
    workspace.ok("cp single a/node.toml; $RS_REGISTRY init");
    assert_eq!(workspace.read("a/node.toml"), workspace.read("single"));
    workspace.ok("$RS_REGISTRY config check --settings-only --config a/node.toml");
    for arguments in ["--add b", "--rename a b"] {
        workspace.assert_rejected(&format!("$RS_REGISTRY init {arguments}"), "without cluster settings");
    }
}

#[test]
fn invalid_requests_change_nothing() {
    let empty = Workspace::new();
    for (arguments, reason) in [
        ("a,b,c", "not commas"),
        ("a b c:9761", "without a scheme or port"),
        ("secrets a b c", "choose a directory with --out"),
        ("a b A", "already node 1"),
        ("a b localhost", "cannot reach each other"),
        ("--add d", "there is no cluster"),
        ("", "there is no cluster"),
    ] {
        empty.assert_rejected(&format!("$RS_REGISTRY init {arguments}"), reason);
    }
    let workspace = Workspace::with_cluster();
    for (arguments, reason) in [
        ("a b d", "--rename c d"),
        ("--add c", "already node 3"),
        ("--replace x d", "x has no directory"),
        ("--remove a b c", "the last node"),
        ("--switch-ca", "out of order"),
    ] {
        workspace.assert_rejected(&format!("$RS_REGISTRY init {arguments}"), reason);
    }
    workspace.ok("rm -r c");
    workspace.assert_rejected("$RS_REGISTRY init --add d", "node 3 at c:9761 has no directory");
    workspace.ok("rm operator/ca.pem");
    workspace.assert_rejected("$RS_REGISTRY init", "restore it from a copy");
}

#[test]
fn second_run_changes_only_the_certificates() {
    let workspace = Workspace::with_cluster();
    fs::write(
        workspace.path("a/node.toml"),
        format!("# Ours\nhistory_retention_ms = '90m'\n{}", workspace.read("a/node.toml")),
    )
    .unwrap();
    let before = workspace.files();
    workspace.ok("$RS_REGISTRY init c b a");
    let mut changed = workspace.files();
    assert!(changed.keys().all(|name| workspace.mode(name) == 0o600));
    changed.retain(|name, contents| before[name] != *contents && !name.ends_with(".generated.json"));
    assert_eq!(Vec::from_iter(changed.into_keys()), ["./a/node.pem", "./b/node.pem", "./c/node.pem"]);
    assert_eq!(workspace.names("a"), "a lb.example localhost 127.0.0.1");
    let check = workspace.ok("$RS_REGISTRY config check --settings-only --config a/node.toml");
    assert!(check.contains("5400000"), "{check}");
}

#[test]
fn membership_changes_update_every_list_and_never_add_a_founder() {
    let workspace = Workspace::with_cluster();
    let key = workspace.read("c/node.key");
    workspace.ok("$RS_REGISTRY init --rename c d; $RS_REGISTRY init --add e");
    assert_eq!(workspace.membership("a"), "node_id=1 initial_cluster={1=a,2=b,3=d} additional_members={4=e}");
    assert_eq!(workspace.membership("e"), "node_id=4 auto_join=true initial_cluster={1=a,2=b,3=d,4=e}");
    for host in ["d", "e"] {
        assert_eq!(workspace.names(host), format!("{host} lb.example localhost 127.0.0.1"));
    }
    workspace.ok("$RS_REGISTRY init --remove e; $RS_REGISTRY init --replace d d");
    assert_eq!(workspace.membership("a"), "node_id=1 join=true initial_cluster={1=a,2=b,5=d}");
    assert_eq!(workspace.membership("d"), "node_id=5 replaces=3 initial_cluster={1=a,2=b,5=d}");
    assert_eq!(workspace.read("retired/3-d/node.key"), key);
    assert_ne!(workspace.read("d/node.key"), key);
}

#[test]
#[ignore = "needs openssl"]
fn script_keeps_its_layout_and_an_openssl_ca() {
    let workspace = Workspace::new();
    workspace.ok(
        "mkdir s; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj '/C=US/CN=rs-registry CA' \
         -addext keyUsage=critical,keyCertSign,cRLSign -keyout s/ca.key -out s/ca.pem; \
         $SCRIPT s 'a,*.example' b c; $SCRIPT s d; $RS_REGISTRY init --out s; \
         openssl verify -x509_strict -CAfile s/ca.pem s/?/node.pem; test -f s/admin.password -a ! -e s/operator",
    );
    assert_eq!(workspace.names("s/a"), "a *.example localhost 127.0.0.1");
    assert!(workspace.read("s/d/node.toml").contains("\"/etc/rs-registry/node.key\""));
    assert!(workspace.membership("s/d").starts_with("node_id=4 auto_join=true"));
    workspace.assert_rejected("$SCRIPT s a b c e", "--rename d e");
    workspace.assert_rejected("$SCRIPT t a, b, c", "not commas");
    assert!(workspace.ok("$SCRIPT a b c").contains("a was taken as the directory"));
}

#[test]
fn printed_steps_and_urls_fit_the_deployment() {
    const STEPS: [&str; 4] =
        ["rs-registry serve", "rs-registry install", "docker compose", "kubectl create secret"];
    for (create, out, expected_step, expected_url) in [
        ("$SCRIPT deploy/secrets node1 node2 node3", "deploy/secrets", "docker compose", "localhost:8762"),
        ("$SCRIPT deploy/secrets 'r,*.r-peers.shop'", "deploy/secrets", "kubectl create secret", "r:8761"),
        ("$SCRIPT deploy/secrets a b c", "deploy/secrets", "rs-registry install", "b:8761"),
        ("$SCRIPT other node1 node2 node3", "other", "rs-registry install", "node2:8761"),
        (
            "$RS_REGISTRY init --out deploy/secrets node1 node2 node3",
            "deploy/secrets",
            "rs-registry install",
            "node2:8761",
        ),
        ("$RS_REGISTRY init --out local 127.0.0.1", "local", "rs-registry serve", "127.0.0.1:8761"),
    ] {
        let workspace = Workspace::new();
        let renew = format!("$RS_REGISTRY init --out {out}");
        for command in [create, &renew] {
            let printed = workspace.ok(command);
            let steps: Vec<&str> = STEPS.into_iter().filter(|step| printed.contains(step)).collect();
            assert_eq!(steps, [expected_step], "{command}: {printed}");
            let variables = workspace.ok(&format!("find {out} -name env -exec cat {{}} +"));
            assert!(variables.contains(&format!("https://admin@{expected_url}")), "{command}: {variables}");
        }
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "creates a Linux user")]
fn install_is_repeatable_and_keeps_what_is_not_its_own() {
    let workspace = Workspace::with_cluster();
    let install = "$RS_REGISTRY install --root root a/";
    assert!(workspace.ok(&format!("{install} --dry-run")).contains("write /usr/local/bin/rs-registry"));
    assert!(!workspace.path("root").exists());
    workspace.ok(&format!(
        "mkdir -p root/etc; echo rs-registry:x:990:990::/: >root/etc/passwd; umask 077; {install}"
    ));
    let modes = ["usr/local/bin", "usr/local/bin/rs-registry", "etc/rs-registry", "etc/rs-registry/node.key"];
    assert_eq!(modes.map(|name| workspace.mode(format!("root/{name}"))), [0o755, 0o755, 0o750, 0o640]);
    let config = workspace.read("root/etc/rs-registry/node.toml");
    assert!(config.contains("\"/var/lib/rs-registry/node\"") && !config.contains("{config_dir}"), "{config}");
    assert!(!workspace.ok(install).contains("write"));

    workspace.ok("$RS_REGISTRY init --out other a b c");
    workspace.assert_rejected("$RS_REGISTRY install --root root b", "this machine is node 1");
    workspace.assert_rejected("$RS_REGISTRY install --root root other/a", "has another CA");
    workspace.assert_rejected("$RS_REGISTRY install --root root operator", "has no node.toml");

    workspace
        .ok("echo '# Ours' >>root/etc/rs-registry/auth.toml; $RS_REGISTRY init --add d; $RS_REGISTRY init");
    assert!(workspace.ok(install).contains("kept /etc/rs-registry/auth.toml"));
    assert!(workspace.read("root/etc/rs-registry/auth.toml").contains("# Ours"));
    assert!(workspace.read("root/etc/rs-registry/node.toml").contains("d:9761"));
    assert_eq!(workspace.read("root/etc/rs-registry/node.pem"), workspace.read("a/node.pem"));

    workspace.ok("mkdir -p stray/usr/bin; touch stray/usr/bin/rs-registry");
    assert!(
        workspace
            .ok("$RS_REGISTRY install --dry-run --root stray a")
            .contains("write /usr/local/bin/rs-registry")
    );
    workspace.ok("mkdir -p deb/usr/{bin,lib/systemd/system}; touch deb/usr/{bin/rs-registry,lib/systemd/system/rs-registry.service}");
    let steps = workspace.ok("$RS_REGISTRY install --dry-run --root deb a");
    assert!(
        steps.contains("node.toml") && !steps.contains("write /usr") && !steps.contains(".service"),
        "{steps}"
    );
    assert!(steps.contains("this binary was not installed"), "{steps}");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "creates a Linux user")]
fn install_follows_links_inside_its_root() {
    let workspace = Workspace::with_cluster();
    workspace.prepare_root();
    workspace.ok("mkdir outside; ln -s $PWD/outside root/etc/rs-registry; ln -s ../../outside root/var");
    workspace.ok("$RS_REGISTRY install --root root a; test -f root/$PWD/outside/node.toml; rmdir outside");
    workspace.ok("ln -sfn /var root/var");
    workspace.assert_rejected("$RS_REGISTRY install --root root a", "links form a loop");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "creates a Linux user")]
fn drop_in_has_what_the_configuration_needs_and_no_more() {
    let workspace = Workspace::with_cluster();
    workspace.prepare_root();
    let drop_in = "root/etc/systemd/system/rs-registry.service.d/10-install.conf";
    workspace.ok(r#"sed -i 's|^data_dir = .*|data_dir = "/my data"|; s|]:8761|]:443|' a/node.toml"#);
    workspace.ok("$RS_REGISTRY install --root root a");
    let text = workspace.read(drop_in);
    assert!(text.contains("ReadWritePaths=\"/my data\"") && text.contains("CAP_NET_BIND_SERVICE"), "{text}");
    assert_eq!(workspace.mode("root/my data"), 0o700);

    workspace.ok("sed -i 's|]:443|]:8761|' a/node.toml; $RS_REGISTRY install --root root a");
    assert!(!workspace.read(drop_in).contains("CAP_"));
}

#[test]
#[ignore = "needs openssl"]
fn reruns_report_what_they_did_and_keep_a_certificate_from_another_ca() {
    let workspace = Workspace::with_cluster();
    workspace
        .ok("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=Company \
                  -keyout b/node.key -out b/node.pem; echo other >operator/apps.password");
    let company = workspace.read("b/node.pem");
    let printed = workspace.ok("$RS_REGISTRY init --renew --cluster-name second");
    for part in [
        "certificates of a, c until",
        "kept ./b/node.pem",
        "apps.password",
        "Updated ./a/node.toml",
        "\"second\"",
    ] {
        assert!(printed.contains(part), "{part}: {printed}");
    }
    assert_eq!(workspace.read("b/node.pem"), company);
    assert!(workspace.ok("$RS_REGISTRY init --out other a_1").contains("underscore"));

    workspace.ok(
        "openssl req -x509 -key operator/ca.key -subj '/CN=rs-registry CA' -days 30 -out operator/ca.pem; \
                  rm ?/ca.pem",
    );
    assert!(workspace.ok("$RS_REGISTRY init").contains("the CA expires on"));
}

#[test]
fn directories_without_checksums_accept_only_additions() {
    let workspace = Workspace::with_cluster();
    workspace.ok("rm ?/.generated.json; sed -n '1,4{s/admin/more/; s/role = .*/role = \"read\"/; p}' operator/auth.toml >user");
    workspace.ok("cat user >>a/auth.toml");
    workspace.assert_rejected("$RS_REGISTRY init", "a/auth.toml has contents that");
    workspace.ok("cat user >>operator/auth.toml; $RS_REGISTRY init");
    assert!(workspace.read("c/auth.toml").contains("more"));
}

#[test]
fn init_does_not_restore_a_user_that_was_deleted_from_a_copy() {
    let workspace = Workspace::with_cluster();
    workspace.ok("sed -n '1,4{s/admin/leaver/; s/role = .*/role = \"read\"/; p}' operator/auth.toml >user");
    workspace.ok("cp operator/auth.toml before; cat user >>operator/auth.toml; $RS_REGISTRY init");
    workspace.ok("cp before a/auth.toml; sed s/leaver/joiner/ user >>operator/auth.toml");
    workspace.assert_rejected("$RS_REGISTRY init", "a/auth.toml was edited and lacks entries of");
    workspace.ok("rm a/auth.toml; $RS_REGISTRY init");
    assert!(workspace.read("a/auth.toml").contains("joiner"));
}

#[test]
fn init_warns_about_a_missing_client_ca() {
    for (host, setting, file) in [
        ("a", "{config_dir}/clients.pem", "a/clients.pem"),
        ("a", "/etc/rs-registry/clients.pem", "a/clients.pem"),
        ("127.0.0.1", "$PWD/clients.pem", "clients.pem"),
    ] {
        let workspace = Workspace::new();
        workspace.ok(&format!("$RS_REGISTRY init {host}"));
        workspace.ok(r#"printf '[[certificate]]\nmatch = "x"\nrole = "read"\n' >>operator/auth.toml"#);
        assert!(workspace.ok("$RS_REGISTRY init").contains("set tls_client_ca_file"));

        workspace.ok(&format!(r#"echo "tls_client_ca_file = \"{setting}\"" | cat - {host}/node.toml >new"#));
        let printed = workspace.ok(&format!("mv new {host}/node.toml; $RS_REGISTRY init"));
        assert!(printed.contains(&format!("{file}, which does not exist")), "{printed}");
        let printed = workspace.ok(&format!("touch {file}; $RS_REGISTRY init"));
        assert!(!printed.contains("warning"), "{printed}");
    }
}

#[test]
fn init_warns_about_the_files_that_a_new_node_lacks() {
    let workspace = Workspace::with_cluster();
    let webhook =
        "[[webhook]]\nurl = 'https://hook'\ntoken_file = '{config_dir}/token'\nca_file = '/remote/ca.pem'\n";
    fs::write(workspace.path("a/node.toml"), workspace.read("a/node.toml") + webhook).unwrap();
    let printed = workspace.ok("touch a/token; $RS_REGISTRY init --add d");
    assert!(printed.contains("d/token, which does not exist"), "{printed}");
    assert_eq!(printed.matches("warning").count(), 1, "{printed}");
}

#[test]
fn the_migration_guides_peers_can_be_appended_to_a_generated_file() {
    let manual = include_str!("../../docs/install/migrate-side-by-side.md");
    let peers = manual.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    let workspace = Workspace::with_cluster();
    fs::write(workspace.path("a/node.toml"), workspace.read("a/node.toml") + peers).unwrap();
    workspace
        .ok("echo password >a/eureka.secret; cp operator/ca.pem a/eureka-ca.pem; $RS_REGISTRY init --renew");
    workspace.ok("$RS_REGISTRY config check --settings-only --config a/node.toml");
    workspace.prepare_root();
    workspace.ok("$RS_REGISTRY install --root root a; test -f root/etc/rs-registry/eureka.secret");
    assert_eq!(workspace.read("root/etc/rs-registry/node.toml").matches("[[eureka_peer]]").count(), 2);
}

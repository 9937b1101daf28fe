//! Random sequences of edits, `init` and `install --root`. Every run must either leave a node that starts and keep the
//! operator's edits, or change nothing and name the cause. Set `SEED` to repeat one sequence.

use std::collections::BTreeSet;
use std::{env, fs};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::Workspace;

const SEEDS: u64 = 6;
const STEPS: usize = 30;
const INSTALLED: &str = "root/etc/rs-registry";

struct Operator {
    workspace: Workspace,
    rng: StdRng,
    hash: String,
    /// Text that must stay in a file, as (file, text).
    edits: Vec<(String, String)>,
    /// Mistakes that have not been repaired, as (word that an error would name, repair).
    mistakes: Vec<(String, String)>,
    rotation_steps: usize,
    log: Vec<String>,
    outcomes: BTreeSet<(&'static str, bool)>,
}

impl Operator {
    fn new(seed: u64) -> Self {
        let workspace = Workspace::with_cluster();
        workspace.install_with_package();
        let hash = workspace.ok("echo secret | $RS_REGISTRY hash 2>/dev/null").trim().to_owned();
        Self {
            workspace,
            rng: StdRng::seed_from_u64(seed),
            hash,
            edits: Vec::new(),
            mistakes: Vec::new(),
            rotation_steps: 0,
            log: vec![format!("seed {seed}")],
            outcomes: BTreeSet::new(),
        }
    }

    fn append(&mut self, file: &str, text: &str) {
        self.log.push(format!("append to {file}: {text}"));
        fs::write(self.workspace.path(file), self.workspace.read(file) + text).unwrap();
    }

    fn add(&mut self, file: &str, text: String) {
        self.append(file, &text);
        self.edits.push((file.to_owned(), text));
    }

    fn step(&mut self, number: usize) {
        let dir = *["operator", "operator", "a", INSTALLED].choose(&mut self.rng).unwrap();
        let secret = format!("{number}.secret");
        match self.rng.random_range(0..12) {
            0..3 => self.init(),
            3..6 => {
                self.run("install", "install --root root a");
            }
            _ if !self.mistakes.is_empty() => self.repair(),
            6 | 7 => {
                let user =
                    format!("name = \"u{number}\"\npassword_hash = \"{}\"\nrole = \"read\"", self.hash);
                self.add(&format!("{dir}/auth.toml"), format!("\n[[user]]\n{user}\n"));
            }
            8 => {
                let path = ["{config_dir}/", "/etc/rs-registry/", ""].choose(&mut self.rng).unwrap();
                let table = format!(
                    "\n[[webhook]]\nurl = \"http://127.0.0.1:1/{number}\"\ntoken_file = \"{path}{secret}\"\n"
                );
                self.add("a/node.toml", table);
                self.forget(&secret, format!("echo token >a/{secret}"));
            }
            9 => {
                let issuer = format!(
                    "\n[[issuer]]\nurl = \"https://127.0.0.1:1/{number}\"\nclient_id = \"c\"\nclient_secret_file = \"{secret}\"\n\
                     grant = [{{ claim = \"sub\", value = \"*\", role = \"read\" }}]\n"
                );
                self.add("operator/auth.toml", issuer);
                self.forget(&secret, format!("echo token >operator/{secret}; $RS_REGISTRY init || true"));
            }
            10 => {
                let file = if dir == "a" { "a/auth.toml" } else { "operator/auth.toml" };
                self.append(file, "name = typo\n");
                self.mistakes.push(("auth.toml".to_owned(), format!("sed -i /typo/d {file}")));
            }
            _ => {
                let file = *["node.toml", "node.key"].choose(&mut self.rng).unwrap();
                self.log.push(format!("empty a/{file}"));
                self.workspace.ok(&format!("cp a/{file} saved; : >a/{file}"));
                self.mistakes.push((file.to_owned(), format!("test -s a/{file} || cp saved a/{file}")));
            }
        }
    }

    /// Half of the time, a named file is created only later.
    fn forget(&mut self, name: &str, create: String) {
        self.mistakes.push((name.to_owned(), create));
        if self.rng.random() {
            self.repair();
        }
    }

    fn repair(&mut self) {
        let (_, repair) = self.mistakes.pop().unwrap();
        self.workspace.ok(&repair);
        self.log.push(repair);
    }

    fn init(&mut self) {
        if !self.mistakes.is_empty() || self.rng.random_ratio(2, 3) {
            self.run("init", "init");
            return;
        }
        let step = ["--add-ca", "--switch-ca", "--remove-old-ca"][self.rotation_steps % 3];
        if self.run("init", &format!("init {step}")) {
            self.rotation_steps += 1;
        }
    }

    fn run(&mut self, command: &'static str, arguments: &str) -> bool {
        let before = self.workspace.files();
        let output = self.workspace.run(&format!("$RS_REGISTRY {arguments}"));
        let stderr = String::from_utf8_lossy(&output.stderr);
        self.log.push(format!("{arguments}: {} {stderr}", output.status));
        let log = self.log.join("\n");
        self.outcomes.insert((command, output.status.success()));
        if !output.status.success() {
            assert!(self.workspace.files() == before, "a failed run changed a file:\n{log}");
            // Conflicting edits, a missed rotation and a secret that only `init` copies are causes too.
            let conflicts = [
                "has contents that",
                "lacks entries of",
                "both this machine's copy",
                "has another CA",
                ".secret",
            ];
            let mut causes = self.mistakes.iter().map(|(name, _)| name.as_str()).chain(conflicts);
            assert!(causes.any(|cause| stderr.contains(cause)), "no cause is named:\n{log}");
            return false;
        }
        for (file, text) in &self.edits {
            let contents = self.workspace.read(file);
            assert!(contents.is_empty() || contents.contains(text.trim()), "{file} lost {text}:\n{log}");
        }
        self.assert_installed_node_starts(&log);
        let delivered = if command == "init" {
            ("operator/auth.toml", "b/auth.toml")
        } else {
            ("a/node.pem", "root/etc/rs-registry/node.pem")
        };
        assert_eq!(self.workspace.read(delivered.0), self.workspace.read(delivered.1), "{log}");
        true
    }

    fn assert_installed_node_starts(&self, log: &str) {
        let config = self.workspace.read(&format!("{INSTALLED}/node.toml"));
        let root = self.workspace.path("root");
        let relocated = config.replace("\"/etc/", &format!("\"{}/etc/", root.display()));
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, relocated).unwrap();
        let output = self.workspace.run(&format!(
            "$RS_REGISTRY config check --config {} --data-dir data --http-addr 127.0.0.1:0 --peer-listen-addr 127.0.0.1:0",
            file.path().display()
        ));
        assert!(output.status.success(), "{}\n{log}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "creates a Linux user")]
fn every_run_leaves_a_working_node_or_changes_nothing() {
    let selected = env::var("SEED").ok().map(|seed| seed.parse().unwrap());
    let mut outcomes = BTreeSet::new();
    for seed in selected.map_or(1..=SEEDS, |seed| seed..=seed) {
        let mut operator = Operator::new(seed);
        (0..STEPS).for_each(|number| operator.step(number));
        outcomes.extend(operator.outcomes);
    }
    assert!(
        selected.is_some() || outcomes.len() == 4,
        "each command must both succeed and fail: {outcomes:?}"
    );
}

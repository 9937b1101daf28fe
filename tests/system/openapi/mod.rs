//! Generates a Python client from the OpenAPI document that a node serves, and uses it against that node.
//!
//! The test is ignored by default; `tests/system/openapi/run.sh` installs the generator and runs it.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use rs_registry_testkit::users::{self, PASSWORD};
use rs_registry_testkit::{Request, TestDir};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Runs a program of the virtual environment in `dir`.
fn run(dir: &Path, program: &str, arguments: &[&str]) {
    let bin = Path::new(ROOT).join("target/openapi/venv/bin");
    // The generator runs Ruff on its output, and warns if it is not in PATH.
    let path = format!("{}:{}", bin.display(), env::var("PATH").unwrap_or_default());
    let status = Command::new(bin.join(program))
        .args(arguments)
        .current_dir(dir)
        .env("PATH", path)
        .env("PYTHONPATH", dir)
        .env("NO_PROXY", "*")
        .status()
        .unwrap_or_else(|error| panic!("cannot run {program}: {error}; use tests/system/openapi/run.sh"));
    assert!(status.success(), "{program}: {status}");
}

#[test]
#[ignore = "needs openapi-python-client: tests/system/openapi/run.sh"]
fn generated_python_client_works() {
    let dir = TestDir::named("openapi", "python");
    let cluster = users::start_node_with_auth(&dir.path().join("auth.toml"), &[]);
    let addr = cluster.addrs()[0];
    let document = Request::get("/api/openapi.json").with(&users::basic("reader", PASSWORD)).expect(addr);
    assert_eq!(document.status, 200);
    fs::write(dir.path().join("openapi.json"), document.text()).expect("write the document");

    // No configuration file: the document must work with the generator's defaults.
    let generate = ["generate", "--path=openapi.json", "--meta=none", "--fail-on-warning"];
    run(dir.path(), "openapi-python-client", &generate);
    let script = format!("{ROOT}/tests/system/openapi/use_client.py");
    run(dir.path(), "python", &[&script, &format!("http://{addr}"), PASSWORD]);
}

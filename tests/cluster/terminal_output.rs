//! Neither commands nor logs print control or bidirectional characters from registrations.

use rs_registry_testkit::{Cluster, Document, run, run_ok};
use serde_json::{Value, json};

const UNPRINTABLE: &str = "\u{1b}\u{7f}\u{9b}\u{202e}\u{2066}";

fn assert_printable(source: &str, text: &str) {
    assert!(text.contains("marker"), "{source} does not print the instance: {text:?}");
    assert!(!text.contains(|character| UNPRINTABLE.contains(character)), "{source}: {text:?}");
}

#[test]
fn commands_and_logs_neutralize_unprintable_characters() {
    for log_format in ["json", "human"] {
        let cluster = Cluster::start_with(1, &["--log-format", log_format]);
        let addr = cluster.addrs()[0];
        let urls = format!("http://{addr}");
        let id = format!("marker-of-the-instance{UNPRINTABLE}");
        let metadata = json!({"zone": id, "team": "a"});
        let document = Document::new("DEMO", &id).set("hostName", json!(id)).set("metadata", metadata);
        assert_eq!(document.register().expect(addr).status, 204);

        let listing = run_ok(&["get", "DEMO", "--json", "--urls", &urls]);
        let listing: Value = serde_json::from_str(&listing).expect("JSON");
        assert_eq!(listing["application"]["instance"][0]["instanceId"], id, "JSON is lossless");

        let misspelled = id.replace("marker", "marke");
        for command in [
            &["get"][..],
            &["get", "--json"],
            &["get", "DEMO", &misspelled],
            &["drain", "--match", "team=a", "--force", "--settle", "0s"],
            &["put-status", "DEMO", &id, "down"],
            &["get", "overrides"],
            &["get", "changes"],
            &["delete", "DEMO", &id],
        ] {
            let output = run(&[command, &["--urls", &urls]].concat());
            let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
            assert_printable(&format!("{command:?}"), &text);
        }
        assert_printable(log_format, &cluster.nodes[0].log());
    }
}

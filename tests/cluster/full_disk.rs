//! With a full disk, a node logs only its own documented warnings and errors, and none from dependencies.

use rs_registry_testkit::{Cluster, Document, until};
use serde_json::{Value, json};

/// File size limit in 512-byte blocks: twice the initial size of the log.
const BLOCKS: u32 = 1024;
/// Metadata size per instance.
const LARGE: usize = 6_000;

#[test]
fn only_lines_of_this_program_are_logged() {
    // With SIGXFSZ ignored, a write past the limit fails as it would on a full disk.
    let script = format!("trap '' XFSZ && ulimit -f {BLOCKS} && exec \"$0\" \"$@\"");
    let cluster = Cluster::start_prepared(1, |specs| {
        specs[0].wrapper = ["sh".to_owned(), "-c".to_owned(), script].into();
    });
    let node = &cluster.nodes[0];
    let mut number = 0;
    until("the log is full", || {
        number += 1;
        let document = Document::new("LARGE", &format!("i-{number}"));
        let answer =
            document.set("metadata", json!({"long": "x".repeat(LARGE)})).register().send(node.spec.http);
        match answer {
            Ok(answer) if answer.status == 503 => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    until("the write failure is logged", || {
        let log = node.log();
        if log.contains("the log cannot be written") { Ok(()) } else { Err(log) }
    });
    let lines: Vec<Value> = node.log().lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let is_grave = |line: &&Value| line["level"] == "WARN" || line["level"] == "ERROR";
    let is_own = |line: &&Value| line["target"].as_str().is_some_and(|from| from.starts_with("rs_registry"));
    let foreign: Vec<&Value> = lines.iter().filter(is_grave).filter(|line| !is_own(line)).collect();
    assert!(foreign.is_empty(), "{foreign:#?}");
    assert!(lines.iter().filter(is_grave).any(|line| is_own(&line)), "{lines:#?}");
}

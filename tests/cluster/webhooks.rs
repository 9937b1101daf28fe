//! Webhooks of real nodes, with a server of the test's own.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::{Value, json};

use super::harness::{Cluster, Document, until};

/// A server that accepts everything but the first requests, to which it answers with a long page.
pub struct Receiver {
    pub addr: SocketAddr,
    pub requests: Arc<Mutex<Vec<(String, Value)>>>,
}

impl Receiver {
    pub fn start(refused: usize) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let (addr, requests) = (listener.local_addr().expect("an address"), Arc::default());
        let received: Arc<Mutex<Vec<(String, Value)>>> = Arc::clone(&requests);
        thread::spawn(move || {
            for (number, stream) in listener.incoming().enumerate() {
                let (head, body) = receive(stream.as_ref().expect("a connection"));
                let (status, page) = if number < refused {
                    ("503 Service Unavailable", "sorry ".repeat(20_000))
                } else {
                    ("204 No Content", String::new())
                };
                if number >= refused {
                    received.lock().expect("the list").push((head, body));
                }
                let head = format!(
                    "HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
                    page.len()
                );
                let answer = head + &page;
                // The node may be killed meanwhile.
                drop(stream.expect("a connection").write_all(answer.as_bytes()));
            }
        });
        Self { addr, requests }
    }

    /// The texts of all events, each once, in the order of their first arrival.
    pub fn texts(&self) -> Vec<String> {
        let requests = self.requests.lock().expect("the list");
        let mut ids = BTreeSet::new();
        let events = requests.iter().flat_map(|(_, body)| body["events"].as_array().expect("events").clone());
        let new = events.filter(|event| ids.insert(event["id"].to_string()));
        new.map(|event| event["text"].as_str().expect("a text").to_owned()).collect()
    }
}

pub fn receive(mut stream: &TcpStream) -> (String, Value) {
    let mut heard = Vec::new();
    loop {
        let mut piece = [0; 16 * 1024];
        let length = stream.read(&mut piece).unwrap_or_default();
        heard.extend_from_slice(&piece[..length]);
        let text = String::from_utf8_lossy(&heard).into_owned();
        if let Some((head, body)) = text.split_once("\r\n\r\n")
            && let Ok(body) = serde_json::from_str(body)
        {
            return (head.to_lowercase(), body);
        }
        if length == 0 {
            return (text, Value::Null);
        }
    }
}

#[test]
fn a_webhook_gets_every_event_in_order_also_from_the_next_leader() {
    let receiver = Receiver::start(1);
    let dir = tempfile::tempdir().expect("a directory");
    let (secret, config) = (dir.path().join("secret"), dir.path().join("webhooks.toml"));
    fs::write(&secret, "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n").expect("a file");
    let url = format!("http://{}/hooks/T0?key=1", receiver.addr);
    let table = format!("[[webhook]]\nurl = \"{url}\"\nsecret_file = \"{}\"\n", secret.display());
    fs::write(&config, table).expect("a file");
    let mut cluster = Cluster::start_with(3, &["--config", &config.display().to_string()]);
    let leader = cluster.leader();
    let addr = cluster.addrs()[(leader + 1) % 3];
    let (one, two) =
        (Document::new("ORDERS", "a").lease_secs(3600), Document::new("ORDERS", "b").lease_secs(3600));
    assert_eq!(one.register().expect(addr).status, 204);
    assert_eq!(two.register().expect(addr).status, 204);
    let wait_for = |last: &str| {
        until("the webhook has the last event", || match receiver.texts() {
            texts if texts.last().is_some_and(|text| text == last) => Ok(texts),
            texts => Err(format!("{texts:?}")),
        })
    };
    wait_for("ORDERS/b is UP");
    {
        let requests = receiver.requests.lock().expect("the list");
        let head = &requests[0].0;
        assert!(head.starts_with("post /hooks/t0?key=1 "), "{head}");
        for header in ["webhook-id: ", "webhook-timestamp: ", "webhook-signature: v1,"] {
            assert!(head.contains(header), "no {header} in {head}");
        }
    }
    cluster.nodes[leader].kill();
    until("an instance is cancelled", || match one.cancel().send(addr) {
        Ok(answer) if matches!(answer.status, 200 | 404) => Ok(()),
        other => Err(format!("{other:?}")),
    });
    assert_eq!(two.cancel().expect(addr).status, 200);
    let texts = wait_for("ORDERS has no instance left");
    let all = [
        "ORDERS/a is UP",
        "ORDERS/b is UP",
        "ORDERS/a has left",
        "ORDERS/b has left",
        "ORDERS has no instance left",
    ];
    assert_eq!(texts, all);
}

/// Chats refuse what they do not know, and are only told what their people care for.
#[test]
fn a_chat_gets_the_text_alone_of_the_applications_that_it_wants() {
    let chat = Receiver::start(0);
    let dir = tempfile::tempdir().expect("a directory");
    let config = dir.path().join("webhooks.toml");
    let table = format!(
        "[[webhook]]\nurl = \"http://{}/\"\nformat = \"Text\"\napplications = [\"bill*\"]\n",
        chat.addr
    );
    fs::write(&config, table).expect("a file");
    let cluster = Cluster::start_with(1, &["--config", &config.display().to_string()]);
    for (app, id) in [("ORDERS", "a"), ("BILLING", "b")] {
        assert_eq!(Document::new(app, id).register().expect(cluster.addrs()[0]).status, 204);
    }
    let expected = json!({"text": "BILLING/b is UP"});
    until("the chat has the text", || {
        let requests = chat.requests.lock().expect("the list");
        let bodies: Vec<&Value> = requests.iter().map(|(_, body)| body).collect();
        if bodies == [&expected] { Ok(()) } else { Err(format!("{bodies:?}")) }
    });
}

//! A server that records the webhook requests of real nodes.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::Value;

/// A webhook endpoint that fails its first requests with a large 503 page and accepts the rest.
pub struct WebhookReceiver {
    pub addr: SocketAddr,
    pub requests: Arc<Mutex<Vec<(String, Value)>>>,
}

impl WebhookReceiver {
    pub fn start(initial_failures: usize) -> Self {
        Self::start_at(SocketAddr::from(([127, 0, 0, 1], 0)), initial_failures)
    }

    pub fn start_at(addr: SocketAddr, initial_failures: usize) -> Self {
        let listener = TcpListener::bind(addr).expect("bind");
        let (addr, requests) = (listener.local_addr().expect("local address"), Arc::default());
        let received: Arc<Mutex<Vec<(String, Value)>>> = Arc::clone(&requests);
        thread::spawn(move || {
            for (number, stream) in listener.incoming().enumerate() {
                let (head, body) = read_request(stream.as_ref().expect("accept"));
                let (status, page) = if number < initial_failures {
                    ("503 Service Unavailable", "sorry ".repeat(20_000))
                } else {
                    ("204 No Content", String::new())
                };
                if number >= initial_failures {
                    received.lock().expect("lock poisoned").push((head, body));
                }
                let head = format!(
                    "HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
                    page.len()
                );
                let response = head + &page;
                // The node may have been killed in the meantime.
                drop(stream.expect("accept").write_all(response.as_bytes()));
            }
        });
        Self { addr, requests }
    }

    /// Returns the event texts, deduplicated, in order of first arrival.
    pub fn texts(&self) -> Vec<String> {
        let requests = self.requests.lock().expect("lock poisoned");
        let mut ids = BTreeSet::new();
        let events = requests.iter().flat_map(|(_, body)| body["events"].as_array().expect("events").clone());
        let new = events.filter(|event| ids.insert(event["id"].to_string()));
        new.map(|event| event["text"].as_str().expect("event text").to_owned()).collect()
    }
}

pub fn read_request(mut stream: &TcpStream) -> (String, Value) {
    let mut received = Vec::new();
    loop {
        let mut buffer = [0; 16 * 1024];
        let length = stream.read(&mut buffer).unwrap_or_default();
        received.extend_from_slice(&buffer[..length]);
        let text = String::from_utf8_lossy(&received).into_owned();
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

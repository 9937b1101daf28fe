//! Resolves peer host names on every connection, because their addresses may change at any time.
//!
//! If a name has cached addresses, the connection uses them without waiting for the lookup, because DNS is
//! often slower than an election. If the peer has moved, the next connection uses its new address.

use std::collections::HashMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io, vec};

use futures_util::future::BoxFuture;
use hyper_util::client::legacy::connect::dns::Name;
use rs_registry_support::runtime::{blocking, lock};
use tokio::sync::watch;
use tokio::time::timeout;
use tower::Service;

/// How long a connection waits for a name that has no cached addresses.
const PATIENCE: Duration = Duration::from_secs(5);

type LookUp = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;
type Pending = watch::Receiver<Option<Result<Vec<SocketAddr>, String>>>;

/// Runs at most one lookup per name at a time: a lookup cannot be canceled, and blocks a thread while DNS is
/// unresponsive. Clones share the cache.
#[derive(Clone)]
pub struct Resolver {
    look_up: Arc<LookUp>,
    known: Arc<Mutex<HashMap<String, Known>>>,
}

#[derive(Default)]
struct Known {
    /// The result of the last successful lookup.
    last: Vec<SocketAddr>,
    /// The lookup in flight.
    pending: Option<Pending>,
}

impl Resolver {
    /// Uses the system resolver.
    pub fn system() -> Self {
        Self::new(|name| (name, 0).to_socket_addrs().map(Iterator::collect))
    }

    fn new(look_up: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Self {
        Self { look_up: Arc::new(look_up), known: Arc::default() }
    }

    /// Returns the cached addresses, or waits for a lookup if there are none. Always refreshes the cache for
    /// the next connection.
    async fn addresses(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        let (pending, last) = self.begin(name);
        // DNS is slow or fails more often than addresses change. A stale address is harmless: any other node
        // rejects the request.
        if !last.is_empty() {
            return Ok(last);
        }
        match timeout(PATIENCE, looked_up(pending)).await {
            Ok(found) => found,
            Err(_) => Err(io::Error::other(format!("DNS lookup of {name} timed out"))),
        }
    }

    /// Joins or starts a lookup of `name`, and also returns its cached addresses.
    fn begin(&self, name: &str) -> (Pending, Vec<SocketAddr>) {
        let mut known = self.known();
        let known = known.entry(name.to_owned()).or_default();
        let pending = known.pending.get_or_insert_with(|| self.look_up(name)).clone();
        (pending, known.last.clone())
    }

    fn look_up(&self, name: &str) -> Pending {
        let (result, pending) = watch::channel(None);
        let (resolver, name) = (self.clone(), name.to_owned());
        tokio::spawn(async move {
            let (look_up, wanted) = (resolver.look_up.clone(), name.clone());
            let found = blocking(move || look_up(&wanted)).await.flatten();
            resolver.keep(name, &found);
            result.send_replace(Some(found.map_err(|error| error.to_string())));
        });
        pending
    }

    fn keep(&self, name: String, found: &io::Result<Vec<SocketAddr>>) {
        let mut known = self.known();
        let last = match (found, known.remove(&name)) {
            (Ok(addresses), _) => addresses.clone(),
            (Err(_), known) => known.map(|known| known.last).unwrap_or_default(),
        };
        if !last.is_empty() {
            known.insert(name, Known { last, pending: None });
        }
    }

    fn known(&self) -> MutexGuard<'_, HashMap<String, Known>> {
        lock(&self.known)
    }
}

async fn looked_up(mut pending: Pending) -> io::Result<Vec<SocketAddr>> {
    let found = pending.wait_for(Option::is_some).await.map_err(io::Error::other)?;
    match &*found {
        Some(Ok(addresses)) => Ok(addresses.clone()),
        Some(Err(reason)) => Err(io::Error::other(reason.clone())),
        None => Err(io::Error::other("DNS lookup returned no result")),
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

impl Service<Name> for Resolver {
    type Response = vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let resolver = self.clone();
        Box::pin(async move { resolver.addresses(name.as_str()).await.map(Vec::into_iter) })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;

    use futures_util::FutureExt;
    use tokio::net::TcpListener;

    use super::*;
    use crate::raft::identity::Identity;
    use crate::raft::rpc::peer::DescribeRequest;
    use crate::raft::transport::{PeerConnection, TcpConnector};

    fn addresses(ip: &str) -> Vec<SocketAddr> {
        vec![SocketAddr::new(ip.parse().unwrap(), 0)]
    }

    #[tokio::test]
    async fn a_lost_connection_is_made_anew_to_where_the_name_leads_by_then() {
        let before = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = before.local_addr().unwrap().port();
        let after = TcpListener::bind(("127.0.0.2", port)).await.unwrap();
        let now = Arc::new(Mutex::new(addresses("127.0.0.1")));
        let seen = now.clone();
        let resolver = Resolver::new(move |_| Ok(seen.lock().unwrap().clone()));
        let connector = Arc::new(TcpConnector(resolver));
        let connection =
            PeerConnection::new(&Identity::named("test"), 1, &format!("peer:{port}"), connector).unwrap();

        let (client, accepted) = tokio::join!(connection.client(), before.accept());
        let mut client = client.unwrap();
        *now.lock().unwrap() = addresses("127.0.0.2");
        drop((accepted, before));
        // Reuse the client: its channel detects the closed connection and reconnects.
        let calling = async {
            while client.describe(DescribeRequest::default()).await.is_err() {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            () = calling => unreachable!("the listener never responds"),
            accepted = timeout(Duration::from_secs(60), after.accept()) => drop(accepted.unwrap().unwrap()),
        }
    }

    #[tokio::test]
    async fn silent_name_servers_hold_one_thread_and_nobody_who_knows_an_address() {
        let (answer, answers) = mpsc::channel::<io::Result<Vec<SocketAddr>>>();
        let (asked, answers) = (Arc::new(AtomicUsize::new(0)), Mutex::new(answers));
        let counted = asked.clone();
        let resolver = Resolver::new(move |_| {
            counted.fetch_add(1, Ordering::SeqCst);
            answers.lock().unwrap().recv().unwrap()
        });

        let (one, other) = (resolver.addresses("peer"), resolver.addresses("peer"));
        answer.send(Ok(addresses("10.0.0.1"))).unwrap();
        let (one, other) = tokio::join!(one, other);
        assert_eq!((one.unwrap(), other.unwrap()), (addresses("10.0.0.1"), addresses("10.0.0.1")));
        assert_eq!(asked.load(Ordering::SeqCst), 1);

        for _ in 0..2 {
            let at_once = resolver.addresses("peer").now_or_never().expect("must not wait for DNS");
            assert_eq!(at_once.unwrap(), addresses("10.0.0.1"));
        }
        let (pending, _) = resolver.begin("peer");
        answer.send(Ok(addresses("10.0.0.2"))).unwrap();
        assert_eq!(looked_up(pending).await.unwrap(), addresses("10.0.0.2"));
        assert_eq!(asked.load(Ordering::SeqCst), 2);

        let (pending, _) = resolver.begin("peer");
        answer.send(Err(io::Error::other("no such name"))).unwrap();
        assert_eq!(looked_up(pending).await.unwrap_err().to_string(), "no such name");
        assert_eq!(resolver.addresses("peer").now_or_never().unwrap().unwrap(), addresses("10.0.0.2"));
        answer.send(Ok(addresses("10.0.0.2"))).unwrap();
    }

    #[tokio::test]
    async fn a_name_that_never_had_an_address_is_an_error_and_is_not_kept() {
        let resolver = Resolver::new(|_| Err(io::Error::other("no such name")));
        assert_eq!(resolver.addresses("peer").await.unwrap_err().to_string(), "no such name");
        assert!(resolver.known().is_empty());
    }
}

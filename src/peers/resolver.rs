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
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

type LookupFn = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;
type PendingLookup = watch::Receiver<Option<Result<Vec<SocketAddr>, String>>>;

/// Runs at most one lookup per name at a time: a lookup cannot be canceled, and blocks a thread while DNS is
/// unresponsive. Clones share the cache.
#[derive(Clone)]
pub struct Resolver {
    lookup: Arc<LookupFn>,
    cache: Arc<Mutex<HashMap<String, CacheEntry>>>,
}

#[derive(Default)]
struct CacheEntry {
    /// The result of the last successful lookup.
    cached: Vec<SocketAddr>,
    /// The lookup in flight.
    pending: Option<PendingLookup>,
}

impl Resolver {
    /// Uses the system resolver.
    pub fn system() -> Self {
        Self::new(|name| (name, 0).to_socket_addrs().map(Iterator::collect))
    }

    fn new(lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Self {
        Self { lookup: Arc::new(lookup), cache: Arc::default() }
    }

    /// Returns the cached addresses, or waits for a lookup if there are none. Always refreshes the cache for
    /// the next connection.
    async fn addresses(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        let (pending, cached) = self.start_lookup(name);
        // DNS is slow or fails more often than addresses change. A stale address is harmless: any other node
        // rejects the request.
        if !cached.is_empty() {
            return Ok(cached);
        }
        match timeout(LOOKUP_TIMEOUT, await_lookup(pending)).await {
            Ok(resolved) => resolved,
            Err(_) => Err(io::Error::other(format!("DNS lookup of {name} timed out"))),
        }
    }

    /// Joins or starts a lookup of `name`, and also returns its cached addresses.
    fn start_lookup(&self, name: &str) -> (PendingLookup, Vec<SocketAddr>) {
        let mut cache = self.cache();
        let cache = cache.entry(name.to_owned()).or_default();
        let pending = cache.pending.get_or_insert_with(|| self.lookup(name)).clone();
        (pending, cache.cached.clone())
    }

    fn lookup(&self, name: &str) -> PendingLookup {
        let (result, pending) = watch::channel(None);
        let (resolver, name) = (self.clone(), name.to_owned());
        tokio::spawn(async move {
            let (lookup, host) = (resolver.lookup.clone(), name.clone());
            let resolved = blocking(move || lookup(&host)).await.flatten();
            resolver.store_result(name, &resolved);
            result.send_replace(Some(resolved.map_err(|error| error.to_string())));
        });
        pending
    }

    fn store_result(&self, name: String, resolved: &io::Result<Vec<SocketAddr>>) {
        let mut cache = self.cache();
        let cached = match (resolved, cache.remove(&name)) {
            (Ok(addresses), _) => addresses.clone(),
            (Err(_), cache) => cache.map(|cache| cache.cached).unwrap_or_default(),
        };
        if !cached.is_empty() {
            cache.insert(name, CacheEntry { cached, pending: None });
        }
    }

    fn cache(&self) -> MutexGuard<'_, HashMap<String, CacheEntry>> {
        lock(&self.cache)
    }
}

async fn await_lookup(mut pending: PendingLookup) -> io::Result<Vec<SocketAddr>> {
    let resolved = pending.wait_for(Option::is_some).await.map_err(io::Error::other)?;
    match &*resolved {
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
    use crate::peers::ClusterIdentity;
    use crate::peers::peer::DescribeRequest;
    use crate::peers::{PeerConnection, TcpConnector};

    fn addresses(ip: &str) -> Vec<SocketAddr> {
        vec![SocketAddr::new(ip.parse().unwrap(), 0)]
    }

    #[tokio::test]
    async fn reconnect_uses_newly_resolved_address() {
        let before = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = before.local_addr().unwrap().port();
        // macOS has only one IPv4 loopback address, and a Linux container may have no IPv6.
        let new_ip = if cfg!(target_os = "linux") { "127.0.0.2" } else { "::1" };
        let after = TcpListener::bind((new_ip, port)).await.unwrap();
        let now = Arc::new(Mutex::new(addresses("127.0.0.1")));
        let seen = now.clone();
        let resolver = Resolver::new(move |_| Ok(seen.lock().unwrap().clone()));
        let connector = Arc::new(TcpConnector(resolver));
        let connection =
            PeerConnection::new(&ClusterIdentity::named("test"), 1, &format!("peer:{port}"), connector)
                .unwrap();

        let (client, accepted) = tokio::join!(connection.client(), before.accept());
        let mut client = client.unwrap();
        *now.lock().unwrap() = addresses(new_ip);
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
    async fn slow_dns_uses_one_lookup_and_does_not_block_cached_names() {
        let (result_tx, result_rx) = mpsc::channel::<io::Result<Vec<SocketAddr>>>();
        let (lookups, result_rx) = (Arc::new(AtomicUsize::new(0)), Mutex::new(result_rx));
        let counter = lookups.clone();
        let resolver = Resolver::new(move |_| {
            counter.fetch_add(1, Ordering::SeqCst);
            result_rx.lock().unwrap().recv().unwrap()
        });

        let (one, other) = (resolver.addresses("peer"), resolver.addresses("peer"));
        result_tx.send(Ok(addresses("10.0.0.1"))).unwrap();
        let (one, other) = tokio::join!(one, other);
        assert_eq!((one.unwrap(), other.unwrap()), (addresses("10.0.0.1"), addresses("10.0.0.1")));
        assert_eq!(lookups.load(Ordering::SeqCst), 1);

        for _ in 0..2 {
            let immediate = resolver.addresses("peer").now_or_never().expect("must not wait for DNS");
            assert_eq!(immediate.unwrap(), addresses("10.0.0.1"));
        }
        let (pending, _) = resolver.start_lookup("peer");
        result_tx.send(Ok(addresses("10.0.0.2"))).unwrap();
        assert_eq!(await_lookup(pending).await.unwrap(), addresses("10.0.0.2"));
        assert_eq!(lookups.load(Ordering::SeqCst), 2);

        let (pending, _) = resolver.start_lookup("peer");
        result_tx.send(Err(io::Error::other("no such name"))).unwrap();
        assert_eq!(await_lookup(pending).await.unwrap_err().to_string(), "no such name");
        assert_eq!(resolver.addresses("peer").now_or_never().unwrap().unwrap(), addresses("10.0.0.2"));
        result_tx.send(Ok(addresses("10.0.0.2"))).unwrap();
    }

    #[tokio::test]
    async fn failed_first_lookup_is_an_error_and_not_cached() {
        let resolver = Resolver::new(|_| Err(io::Error::other("no such name")));
        assert_eq!(resolver.addresses("peer").await.unwrap_err().to_string(), "no such name");
        assert!(resolver.cache().is_empty());
    }
}

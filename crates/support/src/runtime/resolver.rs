//! Name resolution for outgoing HTTP and gRPC connections, with a limit on the threads that it occupies.
//!
//! A lookup cannot be canceled, so it outlives the request that timed out waiting for it. Without a limit,
//! retries during a DNS outage would fill the blocking pool, which snapshots and authentication also need.

use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{io, vec};

use hyper_util::client::legacy::connect::dns::Name;
use tokio::sync::Semaphore;
use tonic::codegen::{BoxFuture, Service};

use super::blocking;

const MAX_CONCURRENT_LOOKUPS: usize = 8;

type Addresses = vec::IntoIter<SocketAddr>;

/// The system resolver. Lookups beyond the limit wait without a thread. Clones share the limit.
#[derive(Debug, Clone)]
pub struct BoundedResolver {
    lookup: fn(&str) -> io::Result<Addresses>,
    permits: Arc<Semaphore>,
}

impl Default for BoundedResolver {
    fn default() -> Self {
        Self {
            lookup: |name| (name, 0).to_socket_addrs(),
            permits: Arc::new(Semaphore::new(MAX_CONCURRENT_LOOKUPS)),
        }
    }
}

impl Service<Name> for BoundedResolver {
    type Response = Addresses;
    type Error = io::Error;
    type Future = BoxFuture<Addresses, io::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let Self { lookup, permits } = self.clone();
        Box::pin(async move {
            let permit = permits.acquire_owned().await.map_err(io::Error::other)?;
            let lookup_task = blocking(move || {
                let _permit = permit;
                lookup(name.as_str())
            });
            lookup_task.await?
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::RwLock;
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[test]
    fn abandoned_lookups_do_not_exhaust_the_blocking_pool() {
        static DNS_OUTAGE: RwLock<()> = RwLock::new(());
        let lookup = |_: &str| {
            drop(DNS_OUTAGE.read());
            Ok(vec![SocketAddr::from(([127, 0, 0, 1], 0))].into_iter())
        };
        let mut resolver = BoundedResolver { lookup, ..BoundedResolver::default() };
        let name: Name = "collector.test".parse().unwrap();
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().max_blocking_threads(MAX_CONCURRENT_LOOKUPS + 1).build().unwrap();

        let outage = DNS_OUTAGE.write().unwrap();
        runtime.block_on(async {
            for _ in 0..MAX_CONCURRENT_LOOKUPS * 3 {
                assert!(timeout(Duration::from_millis(1), resolver.call(name.clone())).await.is_err());
            }
            timeout(Duration::from_secs(20), blocking(|| ())).await.expect("a free thread").unwrap();
        });
        drop(outage);
        assert_eq!(runtime.block_on(resolver.call(name)).unwrap().len(), 1);
    }
}

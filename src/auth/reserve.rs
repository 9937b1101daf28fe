//! Verification capacity that is reserved for each account until each of its secrets has been verified once.
//!
//! Clients behind a proxy share one address, so wrong passwords can use up the [verifier's](super::verifier)
//! limits while a restarted node has nothing cached. Requests that it turns away come here, where they compete
//! only with requests for the same account. Unknown names and accounts that are in use cost nothing.
//!
//! That difference must not reveal which names exist. So a failure here is never reported to the client: every
//! request without valid credentials gets the verifier's error, after the same delay.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use governor::{DefaultDirectRateLimiter, Quota};
use rs_registry_support::runtime::{blocking, lock};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::credentials::Credentials;
use super::stored_secret::{AccountSecrets, CredentialTag};
use super::verifier::log_failure;

/// Per-account rate and burst limits, for all addresses together.
const VERIFICATIONS_PER_SECOND: NonZeroU32 = NonZeroU32::MIN;
pub(super) const VERIFICATION_BURST: NonZeroU32 = NonZeroU32::new(10).expect("nonzero");
const MAX_QUEUED_PER_ACCOUNT: usize = VERIFICATION_BURST.get() as usize;
/// Per account, this many distinct credentials are remembered and not verified again.
const MAX_RECENT_ATTEMPTS: usize = 64;
/// How long a request waits for its verification. A later result is still cached for the client's retry.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(1);
/// Further requests do not wait, so that a flood of guesses cannot occupy all connections.
pub(super) const MAX_WAITING_REQUESTS: usize = 256;

/// One account's share of the reserve.
pub(super) struct AccountQuota {
    rate: DefaultDirectRateLimiter,
    queue_slots: Arc<Semaphore>,
    /// Queued and failed verifications, oldest first.
    recent_attempts: Mutex<VecDeque<CredentialTag>>,
}

impl AccountQuota {
    pub(super) fn new() -> Self {
        let quota = Quota::per_second(VERIFICATIONS_PER_SECOND).allow_burst(VERIFICATION_BURST);
        Self {
            rate: governor::RateLimiter::direct(quota),
            queue_slots: Arc::new(Semaphore::new(MAX_QUEUED_PER_ACCOUNT)),
            recent_attempts: Mutex::default(),
        }
    }

    /// Returns a slot in the queue, unless these credentials were already attempted or a limit is reached.
    fn try_acquire(&self, tag: CredentialTag) -> Option<OwnedSemaphorePermit> {
        let mut attempts = lock(&self.recent_attempts);
        if attempts.contains(&tag) {
            return None;
        }
        let slot = self.queue_slots.clone().try_acquire_owned().ok()?;
        self.rate.check().ok()?;
        if attempts.len() >= MAX_RECENT_ATTEMPTS {
            attempts.pop_front();
        }
        attempts.push_back(tag);
        Some(slot)
    }
}

pub(super) struct Reserve {
    /// Runs one verification at a time, in order of arrival.
    worker: Arc<Semaphore>,
    waiting_requests: Semaphore,
}

impl Reserve {
    pub(super) fn new() -> Self {
        Self { worker: Arc::new(Semaphore::new(1)), waiting_requests: Semaphore::new(MAX_WAITING_REQUESTS) }
    }

    /// Returns whether the credentials were found to be valid in time. `quota` is `None` for an unknown name.
    pub(super) async fn verify(
        &self,
        secrets: &AccountSecrets,
        quota: Option<&Arc<AccountQuota>>,
        credentials: Arc<Credentials>,
        from: IpAddr,
    ) -> bool {
        let deadline = Instant::now() + MAX_WAIT;
        let tag = secrets.tag(&credentials);
        if let Some(quota) = quota
            && !secrets.are_all_cached()
        {
            self.enqueue(secrets.clone(), quota.clone(), credentials.clone(), tag, from);
        }
        let Ok(_waiting) = self.waiting_requests.try_acquire() else {
            return false;
        };
        if timeout_at(deadline, secrets.wait_for_match(&credentials)).await.is_ok() {
            return true;
        }
        sleep_until(deadline).await;
        false
    }

    fn enqueue(
        &self,
        secrets: AccountSecrets,
        quota: Arc<AccountQuota>,
        credentials: Arc<Credentials>,
        tag: CredentialTag,
        from: IpAddr,
    ) {
        let Some(slot) = quota.try_acquire(tag) else {
            return;
        };
        let worker = self.worker.clone();
        tokio::spawn(async move {
            let _permits = (slot, worker.acquire().await);
            if secrets.are_all_cached() {
                return;
            }
            let candidate = credentials.clone();
            match blocking(move || secrets.verify(&candidate)).await {
                Ok(true) => {}
                Ok(false) => log_failure(&credentials, from, None),
                // The result is unknown, so allow another attempt.
                Err(_) => lock(&quota.recent_attempts).retain(|attempt| *attempt != tag),
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::credentials::CredentialKind;

    fn tags() -> impl Iterator<Item = CredentialTag> {
        let secrets = AccountSecrets::new(String::new(), None).unwrap();
        (0_u32..).map(move |n| {
            secrets.tag(&Credentials { kind: CredentialKind::User, name: n.to_string(), secret: Vec::new() })
        })
    }

    #[test]
    fn quota_limits_distinct_guesses_and_ignores_repeats() {
        let (quota, start) = (AccountQuota::new(), std::time::Instant::now());
        let attempts = tags().take(100).flat_map(|tag| [tag; 20]);
        let admitted: Vec<_> = attempts.filter(|tag| quota.try_acquire(*tag).is_some()).collect();
        let burst = u64::from(VERIFICATION_BURST.get());
        assert!((burst..=burst + start.elapsed().as_secs()).contains(&(admitted.len() as u64)));
        assert!(admitted.windows(2).all(|pair| pair[0] != pair[1]), "a repeat was admitted");
    }
}

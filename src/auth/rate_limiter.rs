//! Per-address rate limiting.

use std::net::{IpAddr, Ipv6Addr};
use std::num::NonZeroU32;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use governor::clock::{Clock, DefaultClock};
use governor::{DefaultKeyedRateLimiter, Quota};

/// Maximum number of individually tracked addresses. Any others share a single bucket.
const MAX_ADDRESSES: usize = 65_536;
/// Minimum interval between sweeps that evict addresses whose bucket has refilled.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// IPv6 addresses that share a prefix of this length count as one client.
const IPV6_PREFIX_BITS: u32 = 64;

pub struct RateLimiter {
    limiter: DefaultKeyedRateLimiter<IpAddr>,
    last_sweep: Mutex<Instant>,
}

impl RateLimiter {
    /// Allows each address a burst of `burst` actions, refilled at `per_second`.
    pub fn new(per_second: NonZeroU32, burst: NonZeroU32) -> Self {
        let quota = Quota::per_second(per_second).allow_burst(burst);
        Self { limiter: governor::RateLimiter::keyed(quota), last_sweep: Mutex::new(Instant::now()) }
    }

    /// Consumes one token. If the bucket is empty, returns the time to wait as the error.
    pub fn check(&self, address: IpAddr) -> Result<(), Duration> {
        self.check_many(address, NonZeroU32::MIN)
    }

    /// Like [`RateLimiter::check`], but consumes `actions` tokens. More than `burst` can never succeed.
    pub fn check_many(&self, address: IpAddr, actions: NonZeroU32) -> Result<(), Duration> {
        let mut key = network(address);
        if self.limiter.len() >= MAX_ADDRESSES {
            self.evict_idle();
            if self.limiter.len() >= MAX_ADDRESSES {
                key = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
            }
        }
        let now = DefaultClock::default().now();
        match self.limiter.check_key_n(&key, actions) {
            Ok(checked) => checked.map_err(|not_until| not_until.wait_time_from(now)),
            Err(_) => Err(Duration::MAX),
        }
    }

    fn evict_idle(&self) {
        let Ok(mut last_sweep) = self.last_sweep.try_lock() else {
            return;
        };
        if last_sweep.elapsed() >= SWEEP_INTERVAL {
            *last_sweep = Instant::now();
            self.limiter.retain_recent();
        }
    }
}

fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        v4 @ IpAddr::V4(_) => v4,
        IpAddr::V6(v6) => {
            let network = u128::MAX << (u128::BITS - IPV6_PREFIX_BITS);
            IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits() & network))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limiter(burst: u32) -> RateLimiter {
        RateLimiter::new(NonZeroU32::MIN, NonZeroU32::new(burst).unwrap())
    }

    #[test]
    fn each_address_has_its_own_bucket() {
        let limiter = limiter(2);
        let (one, other) = ("10.0.0.1".parse().unwrap(), "10.0.0.2".parse().unwrap());
        assert!(limiter.check(one).is_ok() && limiter.check(one).is_ok());
        let wait = limiter.check(one).unwrap_err();
        assert!(wait > Duration::ZERO && wait <= Duration::from_secs(1), "{wait:?}");
        assert!(limiter.check(other).is_ok());
        assert!(
            limiter.check("::ffff:10.0.0.1".parse().unwrap()).is_err(),
            "IPv4-mapped address shares the bucket"
        );
    }

    #[test]
    fn ipv6_prefix_shares_one_bucket() {
        let limiter = limiter(1);
        assert!(limiter.check("2001:db8::1".parse().unwrap()).is_ok());
        assert!(limiter.check("2001:db8::ffff:2".parse().unwrap()).is_err());
        assert!(limiter.check("2001:db8:0:1::1".parse().unwrap()).is_ok());
    }

    #[test]
    fn the_number_of_addresses_is_bounded() {
        let limiter = limiter(1);
        let nth = |n: u32| IpAddr::from(n.to_be_bytes());
        for n in 0..MAX_ADDRESSES as u32 {
            limiter.check(nth(n)).unwrap();
        }
        let since = Instant::now();
        let allowed = (0..30).filter(|n| limiter.check(nth((1 << 24) + n)).is_ok()).count() as u64;
        assert!(
            (1..=1 + since.elapsed().as_secs()).contains(&allowed),
            "{allowed} allowed; expected a shared bucket"
        );
        assert_eq!(limiter.limiter.len(), MAX_ADDRESSES + 1);
    }
}

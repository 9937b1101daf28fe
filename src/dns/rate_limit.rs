//! Response rate limiting for UDP, where a spoofed source address enables amplification attacks.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::num::NonZeroU32;

use crate::auth::RateLimiter;

/// Maximum UDP response size for private addresses. Matches the limit that the HAProxy manual recommends.
const MAX_PRIVATE_RESPONSE_BYTES: usize = 8192;
/// Maximum UDP response size for public addresses. Avoids IP fragmentation on any path.
const MAX_PUBLIC_RESPONSE_BYTES: usize = 1232;

/// Responses are charged in units of this size.
const UNIT_BYTES: usize = 512;
/// Budget of a private address: 2 MiB/s.
const UNITS_PER_SECOND: NonZeroU32 = NonZeroU32::new(4096).unwrap();
/// Cost multiplier for public addresses, which limits them to 64 KiB/s.
const PUBLIC_COST_MULTIPLIER: usize = 32;
/// Public addresses with the same prefix share a budget, because an attacker can spoof every address in a
/// subnet. These are the customary prefix lengths for DNS response rate limiting (RRL).
const PUBLIC_IPV4_PREFIX_LEN: u32 = 24;
const PUBLIC_IPV6_PREFIX_LEN: u32 = 56;

/// Limits UDP response bytes per private address and per public subnet. A client that exceeds its budget is
/// told to retry over TCP, where the source address cannot be spoofed.
pub(crate) struct ResponseRateLimiter(RateLimiter);

impl ResponseRateLimiter {
    pub(crate) fn new() -> Self {
        Self(RateLimiter::new(UNITS_PER_SECOND, UNITS_PER_SECOND))
    }

    /// Charges a response to the destination's budget. Returns false if the budget is exhausted.
    pub(crate) fn try_acquire(&self, destination: IpAddr, bytes: usize) -> bool {
        let multiplier = if is_private(destination) { 1 } else { PUBLIC_COST_MULTIPLIER };
        let cost = u32::try_from(bytes.div_ceil(UNIT_BYTES) * multiplier).unwrap_or(u32::MAX);
        let destination = if is_private(destination) { destination } else { subnet_of(destination) };
        NonZeroU32::new(cost).is_none_or(|cost| self.0.check_many(destination, cost).is_ok())
    }
}

fn subnet_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => {
            let mask = u32::MAX << (u32::BITS - PUBLIC_IPV4_PREFIX_LEN);
            Ipv4Addr::from_bits(address.to_bits() & mask).into()
        }
        IpAddr::V6(address) => {
            let mask = u128::MAX << (u128::BITS - PUBLIC_IPV6_PREFIX_LEN);
            Ipv6Addr::from_bits(address.to_bits() & mask).into()
        }
    }
}

pub(crate) fn max_udp_response_bytes(destination: IpAddr) -> usize {
    if is_private(destination) { MAX_PRIVATE_RESPONSE_BYTES } else { MAX_PUBLIC_RESPONSE_BYTES }
}

/// Whether the address is loopback or private, and so cannot be used to flood a third party.
fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => {
            // Shared address space for carrier-grade NAT (RFC 6598); some clouds assign it to containers.
            let is_shared = matches!(address.octets(), [100, 64..=127, ..]);
            address.is_loopback() || address.is_private() || address.is_link_local() || is_shared
        }
        IpAddr::V6(address) => {
            address.is_loopback() || address.is_unique_local() || address.is_unicast_link_local()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_public_traffic_per_subnet_and_private_traffic_per_address() {
        let limiter = ResponseRateLimiter::new();
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        let (public, other, private) = (address("192.0.2.1"), address("192.0.3.1"), address("10.1.1.1"));
        let count_allowed =
            |destination, bytes| (0..10_000).take_while(|_| limiter.try_acquire(destination, bytes)).count();
        // The bucket refills while the loop runs, so the count is not exact.
        let allowed = count_allowed(public, UNIT_BYTES);
        assert!((128..1000).contains(&allowed), "{allowed}");
        let same_subnet = (0..=255)
            .filter(|last_octet| limiter.try_acquire(Ipv4Addr::new(192, 0, 2, *last_octet).into(), 1232));
        assert!(same_subnet.count() < 10, "addresses in one public subnet should share a budget");
        assert!(limiter.try_acquire(other, 100));
        let (v6, other_v6) = (address("2001:db8:0:1::1"), address("2001:db8:0:100::1"));
        assert!(count_allowed(v6, UNIT_BYTES) >= 128);
        assert!(
            !limiter.try_acquire(address("2001:db8:0:ff::1"), 1232) && limiter.try_acquire(other_v6, 100)
        );
        assert!(count_allowed(private, 100) >= 4096);
        assert!(limiter.try_acquire(address("10.1.1.2"), 8192), "private addresses have separate budgets");
    }

    #[test]
    fn only_private_addresses_get_large_responses() {
        for private in
            ["127.0.0.1", "10.9.9.9", "172.16.0.1", "100.100.1.1", "::1", "fd00::1", "::ffff:10.0.0.1"]
        {
            assert_eq!(
                max_udp_response_bytes(private.parse().unwrap()),
                MAX_PRIVATE_RESPONSE_BYTES,
                "{private}"
            );
        }
        for public in ["192.0.2.1", "100.63.1.1", "172.32.0.1", "2001:db8::1", "::ffff:192.0.2.1"] {
            assert_eq!(
                max_udp_response_bytes(public.parse().unwrap()),
                MAX_PUBLIC_RESPONSE_BYTES,
                "{public}"
            );
        }
    }
}

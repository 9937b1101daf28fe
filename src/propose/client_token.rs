//! Decides whether a client's next heartbeat depends on the issuer of its token.

use std::time::Duration;

use rs_registry_core::command::Command;
use rs_registry_core::registry::IssuerId;
use rs_registry_core::view::View;

/// Spring Security replaces a token this long before it expires, and fails the request if it cannot.
const EARLY_REFRESH: Duration = Duration::from_secs(60);

/// The token that authenticated a request.
#[derive(Debug, Clone, Copy)]
pub struct ClientToken {
    pub issuer: IssuerId,
    /// The time until it expires.
    pub remaining: Duration,
}

impl ClientToken {
    /// Whether the client needs a new token by the next heartbeat of an instance that these commands write. That
    /// heartbeat may be half an interval late.
    pub(super) fn is_running_out(&self, commands: &[Command], view: &View) -> bool {
        let intervals = commands.iter().filter_map(|command| renewal_interval(command, view));
        self.remaining < EARLY_REFRESH + intervals.max().unwrap_or_default() * 3 / 2
    }
}

fn renewal_interval(command: &Command, view: &View) -> Option<Duration> {
    let instance = if let Command::Register { instance, .. } = command {
        instance
    } else {
        let key = command.properties().audit?.key;
        &view.application(&key.app)?.instance(key.id.as_str())?.registration().instance
    };
    Some(Duration::from_secs(instance.declared().renewal_interval_secs.into()))
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::{Instance, Origin, Registry};
    use rs_registry_testkit::arbitrary::{key_of, plain_instance};

    use super::*;

    #[test]
    fn token_is_running_out_if_the_next_heartbeat_needs_a_new_one() {
        let key = key_of("ORDERS", "o-1");
        let origin = Origin::Client;
        let instance = Instance { renewal_interval_secs: 40, ..plain_instance(&key) }.into();
        let register = Command::Register { key: key.clone(), instance, last_dirty_ms: None, origin };
        let renew = Command::Renew { key, last_dirty_ms: None, overridden: None, reported: None, origin };
        let mut registry = Registry::default();
        register.clone().apply(&mut registry, &mut Vec::new());

        for (commands, view) in [([register], View::default()), ([renew], View::from_registry(&registry, 1))]
        {
            for (secs, expected) in [(119, true), (120, false)] {
                let token = ClientToken { issuer: IssuerId::of("sso"), remaining: Duration::from_secs(secs) };
                assert_eq!(token.is_running_out(&commands, &view), expected, "{secs} s, {commands:?}");
            }
        }
    }
}

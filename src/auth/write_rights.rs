//! The single place that authorizes writes, based on application names and VIPs.

use std::net::IpAddr;
use std::sync::Arc;

use rs_registry_support::input::printable;
use rs_registry_support::metrics::Metrics;
use rs_registry_support::runtime::WallClock;

use super::refused_writes::{RefusedWrite, RefusedWrites};
use super::{Applications, Principal, Role, listed};

/// A write to be authorized.
#[derive(Debug, Clone)]
pub enum Write<'w> {
    /// Acknowledges or silences an alert that is not about a single application.
    SharedAlert,
    /// Registers an instance under an application and these VIPs.
    Register { application: &'w str, vips: Vec<&'w str> },
    /// Modifies already registered instances of these applications.
    Change { applications: Vec<&'w str> },
}

/// The part of a write that falls outside the principal's scope.
struct Beyond {
    wish: String,
    application: String,
    /// The applications or VIPs that the principal has no permission for.
    names: String,
    is_vip: bool,
}

/// An authorization failure. The message includes the cause and the fix.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Forbidden(String);

pub struct WriteRights {
    metrics: Arc<Metrics>,
    clock: WallClock,
    refused: RefusedWrites,
}

impl WriteRights {
    pub fn new(metrics: Arc<Metrics>, clock: WallClock) -> Self {
        Self { metrics, clock, refused: RefusedWrites::default() }
    }

    /// Authorizes a write. Violations are counted, logged and recorded, and are an error unless the auth file
    /// sets `rights = "log"`.
    pub fn check(&self, who: &Principal, from: Option<IpAddr>, write: &Write<'_>) -> Result<(), Forbidden> {
        let Some(limit) = &who.limit else {
            return Ok(());
        };
        let Some(Beyond { wish, application, names, is_vip }) = write.beyond(&limit.applications) else {
            return Ok(());
        };
        let counts = &self.metrics.refused_writes;
        match (limit.is_enforced, is_vip) {
            (false, _) => &counts.only_logged,
            (true, true) => &counts.vip,
            (true, false) => &counts.application,
        }
        .inc();
        let may_write = limit.applications.to_string();
        let reason = printable(&format!("{who} may not {wish}; it may write {may_write}"));
        let forbidden = Forbidden(format!(
            "{reason}. Use an allowed name, or ask the registry operator to add {} to the applications of \
             {who} in auth_file",
            printable(&names)
        ));
        self.note(who, from, application, may_write, reason, limit.is_enforced);
        if limit.is_enforced { Err(forbidden) } else { Ok(()) }
    }

    /// Records and denies a request that requires a higher role. `application` is empty if the request has
    /// none.
    pub fn refuse_role(&self, who: &Principal, from: IpAddr, needed: Role, application: String) -> Forbidden {
        self.metrics.refused_writes.role.inc();
        let (has, needs) = (who.role.as_str(), needed.as_str());
        let reason = format!("{who} has the {has} role, but this requires the {needs} role");
        let forbidden = Forbidden(format!(
            "{reason}. Use other credentials, or ask the registry operator to grant that role in auth_file"
        ));
        let may_write = match &who.limit {
            Some(limit) => limit.applications.to_string(),
            None if who.role < Role::Write => "nothing".to_owned(),
            None => "*".to_owned(),
        };
        self.note(who, Some(from), application, may_write, reason, true);
        forbidden
    }

    /// Writes denied in the last ten minutes, most recent first: one entry per user and application, up to
    /// 200.
    pub fn recent_refusals(&self) -> Vec<RefusedWrite> {
        self.refused.recent()
    }

    fn note(
        &self,
        who: &Principal,
        from: Option<IpAddr>,
        application: String,
        may_write: String,
        reason: String,
        is_enforced: bool,
    ) {
        let now_ms = self.clock.epoch_ms();
        self.refused.note(RefusedWrite {
            who: who.to_string(),
            application,
            from,
            may_write,
            reason,
            is_enforced,
            first_ms: now_ms,
            last_ms: now_ms,
            count: 1,
        });
    }
}

impl Write<'_> {
    fn beyond(&self, allowed: &Applications) -> Option<Beyond> {
        let beyond = |names: &[&str]| {
            let names: Vec<&str> = names.iter().copied().filter(|name| !allowed.include(name)).collect();
            (!names.is_empty()).then(|| listed(&names))
        };
        match self {
            Self::SharedAlert => {
                let wish = "change an alert that concerns all applications".to_owned();
                Some(Beyond { wish, application: String::new(), names: beyond(&["*"])?, is_vip: false })
            }
            Self::Register { application, vips } => {
                let (names, is_vip) = match beyond(&[application]) {
                    Some(names) => (names, false),
                    None => (beyond(vips)?, true),
                };
                let by = if is_vip { format!(" with the VIP {names}") } else { String::new() };
                let wish = format!("register {application}{by}");
                Some(Beyond { wish, application: (*application).to_owned(), names, is_vip })
            }
            Self::Change { applications } => {
                let names = beyond(applications)?;
                let wish = format!("change {names}");
                Some(Beyond { wish, application: names.clone(), names, is_vip: false })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::Limit;

    const FROM: Option<IpAddr> = Some(IpAddr::V4(std::net::Ipv4Addr::LOCALHOST));

    fn rights() -> WriteRights {
        WriteRights::new(Arc::default(), WallClock::new(|| 1_700_000_000_000))
    }

    fn developers(is_enforced: bool) -> Principal {
        let limit = Limit { applications: Applications::named(&["DEV-*", "TEST"]), is_enforced };
        Principal { limit: Some(limit), ..Principal::of_user("developers", Role::Write) }
    }

    fn register<'w>(application: &'w str, vips: &[&'w str]) -> Write<'w> {
        Write::Register { application, vips: vips.to_vec() }
    }

    #[test]
    fn an_application_and_each_vip_need_the_right() {
        let (rights, who) = (rights(), developers(true));
        let refused =
            |write: &Write<'_>| rights.check(&who, FROM, write).err().map(|error| error.to_string());
        assert_eq!(refused(&register("DEV-1", &["dev-1", "test"])), None);
        assert_eq!(refused(&Write::Change { applications: vec!["DEV-1", "TEST"] }), None);
        for (write, reason) in [
            (
                register("ORDERS", &["dev-1"]),
                "user developers may not register ORDERS; it may write DEV-*, TEST. ",
            ),
            (register("DEV-1", &["dev-1", "orders"]), "may not register DEV-1 with the VIP orders; "),
            (register("OR\u{1b}[2J", &[]), "may not register OR\u{fffd}[2J; "),
            (Write::Change { applications: vec!["CART", "TEST", "ORDERS"] }, "may not change CART, ORDERS; "),
        ] {
            let told = refused(&write).expect("write should be denied");
            assert!(told.contains(reason) && told.contains("auth_file"), "{told}");
        }
        let everything = Principal::of_user("apps", Role::Write);
        assert_eq!(rights.check(&everything, FROM, &register("ORDERS", &["cart"])), Ok(()));
        let counts = &rights.metrics.refused_writes;
        assert_eq!((counts.application.get(), counts.vip.get(), counts.only_logged.get()), (3, 1, 0));
    }

    #[test]
    fn what_is_only_logged_is_written_and_remembered() {
        let rights = rights();
        assert_eq!(rights.check(&developers(false), FROM, &register("ORDERS", &[])), Ok(()));
        assert_eq!(rights.metrics.refused_writes.only_logged.get(), 1);
        let refused = &rights.recent_refusals()[0];
        assert_eq!((&*refused.who, &*refused.application), ("user developers", "ORDERS"));
        assert!(!refused.is_enforced && refused.from == FROM && refused.may_write == "DEV-*, TEST");
    }

    #[test]
    fn a_role_that_is_too_low_is_named() {
        let rights = rights();
        let reader = Principal::of_user("eve", Role::Read);
        let told = rights.refuse_role(&reader, FROM.expect("FROM is set"), Role::Write, "ORDERS".to_owned());
        assert!(
            told.to_string().starts_with("user eve has the read role, but this requires the write role. ")
        );
        assert_eq!(rights.recent_refusals()[0].may_write, "nothing");
    }
}

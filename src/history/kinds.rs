//! The one table that says how the server treats each kind of event.

use rs_registry_api::changes::ChangeKind;

use super::message::EventKind;

/// Each class has its own allowance, so that a crash loop hides neither its alerts nor the response to them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum EventClass {
    Lifecycle,
    Liveness,
    Reregistration,
    Action,
    Alert,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimelineRole {
    Mark,
    /// Marked only if an operator or a probe gave a reason.
    MarkWithReason,
}

macro_rules! event_kinds {
    ($($kind:ident = ($class:ident, $role:ident),)*) => {
        impl EventKind {
            const ALL: &[Self] = &[$(Self::$kind,)*];

            fn properties(self) -> (ChangeKind, EventClass, TimelineRole) {
                match self {
                    // Written by a newer version. Readers skip it.
                    Self::Unspecified => {
                        (ChangeKind::Other(String::new()), EventClass::Lifecycle, TimelineRole::MarkWithReason)
                    }
                    $(Self::$kind => (ChangeKind::$kind, EventClass::$class, TimelineRole::$role),)*
                }
            }
        }
    };
}

event_kinds! {
    Registered = (Lifecycle, MarkWithReason),
    RegisteredAgain = (Reregistration, MarkWithReason),
    Cancelled = (Lifecycle, MarkWithReason),
    Expired = (Lifecycle, MarkWithReason),
    Overdue = (Liveness, MarkWithReason),
    HeartbeatsResumed = (Liveness, MarkWithReason),
    TakenOut = (Action, Mark),
    Drained = (Action, MarkWithReason),
    PutBack = (Action, Mark),
    Overridden = (Action, Mark),
    Status = (Lifecycle, MarkWithReason),
    Metadata = (Lifecycle, MarkWithReason),
    Document = (Lifecycle, MarkWithReason),
    SelfPreservation = (Alert, Mark),
    Alert = (Alert, Mark),
    AlertAction = (Action, Mark),
    Leader = (Lifecycle, MarkWithReason),
    Node = (Lifecycle, MarkWithReason),
    QuorumRestored = (Lifecycle, MarkWithReason),
    Membership = (Action, MarkWithReason),
}

impl EventKind {
    /// The API's name of every kind.
    pub(crate) fn names() -> impl Iterator<Item = String> {
        Self::ALL.iter().map(|kind| kind.as_str_name().trim_start_matches("EVENT_KIND_").to_lowercase())
    }

    pub(crate) fn api_kind(self) -> ChangeKind {
        self.properties().0
    }

    pub(super) fn class(self) -> EventClass {
        self.properties().1
    }

    pub(crate) fn timeline_role(self) -> TimelineRole {
        self.properties().2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_api_and_the_dashboard_know_every_kind() {
        let routes = include_str!("../../crates/api/tests/routes.toml");
        let dashboard = include_str!("../dashboard/web/shared/event_text.js");
        for (kind, name) in EventKind::ALL.iter().zip(EventKind::names()) {
            assert_eq!(serde_json::json!(kind.api_kind()), name);
            assert!(routes.contains(&format!("\"{name}\"")), "add {name} to routes.toml");
            assert!(dashboard.contains(&format!("  {name}:")), "add {name} to event_text.js");
        }
    }
}

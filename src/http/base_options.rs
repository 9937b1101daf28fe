//! Base URL options: path segments between the Eureka prefix and the resource, as in
//! `/eureka/hold-900ms/only-ORDERS+BILLING/apps/delta`.
//!
//! The base URL is the only setting that every Eureka client exposes, and clients preserve extra path
//! segments in it. Options never contain commas, because clients use commas to separate server URLs.

use std::borrow::Cow;
use std::time::Duration;

use percent_encoding::percent_decode_str;
use rs_registry_core::eureka::negotiate::{ELSE, HOLD, LANE, ONLY, WITH_LANES};
use rs_registry_core::registry::{AppName, LaneName, LaneNameError};
use rs_registry_core::view::{LaneLayers, LaneSelection};
use rs_registry_support::input::parse_duration;

const MAX_HOLD: Duration = Duration::from_secs(60);
const MAX_APPLICATIONS: usize = 100;
const MAX_FALLBACK_LANES: usize = 3;

/// The base URL options of a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct BaseOptions {
    /// Long poll timeout for `GET apps/delta`.
    pub hold: Option<Duration>,
    /// The sorted applications in `only-`, or `None` for all.
    pub applications: Option<Vec<AppName>>,
    /// The same, as the client spelled them.
    pub raw_applications: Option<Box<str>>,
    /// The lane that the client registers in.
    pub lane: Option<LaneName>,
    /// The lanes for applications with no instance up in the client's lane.
    fallbacks: Vec<LaneName>,
    with_lanes: bool,
}

/// A recognized but malformed option.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BaseOptionError {
    #[error("invalid hold- option in URL: use a duration from 1ms to 60s, such as hold-900ms or hold-4s")]
    Hold,
    #[error(
        "invalid only- option in URL: list 1 to 100 application names separated by +, such as \
         only-ORDERS+BILLING"
    )]
    Only,
    #[error("invalid lane- or else- option in URL: use a lane name, such as lane-pr-512: {0}")]
    Lane(#[from] LaneNameError),
    #[error("too many else- options in URL: the limit is {MAX_FALLBACK_LANES}")]
    TooManyFallbacks,
    #[error(
        "conflicting options in URL: with-lanes lists lanes separately, but lane- and else- merge them; \
         remove one"
    )]
    WithLanes,
    #[error("duplicate option in URL: specify each option only once")]
    Duplicate,
}

impl BaseOptions {
    /// Adds the option `segment`.
    pub(crate) fn with(mut self, segment: &str) -> Result<Self, BaseOptionError> {
        let is_duplicate = if let Some(time) = segment.strip_prefix(HOLD) {
            self.hold.replace(parse_hold(time).ok_or(BaseOptionError::Hold)?).is_some()
        } else if segment == WITH_LANES {
            std::mem::replace(&mut self.with_lanes, true)
        } else if let Some(name) = segment.strip_prefix(LANE) {
            self.lane.replace(LaneName::parse(name)?).is_some()
        } else if let Some(name) = segment.strip_prefix(ELSE) {
            self.fallbacks.push(LaneName::parse(name)?);
            false
        } else {
            let names = segment.strip_prefix(ONLY).unwrap_or_default();
            self.raw_applications = Some(names.into());
            self.applications.replace(parse_applications(names).ok_or(BaseOptionError::Only)?).is_some()
        };
        if is_duplicate {
            Err(BaseOptionError::Duplicate)
        } else if self.fallbacks.len() > MAX_FALLBACK_LANES {
            Err(BaseOptionError::TooManyFallbacks)
        } else if self.with_lanes && self.merges_lanes() {
            Err(BaseOptionError::WithLanes)
        } else {
            Ok(self)
        }
    }

    fn merges_lanes(&self) -> bool {
        self.lane.is_some() || !self.fallbacks.is_empty()
    }

    /// Returns the name that the client's instances of `app` are registered under.
    pub(crate) fn qualify_app<'a>(&self, app: &'a str) -> Cow<'a, str> {
        self.lane.as_ref().map_or(app.into(), |lane| lane.qualify_app(app).into())
    }

    /// Returns the lanes that the client reads, if any.
    pub(crate) fn lanes(&self) -> Option<LaneSelection> {
        if self.with_lanes {
            return Some(LaneSelection::All);
        }
        let fallbacks = self.fallbacks.iter().cloned();
        self.merges_lanes().then(|| LaneSelection::Layered(LaneLayers::new(self.lane.clone(), fallbacks)))
    }

    /// Returns the sorted names, including lane-qualified ones, under which the requested applications may be
    /// registered. `None` means all names.
    pub(crate) fn registered_names(&self) -> Option<Vec<AppName>> {
        let applications = self.applications.as_ref()?;
        match self.lanes() {
            None => Some(applications.clone()),
            Some(LaneSelection::Layered(layers)) => Some(layers.names_of(applications)),
            Some(LaneSelection::All) => None,
        }
    }
}

/// Whether the path may have a `hold-` option. Much cheaper than routing it.
pub(crate) fn may_hold(path: &str) -> bool {
    path.contains(HOLD)
}

fn parse_hold(text: &str) -> Option<Duration> {
    parse_duration(text).ok().filter(|hold| !hold.is_zero() && *hold <= MAX_HOLD)
}

fn parse_applications(names: &str) -> Option<Vec<AppName>> {
    if names.split('+').count() > MAX_APPLICATIONS {
        return None;
    }
    let parse = |name| AppName::parse(&percent_decode_str(name).decode_utf8().ok()?).ok();
    let mut applications = names.split('+').map(parse).collect::<Option<Vec<_>>>()?;
    applications.sort_unstable();
    applications.dedup();
    Some(applications)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hold_is_limited_to_one_minute() {
        for (text, ms) in [("900ms", 900), ("4s", 4000), ("1ms", 1), ("60s", 60_000), ("1m", 60_000)] {
            assert_eq!(parse_hold(text), Some(Duration::from_millis(ms)), "{text}");
        }
        for text in ["", "900", "0ms", "0s", "61s", "60001ms", "2m", "0.5ms"] {
            assert_eq!(parse_hold(text), None, "{text}");
        }
    }

    #[test]
    fn application_names_are_decoded_like_path_segments() {
        let names = |text: &str| {
            let applications = parse_applications(text)?;
            Some(applications.iter().map(AppName::to_string).collect::<Vec<_>>())
        };
        for (text, expected) in [
            ("ORDERS", vec!["ORDERS"]),
            ("orders+Billing", vec!["BILLING", "ORDERS"]),
            ("A+B+a", vec!["A", "B"]),
            ("a%20b%2Bc+%C5%BC", vec!["A B+C", "Ż"]),
        ] {
            assert_eq!(names(text), Some(expected.into_iter().map(str::to_owned).collect()), "{text}");
        }
        for text in ["", "+", "A+", "+A", "A++B", "%ff", "%00", &"a".repeat(1025)] {
            assert_eq!(names(text), None, "{text}");
        }
        let many = |count| vec!["A"; count].join("+");
        assert!(names(&many(MAX_APPLICATIONS)).is_some());
        assert_eq!(names(&many(MAX_APPLICATIONS + 1)), None);
    }

    #[test]
    fn lanes_are_layered_in_order_or_listed() {
        let lane = |name: &str| LaneName::parse(name).expect(name);
        let read = |path: &str| {
            let options = path.split('/').skip(2).try_fold(BaseOptions::default(), BaseOptions::with);
            options.map(|options| (options.lane.clone(), options.lanes()))
        };
        let layered = |own_lane, fallbacks: &[&'static str]| {
            Some(LaneSelection::Layered(LaneLayers::new(own_lane, fallbacks.iter().copied().map(lane))))
        };
        assert_eq!(
            read("/eureka/lane-PR-512"),
            Ok((Some(lane("pr-512")), layered(Some(lane("pr-512")), &[])))
        );
        assert_eq!(read("/eureka/else-b/lane-a"), Ok((Some(lane("a")), layered(Some(lane("a")), &["b"]))));
        assert_eq!(read("/eureka/else-b/else-c/else-a"), Ok((None, layered(None, &["b", "c", "a"]))));
        assert_eq!(read("/eureka/with-lanes/hold-1s"), Ok((None, Some(LaneSelection::All))));
        assert_eq!(read("/eureka/hold-1s"), Ok((None, None)));
        for (path, error) in [
            ("/eureka/lane-", BaseOptionError::Lane(LaneNameError)),
            ("/eureka/else-a_b", BaseOptionError::Lane(LaneNameError)),
            ("/eureka/lane-a/lane-b", BaseOptionError::Duplicate),
            ("/eureka/with-lanes/with-lanes", BaseOptionError::Duplicate),
            ("/eureka/else-a/else-b/else-c/else-d", BaseOptionError::TooManyFallbacks),
            ("/eureka/with-lanes/lane-a", BaseOptionError::WithLanes),
            ("/eureka/else-a/with-lanes", BaseOptionError::WithLanes),
        ] {
            assert_eq!(read(path), Err(error), "{path}");
        }
    }

    #[test]
    fn duplicate_option_is_rejected() {
        let options = BaseOptions::default().with("hold-1s").and_then(|options| options.with("only-A"));
        let options = options.expect("both options are valid");
        assert_eq!(options.hold, Some(Duration::from_secs(1)));
        assert_eq!(options.applications, Some(vec![AppName::parse("A").unwrap()]));
        assert_eq!(options.clone().with("hold-1s"), Err(BaseOptionError::Duplicate));
        assert_eq!(options.clone().with("only-B"), Err(BaseOptionError::Duplicate));
        assert_eq!(options.clone().with("hold-1"), Err(BaseOptionError::Hold));
        assert_eq!(BaseOptions::default().applications, None);
    }
}

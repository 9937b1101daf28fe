//! Base URL options: path segments between the Eureka prefix and the resource, as in
//! `/eureka/hold-900ms/only-ORDERS+BILLING/apps/delta`.
//!
//! The base URL is the only setting that every Eureka client exposes, and clients preserve extra path
//! segments in it. Options never contain commas, because clients use commas to separate server URLs.

use std::num::NonZeroU16;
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
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BaseOptions {
    /// Long poll timeout for `GET apps/delta`.
    pub hold: Option<Duration>,
    /// Path offset of the application names in `only-`.
    only_at: Option<usize>,
    /// Path offset of the client's lane name.
    lane_at: Option<NonZeroU16>,
    /// Path offsets of the fallback lanes, used for applications with no instance up in the client's lane.
    else_at: [Option<NonZeroU16>; MAX_FALLBACK_LANES],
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
    /// Adds the option `segment`, which starts at byte offset `start` of the path.
    pub fn with(self, segment: &str, start: usize) -> Result<Self, BaseOptionError> {
        if let Some(time) = segment.strip_prefix(HOLD) {
            let hold = Some(parse_hold(time).ok_or(BaseOptionError::Hold)?);
            return if self.hold.is_some() {
                Err(BaseOptionError::Duplicate)
            } else {
                Ok(Self { hold, ..self })
            };
        }
        if segment == WITH_LANES {
            return if self.with_lanes {
                Err(BaseOptionError::Duplicate)
            } else {
                Self { with_lanes: true, ..self }.validate()
            };
        }
        if let Some(name) = segment.strip_prefix(LANE) {
            LaneName::parse(name)?;
            let lane_at = path_offset(start + LANE.len());
            let is_duplicate = self.lane_at.is_some();
            return if is_duplicate {
                Err(BaseOptionError::Duplicate)
            } else {
                Self { lane_at, ..self }.validate()
            };
        }
        if let Some(name) = segment.strip_prefix(ELSE) {
            LaneName::parse(name)?;
            let mut with = self;
            let slot =
                with.else_at.iter_mut().find(|at| at.is_none()).ok_or(BaseOptionError::TooManyFallbacks)?;
            *slot = path_offset(start + ELSE.len());
            return with.validate();
        }
        let names = segment.strip_prefix(ONLY).unwrap_or_default();
        parse_applications(names).ok_or(BaseOptionError::Only)?;
        let only_at = Some(start + ONLY.len());
        if self.only_at.is_some() { Err(BaseOptionError::Duplicate) } else { Ok(Self { only_at, ..self }) }
    }

    fn validate(self) -> Result<Self, BaseOptionError> {
        let merges_lanes = self.lane_at.is_some() || self.else_at[0].is_some();
        if self.with_lanes && merges_lanes { Err(BaseOptionError::WithLanes) } else { Ok(self) }
    }

    /// Returns the lane that the client registers in. `path` is the request path.
    pub fn lane(&self, path: &str) -> Option<LaneName> {
        lane_at(path, self.lane_at)
    }

    /// Returns the lanes that the client reads, if any.
    pub fn lanes(&self, path: &str) -> Option<LaneSelection> {
        if self.with_lanes {
            return Some(LaneSelection::All);
        }
        let (own_lane, mut fallbacks) =
            (self.lane(path), self.else_at.into_iter().filter_map(|at| lane_at(path, at)));
        let is_any = own_lane.is_some() || self.else_at[0].is_some();
        is_any.then(|| LaneSelection::Layered(LaneLayers::new(own_lane, &mut fallbacks)))
    }

    /// Returns the sorted names, including lane-qualified ones, under which the requested applications may be
    /// registered. `None` means all names.
    pub fn registered_names(&self, path: &str) -> Option<Vec<AppName>> {
        let applications = self.applications(path)?;
        match self.lanes(path) {
            None => Some(applications),
            Some(LaneSelection::Layered(layers)) => Some(layers.names_of(&applications)),
            Some(LaneSelection::All) => None,
        }
    }

    /// Returns the sorted applications in `only-`, or `None` for all. `path` is the request path.
    pub fn applications(&self, path: &str) -> Option<Vec<AppName>> {
        parse_applications(self.names(path)?)
    }

    /// Returns the unparsed application list of `only-`.
    pub fn names<'p>(&self, path: &'p str) -> Option<&'p str> {
        path.get(self.only_at?..)?.split(['/', ';']).next()
    }
}

/// Whether the path may have a `hold-` option. Much cheaper than routing it.
pub(crate) fn may_hold(path: &str) -> bool {
    path.contains(HOLD)
}

/// An offset fits in a `u16` because the server rejects longer paths.
fn path_offset(at: usize) -> Option<NonZeroU16> {
    NonZeroU16::new(u16::try_from(at).ok()?)
}

fn lane_at(path: &str, at: Option<NonZeroU16>) -> Option<LaneName> {
    LaneName::parse(path.get(usize::from(at?.get())..)?.split(['/', ';']).next()?).ok()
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
            let segments = path.match_indices('/').map(|(at, _)| at + 1);
            let options = segments.filter(|at| *at >= 8).try_fold(BaseOptions::default(), |options, at| {
                options.with(path[at..].split('/').next().unwrap_or_default(), at)
            });
            options.map(|options| (options.lane(path), options.lanes(path)))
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
        let options =
            BaseOptions::default().with("hold-1s", 8).and_then(|options| options.with("only-A", 16));
        let options = options.expect("both options are valid");
        assert_eq!(options.hold, Some(Duration::from_secs(1)));
        let path = "/eureka/hold-1s/only-A/apps";
        assert_eq!(options.applications(path), Some(vec![AppName::parse("A").unwrap()]));
        assert_eq!(options.with("hold-1s", 23), Err(BaseOptionError::Duplicate));
        assert_eq!(options.with("only-B", 23), Err(BaseOptionError::Duplicate));
        assert_eq!(options.with("hold-1", 23), Err(BaseOptionError::Hold));
        assert_eq!(BaseOptions::default().applications(path), None);
    }
}

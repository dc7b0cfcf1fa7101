//! Time as a value: [`Time`] is passed as a parameter or comes from a [`Clock`].
//!
//! The only file that may read the wall clock. Deadlines and waits use the monotonic clock of
//! tokio and never compare two wall-clock readings.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::Timestamp;
use jiff::civil::{self, Date};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::error::{Error, Result};

/// A moment in UTC, in nanoseconds since 1970. Written and read as RFC 3339.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Time(i64);

/// Where the time comes from.
pub trait Clock: Send + Sync {
    /// The wall clock, now.
    fn now(&self) -> Time;
}

/// The machine's own clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    #[expect(
        clippy::disallowed_methods,
        reason = "the one place that reads the wall clock"
    )]
    fn now(&self) -> Time {
        let Time(now) = SystemTime::now().into();
        Time(now.saturating_add(Time::from_secs(offset_secs()).0))
    }
}

/// The environment variable that names a file with seconds to add to [`SystemClock`], and its value, to pass on to
/// orc's other processes. Only test builds, which have the `failpoints` feature, read it.
pub fn offset_variable() -> Option<(&'static str, &'static Path)> {
    const NAME: &str = "ORC_CLOCK_OFFSET_FILE";
    static FILE: LazyLock<Option<PathBuf>> =
        LazyLock::new(|| std::env::var_os(NAME).map(PathBuf::from));
    if !cfg!(feature = "failpoints") {
        return None;
    }
    Some((NAME, FILE.as_deref()?))
}

fn offset_secs() -> i64 {
    // The file is empty for a moment while a shell rewrites it.
    static LAST: AtomicI64 = AtomicI64::new(0);
    let Some((_, file)) = offset_variable() else {
        return 0;
    };
    if let Ok(Ok(secs)) = std::fs::read_to_string(file).map(|text| text.trim().parse()) {
        LAST.store(secs, Ordering::Relaxed);
    }
    LAST.load(Ordering::Relaxed)
}

/// A clock that a test sets by hand.
#[cfg(any(test, feature = "fake"))]
#[derive(Debug, Default)]
pub struct FakeClock(AtomicI64);

#[cfg(any(test, feature = "fake"))]
impl FakeClock {
    /// A clock that shows `now` until it is moved.
    pub fn at(now: Time) -> Self {
        Self(AtomicI64::new(now.0))
    }

    /// Moves the clock forward.
    pub fn advance(&self, by: Duration) {
        self.0.fetch_add(nanos(by), Ordering::SeqCst);
    }
}

#[cfg(any(test, feature = "fake"))]
impl Clock for FakeClock {
    fn now(&self) -> Time {
        Time(self.0.load(Ordering::SeqCst))
    }
}

impl Time {
    /// 1970-01-01T00:00:00Z.
    pub const EPOCH: Self = Self(0);

    /// From nanoseconds since 1970.
    pub fn from_nanos(nanos: i64) -> Self {
        Self(nanos)
    }

    /// From seconds since 1970.
    pub fn from_secs(secs: i64) -> Self {
        Self(secs.saturating_mul(1_000_000_000))
    }

    /// Nanoseconds since 1970.
    pub fn nanos(self) -> i64 {
        self.0
    }

    /// Whole seconds since 1970, rounded down.
    pub fn secs(self) -> i64 {
        self.0.div_euclid(1_000_000_000)
    }

    /// How long ago `earlier` was; zero when it is in the future.
    pub fn since(self, earlier: Time) -> Duration {
        Duration::from_nanos(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }

    /// Whether this recorded moment is over an hour after `now`, so that the clock was wrong then or is now.
    pub fn is_far_ahead_of(self, now: Time) -> bool {
        self.since(now) > Duration::from_secs(3600)
    }

    /// This moment moved forward.
    #[must_use]
    pub fn plus(self, by: Duration) -> Self {
        Self(self.0.saturating_add(nanos(by)))
    }
}

impl From<SystemTime> for Time {
    fn from(time: SystemTime) -> Self {
        match time.duration_since(UNIX_EPOCH) {
            Ok(after) => Self(nanos(after)),
            Err(before) => Self(-nanos(before.duration())),
        }
    }
}

fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

/// RFC 3339 in UTC with nine digits of fraction, trailing zeros dropped as Go's `RFC3339Nano` does.
impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Every `i64` is within the range of `Timestamp`.
        let timestamp = Timestamp::from_nanosecond(self.0.into()).map_err(|_| fmt::Error)?;
        write!(f, "{timestamp}")
    }
}

impl FromStr for Time {
    type Err = Error;

    /// Reads RFC 3339 with `Z` or a numeric offset and up to nine digits of fraction.
    fn from_str(text: &str) -> Result<Self> {
        parse(text).ok_or_else(|| {
            let shown: String = text.chars().take(80).flat_map(char::escape_debug).collect();
            Error::invalid(format!(
                "invalid timestamp `{shown}`: expected RFC 3339, such as 2026-01-31T12:00:00Z"
            ))
        })
    }
}

/// More lenient than jiff's parser: February 30 and second 60 carry over, and a fraction may have
/// any number of digits.
fn parse(text: &str) -> Option<Time> {
    let (start, rest) = text.split_at_checked(19)?;
    let separators = [4, 7, 10, 13, 16].map(|at| start.as_bytes()[at]);
    if !matches!(separators, [b'-', b'-', b'T' | b't' | b' ', b':', b':']) {
        return None;
    }
    let (year, month, day) = (
        digits(&start[..4])?,
        digits(&start[5..7])?,
        digits(&start[8..10])?,
    );
    let (hour, minute, second) = (
        digits(&start[11..13])?,
        digits(&start[14..16])?,
        digits(&start[17..])?,
    );
    let (fraction, zone) = match rest.strip_prefix('.') {
        Some(rest) => {
            let end = rest.bytes().position(|byte| !byte.is_ascii_digit())?;
            let known = &rest[..end.min(9)];
            let scale = 10_i64.pow(9 - known.len() as u32);
            (digits(known).unwrap_or(0) * scale, &rest[end..])
        }
        None => (0, rest),
    };
    let offset = match zone {
        "Z" | "z" => 0,
        _ => {
            let sign = if zone.starts_with('-') { -1 } else { 1 };
            let (hours, minutes) = zone.strip_prefix(['+', '-'])?.split_once(':')?;
            let (hours, minutes) = (digits(hours)?, digits(minutes)?);
            if hours >= 24 || minutes >= 60 {
                return None;
            }
            sign * (hours * 3600 + minutes * 60)
        }
    };
    if !(1..=31).contains(&day) || hour >= 24 || minute >= 60 || second > 60 {
        return None;
    }
    let month = Date::new(year.try_into().ok()?, month.try_into().ok()?, 1).ok()?;
    let month = month.duration_since(civil::date(1970, 1, 1)).as_secs();
    let secs = month + (day - 1) * 86_400 + hour * 3600 + minute * 60 + second - offset;
    Some(Time(
        secs.checked_mul(1_000_000_000)?.checked_add(fraction)?,
    ))
}

/// A number of digits only, and few: no sign, no overflow.
fn digits(text: &str) -> Option<i64> {
    let plain = !text.is_empty() && text.len() <= 9 && text.bytes().all(|b| b.is_ascii_digit());
    plain.then(|| text.parse().ok())?
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_and_reads_rfc_3339() {
        for text in [
            "1970-01-01T00:00:00Z",
            "2026-11-21T04:25:35.123456789Z",
            "2024-02-29T23:59:59.5Z",
            "0001-01-01T00:00:00Z",
        ] {
            if text.starts_with("0001") {
                // Before the range of 64-bit nanoseconds: Docker's zero time has no value here.
                assert!(text.parse::<Time>().is_err());
                continue;
            }
            assert_eq!(text.parse::<Time>().unwrap().to_string(), text);
        }
        let offset: Time = "2026-01-01T01:30:00+01:30".parse().unwrap();
        assert_eq!(offset.to_string(), "2026-01-01T00:00:00Z");
        for bad in [
            "",
            "yesterday",
            "2026-13-01T00:00:00Z",
            "2026-01-01",
            "2026-01-01T00:00:00",
            // Found by fuzzing: the offset was multiplied before anyone looked at it.
            "2026-01-01T00:00:00+9223372036854775807:00",
            "2026-01-01T00:00:00+24:00",
            "2026-01-01T00:00:00+-1:00",
            "2026-01-01T-1:00:00Z",
            "+026-01-01T00:00:00Z",
            "2026-1-001T00:00:00Z",
            "2026-01-éT00:00:00Z",
            "2026-01-01T00:00:0éZ",
        ] {
            assert!(bad.parse::<Time>().is_err(), "{bad}");
        }
    }

    #[test]
    fn formats_the_whole_range() {
        for (nanos, text) in [
            (i64::MIN, "1677-09-21T00:12:43.145224192Z"),
            (-500_000_000, "1969-12-31T23:59:59.5Z"),
            (10, "1970-01-01T00:00:00.00000001Z"),
            (i64::MAX, "2262-04-11T23:47:16.854775807Z"),
        ] {
            assert_eq!(Time(nanos).to_string(), text);
        }
    }

    #[test]
    fn parses_leniently() {
        for (text, expected) in [
            ("2026-02-30T00:00:00Z", "2026-03-02T00:00:00Z"),
            ("2016-12-31 23:59:60z", "2017-01-01T00:00:00Z"),
            ("2026-01-01T00:00:00.1000000009Z", "2026-01-01T00:00:00.1Z"),
        ] {
            assert_eq!(text.parse::<Time>().unwrap().to_string(), expected);
        }
    }

    #[test]
    fn counts_from_the_earlier_time() {
        let early = Time::from_secs(10);
        let late = early.plus(Duration::from_secs(5));
        assert_eq!(late.since(early), Duration::from_secs(5));
        assert_eq!(early.since(late), Duration::ZERO);
        assert!(SystemClock.now() > late);
    }
}

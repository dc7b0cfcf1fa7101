//! Parses `--since`, `--until`, `--tail` and the `-t` timeout.

use std::time::Duration;

use orc_base::{Error, Result, Time, units};

/// Parses `2026-01-31T12:00:00Z`, `2026-01-31`, `1767225600.5` or `42m` (before `now`). Times without a zone
/// are UTC.
pub fn parse(text: &str, now: Time) -> Result<Time> {
    if let Ok(ago) = units::parse_duration(text)
        && text != "0"
    {
        let nanos = i64::try_from(ago.as_nanos()).unwrap_or(i64::MAX);
        return Ok(Time::from_nanos(now.nanos().saturating_sub(nanos)));
    }
    if let Some(time) = parse_unix_timestamp(text) {
        return Ok(time);
    }
    let candidates = [
        text.to_owned(),
        format!("{text}Z"),
        format!("{text}:00Z"),
        format!("{text}T00:00:00Z"),
    ];
    let time = candidates.iter().find_map(|text| text.parse().ok());
    time.ok_or_else(|| {
        Error::invalid(format!(
            "invalid time `{text}`: use a timestamp such as 2026-01-31T12:00:00Z, a Unix timestamp, or a relative time such as 10m"
        ))
    })
}

/// [`parse`] for a flag that may be absent.
pub fn parse_optional(text: Option<&str>, now: Time) -> Result<Option<Time>> {
    text.map(|text| parse(text, now)).transpose()
}

fn parse_unix_timestamp(text: &str) -> Option<Time> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = |text: &str| text.len() <= 19 && text.bytes().all(|byte| byte.is_ascii_digit());
    if seconds.is_empty() || !digits(seconds) || !digits(fraction) {
        return None;
    }
    let nanos: i64 = format!("{fraction:0<9}")[..9].parse().ok()?;
    let whole = seconds.parse::<i64>().ok()?.checked_mul(1_000_000_000)?;
    Some(Time::from_nanos(whole.checked_add(nanos)?))
}

/// Converts `-t SECONDS`. A negative value means no timeout, which is represented as one year.
pub fn timeout(seconds: Option<i64>) -> Option<Duration> {
    const FOREVER: u64 = 365 * 86_400;
    seconds
        .map(|seconds| Duration::from_secs(u64::try_from(seconds).unwrap_or(FOREVER).min(FOREVER)))
}

/// Parses `--tail`. Returns `None` for `all` and, as Docker does, for a negative number.
pub fn tail(text: &str) -> Result<Option<usize>> {
    match text {
        "all" | "" => Ok(None),
        _ => match text.parse::<i64>() {
            Ok(lines) => Ok(usize::try_from(lines).ok()),
            Err(_) => Err(Error::invalid(format!(
                "`--tail {text}`: use a number of lines, or all"
            ))),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absolute_and_relative_times() {
        let now = Time::from_secs(1_000_000);
        for (text, expected) in [
            ("10m", "1970-01-12T13:36:40Z"),
            ("1.5h", "1970-01-12T12:16:40Z"),
            ("2026-01-31T12:00:00+01:00", "2026-01-31T11:00:00Z"),
            ("2026-01-31T12:00:00", "2026-01-31T12:00:00Z"),
            ("2026-01-31T12:00", "2026-01-31T12:00:00Z"),
            ("2026-01-31", "2026-01-31T00:00:00Z"),
            ("1767225600.5", "2026-01-01T00:00:00.5Z"),
            ("0", "1970-01-01T00:00:00Z"),
        ] {
            assert_eq!(parse(text, now).unwrap().to_string(), expected, "{text}");
        }
        for bad in ["", "yesterday", "-5", "5 minutes", "99999999999999999999"] {
            assert!(parse(bad, now).is_err(), "{bad}");
        }
    }

    #[test]
    fn tail_and_timeout() {
        assert_eq!(tail("all").unwrap(), None);
        assert_eq!(tail("-1").unwrap(), None);
        assert_eq!(tail("5").unwrap(), Some(5));
        assert!(tail("x").is_err());
        assert_eq!(timeout(None), None);
        assert_eq!(timeout(Some(3)), Some(Duration::from_secs(3)));
        assert!(timeout(Some(-1)).unwrap() > Duration::from_secs(86_400));
    }
}

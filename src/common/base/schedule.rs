//! The schedule of a CronJob or a scheduled service: five cron fields, a descriptor such as `@daily`, or `@every DURATION`.

use std::str::FromStr;
use std::time::Duration;

use croner::Cron;
use croner::parser::{CronParser, Seconds, Year};
use jiff1::tz::TimeZone;
use jiff1::{Timestamp, ZonedDateTime};

use crate::clock::Time;
use crate::error::{Error, Result};
use crate::units::parse_duration;

/// When a job runs.
#[derive(Debug)]
pub struct Schedule {
    recurrence: Recurrence,
    zone: TimeZone,
}

#[derive(Debug)]
enum Recurrence {
    Cron(Box<Cron>),
    Every(Duration),
}

impl Schedule {
    /// Parses a schedule. Without a time zone it is in UTC.
    pub fn parse(text: &str, zone: Option<&str>) -> Result<Self> {
        let zone = zone.map_or(Ok(TimeZone::UTC), |name| {
            // Kubernetes matches the name case-sensitively, and jiff does not.
            let zone = TimeZone::get(name).ok();
            zone.filter(|zone| zone.iana_name() == Some(name))
                .ok_or_else(|| Error::invalid(format!("unknown time zone {name}")))
        })?;
        let recurrence = match text.trim().strip_prefix("@every ") {
            Some(interval) => {
                let seconds = parse_duration(interval.trim())?.as_secs();
                Recurrence::Every(Duration::from_secs(seconds.max(1)))
            }
            None => {
                let parser = CronParser::builder()
                    .seconds(Seconds::Disallowed)
                    .year(Year::Disallowed);
                let text = text.replace("@midnight", "@daily").replace('?', "*");
                let cron = parser.sloppy_ranges(true).build().parse(&text);
                Recurrence::Cron(Box::new(
                    cron.map_err(|error| Error::invalid(error.to_string()))?,
                ))
            }
        };
        Ok(Self { recurrence, zone })
    }

    /// The first run after `time`.
    pub fn next(&self, time: Time) -> Option<Time> {
        match &self.recurrence {
            Recurrence::Every(interval) => Some(Time::from_secs(time.secs()).plus(*interval)),
            Recurrence::Cron(cron) => {
                let next = cron.find_next_occurrence(&self.local(time)?, false).ok()?;
                Some(Time::from_secs(next.timestamp().as_second()))
            }
        }
    }

    /// The last run that is after `since` and not after `now`.
    pub fn latest(&self, since: Time, now: Time) -> Option<Time> {
        let latest = match &self.recurrence {
            Recurrence::Every(interval) => {
                let elapsed = now.since(since).as_secs();
                since.plus(Duration::from_secs(elapsed - elapsed % interval.as_secs()))
            }
            Recurrence::Cron(cron) => {
                let latest = cron
                    .find_previous_occurrence(&self.local(now)?, true)
                    .ok()?;
                Time::from_secs(latest.timestamp().as_second())
            }
        };
        (latest > since).then_some(latest)
    }

    /// The time from which to compute the next run: `last`, unless a wrong clock put that in the future. In
    /// that case a cron schedule continues with its next match, and an interval schedule runs immediately.
    pub fn origin(&self, last: Time, now: Time) -> Time {
        if !last.is_far_ahead_of(now) {
            return last;
        }
        let back = match &self.recurrence {
            Recurrence::Every(interval) => interval.as_secs(),
            Recurrence::Cron(_) => 60,
        };
        Time::from_secs(now.secs().saturating_sub_unsigned(back))
    }

    fn local(&self, time: Time) -> Option<ZonedDateTime> {
        let time = Timestamp::from_second(time.secs()).ok()?;
        Some(time.to_zoned_datetime(self.zone.clone()))
    }
}

/// Parses the crontab notation used in labels: `0 3 * * *` or `CRON_TZ=Europe/Berlin 0 3 * * *`.
impl FromStr for Schedule {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let schedule = match text
            .strip_prefix("CRON_TZ=")
            .and_then(|rest| rest.split_once(' '))
        {
            Some((zone, text)) => Self::parse(text, Some(zone))?,
            None => Self::parse(text, None)?,
        };
        if schedule.next(Time::EPOCH).is_none() {
            return Err(Error::invalid("no date matches the schedule"));
        }
        Ok(schedule)
    }
}

/// As in Vixie cron. Berlin has no 02:30 on 29 March 2026, and has it twice on 25 October.
#[test]
fn a_daily_job_runs_once_when_the_clocks_change() {
    let schedule: Schedule = "CRON_TZ=Europe/Berlin 30 2 * * *".parse().unwrap();
    for (now, next) in [
        ("2026-03-28T01:30:00Z", "2026-03-29T01:00:00Z"),
        ("2026-03-29T01:00:00Z", "2026-03-30T00:30:00Z"),
        ("2026-10-24T00:30:00Z", "2026-10-25T00:30:00Z"),
        ("2026-10-25T00:30:00Z", "2026-10-26T01:30:00Z"),
        ("2026-10-25T01:10:00Z", "2026-10-26T01:30:00Z"),
    ] {
        assert_eq!(
            schedule.next(now.parse().unwrap()),
            next.parse().ok(),
            "{now}"
        );
    }
    assert!("0 0 30 2 *".parse::<Schedule>().is_err());
}

#[test]
fn finds_the_next_run() {
    // 2026-03-27 is a Friday, and Berlin changes to summer time on the 29th.
    let now: Time = "2026-03-27T10:07:30Z".parse().unwrap();
    for (text, zone, next) in [
        ("*/15 * * * *", None, "2026-03-27T10:15:00Z"),
        ("5/20 * * * ?", None, "2026-03-27T10:25:00Z"),
        (
            "0 9 * * MON-FRI",
            Some("Europe/Berlin"),
            "2026-03-30T07:00:00Z",
        ),
        ("0 9 * * *", Some("Europe/Berlin"), "2026-03-28T08:00:00Z"),
        // If both a day of the month and a day of the week are given, either one matches.
        ("0 0 1 * 0", None, "2026-03-29T00:00:00Z"),
        ("@midnight", Some("Asia/Kolkata"), "2026-03-27T18:30:00Z"),
        ("@daily", Some("US/Pacific"), "2026-03-28T07:00:00Z"),
        ("@daily", Some("UTC"), "2026-03-28T00:00:00Z"),
        ("@daily", Some("Etc/UTC"), "2026-03-28T00:00:00Z"),
        ("@every 1h30m", None, "2026-03-27T11:37:30Z"),
    ] {
        let schedule = Schedule::parse(text, zone).unwrap();
        let next: Time = next.parse().unwrap();
        assert_eq!(schedule.next(now), Some(next), "{text}");
        assert_eq!(schedule.latest(now, next), Some(next), "{text}");
        assert_eq!(
            schedule.latest(now, Time::from_secs(next.secs() - 1)),
            None,
            "{text}"
        );
    }
    for zone in ["", "Local", "europe/berlin", "Etc/Unknown"] {
        assert!(Schedule::parse("@daily", Some(zone)).is_err(), "{zone}");
    }
    for text in ["", "* * * *", "* * * * * *", "61 * * * *", "@every x"] {
        assert!(Schedule::parse(text, None).is_err(), "{text}");
    }
}

#[test]
fn a_run_in_the_future_does_not_stop_the_schedule() {
    let last = "2030-01-01T03:00:00Z".parse().unwrap();
    for (text, now, next) in [
        ("0 3 * * *", "2026-05-01T12:00:00Z", "2026-05-02T03:00:00Z"),
        ("0 3 * * *", "2026-05-02T03:00:01Z", "2026-05-02T03:00:00Z"),
        ("0 3 * * *", "2030-01-01T02:59:00Z", "2030-01-02T03:00:00Z"),
        ("@every 5h", "2026-05-01T12:00:00Z", "2026-05-01T12:00:00Z"),
    ] {
        let schedule: Schedule = text.parse().unwrap();
        let origin = schedule.origin(last, now.parse().unwrap());
        assert_eq!(schedule.next(origin), next.parse().ok(), "{text} at {now}");
    }
}

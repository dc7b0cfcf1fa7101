//! The part of chrono-tz that the cel crate uses, on top of jiff's time zones.
//!
//! The real crate's tables are 1 MiB of pointers, which every orc process would have to relocate as it starts.

use std::str::FromStr;

use chrono::{FixedOffset, MappedLocalTime, NaiveDate, NaiveDateTime, Offset, TimeZone};
use jiff1::Timestamp;

const DAY: i64 = 24 * 60 * 60;

pub const UTC: Tz = Tz(jiff1::tz::TimeZone::UTC);

#[derive(Debug, Clone)]
pub struct Tz(jiff1::tz::TimeZone);

#[derive(Debug, Clone)]
pub struct TzOffset(Tz, i32);

impl Tz {
    fn at(&self, second: i64) -> TzOffset {
        let limit = if second < 0 {
            Timestamp::MIN
        } else {
            Timestamp::MAX
        };
        let time = Timestamp::from_second(second).unwrap_or(limit);
        TzOffset(self.clone(), self.0.to_offset(time).seconds())
    }
}

impl FromStr for Tz {
    type Err = ();

    fn from_str(name: &str) -> Result<Self, ()> {
        let zone = jiff1::tz::TimeZone::get(name).ok();
        zone.filter(|zone| zone.iana_name() == Some(name))
            .map(Self)
            .ok_or(())
    }
}

impl Offset for TzOffset {
    fn fix(&self) -> FixedOffset {
        FixedOffset::east_opt(self.1).expect("no zone is a day from UTC")
    }
}

impl TimeZone for Tz {
    type Offset = TzOffset;

    fn from_offset(offset: &TzOffset) -> Self {
        offset.0.clone()
    }

    fn offset_from_utc_datetime(&self, utc: &NaiveDateTime) -> TzOffset {
        self.at(utc.and_utc().timestamp())
    }

    fn offset_from_utc_date(&self, utc: &NaiveDate) -> TzOffset {
        self.offset_from_utc_datetime(&(*utc).into())
    }

    fn offset_from_local_datetime(&self, local: &NaiveDateTime) -> MappedLocalTime<TzOffset> {
        let second = local.and_utc().timestamp();
        let fits = |offset: &TzOffset| self.at(second - i64::from(offset.1)).1 == offset.1;
        match [-DAY, DAY].map(|shift| Some(self.at(second + shift)).filter(fits)) {
            [Some(before), Some(after)] if before.1 != after.1 => {
                MappedLocalTime::Ambiguous(before, after)
            }
            [Some(offset), _] | [_, Some(offset)] => MappedLocalTime::Single(offset),
            [None, None] => MappedLocalTime::None,
        }
    }

    fn offset_from_local_date(&self, local: &NaiveDate) -> MappedLocalTime<TzOffset> {
        self.offset_from_local_datetime(&(*local).into())
    }
}

#[test]
fn follows_daylight_saving_time() {
    let zone: Tz = "Europe/Berlin".parse().unwrap();
    for (utc, local) in [
        ("2026-03-29T00:59:59", "2026-03-29 01:59:59 +01:00"),
        ("2026-03-29T01:00:00", "2026-03-29 03:00:00 +02:00"),
        ("9999-12-31T22:30:00", "9999-12-31 23:30:00 +01:00"),
    ] {
        let time = zone.from_utc_datetime(&utc.parse().unwrap());
        assert_eq!(time.fixed_offset().to_string(), local);
    }
    let offset = |local: &str| {
        zone.offset_from_local_datetime(&local.parse().unwrap())
            .map(|offset| offset.1)
    };
    assert_eq!(offset("2026-03-29T02:30:00"), MappedLocalTime::None);
    assert_eq!(
        offset("2026-10-25T02:30:00"),
        MappedLocalTime::Ambiguous(7200, 3600)
    );
    assert!("europe/berlin".parse::<Tz>().is_err());
}

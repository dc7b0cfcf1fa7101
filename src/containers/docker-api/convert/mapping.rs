//! Maps the fields of `orc_host` structs to the members of Docker's JSON, one row for both directions.
//!
//! The two types of a row select its conversion, which is an implementation of [`Field`]. Every field
//! must have a row or be listed under `except`, so a new field does not compile until it is handled.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use orc_base::{Error, Result, Time};
use orc_host::container::RestartTiming;

use crate::convert::time;
use crate::wire::json::StrSlice;

/// A value that has the form `W` in Docker's JSON.
pub(crate) trait Field<W> {
    /// Writes the value to `wire`. A struct leaves the members that it has no row for unchanged.
    fn write(&self, wire: &mut W);

    /// The inverse of [`Field::write`]. `member` names `wire` in errors.
    fn read_member(&mut self, wire: &W, member: Member) -> Result<()>;

    /// [`Field::read_member`] for a struct, whose errors name its own members.
    fn read(&mut self, wire: &W) -> Result<()> {
        self.read_member(wire, Member::default())
    }
}

/// Writes `value` to an empty `W`.
pub(crate) fn encode<T: Field<W>, W: Default>(value: &T) -> W {
    let mut wire = W::default();
    value.write(&mut wire);
    wire
}

/// Reads a struct. Fields without a row get their defaults.
pub(crate) fn decode<T: Field<W> + Default, W>(wire: &W) -> Result<T> {
    decode_member(wire, Member::default())
}

fn decode_member<T: Field<W> + Default, W>(wire: &W, member: Member) -> Result<T> {
    let mut value = T::default();
    value.read_member(wire, member).map(|()| value)
}

/// The Rust names of a wire struct and of its field. Displays as `HostConfig.ShmSize`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Member(pub(crate) &'static str, pub(crate) &'static str);

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}.",
            self.0.rsplit([':', ' ']).next().unwrap_or_default()
        )?;
        let mut words = self
            .1
            .split('_')
            .filter_map(|word| word.split_at_checked(1));
        words.try_for_each(|(first, rest)| write!(f, "{}{rest}", first.to_ascii_uppercase()))
    }
}

/// Implements [`Field`] for a struct, once for each wire struct that holds a part of it.
///
/// ```text
/// mapping! { Host => Wire { field => member, } => OtherWire { … } except { field, } }
/// ```
///
/// A list of the remaining members after the rows, `[member, …]`, makes the wire side exhaustive too.
macro_rules! mapping {
    (@exhaustive $type:path [$($listed:ident)*]) => {};
    (@exhaustive $type:path [$($listed:ident)*] [$($rest:ident)*]) => {
        const _: fn(&$type) = |value| {
            let $type { $($listed: _,)* $($rest: _,)* } = value;
        };
    };
    (@each $host:path; $($wire:path { $($field:ident $member:ident)* } $([$($unmapped:ident)*])?;)+) => {$(
        mapping!(@exhaustive $wire [$($member)*] $([$($unmapped)*])?);

        impl crate::convert::mapping::Field<$wire> for $host {
            fn write(&self, wire: &mut $wire) {
                $(crate::convert::mapping::Field::write(&self.$field, &mut wire.$member);)*
            }

            fn read_member(&mut self, wire: &$wire, _: crate::convert::mapping::Member) -> orc_base::Result<()> {
                use crate::convert::mapping::{Field, Member};
                $(
                    let member = Member(stringify!($wire), stringify!($member));
                    Field::read_member(&mut self.$field, &wire.$member, member)?;
                )*
                Ok(())
            }
        }
    )+};
    (
        $host:path
        $(=> $wire:path { $($field:ident => $member:ident,)* } $([$($unmapped:ident),*])?)+
        $(except { $($rest:ident,)* })?
    ) => {
        mapping!(@exhaustive $host [$($($field)*)+] [$($($rest)*)?]);
        mapping!(@each $host; $($wire { $($field $member)* } $([$($unmapped)*])?;)+);
    };
}

/// Implements [`Field`] with a function for each direction.
macro_rules! field {
    ($host:ty => $wire:ty, $write:expr, $read:expr $(,)?) => {
        impl crate::convert::mapping::Field<$wire> for $host {
            fn write(&self, wire: &mut $wire) {
                const WRITE: fn(&$host) -> $wire = $write;
                *wire = WRITE(self);
            }

            fn read_member(
                &mut self,
                wire: &$wire,
                member: crate::convert::mapping::Member,
            ) -> orc_base::Result<()> {
                const READ: fn(&$wire, crate::convert::mapping::Member) -> orc_base::Result<$host> =
                    $read;
                READ(wire, member).map(|value| *self = value)
            }
        }
    };
}

pub(crate) use {field, mapping};

macro_rules! unchanged {
    ($($type:ty),*) => {$(
        field! { $type => $type, Clone::clone, |wire, _| Ok(Clone::clone(wire)) }
    )*};
}

unchanged! { bool, u16, u32, u64, usize, i32, String, BTreeMap<String, String>, RestartTiming, i64 }

/// Go has no optional scalars: the zero value means unset.
macro_rules! zero_is_none {
    ($($type:ty),*) => {$(
        field! {
            Option<$type> => $type,
            |value| Clone::clone(value).unwrap_or_default(),
            |wire, _| Ok(Some(wire).filter(|wire| !crate::wire::json::is_zero(*wire)).cloned()),
        }
    )*};
}

zero_is_none! { u16, i32, i64, String }

field! { Option<u64> => i64, |value| signed(*value), |wire, member| unsigned(member, *wire) }
field! { Option<Vec<String>> => StrSlice, |words| StrSlice(words.clone()), |wire, _| Ok(wire.0.clone()) }
field! { Time => String, Time::to_string, |wire, _| wire.parse() }
field! {
    Option<Duration> => i64,
    |duration| time::nanos(*duration),
    |wire, member| time::from_nanos(&member.to_string(), *wire),
}

impl<T: Field<W> + Default, W: Default> Field<Vec<W>> for Vec<T> {
    fn write(&self, wire: &mut Vec<W>) {
        *wire = self.iter().map(encode).collect();
    }

    fn read_member(&mut self, wire: &Vec<W>, member: Member) -> Result<()> {
        let items = wire.iter().map(|item| decode_member(item, member));
        *self = items.collect::<Result<_>>()?;
        Ok(())
    }
}

impl<T: Field<W> + Default, W: Default> Field<Option<W>> for Option<T> {
    fn write(&self, wire: &mut Option<W>) {
        *wire = self.as_ref().map(encode);
    }

    fn read_member(&mut self, wire: &Option<W>, member: Member) -> Result<()> {
        *self = wire
            .as_ref()
            .map(|wire| decode_member(wire, member))
            .transpose()?;
        Ok(())
    }
}

/// Rejects a negative number. 0 means unset.
pub(crate) fn unsigned(member: impl fmt::Display, value: i64) -> Result<Option<u64>> {
    match u64::try_from(value) {
        Ok(value) => Ok((value > 0).then_some(value)),
        Err(_) => Err(Error::invalid(format!(
            "`{member}`: must not be negative, got {value}"
        ))),
    }
}

/// The inverse of [`unsigned`].
pub(crate) fn signed(value: Option<u64>) -> i64 {
    value.map_or(0, |value| i64::try_from(value).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::convert::create;

    #[test]
    fn errors_name_the_member_as_docker_spells_it() {
        for (body, text) in [
            (
                json!({"HostConfig": {"ShmSize": -1}}),
                "`HostConfig.ShmSize`: must not be negative, got -1",
            ),
            (
                json!({"HostConfig": {"NanoCpus": -2}}),
                "`HostConfig.NanoCpus`: must not be negative, got -2",
            ),
            (
                json!({"Healthcheck": {"StartPeriod": -1}}),
                "`Healthcheck.StartPeriod` must not be negative",
            ),
            (
                json!({"Healthcheck": {"Retries": -1}}),
                "`Healthcheck.Retries` is negative or too large",
            ),
            (
                json!({"HostConfig": {"RestartPolicy": {"Name": "on-failure:3"}}}),
                "`HostConfig.RestartPolicy.Name`: invalid restart policy `on-failure:3`",
            ),
        ] {
            let error = create::spec(&serde_json::from_value(body).unwrap(), None).unwrap_err();
            assert!(error.to_string().starts_with(text), "{error}");
        }
    }
}

//! The `COMPOSE_…` variables that provide defaults for flags.
//!
//! A flag overrides the environment, which overrides the project's `.env`. An empty value counts as unset.
//! Variables that affect the project itself are handled by the loader.

use std::collections::BTreeMap;

use clap::ValueEnum;
use orc_base::{Error, Result};
use orc_compose::load::{self, LoadOptions};

use orc_terminal::status::is_truthy;

/// The variables that are also read from the process environment here. The consumers of the others read the
/// environment themselves.
const FLAG_DEFAULTS: [&str; 5] = [
    "COMPOSE_ANSI",
    "COMPOSE_COMPATIBILITY",
    "COMPOSE_PARALLEL_LIMIT",
    "COMPOSE_PROGRESS",
    "COMPOSE_REMOVE_ORPHANS",
];

/// Values by variable name.
#[derive(Debug, Clone, Default)]
pub(crate) struct Settings(BTreeMap<String, String>);

impl Settings {
    /// Loads the settings of the project that `options` selects.
    pub(crate) fn load(options: &LoadOptions) -> Self {
        let mut values = load::settings(options);
        let set = |name: &str| Some((name.to_owned(), options.environment.get(name)?.clone()));
        values.extend(FLAG_DEFAULTS.into_iter().filter_map(set));
        Self(values)
    }

    /// Returns `None` if the variable is unset or empty.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let value = self.0.get(name).map(|value| value.trim());
        value.filter(|value| !value.is_empty())
    }

    pub(crate) fn get_bool(&self, name: &str) -> Option<bool> {
        self.get(name).map(is_truthy)
    }

    pub(crate) fn get_enum<T: ValueEnum>(&self, name: &str) -> Result<Option<T>> {
        let Some(value) = self.get(name) else {
            return Ok(None);
        };
        T::from_str(value, true).map(Some).map_err(|_| {
            let choices = T::value_variants().iter();
            let choices = choices.filter_map(ValueEnum::to_possible_value);
            let choices: Vec<String> = choices.map(|choice| choice.get_name().to_owned()).collect();
            Error::invalid(format!(
                "invalid value `{value}` for {name}{}: use one of {}",
                source(name),
                choices.join(", ")
            ))
        })
    }

    pub(crate) fn get_int(&self, name: &str) -> Result<Option<i64>> {
        let Some(value) = self.get(name) else {
            return Ok(None);
        };
        value.parse().map(Some).map_err(|_| {
            Error::invalid(format!(
                "invalid value `{value}` for {name}{}: use an integer",
                source(name)
            ))
        })
    }
}

/// Where a variable was set, for error messages.
fn source(name: &str) -> &'static str {
    if std::env::var_os(name).is_some() {
        ""
    } else {
        " in `.env`"
    }
}

#[cfg(test)]
impl From<&[(&str, &str)]> for Settings {
    fn from(pairs: &[(&str, &str)]) -> Self {
        let pairs = pairs.iter();
        Self(
            pairs
                .map(|(name, value)| ((*name).into(), (*value).into()))
                .collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orc_terminal::color::Ansi;

    #[test]
    fn parses_enums_integers_and_booleans() {
        let pairs = [
            ("A", " never "),
            ("B", "7"),
            ("C", "Yes"),
            ("D", ""),
            ("E", "x"),
        ];
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let settings = Settings(pairs.into());
        assert_eq!(settings.get_enum::<Ansi>("A").unwrap(), Some(Ansi::Never));
        assert_eq!(settings.get_int("B").unwrap(), Some(7));
        assert_eq!(settings.get_bool("C"), Some(true));
        assert_eq!(settings.get_bool("B"), Some(false));
        for unset in ["D", "F"] {
            assert_eq!(settings.get_bool(unset), None);
            assert_eq!(settings.get_enum::<Ansi>(unset).unwrap(), None);
        }
        let error = settings.get_enum::<Ansi>("E").unwrap_err().to_string();
        assert_eq!(
            error,
            "invalid value `x` for E in `.env`: use one of never, always, auto"
        );
        assert!(settings.get_int("E").is_err());
    }
}

//! Typed access to a request's query parameters.

use orc_base::{Error, Result, url};

use crate::convert::filter::Filters;

/// The decoded key-value pairs, in order.
#[derive(Debug, Clone, Default)]
pub(crate) struct Query(Vec<(String, String)>);

/// Far more than any orc or Docker client sends.
const MAX_PAIRS: usize = 1000;

impl Query {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        if url::parameters(text).nth(MAX_PAIRS).is_some() {
            return Err(Error::invalid(format!(
                "the query has more than {MAX_PAIRS} parameters"
            )));
        }
        url::parameters(text).collect::<Result<_>>().map(Self)
    }

    /// The first value of `name`. An empty value counts as absent.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let (_, value) = self.0.iter().find(|(other, _)| other == name)?;
        Some(value.as_str()).filter(|value| !value.is_empty())
    }

    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0
            .iter()
            .filter(move |(other, _)| other == name)
            .map(|(_, value)| value.as_str())
    }

    /// Parses a boolean as Docker does: every value except `0`, `no`, `false` and `none` is true.
    pub(crate) fn flag(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| {
            !matches!(
                value.trim().to_ascii_lowercase().as_str(),
                "0" | "no" | "false" | "none"
            )
        })
    }

    pub(crate) fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>> {
        let Some(text) = self.get(name) else {
            return Ok(None);
        };
        text.parse().map(Some).map_err(|_| {
            Error::invalid(format!(
                "`{name}`: `{text}` is not a number or is out of range"
            ))
        })
    }

    pub(crate) fn required(&self, name: &str) -> Result<&str> {
        self.get(name)
            .ok_or_else(|| Error::invalid(format!("missing `{name}` parameter")))
    }

    pub(crate) fn required_number<T: std::str::FromStr>(&self, name: &str) -> Result<T> {
        self.number(name)?
            .ok_or_else(|| Error::invalid(format!("missing `{name}` parameter")))
    }

    pub(crate) fn filters(&self) -> Result<Filters> {
        Filters::parse(self.get("filters").unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_are_decoded() {
        let query = Query::parse("name=a%2Fb+c&t=10&all=True&size=0&names=x&names=y&e=").unwrap();
        assert_eq!(query.get("name"), Some("a/b c"));
        assert_eq!(query.number::<u64>("t").unwrap(), Some(10));
        assert!(query.flag("all") && !query.flag("size") && !query.flag("e"));
        assert_eq!(query.all("names").collect::<Vec<_>>(), ["x", "y"]);
        assert!(
            query
                .required("nope")
                .unwrap_err()
                .to_string()
                .contains("nope")
        );
        assert!(query.number::<u16>("name").is_err());
    }

    #[test]
    fn invalid_queries_are_rejected() {
        for bad in ["%", "%1", "%zz", "%ff", "a%"] {
            assert!(Query::parse(bad).is_err(), "{bad}");
        }
        assert!(Query::parse(&"a&".repeat(MAX_PAIRS + 1)).is_err());
    }
}

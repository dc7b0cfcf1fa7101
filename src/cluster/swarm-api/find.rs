//! Resolves user input to an object: by name, by ID, or by unique ID prefix.

use orc_base::{Error, Result};
use orc_host::network::Network;
use orc_host::swarm::Source;

/// An object that can be looked up by name or ID.
pub(crate) trait Named {
    fn name(&self) -> &str;
    fn id(&self) -> &str;
    /// Distinguishes the object from others with the same name.
    fn location(&self) -> String {
        self.id().to_owned()
    }
}

impl Named for Source {
    fn name(&self) -> &str {
        &self.spec.name
    }

    fn id(&self) -> &str {
        &self.id
    }
}

impl Named for Network {
    fn name(&self) -> &str {
        &self.spec.name
    }

    fn id(&self) -> &str {
        &self.id
    }
}

/// Finds the single match. Fails with `NotFound` for none and `Invalid` for several. `kind` is used in error
/// messages.
pub(crate) fn find<'t, T: Named>(kind: &str, query: &str, all: &'t [T]) -> Result<&'t T> {
    let exact: Vec<&T> = all
        .iter()
        .filter(|item| [item.id(), item.name()].contains(&query))
        .collect();
    match exact[..] {
        [] => {}
        [found] => return Ok(found),
        _ => {
            let locations = Vec::from_iter(exact.into_iter().map(T::location)).join(", ");
            return Err(Error::invalid(format!(
                "{kind} {query} is ambiguous: remove all but one of {locations}"
            )));
        }
    }
    let mut prefixed = all
        .iter()
        .filter(|item| !query.is_empty() && item.id().starts_with(query));
    match (prefixed.next(), prefixed.count()) {
        (Some(found), 0) => Ok(found),
        (Some(_), more) => Err(Error::invalid(format!(
            "{kind} {query} is ambiguous ({} matches found)",
            more + 1
        ))),
        (None, _) => Err(Error::not_found(format!("{kind} {query} not found"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Item(&'static str, &'static str);

    impl Named for Item {
        fn name(&self) -> &str {
            self.0
        }
        fn id(&self) -> &str {
            self.1
        }
    }

    #[test]
    fn finds_by_name_id_and_id_prefix() {
        let all = [Item("web", "abc1"), Item("db", "abd2"), Item("ab", "xyz3")];
        let found = |query: &str| find("service", query, &all).map(|item| item.0);
        assert_eq!(found("web").unwrap(), "web");
        assert_eq!(found("abd2").unwrap(), "db");
        assert_eq!(found("abc").unwrap(), "web");
        // A name takes precedence over an ID prefix.
        assert_eq!(found("ab").unwrap(), "ab");
        assert_eq!(
            found("a").unwrap_err().to_string(),
            "service a is ambiguous (2 matches found)"
        );
        assert_eq!(found("").unwrap_err().to_string(), "service  not found");
    }
}

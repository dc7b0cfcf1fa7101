//! Finding things by what people type: a name, an id, or the beginning of an id that only one has.

use orc_base::{Error, Result};
use orc_host::network::Network;
use orc_host::swarm::Source;

/// What a thing is found by.
pub(crate) trait Named {
    /// Its name.
    fn name(&self) -> &str;
    /// Its id.
    fn id(&self) -> &str;
    /// What tells it from another of the same name.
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

/// The one thing that is meant. `NotFound` for none, `Invalid` for several; `what` is its sort.
pub(crate) fn find<'t, T: Named>(what: &str, wanted: &str, all: &'t [T]) -> Result<&'t T> {
    let exact: Vec<&T> = all
        .iter()
        .filter(|one| [one.id(), one.name()].contains(&wanted))
        .collect();
    match exact[..] {
        [] => {}
        [found] => return Ok(found),
        _ => {
            let locations = Vec::from_iter(exact.into_iter().map(T::location)).join(", ");
            return Err(Error::invalid(format!(
                "{what} {wanted} is ambiguous: remove all but one of {locations}"
            )));
        }
    }
    let mut begin = all
        .iter()
        .filter(|one| !wanted.is_empty() && one.id().starts_with(wanted));
    match (begin.next(), begin.count()) {
        (Some(found), 0) => Ok(found),
        (Some(_), more) => Err(Error::invalid(format!(
            "{what} {wanted} is ambiguous ({} matches found)",
            more + 1
        ))),
        (None, _) => Err(Error::not_found(format!("{what} {wanted} not found"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Thing(&'static str, &'static str);

    impl Named for Thing {
        fn name(&self) -> &str {
            self.0
        }
        fn id(&self) -> &str {
            self.1
        }
    }

    #[test]
    fn takes_names_ids_and_their_beginnings() {
        let all = [
            Thing("web", "abc1"),
            Thing("db", "abd2"),
            Thing("ab", "xyz3"),
        ];
        let found = |wanted: &str| find("service", wanted, &all).map(|thing| thing.0);
        assert_eq!(found("web").unwrap(), "web");
        assert_eq!(found("abd2").unwrap(), "db");
        assert_eq!(found("abc").unwrap(), "web");
        // A name goes before the beginning of an id.
        assert_eq!(found("ab").unwrap(), "ab");
        assert_eq!(
            found("a").unwrap_err().to_string(),
            "service a is ambiguous (2 matches found)"
        );
        assert_eq!(found("").unwrap_err().to_string(), "service  not found");
    }
}

//! Resolves a name, ID or ID prefix to one container or network, and reserves names.

use orc_base::{Error, Id, Name, Result};

/// Finds a container by full ID, by name (with or without Docker's leading slash), or by ID prefix.
pub(crate) fn resolve<'a>(
    reference: &str,
    containers: impl Iterator<Item = (&'a Id, &'a Name)> + Clone,
) -> Result<&'a Id> {
    resolve_as("container", reference.trim_start_matches('/'), containers).map_err(|error| {
        match error.kind() {
            orc_base::Kind::NotFound => {
                Error::not_found(format!("No such container: {}", escape(reference)))
            }
            _ => error,
        }
    })
}

/// Finds an object by full ID, name or ID prefix, in that order. `kind` names its type in errors.
pub(crate) fn resolve_as<'a>(
    kind: &str,
    reference: &str,
    objects: impl Iterator<Item = (&'a Id, &'a Name)> + Clone,
) -> Result<&'a Id> {
    let exact = objects
        .clone()
        .find(|(id, _)| id.as_str() == reference)
        .or_else(|| objects.clone().find(|(_, name)| name.as_str() == reference));
    if let Some((id, _)) = exact {
        return Ok(id);
    }
    let mut matches =
        objects.filter(|(id, _)| !reference.is_empty() && id.as_str().starts_with(reference));
    match (matches.next(), matches.next()) {
        (Some((id, _)), None) => Ok(id),
        (Some(_), Some(_)) => Err(Error::invalid(format!(
            "multiple {kind}s match ID prefix `{}`: use a longer prefix",
            escape(reference)
        ))),
        (None, _) => Err(Error::not_found(format!(
            "{kind} {} not found",
            escape(reference)
        ))),
    }
}

/// Truncates and escapes user input for a one-line message.
pub(crate) fn escape(reference: &str) -> String {
    reference
        .chars()
        .take(128)
        .flat_map(char::escape_default)
        .collect()
}

/// Holds a name while a container or sandbox is being created. Dropping it releases the name.
pub(crate) struct Reservation<'a> {
    name: Name,
    release: Option<Release<'a>>,
}

type Release<'a> = Box<dyn FnOnce(&Name) + Send + Sync + 'a>;

impl<'a> Reservation<'a> {
    pub(crate) fn new(name: Name, release: impl FnOnce(&Name) + Send + Sync + 'a) -> Self {
        let release: Option<Release<'a>> = Some(Box::new(release));
        Self { name, release }
    }

    pub(crate) fn name(&self) -> &Name {
        &self.name
    }

    /// Makes the reservation permanent, once the name's owner exists.
    pub(crate) fn commit(mut self) {
        self.release = None;
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        if let Some(release) = self.release.take() {
            release(&self.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use orc_base::Kind;

    use super::*;

    fn id(prefix: &str) -> Id {
        format!("{prefix:0<64}").parse().unwrap()
    }

    #[test]
    fn resolves_id_then_name_then_prefix() {
        let objects = [
            (id("abc1"), "web".parse().unwrap()),
            (id("abc2"), "db".parse().unwrap()),
            (id("d"), "abc1".parse().unwrap()),
        ];
        let find =
            |reference: &str| resolve(reference, objects.iter().map(|(id, name)| (id, name)));
        assert_eq!(find("web").unwrap(), &objects[0].0);
        assert_eq!(find("/db").unwrap(), &objects[1].0);
        assert_eq!(find("abc2").unwrap(), &objects[1].0);
        assert_eq!(
            find("abc1").unwrap(),
            &objects[2].0,
            "a name takes precedence over an ID prefix"
        );
        assert_eq!(find("abc").unwrap_err().kind(), Kind::Invalid);
        let missing = find("nope\x1b").unwrap_err();
        assert_eq!(missing.kind(), Kind::NotFound);
        assert_eq!(missing.to_string(), "No such container: nope\\u{1b}");
        assert_eq!(find("").unwrap_err().kind(), Kind::NotFound);
    }
}

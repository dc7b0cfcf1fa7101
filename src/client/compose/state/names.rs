//! Display names of a project's containers, such as `web-1`, and lookups of their Compose labels.

use orc_host::container::Container;

use crate::state::labels;

/// The service that a container belongs to, or an empty string.
pub fn service(container: &Container) -> &str {
    container
        .labels
        .get(labels::SERVICE)
        .map(String::as_str)
        .unwrap_or_default()
}

/// Whether the container belongs to one of `services`. An empty list matches all.
pub fn belongs_to_any(container: &Container, services: &[String]) -> bool {
    services.is_empty() || services.iter().any(|name| name == service(container))
}

/// Whether the container was created by `compose run`.
pub fn is_one_off(container: &Container) -> bool {
    container
        .labels
        .get(labels::ONE_OFF)
        .is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// The name without the project prefix, unless it was set with `container_name`.
pub fn display(container: &Container, project: &str) -> String {
    shorten(&container.name, project, service(container)).to_owned()
}

/// Shortens `demo-web-1` to `web-1`. A name of any other form is unchanged.
pub fn shorten<'n>(name: &'n str, project: &str, service: &str) -> &'n str {
    let after = |text: &'n str, part: &str| text.strip_prefix(part)?.strip_prefix(['-', '_']);
    let is_replica =
        |short: &&'n str| after(short, service).is_some_and(|number| number.parse::<u64>().is_ok());
    after(name, project).filter(is_replica).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_project_prefix() {
        for (name, expected) in [
            ("demo-web-1", "web-1"),
            ("demo_web_1", "web_1"),
            ("demo-web", "demo-web"),
            ("database", "database"),
            ("demonstration", "demonstration"),
        ] {
            assert_eq!(shorten(name, "demo", "web"), expected);
        }
    }
}

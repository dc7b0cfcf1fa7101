//! Derives host names from the names of services and projects, which may have capitals and underscores. No I/O.

use std::collections::BTreeMap;

use orc_base::{Error, Result};

/// RFC 1035, section 2.3.4.
const MAX_LABEL_BYTES: usize = 63;
const MAX_HOST_BYTES: usize = 253;

/// The hosts of each `PROJECT/SERVICE`: its name in lower case, and then with hyphens for underscores, which Django
/// and Java reject. Of several services that a host could mean, the one whose name is closest to it gets it.
pub(super) fn assign<'a>(
    services: impl Iterator<Item = &'a str>,
) -> Vec<(&'a str, Result<Vec<String>>)> {
    let spellings = Vec::from_iter(services.map(|key| {
        let (project, service) = key.split_once('/').unwrap_or_default();
        let exact = format!("{service}.{project}.localhost");
        let lower = exact.to_ascii_lowercase();
        let hyphenated = lower.replace('_', "-");
        let labels = hyphenated.split('.').map(|label| label.trim_matches('-'));
        (key, [exact, lower, Vec::from_iter(labels).join(".")])
    }));
    let mut owners = BTreeMap::new();
    for distance in 0..3 {
        for (key, hosts) in &spellings {
            owners.entry(&hosts[distance]).or_insert(*key);
        }
    }
    let assigned = spellings.iter().map(|(key, [_, lower, hyphenated])| {
        let mut hosts = vec![lower.clone(), hyphenated.clone()];
        hosts.dedup();
        hosts.retain(|host| owners[host] == *key && is_valid(host));
        let hosts = match owners[lower] {
            _ if !hosts.is_empty() => Ok(hosts),
            owner if owner != *key => Err(Error::conflict(format!(
                "{lower} is the name of {owner}: give the service an `x-orc-route`"
            ))),
            _ => Err(Error::invalid(format!(
                "{lower} is not a valid host name, whose parts have 1 to {MAX_LABEL_BYTES} characters: give the service an `x-orc-route`"
            ))),
        };
        (*key, hosts)
    });
    assigned.collect()
}

/// Any container can have the labels of a service, with any text.
fn is_valid(host: &str) -> bool {
    let is_label = |label: &str| {
        (1..=MAX_LABEL_BYTES).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && (label.bytes()).all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    host.len() <= MAX_HOST_BYTES && host.split('.').all(is_label)
}

#[test]
fn the_closest_name_gets_a_host() {
    let long = format!("shop/{}", "a".repeat(64));
    let cases = [
        ("my_shop/Admin_UI", "admin_ui.my_shop admin-ui.my-shop"),
        ("shop/Web", "is the name of shop/web"),
        ("shop/web", "web.shop"),
        ("shop/a_b", "a_b.shop"),
        ("shop/a-b", "a-b.shop"),
        ("shop/_api.v1", "_api.v1.shop api.v1.shop"),
        ("shop/*", "is not a valid host name"),
        (&long, "is not a valid host name"),
    ];
    for ((key, hosts), (_, expected)) in assign(cases.iter().map(|case| case.0)).iter().zip(cases) {
        match hosts {
            Ok(hosts) => assert_eq!(hosts.join(" ").replace(".localhost", ""), expected, "{key}"),
            Err(error) => assert!(error.to_string().contains(expected), "{key}: {error}"),
        }
    }
}

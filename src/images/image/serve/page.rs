//! Pagination of sorted lists with the distribution specification's `n` and `last` parameters.

use std::collections::BTreeSet;

/// The maximum and default page size.
const MAX_PAGE_SIZE: usize = 1_000;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Page {
    pub(super) names: Vec<String>,
    /// The `Link` header, if there is a next page.
    pub(super) link: Option<String>,
}

/// Returns at most `n` names that sort after `last`.
pub(super) fn page(path: &str, all: BTreeSet<String>, n: Option<&str>, last: Option<&str>) -> Page {
    let requested = n.and_then(|n| n.parse::<usize>().ok());
    let count = requested.unwrap_or(MAX_PAGE_SIZE).min(MAX_PAGE_SIZE);
    let mut rest = all
        .into_iter()
        .filter(|name| last.is_none_or(|last| name.as_str() > last));
    let names: Vec<String> = rest.by_ref().take(count).collect();
    let link = match (names.last(), rest.next()) {
        // The slash is the only character in names and tags that needs percent-encoding.
        (Some(last), Some(_)) => Some(format!(
            "<{path}?n={count}&last={}>; rel=\"next\"",
            last.replace('/', "%2F")
        )),
        _ => None,
    };
    Page { names, link }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_header_points_to_next_page() {
        let all = || ["a", "b/c", "d"].map(str::to_owned).into();
        let get = |n, last| {
            let page = page("/v2/_catalog", all(), n, last);
            (page.names.join(" "), page.link.unwrap_or_default())
        };
        assert_eq!(get(None, None), ("a b/c d".into(), String::new()));
        assert_eq!(
            get(Some("2"), None),
            (
                "a b/c".into(),
                "</v2/_catalog?n=2&last=b%2Fc>; rel=\"next\"".into()
            )
        );
        assert_eq!(get(Some("2"), Some("b/c")), ("d".into(), String::new()));
        assert_eq!(get(Some("0"), None), (String::new(), String::new()));
        assert_eq!(get(Some("x"), Some("z")), (String::new(), String::new()));
        let many: BTreeSet<String> = (0..1_500).map(|n| format!("{n:04}")).collect();
        assert_eq!(
            page("/x", many, Some("9999"), None).names.len(),
            MAX_PAGE_SIZE
        );
    }
}

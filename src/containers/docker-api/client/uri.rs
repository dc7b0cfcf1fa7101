//! Builds request URIs, with all names and parameters URL-encoded.

use orc_base::url;

use crate::convert::filter::Filters;
use crate::convert::info::{API_VERSION, format_version};

/// The path and query of a request.
#[derive(Debug, Clone)]
pub(crate) struct RequestUri(String);

impl RequestUri {
    /// A URI for a fixed path, such as `/info`.
    pub(crate) fn new(path: &str) -> Self {
        Self(format!("/v{}{path}", format_version(API_VERSION)))
    }

    /// A URI in the server's own API version.
    pub(crate) fn unversioned(path: &str) -> Self {
        Self(path.to_owned())
    }

    /// A URI with `name` substituted into a pattern such as `/containers/{}/json`.
    pub(crate) fn with_name(pattern: &str, name: &str) -> Self {
        Self::new(pattern).name(name)
    }

    /// Fills in the path's placeholder.
    pub(crate) fn name(self, name: &str) -> Self {
        Self(self.0.replacen("{}", &url::encode(name).to_string(), 1))
    }

    pub(crate) fn param(mut self, name: &str, value: &str) -> Self {
        url::append_parameter(&mut self.0, name, value);
        self
    }

    pub(crate) fn optional_param(self, name: &str, value: Option<&str>) -> Self {
        match value {
            Some(value) => self.param(name, value),
            None => self,
        }
    }

    /// Adds `name=1` if `set` is true. False is expressed by omitting the parameter.
    pub(crate) fn flag(self, name: &str, set: bool) -> Self {
        if set { self.param(name, "1") } else { self }
    }

    /// Adds the `filters` parameter unless it is empty.
    pub(crate) fn filtered(self, filters: &Filters) -> Self {
        self.optional_param("filters", filters.encode().as_deref())
    }

    /// Requests orc's extension fields, which Docker's API does not have.
    pub(crate) fn extended(self) -> Self {
        self.flag("orc", true)
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::query::Query;

    #[test]
    fn names_are_encoded() {
        let uri =
            RequestUri::with_name("/images/{}/json", "a/b:c?d=e&f#%ü").param("x y", "1&2=3+4");
        let (path, query) = uri.as_str().split_once('?').unwrap();
        let name = path.strip_prefix("/v1.51/images/").unwrap();
        let name = name.strip_suffix("/json").unwrap();
        assert_eq!(url::decode(name).unwrap(), "a/b:c?d=e&f#%ü");
        assert_eq!(Query::parse(query).unwrap().get("x y"), Some("1&2=3+4"));
    }
}

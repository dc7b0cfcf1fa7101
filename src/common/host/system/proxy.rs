//! HTTP proxy settings, including per-request overrides from an API client.
//!
//! A client's settings apply only to its own request. They are task-local, so a [`crate::Host`] must read
//! them before it hands work to another task.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Proxy settings. An empty string means unset.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Proxies {
    pub http_proxy: String,
    pub https_proxy: String,
    pub no_proxy: String,
}

tokio::task_local! {
    static REQUEST_PROXIES: Proxies;
}

impl Proxies {
    /// The settings in this process's environment.
    pub fn from_env() -> Self {
        let variable = |name: &str| {
            let spellings = [name.to_owned(), name.to_ascii_lowercase()];
            let mut values = spellings.iter().filter_map(|name| std::env::var(name).ok());
            values.find(|value| !value.is_empty())
        };
        // Docker does not read it, so a SOCKS proxy for other programs must not fail a pull.
        let all = variable("ALL_PROXY").filter(|url| !url.to_lowercase().starts_with("socks"));
        let proxy = |name| variable(name).or_else(|| all.clone());
        Self {
            http_proxy: proxy("HTTP_PROXY").unwrap_or_default(),
            https_proxy: proxy("HTTPS_PROXY").unwrap_or_default(),
            no_proxy: variable("NO_PROXY").unwrap_or_default(),
        }
    }

    /// Takes each unset value from `fallback`.
    #[must_use]
    pub fn or(self, fallback: &Self) -> Self {
        let pick = |own: String, other: &str| if own.is_empty() { other.into() } else { own };
        Self {
            http_proxy: pick(self.http_proxy, &fallback.http_proxy),
            https_proxy: pick(self.https_proxy, &fallback.https_proxy),
            no_proxy: pick(self.no_proxy, &fallback.no_proxy),
        }
    }

    /// Applies a client's settings. The two `no_proxy` lists are merged, because a shell's
    /// `NO_PROXY=localhost` must not route an internal registry through the daemon's proxy.
    #[must_use]
    pub fn overridden_by(&self, mut client: Self) -> Self {
        if !client.no_proxy.is_empty() && !self.no_proxy.is_empty() {
            client.no_proxy = format!("{},{}", client.no_proxy, self.no_proxy);
        }
        client.or(self)
    }

    /// The settings as the variables that `git` reads.
    pub fn git_variables(&self) -> [(&'static str, String); 3] {
        // curl takes `*` only as the whole list, and does not exempt loopback by itself.
        let no_proxy = match self.no_proxy.as_str() {
            "*" => "*".to_owned(),
            list => format!("localhost,127.0.0.1,::1,{list}"),
        };
        [
            ("http_proxy", self.http_proxy.clone()),
            ("https_proxy", self.https_proxy.clone()),
            ("no_proxy", no_proxy.trim_end_matches(',').to_owned()),
        ]
    }

    /// A copy without user names and passwords, for display.
    #[must_use]
    pub fn masked(&self) -> Self {
        Self {
            http_proxy: mask(&self.http_proxy),
            https_proxy: mask(&self.https_proxy),
            no_proxy: self.no_proxy.clone(),
        }
    }

    /// Runs a request's handler with these settings.
    pub fn scope<F: Future>(self, handler: F) -> impl Future<Output = F::Output> {
        REQUEST_PROXIES.scope(self, handler)
    }

    /// Returns the current request's settings, or empty settings outside a request.
    pub fn for_current_request() -> Self {
        REQUEST_PROXIES.try_with(Clone::clone).unwrap_or_default()
    }
}

impl fmt::Debug for Proxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (http, https) = (mask(&self.http_proxy), mask(&self.https_proxy));
        write!(f, "Proxies({http:?}, {https:?}, {:?})", self.no_proxy)
    }
}

/// Hides the user name and password of a proxy URL.
///
/// Works on the raw text, so that the password in a malformed URL is hidden too.
pub fn mask(text: &str) -> String {
    let Some((before, host)) = text.rsplit_once('@') else {
        return text.to_owned();
    };
    let scheme = before.find("://").map_or("", |end| &before[..end + 3]);
    format!("{scheme}xxxxx:xxxxx@{host}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxies(https_proxy: &str, no_proxy: &str) -> Proxies {
        Proxies {
            http_proxy: String::new(),
            https_proxy: https_proxy.into(),
            no_proxy: no_proxy.into(),
        }
    }

    #[test]
    fn a_client_replaces_the_proxy_and_adds_exceptions() {
        let daemon = proxies("daemon:1", "a.test");
        assert_eq!(daemon.overridden_by(Proxies::default()), daemon);
        let both = daemon.overridden_by(proxies("client:1", "b.test"));
        assert_eq!(both, proxies("client:1", "b.test,a.test"));
    }
}

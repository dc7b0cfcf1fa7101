//! Git URLs of build contexts, `ADD` sources and remote Compose files: `URL[#REF[:PATH]]`.
//!
//! The URL and ref of a parsed [`Repository`] are safe to pass to `git`: neither can be taken for an
//! option, a remote helper, a local path or a revision expression.

use std::str::FromStr;

use orc_base::{Error, Result};

/// The only host that Docker and Compose accept without a scheme.
pub const GITHUB_PREFIX: &str = "github.com/";
/// How many characters of a URL an error shows.
const MAX_DISPLAY_CHARS: usize = 200;

/// A Git repository, and optionally a revision and a path in it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Repository {
    /// `https://…`, `http://…`, `ssh://…`, `git://…` or `user@host:path`.
    pub url: String,
    /// A branch, tag, full ref name or commit; `None` for the default branch.
    pub reference: Option<String>,
    /// A file or directory. It is not checked: the caller must confine it to the checkout.
    pub path: Option<String>,
}

impl FromStr for Repository {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let invalid = |reason: &str| Err(Error::invalid(format!("`{}` {reason}", redact(text))));
        let (url, fragment) = text.split_once('#').unwrap_or((text, ""));
        let url = if url.starts_with(GITHUB_PREFIX) {
            format!("https://{url}")
        } else {
            url.to_owned()
        };
        match url.split_once("://") {
            Some(("git" | "ssh" | "http" | "https", rest)) => {
                let authority = rest.split('/').next().unwrap_or_default();
                let host = authority.rsplit('@').next().unwrap_or_default();
                // ssh(1) would take a leading `-` for an option.
                if host.is_empty() || host.starts_with('-') || authority.starts_with('-') {
                    return invalid("has no valid host");
                }
            }
            Some(_) => {
                return invalid("has an unsupported scheme: expected https, http, ssh or git");
            }
            None if is_scp_like(&url) => {}
            None => return invalid("is not a Git repository URL"),
        }
        if url.contains(|c: char| c.is_control() || c.is_whitespace()) {
            return invalid("contains whitespace or control characters");
        }
        let (reference, path) = fragment.split_once(':').unwrap_or((fragment, ""));
        if !is_safe_ref(reference) {
            return invalid("has an invalid branch, tag or commit after `#`");
        }
        let non_empty = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        Ok(Self {
            url,
            reference: non_empty(reference),
            path: non_empty(path.trim_end_matches('/')),
        })
    }
}

impl Repository {
    /// The URL up to its path.
    pub fn origin(&self) -> &str {
        let end = match self.url.split_once("://") {
            Some((scheme, rest)) => rest
                .find('/')
                .map(|index| scheme.len() + "://".len() + index),
            None => self.url.find(':'),
        };
        end.map_or(&self.url, |end| &self.url[..=end])
    }

    /// In lower case, and without a port.
    pub fn host(&self) -> String {
        let origin = self
            .origin()
            .split_once("://")
            .map_or(self.origin(), |(_, rest)| rest);
        // What follows one of these is no part of the authority for an HTTP client.
        let authority = origin.split(['/', '?', '\\']).next().unwrap_or_default();
        let address = authority.rsplit('@').next().unwrap_or_default();
        let end = address
            .find(']')
            .map(|index| index + 1)
            .or(address.find(':'));
        address[..end.unwrap_or(address.len())].to_ascii_lowercase()
    }

    /// The repository that `.gitmodules` names by `url`, which may be relative to this one.
    pub fn resolve(&self, url: &str) -> Result<Self> {
        if !url.starts_with("./") && !url.starts_with("../") {
            return url.parse();
        }
        let path = self.url[self.origin().len()..].trim_end_matches('/');
        let mut segments = Vec::from_iter(path.split('/'));
        for segment in url
            .split('/')
            .filter(|segment| !["", "."].contains(segment))
        {
            if segment != ".." {
                segments.push(segment);
            } else if segments.pop().is_none() {
                return Err(Error::invalid(format!(
                    "`{}` leads out of its server",
                    redact(url)
                )));
            }
        }
        format!("{}{}", self.origin(), segments.join("/")).parse()
    }
}

/// Whether a build context is a URL of any kind rather than a local directory.
pub fn is_remote_context(text: &str) -> bool {
    text.contains("://") || text.starts_with(GITHUB_PREFIX) || text.starts_with("git@")
}

/// Whether a remote build context or Compose file is a repository rather than a download.
pub fn is_git_context(text: &str) -> bool {
    let url = text.split('#').next().unwrap_or_default();
    match url.split_once("://") {
        Some(("git" | "ssh", _)) => true,
        Some(("http" | "https", rest)) => rest.trim_end_matches('/').ends_with(".git"),
        Some(_) => false,
        None => url.starts_with(GITHUB_PREFIX) || is_scp_like(url),
    }
}

/// Whether a source of `ADD` is a repository. BuildKit's rule differs from [`is_git_context`] because
/// a source can also be a local file: `github.com/…` is one.
pub fn is_git_source(text: &str) -> bool {
    match text.split_once("://") {
        Some(("git" | "ssh", _)) => true,
        Some(("http" | "https", rest)) => {
            let path = rest.split(['#', '?']).next().unwrap_or_default();
            path.ends_with(".git")
        }
        _ => split_scp_like(text)
            .is_some_and(|(user, host, _)| is_word(user, "-_") && is_word(host, "-.")),
    }
}

/// A URL for a message: without its login, truncated, and with control characters escaped.
pub fn redact(text: &str) -> String {
    let text = orc_base::redact::logins(text);
    let mut redacted = String::new();
    for c in text.chars().take(MAX_DISPLAY_CHARS) {
        if c.is_control() {
            redacted.extend(c.escape_default());
        } else {
            redacted.push(c);
        }
    }
    redacted
}

/// Splits `user@host:path`.
fn split_scp_like(text: &str) -> Option<(&str, &str, &str)> {
    let (authority, path) = text.split_once(':')?;
    let (user, host) = authority.split_once('@')?;
    Some((user, host, path))
}

/// Whether `text` is a `user@host:path` in which no part looks like an option or a remote helper.
fn is_scp_like(text: &str) -> bool {
    let is_name =
        |text: &str| text.starts_with(|c: char| c.is_ascii_alphanumeric()) && is_word(text, "._-");
    split_scp_like(text).is_some_and(|(user, host, path)| {
        is_name(user) && is_name(host) && !path.is_empty() && !path.starts_with(['-', ':'])
    })
}

fn is_word(text: &str, punctuation: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || punctuation.contains(c);
    !text.is_empty() && text.chars().all(allowed)
}

/// Whether git takes `text` for neither an option nor an expression (git-check-ref-format(1)).
fn is_safe_ref(text: &str) -> bool {
    let allowed = |c: char| c.is_alphanumeric() || "._/-+@".contains(c);
    !text.starts_with(['-', '/']) && !text.contains("..") && text.chars().all(allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_the_urls_of_submodules() {
        for (parent, url, expected) in [
            (
                "https://a.example/org/shop.git#main",
                "../theme",
                Some(("https://a.example/org/theme", "a.example")),
            ),
            (
                "https://me:pw@A.example:8443/shop/",
                "./theme",
                Some(("https://me:pw@A.example:8443/shop/theme", "a.example")),
            ),
            (
                "git@a.example:org/shop.git",
                "../../other/theme.git",
                Some(("git@a.example:other/theme.git", "a.example")),
            ),
            (
                "git://[::1]:9418/shop",
                "../theme",
                Some(("git://[::1]:9418/theme", "[::1]")),
            ),
            (
                "git://a.example/shop",
                "git@b.example:theme",
                Some(("git@b.example:theme", "b.example")),
            ),
            (
                "git://a.example/shop",
                "https://b.example?@a.example/x",
                Some(("https://b.example?@a.example/x", "b.example")),
            ),
            ("https://a.example/shop", "../../b.example/theme", None),
            ("https://a.example/shop", "/srv/theme", None),
            ("https://a.example/shop", "file:///srv/theme", None),
            ("https://a.example/shop", "ext::sh -c id", None),
        ] {
            let found = parent.parse::<Repository>().unwrap().resolve(url).ok();
            let found = found.map(|found| (found.url.clone(), found.host()));
            assert_eq!(
                found,
                expected.map(|(url, host)| (url.into(), host.into())),
                "{url}"
            );
        }
    }

    #[test]
    fn recognizes_repositories() {
        for text in [
            "https://example.com/a/b.git",
            "https://example.com/a/b.git#main:sub",
            "git://example.com/x",
            "ssh://git@example.com/x",
            "git@example.com:a/b.git",
        ] {
            assert!(is_git_context(text) && is_git_source(text), "{text}");
            assert!(is_remote_context(text), "{text}");
            text.parse::<Repository>().unwrap();
        }
        for text in ["https://example.com/a.tar.gz", "file:///x.git", ".", "a:b"] {
            assert!(!is_git_context(text) && !is_git_source(text), "{text}");
        }
        assert!(is_git_context("github.com/a/b") && !is_git_source("github.com/a/b"));
    }

    #[test]
    fn rejects_options_helpers_and_expressions() {
        for text in [
            "ext::sh -c touch% /tmp/x.git",
            "--upload-pack=touch /tmp/x",
            "-oProxyCommand=x@host:path",
            "ssh://-oProxyCommand=x/path",
            "ssh://-o@host/path",
            "git@-oProxyCommand=x:path",
            "git@host:-x",
            "git@host::ext",
            "https://example.com/x.git#--upload-pack=x",
            "https://example.com/x.git#a..b",
            "https://example.com/x.git#a b",
            "https://example.com/x.git#$(x)",
            "https://example.com/ x.git",
            "file:///etc/x.git",
            "/etc/x.git#a://b",
        ] {
            assert!(text.parse::<Repository>().is_err(), "{text}");
        }
        let parsed: Repository = "https://h/x.git#v1:../../etc".parse().unwrap();
        assert_eq!(parsed.path.as_deref(), Some("../../etc"));
    }
}

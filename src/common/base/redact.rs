//! Hides the logins of URLs and image references. Errors, warnings and the daemon's log all pass through it.
//!
//! It works on raw text, because the URL that a message quotes is often malformed.

/// Replaces `USER:PASSWORD` in each URL, and the lone user of an HTTP URL, which is usually a token.
pub fn logins(text: impl Into<String>) -> String {
    let text = text.into();
    if !text.contains('@') {
        return text;
    }
    // restic's `s3:HOST/BUCKET` needs no slashes.
    let text = hide_after("s3:", &hide_after("://", &text));
    let mut shown = String::new();
    for word in text.split_inclusive(|c: char| c.is_whitespace() || matches!(c, '"' | '`' | '/')) {
        match registry_after_login(word) {
            Some(registry) => shown.extend(["xxxxx@", registry]),
            None => shown.push_str(word),
        }
    }
    shown
}

/// The login of `LOGIN@HOST/NAME`. In an image reference, `@` may only introduce a digest, which has no slash.
pub fn image_login(reference: &str) -> Option<&str> {
    let (start, _) = reference.rsplit_once('/')?;
    Some(start.rsplit_once('@')?.0)
}

/// Replaces the login in a text that is known to be an image reference. Unlike [`logins`], it needs no particular form.
pub fn image(reference: &str) -> String {
    match image_login(reference) {
        Some(login) => format!("xxxxx{}", &reference[login.len()..]),
        None => reference.to_owned(),
    }
}

/// The end of `USER:PASSWORD@HOST[:PORT]/`.
fn registry_after_login(word: &str) -> Option<&str> {
    let (login, registry) = word.rsplit_once('@')?;
    let address = registry.strip_suffix('/')?;
    let (host, port) = address.split_once(':').unwrap_or((address, "443"));
    let is_host = host.starts_with(char::is_alphanumeric) && port.parse::<u16>().is_ok();
    (is_host && login.contains(':') && !login.ends_with(":xxxxx")).then_some(registry)
}

fn hide_after(marker: &str, text: &str) -> String {
    let mut pieces = text.split_inclusive(marker);
    let mut shown = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let is_http = shown.ends_with("http://") || shown.ends_with("https://");
        match login(piece).filter(|login| is_http || login.contains(':')) {
            Some(login) => shown.extend(["xxxxx", &piece[login.len()..]]),
            None => shown.push_str(piece),
        }
    }
    shown
}

/// The user information at the start of `text`, which follows a scheme.
fn login(text: &str) -> Option<&str> {
    let url = text
        .split(|c: char| c.is_whitespace() || matches!(c, '"' | '`'))
        .next()?;
    let url = url.split("@sha256:").next()?;
    // A bracket starts an IPv6 address, or an optional part in a usage hint.
    if url.starts_with('[') || url.starts_with("http://") || url.starts_with("https://") {
        return None;
    }
    let authority = url.split('/').next()?;
    if let Some((login, _)) = authority.rsplit_once('@') {
        return Some(login);
    }
    // What is no port starts a password with a slash, as the keys of AWS have.
    let (_, port) = authority.split_once(':')?;
    let (login, rest) = url.rsplit_once('@')?;
    // Digits may start one too, if a second address with a path follows.
    let has_address = !login.ends_with('/') && rest.contains('/');
    (port.parse::<u16>().is_err() || has_address).then_some(login)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hides_every_form_of_login() {
        for scheme in [
            "https://",
            "ssh://",
            "s3:",
            "s3://",
            "s3:http://",
            "rest:https://",
        ] {
            for login in ["a:b", ":b", "a:b@c", "a:b/c+d", "a:/b", "a:b#?'ü", "a@b:c"] {
                let text = |login: &str| format!("`{scheme}{login}@h:1/p` or {scheme}{login}@h");
                assert_eq!(logins(text(login)), text("xxxxx"));
            }
        }
        assert_eq!(logins("s3:http://a:12/b@h/p"), "s3:http://xxxxx@h/p");
        assert_eq!(logins("https://token@h/a@b"), "https://xxxxx@h/a@b");
        for login in ["a:b", "a:b@c", "a@b:c"] {
            let text = |login: &str| format!("pull {login}@h/a:1, `{login}@h:1/a@sha256:1f`");
            assert_eq!(logins(text(login)), text("xxxxx"));
        }
    }

    #[test]
    fn hides_any_login_of_an_image() {
        for login in ["token", "a:b", "a:b/c", "a@b:c", "a/b"] {
            for rest in ["@h/a", "@h:1/a/b:2@sha256:1f"] {
                assert_eq!(image(&format!("{login}{rest}")), format!("xxxxx{rest}"));
            }
        }
        for reference in ["app", "app@sha256:1f", "h:1/a/b:2@sha256:1f"] {
            assert_eq!(image(reference), reference);
        }
    }

    #[test]
    fn leaves_other_addresses() {
        for text in [
            "ssh://deploy@prod:22",
            "git@h:team/app",
            "sftp:ann@h:/backups",
            "data:/app/@types/node",
            "/images/app:1@sha256:1f/json",
            "http[s]://[user:password@]host",
            "https://h:8443/@scope/name",
            "https://h:8443/app@v1",
            "oci://h:5000/app:1@sha256:12",
            "docker-image://alpine:3@sha256:12",
            "http://h: ask ops@example.com",
        ] {
            assert_eq!(logins(text), text);
        }
    }
}

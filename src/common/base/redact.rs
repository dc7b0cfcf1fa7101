//! Hides the logins of URLs in messages. Errors, warnings and the daemon's log all pass through it.
//!
//! It works on raw text, because the URL that a message quotes is often malformed.

/// Replaces `USER:PASSWORD` in each URL, and the lone user of an HTTP URL, which is usually a token.
pub fn logins(text: impl Into<String>) -> String {
    let text = text.into();
    if !text.contains('@') {
        return text;
    }
    // restic's `s3:HOST/BUCKET` needs no slashes.
    hide_after("s3:", &hide_after("://", &text))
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
    let (login, _) = url.rsplit_once('@')?;
    port.parse::<u16>().is_err().then_some(login)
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
        assert_eq!(logins("https://token@h/a@b"), "https://xxxxx@h/a@b");
    }

    #[test]
    fn leaves_other_addresses() {
        for text in [
            "ssh://deploy@prod:22",
            "http[s]://[user:password@]host",
            "https://h:8443/@scope/name",
            "oci://h:5000/app:1@sha256:12",
            "docker-image://alpine:3@sha256:12",
            "http://h: ask ops@example.com",
        ] {
            assert_eq!(logins(text), text);
        }
    }
}

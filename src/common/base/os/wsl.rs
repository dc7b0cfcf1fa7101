//! Translates a Windows path to its WSL equivalent. On any other Linux host that path does not exist, so the
//! files are uploaded instead.

/// `windows` must use `/` as its separator.
pub(super) fn path(windows: &str) -> String {
    let plain = windows
        .strip_prefix("//?/UNC")
        .map(|share| format!("/{share}"));
    let plain = plain
        .as_deref()
        .or(windows.strip_prefix("//?/"))
        .unwrap_or(windows);
    if let [drive, b':', b'/', ..] = plain.as_bytes() {
        return format!(
            "/mnt/{}{}",
            char::from(drive.to_ascii_lowercase()),
            &plain[2..]
        );
    }
    match plain
        .strip_prefix("//")
        .and_then(|share| share.split_once('/'))
    {
        Some(("wsl$" | "wsl.localhost", rest)) => {
            format!("/{}", rest.split_once('/').unwrap_or_default().1)
        }
        Some((server, rest)) => format!("/mnt/unc/{server}/{rest}"),
        None => plain.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn drives_and_distributions_are_named_as_by_wslpath() {
        for (windows, linux) in [
            ("C:/Users/Ann Lee/shop", "/mnt/c/Users/Ann Lee/shop"),
            ("//?/D:/shop", "/mnt/d/shop"),
            ("//wsl$/Debian/home/ann", "/home/ann"),
            ("//wsl.localhost/Debian", "/"),
            ("//?/UNC/wsl.localhost/Debian/srv", "/srv"),
            ("//nas/projects/shop", "/mnt/unc/nas/projects/shop"),
            ("/var/run/docker.sock", "/var/run/docker.sock"),
        ] {
            assert_eq!(super::path(windows), linux);
        }
    }
}

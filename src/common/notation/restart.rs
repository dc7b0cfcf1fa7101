//! Restart policies, as in `--restart` and Compose's `restart`.

use orc_base::{Error, Result};
use orc_host::container::RestartPolicy;

/// Parses `no`, `always`, `unless-stopped` or `on-failure[:MAX]`. A maximum of 0 means no limit.
pub fn parse(text: &str) -> Result<RestartPolicy> {
    if let Some(count) = text.strip_prefix("on-failure:") {
        let count: u32 = count
            .parse()
            .map_err(|_| Error::invalid(format!("invalid restart count `{count}`")))?;
        return Ok(RestartPolicy::OnFailure {
            max_retries: (count > 0).then_some(count),
        });
    }
    match text {
        "no" | "" => Ok(RestartPolicy::No),
        "always" => Ok(RestartPolicy::Always),
        "unless-stopped" => Ok(RestartPolicy::UnlessStopped),
        "on-failure" => Ok(RestartPolicy::OnFailure { max_retries: None }),
        _ => Err(Error::invalid(format!(
            "invalid restart policy `{text}`: use no, always, on-failure[:n] or unless-stopped"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_policies() {
        let on_failure = |max_retries| RestartPolicy::OnFailure { max_retries };
        assert_eq!(parse("always").unwrap(), RestartPolicy::Always);
        assert_eq!(parse("on-failure:3").unwrap(), on_failure(Some(3)));
        assert_eq!(parse("on-failure:0").unwrap(), on_failure(None));
        for bad in ["sometimes", "on-failure:x", "always:3", "on-failure:-1"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}

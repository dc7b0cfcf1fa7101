//! Decides whether a service carries the user's registry credentials to the nodes.

use std::time::Duration;

use orc_base::{Error, Kind, Result};
use orc_host::Host;
use orc_host::image::Credentials;

use crate::job::notice::{Notice, Report};

/// The time allowed for the anonymous lookup that shows an image to be public.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// The credentials that the nodes get for `image`. If `share` is `None`, the `stored` credentials are shared
/// only for a private image.
pub async fn for_nodes(
    host: &dyn Host,
    image: &str,
    share: Option<bool>,
    stored: impl Future<Output = Option<Credentials>>,
    report: &dyn Report,
) -> Option<Credentials> {
    if share == Some(false) || orc_host::volume::project_files::is_cluster_image(image) {
        return None;
    }
    let stored = stored.await?;
    if share.is_none() {
        let local = host.inspect_image(image).await;
        if local.is_ok_and(|local| local.digests.is_empty()) {
            return None;
        }
        let probe = is_private(|login| host.check_image(image, Some(login)), &stored);
        let answer = tokio::time::timeout(PROBE_TIMEOUT, probe).await;
        match answer.unwrap_or_else(|_| Err(Error::timeout("the registry is busy or unreachable")))
        {
            Ok(true) => {}
            Ok(false) => return None,
            Err(error) => {
                report.warn(&format!(
                    "cannot confirm that {image} needs and accepts your registry credentials, so they are not stored: {error}; deploy again if nodes cannot pull it"
                ));
                return None;
            }
        }
        report.notice(Notice::StoringLogin(image.to_owned()));
    }
    Some(stored)
}

/// Only a refusal counts, because the namespace's editors can pull with a stored login.
async fn is_private<F>(check: impl Fn(Credentials) -> F, login: &Credentials) -> Result<bool>
where
    F: Future<Output = Result<()>>,
{
    match check(Credentials::default()).await {
        Ok(()) => Ok(false),
        Err(error) if error.kind() == Kind::Denied => match check(login.clone()).await {
            // A wrong login must not replace the one that the service has.
            Err(error) if error.kind() == Kind::Denied => Err(error),
            _ => Ok(true),
        },
        // Some registries hide a private repository.
        Err(error) if error.kind() == Kind::NotFound => check(login.clone()).await.map(|()| true),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn only_a_refusal_means_private() {
        let login = Credentials::basic("ann", "pw");
        for (anonymous, logged_in, expected) in [
            (None, None, Some(false)),
            (Some(Kind::Denied), None, Some(true)),
            (Some(Kind::Denied), Some(Kind::Denied), None),
            (Some(Kind::Denied), Some(Kind::Timeout), Some(true)),
            (Some(Kind::NotFound), None, Some(true)),
            (Some(Kind::NotFound), Some(Kind::NotFound), None),
            (Some(Kind::Unavailable), None, None),
            (Some(Kind::Timeout), None, None),
            (Some(Kind::Invalid), None, None),
        ] {
            let check = |sent: Credentials| {
                let failure = if sent == login { logged_in } else { anonymous };
                std::future::ready(Error::all(failure.map(|kind| Error::new(kind, "no"))))
            };
            let found = is_private(check, &login).now_or_never().unwrap();
            assert_eq!(found.ok(), expected, "{anonymous:?}");
        }
    }
}

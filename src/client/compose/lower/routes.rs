//! Parses a service's `x-orc-route` and checks its references against the project.

use orc_base::{Context as _, Error, Result};
use orc_host::ingress::settings::{RouteSettings, SecretUse};
use orc_host::ingress::table::KeyPair;

use crate::model::Project;
use crate::model::service::Service;

/// Fails if the proxy could not use the secret, so that no deployment or handover begins with it.
pub(crate) fn check_secret(name: &str, purpose: SecretUse, text: &str) -> Result<()> {
    if purpose == SecretUse::Certificate {
        let pair = KeyPair::from_bundle(text);
        orc_tls::server_key(&pair.chain, &pair.key)
            .context(|| format!("x-orc-route: secret {name}"))?;
    }
    purpose.check(text).context(|| format!("secret {name}"))
}

/// Returns an empty list if the key is absent.
pub(crate) fn routes(project: &Project, service: &Service) -> Result<Vec<RouteSettings>> {
    let Some(value) = &service.route else {
        return Ok(Vec::new());
    };
    let checked = RouteSettings::parse_all(value).and_then(|routes| {
        if let Some(name) = routes
            .iter()
            .flat_map(RouteSettings::services)
            .find(|name| project.service(name).is_none())
        {
            return Err(project.no_such_service(name));
        }
        for (key, name, _) in routes.iter().flat_map(RouteSettings::secrets) {
            if !project.secrets.contains_key(name) {
                return Err(Error::invalid(format!(
                    "{key}: secret {name} is not declared"
                )));
            }
        }
        Ok(routes)
    });
    checked.context(|| "x-orc-route")
}

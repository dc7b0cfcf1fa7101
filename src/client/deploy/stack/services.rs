//! Finds the services of a stack.

use orc_base::Result;
use orc_compose::stack::deploy::stack_of;
use orc_host::swarm::{Membership, Service};

/// The services of a stack. Empty if there is no such stack.
pub async fn list(membership: &dyn Membership, stack: &str) -> Result<Vec<Service>> {
    let mut all = membership.services().await?.list_services().await?;
    all.retain(|service| stack_of(&service.spec.labels) == Some(stack));
    Ok(all)
}

/// The name of a stack's service in the Compose file: `web` for `shop_web`.
pub fn short_name<'a>(service: &'a str, stack: &str) -> &'a str {
    service
        .strip_prefix(&format!("{stack}_"))
        .unwrap_or(service)
}

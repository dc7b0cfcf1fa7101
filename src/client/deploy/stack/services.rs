//! Finds the services of a stack.

use orc_base::Result;
use orc_compose::stack::objects::stack_of;
use orc_host::swarm::{Membership, Service};

pub use orc_swarm::names::short_name;

/// The services of a stack. Empty if there is no such stack.
pub async fn list(membership: &dyn Membership, stack: &str) -> Result<Vec<Service>> {
    let mut all = membership.services().await?.list_services().await?;
    all.retain(|service| stack_of(&service.spec.labels) == Some(stack));
    Ok(all)
}

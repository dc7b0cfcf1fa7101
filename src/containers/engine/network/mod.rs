//! Networks, and the endpoints of containers on them.

pub(crate) mod cluster;
pub(crate) mod connect;
pub(crate) mod default_bridge;
pub(crate) mod endpoints;
pub(crate) mod forward;
pub(crate) mod host_names;
pub(crate) mod links;
pub(crate) mod networks;
pub(crate) mod overlay_keys;
pub(crate) mod overlays;
pub(crate) mod sysctls;

//! orc's own routes on a manager's cluster port.

use orc_base::route::Route;

/// Takes a [`crate::pki::workload::SigningRequest`], and returns an [`orc_identity::Svid`].
pub const IDENTITY: Route = orc_base::route!(POST "/orc/v1/identity" (Node, JsonUpTo(1 << 20)));

/// Upgrades the connection to the Docker API of a namespace.
pub const SESSION: Route = orc_base::route!(GET "/orc/v1/namespaces/{}/session" (Session, Empty));

pub const ROUTES: &[Route] = &[IDENTITY, SESSION];

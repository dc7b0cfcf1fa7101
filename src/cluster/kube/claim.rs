//! Cluster-wide unique resources that objects hold: Service cluster IPs and node ports.
//!
//! Each kind declares what an object holds and what it needs allocated. The API server allocates and releases
//! them in the transaction that writes the object.

/// The pool that a value is allocated from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Pool {
    /// Service cluster IPs.
    Addresses,
    NodePorts,
}

impl Pool {
    /// The pool's name in store keys.
    pub fn name(self) -> &'static str {
        match self {
            Self::Addresses => "addresses",
            Self::NodePorts => "ports",
        }
    }
}

/// A value that an object holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    pub pool: Pool,
    /// For example `10.96.0.1` or `30080`.
    pub value: String,
    /// The path of the field that contains the value.
    pub field: String,
}

/// A request for any free value from a pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AllocationRequest {
    pub pool: Pool,
    /// JSON pointers to the fields that receive the value.
    pub pointers: Vec<String>,
}

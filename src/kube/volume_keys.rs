//! The names by which admission, the binding controller and nodes cooperate on persistent volumes.

/// The provisioner of local storage classes, and the CSI driver name of their volumes.
pub const LOCAL_PROVISIONER: &str = "local.orc.dev";
/// The class and driver of the objects that mirror the named volumes of services. They are bound elsewhere.
pub const SERVICE_VOLUMES: &str = "volumes.orc.dev";
/// Set to `true` on the class of claims that name none.
pub const IS_DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";
/// The finalizer that keeps a claim while a pod uses it.
pub const CLAIM_PROTECTION: &str = "kubernetes.io/pvc-protection";
/// The finalizer that keeps a volume while it is bound, or its data is still to be deleted.
pub const VOLUME_PROTECTION: &str = "kubernetes.io/pv-protection";
/// A label of a local volume: the node that has its data.
pub const NODE: &str = "orc.dev/node";
/// An annotation of a local volume that a pod has used. From then on its node does not create it again.
pub const INITIALIZED: &str = "orc.dev/initialized";
/// The `status.reason` by which a node reports that it has deleted a released volume's data.
pub const DATA_DELETED: &str = "DataDeleted";

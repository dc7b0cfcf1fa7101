//! The names and keys that admission, the binding controller and nodes share for persistent volumes.

/// The provisioner of local storage classes, and the CSI driver name of their volumes.
pub const LOCAL_PROVISIONER: &str = "local.orc.dev";
/// The class and driver of the objects that mirror the named volumes of services. The binding controller does
/// not bind them.
pub const SERVICE_VOLUMES: &str = "volumes.orc.dev";
/// The annotation that is `true` on the default storage class.
pub const IS_DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";
/// The finalizer that keeps a claim while a pod uses it.
pub const PVC_PROTECTION: &str = "kubernetes.io/pvc-protection";
/// The finalizer that keeps a volume while it is bound, or its data is still to be deleted.
pub const PV_PROTECTION: &str = "kubernetes.io/pv-protection";
/// The label that names the node holding a local volume's data.
pub const NODE_LABEL: &str = "orc.dev/node";
/// The annotation of a local volume that a pod has used. Once it is set, the node does not create the volume
/// again.
pub const INITIALIZED: &str = "orc.dev/initialized";
/// The `status.reason` by which a node reports that it has deleted a released volume's data.
pub const DATA_DELETED: &str = "DataDeleted";

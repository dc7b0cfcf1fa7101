//! The keys of Swarm services that this crate must know. `orc_swarm::keys` has the others.

/// On a pod: the settings that the pod spec cannot express. `Extras::KEY` reads it.
pub const EXTRAS: &str = "orc.dev/extras";
/// The last applied service spec and the objects generated from it. `Applied::from_annotation` reads it.
pub const APPLIED: &str = "orc.dev/applied";
/// The previous value of [`APPLIED`].
pub const PREVIOUS: &str = "orc.dev/previous";

macro_rules! part_of {
    () => {
        "orc.dev/part-of"
    };
}

/// On a Secret or ConfigMap: what it is part of. Such an object is not listed as a Swarm secret or config.
pub const PART_OF: &str = part_of!();
/// Selects the config maps that describe overlay networks, which every node may list.
pub const OVERLAY_SELECTOR: &str = concat!(part_of!(), "=network");

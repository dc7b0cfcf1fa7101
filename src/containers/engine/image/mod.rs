//! Images and registries, on top of `orc_image`.

pub(crate) mod conversion;
pub(crate) mod images;
pub(crate) mod layers;
pub(crate) mod pulls;
pub(crate) mod registries;

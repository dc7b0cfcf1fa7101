//! Service volumes that come from a storage class. Their mounts have the driver [`CLAIM_DRIVER`], so a release
//! without this feature fails to find a plugin instead of using a local volume.

use std::collections::BTreeMap;

use orc_base::error::excerpt;
use orc_base::name::dns_label;
use orc_base::units::parse_bytes;
use orc_base::{Context, Error, Name, Result};

use crate::container::Mount;

pub const CLAIM_DRIVER: &str = "claim.orc.dev";

/// The driver's options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageRequest {
    pub class: String,
    pub bytes: i64,
    pub access_mode: &'static str,
}

impl StorageRequest {
    pub fn parse(options: &BTreeMap<String, String>) -> Result<Self> {
        let invalid = |text: &str| Err(Error::invalid(text));
        let option = |key, default| options.get(key).map_or(default, String::as_str);
        if let Some(key) = options
            .keys()
            .find(|key| !["access_mode", "class", "size"].contains(&key.as_str()))
        {
            return invalid(&format!(
                "unknown key `{}`: use class, size and access_mode",
                excerpt(key)
            ));
        }
        let class = option("class", "");
        if class
            .split('.')
            .any(|part| part.is_empty() || dns_label(part) != part)
        {
            return invalid("class: must be the name of a StorageClass");
        }
        // Both Compose's `10g` and Kubernetes' `10Gi` are binary.
        let size = option("size", "1g");
        let bytes = parse_bytes(size.strip_suffix('i').unwrap_or(size)).context(|| "size")?;
        let Ok(bytes @ 0x10_0000..) = i64::try_from(bytes) else {
            return invalid("size: must be at least 1m and less than 8192p");
        };
        let mode = option("access_mode", "ReadWriteOnce");
        let Some(access_mode) = ["ReadWriteOnce", "ReadWriteMany"]
            .into_iter()
            .find(|known| *known == mode)
        else {
            return invalid("access_mode: must be ReadWriteOnce or ReadWriteMany");
        };
        Ok(Self {
            class: class.to_owned(),
            bytes,
            access_mode,
        })
    }

    /// The size as a Kubernetes quantity.
    pub fn quantity(&self) -> String {
        let unit = (self.bytes.trailing_zeros() / 10).min(4);
        format!(
            "{}{}",
            self.bytes >> (unit * 10),
            ["", "Ki", "Mi", "Gi", "Ti"][unit as usize]
        )
    }
}

/// The volume's name and its request, if the mount uses a storage class.
pub fn storage_request(mount: &Mount) -> Result<Option<(&str, StorageRequest)>> {
    match mount {
        Mount::Volume {
            name,
            driver,
            options,
            ..
        } if driver == CLAIM_DRIVER => {
            name.parse::<Name>()
                .context(|| "a volume of a storage class needs a fixed name")?;
            Ok(Some((
                name,
                StorageRequest::parse(options).context(|| format!("volume {name}"))?,
            )))
        }
        _ => Ok(None),
    }
}

pub fn is_claim(mount: &Mount) -> bool {
    matches!(mount, Mount::Volume { driver, .. } if driver == CLAIM_DRIVER)
}

/// The name of a volume's PersistentVolumeClaim, in the namespace of its services.
pub fn claim_name(volume: &str) -> String {
    dns_label(volume)
}

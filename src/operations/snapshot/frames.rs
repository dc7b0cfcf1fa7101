//! Length-prefixed postcard values. A list has an end marker, so a truncated one is an error.

use std::io::{Read, Write};

use orc_base::{Context, Error, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Enough for the block checksums of a 3 TiB file.
const MAX_FRAME_BYTES: u32 = 1 << 30;
/// About ten million files.
const MAX_LIST_BYTES: u64 = 2 << 30;
const LIST_MAGIC: &[u8; 12] = b"orc-list-v1\n";

pub(crate) fn write(out: &mut dyn Write, value: &impl Serialize) -> Result<()> {
    let bytes = postcard::to_vec(value).map_err(|error| Error::internal(error.to_string()))?;
    out.write_all(&checked_length(bytes.len())?.to_be_bytes())?;
    Ok(out.write_all(&bytes)?)
}

pub(crate) fn read<T: DeserializeOwned>(input: &mut dyn Read) -> Result<T> {
    let (mut length, mut bytes) = ([0; 4], Vec::new());
    input
        .read_exact(&mut length)
        .context(|| "read snapshot data")?;
    let length = checked_length(u32::from_be_bytes(length) as usize)?;
    input.take(length.into()).read_to_end(&mut bytes)?;
    postcard::from_bytes(&bytes)
        .map_err(|error| Error::invalid(format!("invalid snapshot data: {error}")))
}

fn checked_length(length: usize) -> Result<u32> {
    let length = u32::try_from(length)
        .ok()
        .filter(|length| *length <= MAX_FRAME_BYTES);
    length.ok_or_else(|| {
        Error::exhausted(format!(
            "the metadata of one file exceeds {MAX_FRAME_BYTES} bytes"
        ))
    })
}

pub fn write_list(
    out: &mut dyn Write,
    items: impl IntoIterator<Item = impl Serialize>,
) -> Result<()> {
    out.write_all(LIST_MAGIC)?;
    for item in items {
        write(out, &Some(item))?;
    }
    write(out, &None::<()>)?;
    Ok(out.flush()?)
}

pub fn read_list<T: DeserializeOwned, C: FromIterator<T>>(input: &mut dyn Read) -> Result<C> {
    let mut magic = [0; LIST_MAGIC.len()];
    input
        .read_exact(&mut magic)
        .context(|| "read snapshot data")?;
    if magic != *LIST_MAGIC {
        return Err(Error::unsupported(
            "unknown snapshot format: run the same version of orc on both nodes",
        ));
    }
    let mut input = input.take(MAX_LIST_BYTES);
    let list = std::iter::from_fn(|| read::<Option<T>>(&mut input).transpose()).collect();
    if input.limit() == 0 {
        return Err(Error::exhausted(format!(
            "the list of files exceeds {MAX_LIST_BYTES} bytes"
        )));
    }
    list
}

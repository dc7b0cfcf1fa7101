//! `--gpus`: `all`, a count, or the fields `count`, `device`, `driver`, `capabilities` and `options`.

use std::collections::BTreeSet;

use orc_base::{Context, Error, Result};
use orc_host::container::device_request::DeviceRequest;

use crate::flags::csv;

/// Parses one `--gpus` flag.
pub fn request(text: &str) -> Result<DeviceRequest> {
    parse(text).context(|| format!("`--gpus {text}`"))
}

fn parse(text: &str) -> Result<DeviceRequest> {
    let fields = |text: &str| csv::parse_options(text).map_err(Error::invalid);
    let list = |text: &str| text.split(',').map(String::from).collect::<Vec<_>>();
    let (mut request, mut seen) = (DeviceRequest::default(), BTreeSet::new());
    let (mut count, mut capabilities, mut options) = (None, Vec::new(), Vec::new());
    for field in fields(text)? {
        let (key, value) = match field {
            (key, Some(value)) => (key, value),
            (value, None) => ("count".into(), value),
        };
        match key.as_str() {
            "count" if value == "all" => count = Some(-1),
            "count" => {
                let invalid = |_| Error::invalid(format!("`{value}` is not `all` or a number"));
                count = Some(value.parse().map_err(invalid)?);
            }
            "device" => request.ids = list(&value),
            "driver" => request.driver = value,
            "capabilities" => capabilities = list(&value),
            "options" => options = fields(&value)?,
            _ => {
                return Err(Error::invalid(format!(
                    "unknown key `{key}`: use count, device, driver, capabilities or options"
                )));
            }
        }
        if let Some(key) = seen.replace(key) {
            return Err(Error::invalid(format!("`{key}` is given twice")));
        }
    }
    capabilities.push("gpu".into());
    let options = options.into_iter();
    Ok(DeviceRequest {
        count: count.unwrap_or(i64::from(request.ids.is_empty())),
        capabilities: vec![capabilities],
        options: Some(
            options
                .map(|(key, value)| (key, value.unwrap_or_default()))
                .collect(),
        ),
        ..request
    })
}

//! Converts `docker update` requests. The body is a subset of `HostConfig`: resource limits and the restart
//! policy.

use orc_base::Result;
use orc_host::container::Resources;
use orc_host::container::update::ContainerUpdate;

use crate::convert::unsupported::{self, Section};
use crate::convert::{create, resources};
use crate::wire::host_config::{HostConfig, RestartPolicy};

pub(crate) fn to_wire(update: &ContainerUpdate) -> HostConfig {
    let mut body = HostConfig {
        restart_policy: update
            .restart
            .map(create::restart_to_wire)
            .unwrap_or_default(),
        ..HostConfig::default()
    };
    resources::to_wire(&update.resources, &mut body);
    body
}

/// The inverse of [`to_wire`]. Also returns warnings about ignored settings.
pub(crate) fn from_wire(body: &HostConfig) -> Result<(ContainerUpdate, Vec<String>)> {
    let mut warnings = Vec::new();
    unsupported::check(Section::HostConfig, &body.other, &mut warnings)?;
    if !has_only_updatable_members(body) {
        warnings.push("only resource limits and `RestartPolicy` can be updated: the other fields were ignored".into());
    }
    let policy = &body.restart_policy;
    let restart = match policy.name.is_empty() {
        true => None,
        false => Some(create::restart_from_wire(policy)?),
    };
    let update = ContainerUpdate {
        resources: Resources {
            // Unlike for the other limits, 0 removes this limit.
            pids: body.pids_limit.map(|pids| if pids > 0 { pids } else { -1 }),
            ..resources::from_wire(body)?
        },
        restart,
    };
    Ok((update, warnings))
}

fn has_only_updatable_members(body: &HostConfig) -> bool {
    let mut rest = body.clone();
    resources::to_wire(&Resources::default(), &mut rest);
    rest.restart_policy = RestartPolicy::default();
    rest.other.clear();
    rest == HostConfig::default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(body: serde_json::Value) -> Result<(ContainerUpdate, Vec<String>)> {
        from_wire(&serde_json::from_value(body).unwrap())
    }

    #[test]
    fn update_round_trips() {
        let update = ContainerUpdate {
            resources: Resources {
                memory_bytes: Some(1 << 26),
                pids: Some(-1),
                memory_swappiness: Some(0),
                ..Resources::default()
            },
            restart: Some(orc_host::container::RestartPolicy::No),
        };
        for update in [update, ContainerUpdate::default()] {
            let text = serde_json::to_string(&to_wire(&update)).unwrap();
            let back = from_wire(&serde_json::from_str(&text).unwrap()).unwrap();
            assert_eq!(back, (update, vec![]), "{text}");
        }
    }

    #[test]
    fn docker_cli_request_is_parsed() {
        // `docker update --memory 100m --cpus 0.5 --restart on-failure:3`, version 28.
        let (update, warnings) = read(json!({
            "CpuShares": 0, "Memory": 104_857_600, "NanoCpus": 500_000_000, "CgroupParent": "",
            "BlkioWeight": 0, "BlkioWeightDevice": null, "BlkioDeviceReadBps": null,
            "CpuPeriod": 0, "CpuQuota": 0, "CpuRealtimePeriod": 0, "CpuRealtimeRuntime": 0,
            "CpusetCpus": "", "CpusetMems": "", "Devices": null, "DeviceCgroupRules": null,
            "DeviceRequests": null, "MemoryReservation": 0, "MemorySwap": 0,
            "MemorySwappiness": null, "OomKillDisable": null, "PidsLimit": null, "Ulimits": null,
            "CpuCount": 0, "CpuPercent": 0, "IOMaximumIOps": 0, "IOMaximumBandwidth": 0,
            "RestartPolicy": {"Name": "on-failure", "MaximumRetryCount": 3}
        }))
        .unwrap();
        assert_eq!(warnings, [""; 0]);
        assert_eq!(update.resources.memory_bytes, Some(100 << 20));
        assert_eq!(update.resources.nano_cpus, Some(500_000_000));
        assert_eq!(update.resources.pids, None);
        let on_failure = orc_host::container::RestartPolicy::OnFailure {
            max_retries: Some(3),
        };
        assert_eq!(update.restart, Some(on_failure));
    }

    #[test]
    fn other_members_cause_a_warning() {
        let (_, warnings) = read(json!({"Memory": 1, "Privileged": true})).unwrap();
        assert!(warnings[0].contains("only resource limits"), "{warnings:?}");
        let (_, warnings) = read(json!({"CpuPercent": 5})).unwrap();
        assert!(warnings[0].contains("CpuPercent"), "{warnings:?}");
        assert!(read(json!({"RestartPolicy": {"Name": "often"}})).is_err());
    }
}

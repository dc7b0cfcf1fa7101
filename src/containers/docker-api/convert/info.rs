//! Converts system information to and from the JSON of `docker info` and `docker version`.

use std::collections::BTreeMap;

use orc_base::{Result, Time};
use orc_host::swarm::LocalState;
use orc_host::system::Info;
use orc_host::system::proxy::Proxies;
use serde_json::{Value, json};

use crate::convert::cluster;
use crate::convert::mapping::{decode, encode, mapping};
use crate::wire::system as wire;

/// The newest supported Docker API version.
pub(crate) const API_VERSION: (u32, u32) = (1, 51);
pub(crate) const MIN_API_VERSION: (u32, u32) = (1, 24);

/// Formats an API version, such as `1.51`.
pub(crate) fn format_version((major, minor): (u32, u32)) -> String {
    format!("{major}.{minor}")
}

mapping! {
    Info => wire::Info {
        id => id,
        cdi_spec_dirs => cdi_spec_dirs,
        name => name,
        version => server_version,
        kernel => kernel_version,
        operating_system => operating_system,
        architecture => architecture,
        cpus => ncpu,
        memory_bytes => mem_total,
        log_driver => logging_driver,
        data_root => docker_root_dir,
        running => containers_running,
        paused => containers_paused,
        stopped => containers_stopped,
        images => images,
        warnings => warnings,
    } except {
        cgroup_version, proxies, volume_plugins, pressure, disk_bytes, security, runtimes,
    }
}

/// The output of `docker info`.
pub(crate) fn to_wire(info: &Info, now: Time) -> wire::Info {
    let mut other = static_info();
    let drivers = other
        .get_mut("Plugins")
        .and_then(|plugins| plugins["Volume"].as_array_mut());
    if let Some(drivers) = drivers {
        drivers.extend(info.volume_plugins.iter().map(|name| json!(name)));
    }
    if let Some(options) = other
        .get_mut("SecurityOptions")
        .and_then(Value::as_array_mut)
    {
        options.extend(
            info.security
                .iter()
                .map(|name| json!(format!("name={name}"))),
        );
    }
    if let Some(runtimes) = other.get_mut("Runtimes").and_then(Value::as_object_mut) {
        runtimes.extend(
            info.runtimes
                .iter()
                .map(|(name, path)| (name.clone(), json!({ "path": path }))),
        );
    }
    wire::Info {
        cgroup_version: info.cgroup_version.to_string(),
        http_proxy: info.proxies.http_proxy.clone(),
        https_proxy: info.proxies.https_proxy.clone(),
        no_proxy: info.proxies.no_proxy.clone(),
        containers: info.running + info.paused + info.stopped,
        system_time: now.to_string(),
        swarm: cluster::local_state_to_wire(&LocalState::Inactive, None),
        other,
        ..encode(info)
    }
}

/// The members of `docker info` that are the same on every host.
const STATIC_INFO: &str = r#"{
    "Driver": "overlayfs",
    "DriverStatus": [],
    "Plugins": {"Volume": ["local"], "Network": ["bridge", "host", "ipvlan", "macvlan", "null", "overlay"], "Authorization": null, "Log": ["fluentd", "journald", "json-file", "local", "none", "syslog"]},
    "MemoryLimit": true,
    "SwapLimit": true,
    "CpuCfsPeriod": true,
    "CpuCfsQuota": true,
    "CPUShares": true,
    "CPUSet": true,
    "PidsLimit": true,
    "IPv4Forwarding": true,
    "BridgeNfIptables": false,
    "BridgeNfIp6tables": false,
    "Debug": false,
    "NFd": 0,
    "NGoroutines": 0,
    "OomKillDisable": false,
    "CgroupDriver": "cgroupfs",
    "NEventsListener": 0,
    "OSType": "linux",
    "OSVersion": "",
    "IndexServerAddress": "https://index.docker.io/v1/",
    "RegistryConfig": {"IndexConfigs": {}, "InsecureRegistryCIDRs": [], "Mirrors": []},
    "GenericResources": null,
    "Labels": [],
    "ExperimentalBuild": false,
    "Runtimes": {"orc": {"path": "orc"}},
    "DefaultRuntime": "orc",
    "LiveRestoreEnabled": true,
    "Isolation": "",
    "InitBinary": "orc",
    "ContainerdCommit": {"ID": ""},
    "RuncCommit": {"ID": ""},
    "InitCommit": {"ID": ""},
    "SecurityOptions": ["name=seccomp,profile=builtin"]
}"#;

fn static_info() -> BTreeMap<String, Value> {
    serde_json::from_str(STATIC_INFO).expect("STATIC_INFO is valid JSON")
}

/// The inverse of [`to_wire`].
pub(crate) fn from_wire(info: wire::Info) -> Result<Info> {
    let mapped = decode(&info)?;
    let drivers = info
        .other
        .get("Plugins")
        .and_then(|plugins| plugins["Volume"].as_array());
    let drivers = drivers.into_iter().flatten().filter_map(Value::as_str);
    let options = info
        .other
        .get("SecurityOptions")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    let options =
        options.filter_map(|option| option.as_str()?.strip_prefix("name=")?.split(',').next());
    let runtimes = info
        .other
        .get("Runtimes")
        .and_then(Value::as_object)
        .into_iter()
        .flatten();
    let path = |(name, runtime): (&String, &Value)| {
        Some((name.clone(), runtime["path"].as_str()?.to_owned()))
    };
    Ok(Info {
        security: options
            .filter(|name| *name != "seccomp")
            .map(str::to_owned)
            .collect(),
        runtimes: runtimes
            .filter(|(name, _)| *name != "orc")
            .filter_map(path)
            .collect(),
        volume_plugins: drivers
            .filter(|name| *name != "local")
            .map(str::to_owned)
            .collect(),
        cgroup_version: info.cgroup_version.parse().unwrap_or(0),
        proxies: Proxies {
            http_proxy: info.http_proxy,
            https_proxy: info.https_proxy,
            no_proxy: info.no_proxy,
        },
        ..mapped
    })
}

/// The server section of `docker version`.
pub(crate) fn version(info: &Info) -> wire::Version {
    let api = format_version(API_VERSION);
    let min_api = format_version(MIN_API_VERSION);
    let arch = go_arch(&info.architecture);
    let details = json!({
        "ApiVersion": api,
        "MinAPIVersion": min_api,
        "Arch": arch,
        "Os": "linux",
        "KernelVersion": info.kernel,
        "Experimental": "false",
        "GitCommit": orc_base::commit::get(),
        "GoVersion": "",
        "BuildTime": "",
    });
    wire::Version {
        platform: wire::Platform { name: "orc".into() },
        components: vec![wire::Component {
            name: "Engine".into(),
            version: info.version.clone(),
            details,
        }],
        version: info.version.clone(),
        git_commit: orc_base::commit::get().into(),
        api_version: api,
        min_api_version: min_api,
        os: "linux".into(),
        arch: arch.into(),
        kernel_version: info.kernel.clone(),
        ..Default::default()
    }
}

/// Pairs of the kernel's architecture name, which `docker info` reports, and the `GOARCH` name.
const ARCHITECTURES: [(&str, &str); 4] = [
    ("x86_64", "amd64"),
    ("aarch64", "arm64"),
    ("armv7l", "arm"),
    ("i686", "386"),
];

/// Maps a kernel architecture name to `GOARCH`. Unknown names pass through.
pub(crate) fn go_arch(architecture: &str) -> &str {
    let found = ARCHITECTURES
        .iter()
        .find(|(docker, _)| *docker == architecture);
    found.map_or(architecture, |(_, go)| go)
}

/// The inverse of [`go_arch`].
pub(crate) fn docker_arch(architecture: &str) -> &str {
    let found = ARCHITECTURES.iter().find(|(_, go)| *go == architecture);
    found.map_or(architecture, |(docker, _)| docker)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn info_round_trips() {
        let info = Info {
            id: "0b6d4f0e-6f0c-4a53-9c3e-1f2a3b4c5d6e".into(),
            cdi_spec_dirs: vec!["/etc/cdi".into()],
            security: vec!["rootless".into()],
            runtimes: [("crun".into(), "/usr/bin/crun".into())].into(),
            disk_bytes: 0,
            name: "box".into(),
            version: "0.1.0".into(),
            kernel: "6.18.0".into(),
            operating_system: "Debian".into(),
            architecture: "x86_64".into(),
            cpus: 2,
            memory_bytes: 1 << 34,
            cgroup_version: 1,
            log_driver: "local".into(),
            data_root: "/var/lib/orc".into(),
            volume_plugins: vec!["store".into()],
            proxies: Proxies {
                http_proxy: "http://a:1".into(),
                https_proxy: "http://b:2".into(),
                no_proxy: "c".into(),
            },
            running: 3,
            paused: 1,
            stopped: 2,
            images: 7,
            pressure: Default::default(),
            warnings: vec!["no AppArmor".into()],
        };
        let wire = to_wire(&info, Time::EPOCH);
        assert_eq!(wire.containers, 6);
        let text = serde_json::to_string(&wire).unwrap();
        assert_eq!(
            from_wire(serde_json::from_str(&text).unwrap()).unwrap(),
            info
        );
        assert_eq!(version(&info).arch, "amd64");
    }
}

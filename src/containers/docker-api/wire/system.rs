//! Wire types for `GET /version` and `GET /info`.

use serde_json::Value;

use crate::wire::cluster::Local;

wire! {
    Version {
        platform: Platform,
        components: Vec<Component>,
        version: String,
        api_version: String,
        #[serde(rename = "MinAPIVersion")]
        min_api_version: String,
        git_commit: String,
        go_version: String,
        os: String,
        arch: String,
        kernel_version: String,
        build_time: String,
    }
}

wire! {
    Platform {
        name: String,
    }
}

wire! {
    Component {
        name: String,
        version: String,
        details: Value,
    }
}

wire! {
    /// The members that vary by host. `convert::info` adds the constant ones.
    Info {
        #[serde(rename = "ID")]
        id: String,
        #[serde(rename = "CDISpecDirs")]
        cdi_spec_dirs: Vec<String>,
        name: String,
        server_version: String,
        kernel_version: String,
        operating_system: String,
        architecture: String,
        #[serde(rename = "NCPU")]
        ncpu: usize,
        mem_total: u64,
        cgroup_version: String,
        logging_driver: String,
        docker_root_dir: String,
        http_proxy: String,
        https_proxy: String,
        no_proxy: String,
        containers: usize,
        containers_running: usize,
        containers_paused: usize,
        containers_stopped: usize,
        images: usize,
        warnings: Vec<String>,
        system_time: String,
        swarm: Local,
        ..other
    }
}

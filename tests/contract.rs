//! Runs the `Host` contract suite through the socket client against a real daemon, which covers both the
//! client and the engine. The fake runs the suite in its own crate.

use std::sync::Arc;

use crate::support::lab::Lab;

#[test]
fn engine_passes_host_contract_over_socket() {
    let lab = Lab::with_busybox("contract");
    let before = lab.snapshot();
    let runtime = tokio::runtime::Runtime::new().expect("create the tokio runtime");
    runtime.block_on(async {
        let socket = lab.run_root().join("orc.sock");
        let client = orc_docker_api::Client::connect(&socket)
            .await
            .expect("connect to the daemon");
        orc_host::contract::run_all(Arc::new(client), "example/busybox:1").await;
    });
    drop(runtime);
    before.assert_no_leaks(&lab);
}

//! The fixture and helpers of the contract tests.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use orc_base::{Kind, Result};

use crate::Host;
use crate::container::{ContainerFilter, ContainerSpec, RemoveOptions, State, WaitFor};
use crate::stream::{LogOptions, Output, Stream};

/// The host, image and name prefix of one test case.
#[derive(Clone)]
pub(crate) struct Fixture {
    pub(crate) host: Arc<dyn Host>,
    pub(crate) image: String,
    /// The prefix of every name that the case creates.
    pub(crate) prefix: String,
}

impl Fixture {
    pub(crate) fn name(&self, suffix: &str) -> String {
        format!("{}-{suffix}", self.prefix)
    }

    pub(crate) fn spec(&self, command: &[&str]) -> ContainerSpec {
        ContainerSpec {
            image: self.image.clone(),
            command: Some(command.iter().map(|arg| (*arg).into()).collect()),
            labels: BTreeMap::from([("contract".into(), self.prefix.clone())]),
            stop_timeout: Some(Duration::from_secs(1)),
            ..ContainerSpec::default()
        }
    }

    pub(crate) async fn create(&self, suffix: &str, spec: &ContainerSpec) -> String {
        let name = self.name(suffix);
        self.host
            .create_container(Some(&name), spec)
            .await
            .expect("create");
        name
    }

    pub(crate) async fn start(&self, suffix: &str, spec: &ContainerSpec) -> String {
        let name = self.create(suffix, spec).await;
        self.host.start_container(&name).await.expect("start");
        name
    }

    pub(crate) async fn state(&self, name: &str) -> State {
        self.host
            .inspect_container(name)
            .await
            .expect("inspect")
            .state
    }

    pub(crate) async fn exit_code(&self, name: &str) -> i32 {
        self.host
            .wait_container(name, WaitFor::NotRunning)
            .await
            .expect("wait")
            .code
    }

    pub(crate) async fn logs(&self, name: &str, options: LogOptions) -> Vec<(Output, String)> {
        let lines = self.host.logs(name, &options).await.expect("logs");
        collect(lines)
            .await
            .into_iter()
            .map(|line| {
                (
                    line.output,
                    String::from_utf8_lossy(&line.bytes).into_owned(),
                )
            })
            .collect()
    }

    pub(crate) async fn remove(&self, name: &str) {
        let options = RemoveOptions {
            force: true,
            volumes: true,
        };
        self.host
            .remove_container(name, options)
            .await
            .expect("remove");
    }

    /// Removes the objects that a failed case left behind.
    pub(crate) async fn clean_up(&self) {
        let options = RemoveOptions {
            force: true,
            volumes: true,
        };
        let filter = ContainerFilter::labelled("contract", &self.prefix);
        for container in self.host.list_containers(&filter).await.unwrap_or_default() {
            let _ = self.host.remove_container(&container.id, options).await;
        }
        for sandbox in self.host.list_sandboxes().await.unwrap_or_default() {
            if sandbox.spec.name.starts_with(&self.prefix) {
                let _ = self.host.remove_sandbox(&sandbox.id).await;
            }
        }
        for network in self.host.list_networks().await.unwrap_or_default() {
            if network.spec.name.starts_with(&self.prefix) {
                let _ = self.host.remove_network(&network.id).await;
            }
        }
        for volume in self.host.list_volumes().await.unwrap_or_default() {
            if volume.name.starts_with(&self.prefix) {
                let _ = self.host.remove_volume(&volume.name, true).await;
            }
        }
    }
}

pub(crate) async fn collect<T>(stream: Stream<T>) -> Vec<T> {
    stream
        .map(|item| item.expect("the stream returned an error"))
        .collect()
        .await
}

#[track_caller]
pub(crate) fn expect_error<T>(result: Result<T>, kind: Kind) -> String {
    match result {
        Ok(_) => panic!("expected {kind:?}, but the call succeeded"),
        Err(error) => {
            assert_eq!(error.kind(), kind, "{error}");
            error.to_string()
        }
    }
}

/// Polls until `condition` is true, and panics after 30 seconds.
pub(crate) async fn wait_until<F: Future<Output = bool>>(
    description: &str,
    mut condition: impl FnMut() -> F,
) {
    for _ in 0..600 {
        if condition().await {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("timed out waiting for: {description}");
}

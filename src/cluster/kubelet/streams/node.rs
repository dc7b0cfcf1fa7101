//! Implements the exec, attach, logs and port-forward requests that the API server proxies to this node.

use std::time::Duration;

use async_trait::async_trait;
use orc_base::{Context as _, Result};
use orc_host::container::WaitFor;
use orc_host::exec::ExecSpec;
use orc_host::stream::Begin;
use orc_kube::Object;
use orc_kube::streams::{
    Connection, ContainerTarget, LogOptions, LogStream, NodeStreams, ProcessIo,
};

use crate::probe::handler::exit_code;
use crate::run::Agent;
use crate::streams::{copy, find, log};

/// How long an exec with a TTY waits for the initial terminal size.
const INITIAL_SIZE_TIMEOUT: Duration = Duration::from_millis(200);

#[async_trait]
impl NodeStreams for Agent {
    async fn exec(
        &self,
        target: &ContainerTarget,
        command: &[String],
        mut terminal: ProcessIo,
    ) -> Result<i32> {
        let host = self.host();
        let running = find::running(&**host, target).await?;
        // Clients send their terminal size immediately, and programs read it at startup.
        let size = match terminal.tty {
            true => tokio::time::timeout(INITIAL_SIZE_TIMEOUT, terminal.resizes.recv()).await,
            false => Ok(None),
        };
        let spec = ExecSpec {
            command: command.to_vec(),
            tty: terminal.tty,
            stdin: terminal.stdin.is_some(),
            stdout: terminal.stdout.is_some(),
            stderr: terminal.stderr.is_some() || terminal.tty,
            size: size.ok().flatten().map(copy::size),
            ..ExecSpec::default()
        };
        let exec = host.create_exec(&running.id, &spec).await?;
        let attached = host.start_exec(&exec, false).await?;
        copy::copy(attached, terminal, false, |size| {
            let resized = host.resize_exec(&exec, size);
            async { drop(resized.await) }
        })
        .await?;
        exit_code(&**host, &exec).await
    }

    async fn attach(&self, target: &ContainerTarget, terminal: ProcessIo) -> Result<i32> {
        let host = self.host();
        let started = find::started(&**host, target).await?;
        let mut attached = host.attach_container(&started.id, Begin::Now).await?;
        // A short-lived container may exit before the client attaches. Its output is then only in the log.
        if !find::started(&**host, target).await?.is_running() {
            attached = copy::replay_logs(&**host, &started.id).await?;
        }
        let spec = host.inspect_container(&started.id).await?.spec;
        let detaches =
            terminal.stdin.is_some() && attached.input.is_some() && (spec.tty || !spec.stdin_once);
        copy::copy(attached, terminal, detaches, |size| {
            let resized = host.resize_container(&started.id, size);
            async { drop(resized.await) }
        })
        .await?;
        if detaches
            && host
                .inspect_container(&started.id)
                .await?
                .state
                .is_running()
        {
            return Ok(0);
        }
        let exit = host
            .wait_container(&started.id, WaitFor::NotRunning)
            .await?;
        Ok(exit.code)
    }

    async fn logs(&self, target: &ContainerTarget, options: &LogOptions) -> Result<LogStream> {
        log::open(self.host().clone(), target, options, self.now()).await
    }

    async fn port_forward(&self, pod: &Object, port: u16) -> Result<Box<dyn Connection>> {
        let host = self.host();
        let sandbox = find::sandbox(&**host, pod).await?;
        let connection = host
            .connect_to_sandbox(
                &sandbox.id,
                orc_host::container::sandbox::Destination::LoopbackOrSandbox,
                port,
            )
            .await;
        let connection = connection.context(|| format!("connect to pod {:?}", pod.name()))?;
        Ok(Box::new(connection))
    }
}

//! Converts a container to a row of `docker ps`.

use orc_base::units::human_duration;
use orc_base::{Result, Time};
use orc_host::container::{Container, HealthStatus, State};

use crate::convert::namespace::{self, DEFAULT_NETWORK};
use crate::convert::{container, readback};
use crate::wire::container as wire;
use crate::wire::host_config::HostConfig;

/// The row for orc's client, which reads only what [`container::from_wire`] needs.
pub(crate) fn to_extended_wire(container: &Container) -> Result<wire::Summary> {
    let inspect = wire::Inspect {
        host_config: HostConfig::default(),
        ..container::to_wire(container, true)?
    };
    Ok(wire::Summary {
        id: container.id.clone(),
        orc_inspect: Some(Box::new(inspect)),
        ..Default::default()
    })
}

pub(crate) fn to_wire(container: &Container, now: Time) -> Result<wire::Summary> {
    let mut networks = container::networks(container, false);
    readback::complete_endpoints(&mut networks.0, container);
    Ok(wire::Summary {
        id: container.id.clone(),
        names: vec![format!("/{}", container.name)],
        image: container.spec.image.clone(),
        image_id: container.image_id.clone(),
        command: command(&container.args),
        created: container.created.secs(),
        ports: ports(container),
        labels: container.labels.clone(),
        state: container.state.as_str().into(),
        status: status(container, now),
        host_config: wire::SummaryHostConfig {
            network_mode: network_mode(container),
            annotations: container.spec.annotations.clone(),
        },
        network_settings: wire::SummaryNetworks { networks },
        mounts: readback::mount_points(container)?,
        ..Default::default()
    })
}

fn network_mode(container: &Container) -> String {
    let first = container
        .spec
        .networks
        .first()
        .map(|endpoint| endpoint.network.as_str());
    let mut mode = namespace::network_to_wire(
        &container.spec.network_mode,
        first.or(Some(DEFAULT_NETWORK)),
    );
    readback::resolve_peer(&mut mode, container);
    mode
}

/// The command line, with quotes around arguments that contain a space.
fn command(args: &[String]) -> String {
    let quoted = args.iter().enumerate().map(|(index, arg)| {
        if index > 0 && arg.contains(' ') {
            format!("'{arg}'")
        } else {
            arg.clone()
        }
    });
    quoted.collect::<Vec<_>>().join(" ")
}

fn ports(container: &Container) -> Vec<wire::SummaryPort> {
    if !container.state.is_running() {
        return Vec::new();
    }
    let published = container.published.iter().map(|port| wire::SummaryPort {
        ip: port.host_ip.to_string(),
        private_port: port.port.number,
        public_port: port.host_port,
        r#type: port.port.protocol.to_string(),
    });
    let bound = container.published.iter().map(|port| port.port).collect();
    let exposed = container.exposed_ports();
    let exposed = exposed.difference(&bound).map(|port| wire::SummaryPort {
        private_port: port.number,
        r#type: port.protocol.to_string(),
        ..Default::default()
    });
    published.chain(exposed).collect()
}

/// The `STATUS` column, such as `Up 5 minutes (healthy)`.
pub(crate) fn status(container: &Container, now: Time) -> String {
    let ago = |time: Time| human_duration(now.since(time));
    match &container.state {
        State::Created { .. } => format!("Created{}", container.schedule_status(now)),
        State::Running { started_at, .. } => {
            match container.health.as_ref().map(|health| health.status) {
                None => format!("Up {}", ago(*started_at)),
                Some(HealthStatus::Starting) => {
                    format!("Up {} (health: starting)", ago(*started_at))
                }
                Some(status) => format!("Up {} ({})", ago(*started_at), status.as_str()),
            }
        }
        State::Paused { started_at, .. } => format!("Up {} (Paused)", ago(*started_at)),
        State::Restarting { exit } => {
            format!("Restarting ({}) {} ago", exit.code, ago(exit.finished_at))
        }
        State::Exited { exit } => format!(
            "Exited ({}) {} ago{}",
            exit.code,
            ago(exit.finished_at),
            container.schedule_status(now)
        ),
        State::Removing => "Removal In Progress".into(),
    }
}

#[cfg(test)]
mod tests {
    use orc_base::clock::FakeClock;
    use orc_host::Containers as _;

    use orc_host::container::{ContainerFilter, ContainerSpec};
    use orc_host::fake::FakeHost;
    use orc_host::image::ImageConfig;

    use super::*;

    #[tokio::test]
    async fn status_text_matches_docker() {
        let host = FakeHost::new(std::sync::Arc::new(FakeClock::at(Time::from_secs(1000))));
        host.add_image("busybox", ImageConfig::default());
        let spec = ContainerSpec {
            image: "busybox".into(),
            command: Some(vec!["sleep".into(), "9".into()]),
            ..ContainerSpec::default()
        };
        let later = Time::from_secs(1000 + 300);
        let row = async || {
            let all = host
                .list_containers(&ContainerFilter::everything())
                .await
                .unwrap();
            to_wire(&all[0], later).unwrap()
        };
        host.create_container(Some("web"), &spec).await.unwrap();
        assert_eq!(
            (row().await.status.as_str(), row().await.names),
            ("Created", vec!["/web".into()])
        );
        host.start_container("web").await.unwrap();
        assert_eq!(row().await.status, "Up 5 minutes");
        host.set_health("web", HealthStatus::Starting).unwrap();
        assert_eq!(row().await.status, "Up 5 minutes (health: starting)");
        host.set_health("web", HealthStatus::Healthy).unwrap();
        assert_eq!(row().await.status, "Up 5 minutes (healthy)");
        host.pause_container("web").await.unwrap();
        assert_eq!(row().await.status, "Up 5 minutes (Paused)");
        host.unpause_container("web").await.unwrap();
        host.exit("web", 3).unwrap();
        assert_eq!(row().await.status, "Exited (3) 5 minutes ago");
        assert!(row().await.orc_inspect.is_none());
    }
}

//! `update`: changes the resource limits and restart policy of existing containers.

use clap::Args;
use orc_base::{Error, Result};
use orc_commands::exit::Outcome;
use orc_host::container::update::ContainerUpdate;
use orc_notation::flags::limits;
use orc_terminal::out;

use crate::container::limit_flags::LimitFlags;
use crate::container::selection::Order;
use crate::container::targets::Targets;
use crate::session::Session;

/// Update the resource limits and restart policy of containers
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc update --memory 512m --memory-swap 1g web\n  \
    orc update --restart unless-stopped web db")]
pub(crate) struct Update {
    #[command(flatten)]
    limits: LimitFlags,
    /// Restart policy: no, always, unless-stopped or on-failure[:MAX]
    #[arg(long, value_name = "POLICY")]
    restart: Option<String>,
    #[command(flatten)]
    targets: Targets,
}

impl Update {
    /// Prints the container names. Settings without a flag are left unchanged.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let update = &self.to_update()?;
        let selection = self.targets.resolve(session).await?;
        selection
            .for_each(Order::Concurrent, async |host, name| {
                out::warnings(&host.update_container(name, update).await?);
                Ok(())
            })
            .await
    }

    fn to_update(&self) -> Result<ContainerUpdate> {
        let update = ContainerUpdate {
            resources: self.limits.resources()?,
            restart: self.restart.as_deref().map(limits::restart).transpose()?,
        };
        match update == ContainerUpdate::default() {
            true => Err(Error::invalid(
                "nothing to update: specify a resource limit or `--restart`; see `orc update --help`",
            )),
            false => Ok(update),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use orc_host::container::{Resources, RestartPolicy};

    use super::*;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        update: Update,
    }

    fn parse(line: &str) -> std::result::Result<ContainerUpdate, String> {
        let args = std::iter::once("update").chain(line.split_whitespace());
        let line = TestCli::try_parse_from(args).map_err(|error| error.kind().to_string())?;
        line.update.to_update().map_err(|error| error.to_string())
    }

    #[test]
    fn only_given_flags_are_updated() {
        let expected = ContainerUpdate {
            resources: Resources {
                memory_bytes: Some(64 << 20),
                memory_swap_bytes: Some(-1),
                nano_cpus: Some(500_000_000),
                ..Resources::default()
            },
            restart: None,
        };
        assert_eq!(
            parse("-m 64m --memory-swap -1 --cpus .5 a b").unwrap(),
            expected
        );
        let restart = parse("--restart on-failure:2 a").unwrap().restart;
        let twice = RestartPolicy::OnFailure {
            max_retries: Some(2),
        };
        assert_eq!(restart, Some(twice));
        let rest = "--blkio-weight 300 --cpu-rt-runtime 10 --cpu-rt-period 100 --pids-limit -1 \
             --cpu-shares 2 --cpu-quota -1 --cpu-period 1000 --cpuset-cpus 0 --cpuset-mems 0 \
             --memory-reservation 1m a";
        let rest = parse(rest).unwrap().resources;
        assert_eq!(rest.block_io.weight, Some(300));
        assert_eq!(rest.cpu_realtime_runtime_us, Some(10));
        assert_eq!((rest.pids, rest.cpu_quota_us), (Some(-1), Some(-1)));
    }

    #[test]
    fn rejects_invalid_flags() {
        for bad in [
            "a",
            "--cpus 1",
            "--cpus 1 --cpu-period 9 a",
            "--restart often a",
            "-m x a",
        ] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}

//! Words the events of a job, for `orc` or for `docker`.

use std::sync::Arc;

use orc_base::clock::{Clock, SystemClock};
use orc_base::{Result, Time};
use orc_commands::ufw;
use orc_compose::converge::{Observer, OperationEvent, Phase};
use orc_compose::job::notice::{Holder, Notice, Report};
use orc_compose::job::reply::Event;
use orc_compose::job::request::Origin;
use orc_compose::plan::outline::Outline;
use orc_compose::record::Location;
use orc_compose::state::names;
use orc_host::Host;
use orc_terminal::prefix::Prefixes;
use orc_terminal::progress::{Mode, Progress};
use orc_terminal::views::describe;
use orc_terminal::{escape, out, status};

use crate::context::ProjectContext;
use crate::options::RunOptions;
use crate::submit::dry_run;

pub(crate) struct Screen<'a> {
    project: &'a str,
    options: RunOptions,
    host: Arc<dyn Host>,
    plan: Option<(Progress, Outline)>,
    /// A job that is submitted again repeats some of what it has said. These are of the earlier jobs, and of this one.
    said: [Vec<Message>; 2],
    /// For an attached `up`: the output of hooks stands among the log lines, as `web-1 ->  | line`.
    pub(crate) prefixes: Option<Prefixes>,
    /// Of the steps, only Compose's events are shown.
    pub(crate) hides_steps: bool,
}

#[derive(PartialEq)]
enum Message {
    Warning(String),
    Notice(Notice),
}

impl<'a> Screen<'a> {
    pub(crate) fn new(context: &ProjectContext<'a>) -> Self {
        Self {
            project: &context.project.name,
            options: context.options,
            host: context.host.clone(),
            plan: None,
            said: Default::default(),
            prefixes: None,
            hides_steps: false,
        }
    }

    pub(super) fn begin_job(&mut self) {
        let [earlier, latest] = &mut self.said;
        earlier.append(latest);
        self.plan = None;
    }

    pub(super) fn tick(&self) {
        self.plan.iter().for_each(|(display, _)| display.tick());
    }

    pub(super) async fn show(&mut self, event: Event) -> Result<()> {
        match event {
            Event::Warning(text) => self.say(Message::Warning(text)),
            Event::Notice(notice) => self.say(Message::Notice(notice)),
            Event::PlanBegan { .. } if self.options.dry_run && self.hides_steps => {}
            Event::PlanBegan { verb, outline } if self.options.dry_run => {
                dry_run::show(&*self.host, self.options, &outline, &verb).await?;
            }
            Event::PlanBegan { verb, outline } => {
                let display = self.options.display(&verb).for_plan(&outline);
                if self.prefixes.is_none() {
                    display.announce(&outline);
                }
                self.plan = Some((display, outline));
            }
            Event::Step(event) => self.show_step(event),
            Event::PlanEnded => self
                .plan
                .take()
                .iter()
                .for_each(|(display, _)| display.finish()),
            Event::Accepted(_) | Event::Ended(_) => {}
        }
        Ok(())
    }

    fn show_step(&mut self, event: OperationEvent) {
        let Some((display, outline)) = &self.plan else {
            return;
        };
        let container = outline
            .steps
            .get(event.id)
            .and_then(|step| step.container.as_ref());
        if let (Phase::Output { service, line }, Some(container), Some(prefixes)) =
            (&event.phase, container, &mut self.prefixes)
        {
            let name = format!("{} ->", names::shorten(container, self.project, service));
            out::bytes(&prefixes.line(&name, SystemClock.now(), line.as_bytes()));
        } else if !self.hides_steps || display.shows_compose_events() {
            display.event(event);
        }
    }

    fn say(&mut self, message: Message) {
        if self.said[0].contains(&message) {
            return;
        }
        let is_quiet = matches!(self.options.progress, Mode::Quiet | Mode::Json);
        match &message {
            Message::Warning(text) => out::warning(text),
            Message::Notice(
                Notice::CrossBuild { .. } | Notice::RestoredSecrets(_) | Notice::NotReady(_),
            ) if is_quiet => {}
            Message::Notice(Notice::NothingToKill) if !self.options.events.as_docker => {}
            Message::Notice(notice) => print(self.project, notice),
        }
        self.said[1].push(message);
    }
}

/// For the code that a command shares with jobs.
pub struct Terminal;

impl Report for Terminal {
    fn warn(&self, text: &str) {
        out::warning(text);
    }

    fn notice(&self, notice: Notice) {
        print("", &notice);
    }
}

pub(crate) fn print(project: &str, notice: &Notice) {
    let text = match notice {
        Notice::Waiting(None) => {
            format!("Waiting for another command on project {project} to finish")
        }
        Notice::Waiting(Some(holder)) => format!(
            "Waiting for another command on project {project} to finish: {}. `orc compose cancel` ends it",
            describe(holder)
        ),
        Notice::Cancelled(holder) => format!("Cancelled {}", describe(holder)),
        Notice::NothingToCancel => format!("No command is changing project {project}"),
        Notice::SourceResumed => format!("Resumed the Git source of project {project}"),
        Notice::CanaryPassed(service) => {
            format!("The canary of {service} has passed: the daemon continues the update")
        }
        Notice::CanaryAborted(service) => format!("Rolling back the canary of {service}"),
        Notice::RollingBack { services, revision } => format!(
            "Rolling back {} to revision {revision}",
            services.join(", ")
        ),
        Notice::MovingProject { from } => {
            format!("Moving project {project} from {from} to {}", from.other())
        }
        Notice::ReturningProject { to } => format!("Returning project {project} to {to}"),
        Notice::AdoptedSettings { keys, by } => {
            let (target, remedy) = match by {
                Location::Cluster => (
                    "cluster",
                    "delete the Secret kube-system/orc-ingress-adopted-settings and restart the leader",
                ),
                Location::Host => (
                    "host",
                    "remove ingress/adopted-settings from the data root and restart the daemon",
                ),
            };
            format!(
                "The {target} has adopted these settings for all its routes, even if the move fails: {}. To drop them, {remedy}",
                keys.join(", ")
            )
        }
        Notice::StoringLogin(image) => format!(
            "Storing your registry credentials for {image} in the cluster so that nodes can pull it"
        ),
        Notice::CrossBuild {
            image,
            platform,
            builder,
        } => format!("Image {image} is built for {platform}, because no {builder} node may run it"),
        Notice::NotReady(reason) => format!("Not ready yet: {reason}"),
        Notice::RoutesAreDown(services) => format!(
            "The previous version of {} no longer runs, and this would have kept it: `deploy: {{update_config: {{order: start-first}}}}`.",
            services.join(", ")
        ),
        Notice::CanMoveVolume { volume, node } => format!(
            "To take the data along while its node is up, run `orc volume move {volume} {node}`"
        ),
        Notice::MovingVolume { volume, node } => format!("Moving volume {volume} to node {node}"),
        Notice::RemovedVolume(name) => format!("Volume {name} Removed"),
        Notice::CopiedBack { volume, earlier } => format!(
            "Copied volume {volume} back to its directory, whose earlier content is now in {}",
            earlier.display()
        ),
        Notice::KeptData { source, volume } => format!("Kept what {source} had in volume {volume}"),
        Notice::RestoredSecrets(names) => {
            format!("Returning to the earlier value of {}", names.join(", "))
        }
        Notice::SourcePaused => format!(
            "Paused the Git source of project {project}: `orc source sync {project}` resumes it"
        ),
        Notice::Addresses(rows) => {
            let width = rows
                .iter()
                .map(|(service, _)| service.len())
                .max()
                .unwrap_or(0);
            for (service, address) in rows {
                out::note(&escape::line(&format!("{service:width$}  {address}")));
            }
            return;
        }
        Notice::BlockedPorts(ports) => {
            return ufw::advice(ports)
                .iter()
                .for_each(|advice| out::warning(advice));
        }
        Notice::NothingToKill => return status::line("No container to kill"),
        Notice::NothingToRemove => return status::line("No stopped containers"),
        Notice::Removing(names) => return out::line(&going_to_remove(names)),
    };
    out::note(&escape::line(&text));
}

pub(super) fn going_to_remove(names: &[String]) -> String {
    format!("Going to remove {}", escape::line(&names.join(", ")))
}

fn describe(holder: &Holder) -> String {
    let mut text = match (holder.origin, holder.command.as_str()) {
        (Origin::Source, _) => "a run of the project's Git source".to_owned(),
        (_, "") => "a command".to_owned(),
        (_, command) => format!("`{command}`"),
    };
    text.extend(
        holder
            .user
            .iter()
            .filter(|_| holder.origin == Origin::Person)
            .map(|user| format!(" by {user}")),
    );
    text.extend((holder.since != Time::EPOCH).then(|| {
        format!(
            ", started {}",
            describe::ago(holder.since, SystemClock.now())
        )
    }));
    text
}

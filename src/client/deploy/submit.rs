//! Submits a change to the daemon, shows its job's events, and does what the job needs from the client.

pub(crate) mod digests;
mod dry_run;
pub mod gather;
mod needs;
pub(crate) mod screen;
pub(crate) mod tracked;

use std::collections::BTreeSet;

use futures_util::StreamExt;
use orc_base::failpoint::failpoint;
use orc_base::{Error, Kind, Result};
use orc_commands::exit::{Failure, INTERRUPTED, OK, or_interrupted};
use orc_compose::job::need::Inputs;
use orc_compose::job::reply::{Event, Reply};
use orc_compose::job::request::{Change, JobId, Options, Query, Request};
use orc_compose::record::data::{DataMount, Inventory};
use orc_compose::record::journal::Journal;
use orc_host::stream::Stream;
use orc_terminal::progress::{Mode, TICK_INTERVAL};

use crate::context::{ProjectContext, Turn};
use crate::submit::needs::Supplier;
use crate::submit::screen::Screen;

pub use needs::{ClientPlan, run_client_steps};
pub use screen::Terminal;

/// A change on its way through the daemon.
pub(crate) struct Submission<'a> {
    context: &'a ProjectContext<'a>,
    request: Request,
    supplier: Supplier<'a>,
    screen: Screen<'a>,
    own_turn: Turn,
}

impl ProjectContext<'_> {
    /// Returns once the change needs nothing more. If this is dropped, the job ends.
    pub async fn submit(&self, change: Change) -> Result<Reply> {
        Submission::new(self, change, Screen::new(self))
            .await?
            .run()
            .await
    }

    /// Tells whether `change` could be planned, and shows no plan.
    pub(crate) async fn rehearse(&self, change: Change) -> Result<Reply> {
        let mut context = Self {
            turn: None,
            ..self.clone()
        };
        context.options.dry_run = true;
        let mut screen = Screen::new(&context);
        screen.hides_steps = true;
        Submission::new(&context, change, screen).await?.run().await
    }

    /// Like [`Self::submit`], but after Ctrl-C the daemon rolls back canaries and returns a project that was moving. A
    /// second Ctrl-C does not wait for that. If only the connection is lost, the job goes on.
    pub async fn submit_interruptible(&self, change: Change) -> Result<Reply, Failure> {
        let (mut submission, mut reply) = (
            Submission::new(self, change, Screen::new(self)).await?,
            Reply::Done,
        );
        submission.request.outlives_client = true;
        let outcome = or_interrupted(async {
            reply = submission.run().await?;
            Ok(OK)
        });
        match outcome.await {
            Err(Failure {
                code: INTERRUPTED, ..
            }) => {
                let undone =
                    or_interrupted(async { Ok(submission.interrupt().await.map(|()| OK)?) }).await;
                Err(Failure {
                    code: INTERRUPTED,
                    error: undone.err().and_then(|failure| failure.error),
                })
            }
            outcome => outcome.map(|_| reply),
        }
    }

    /// The inventory as `up` would see it, and the journal.
    pub(crate) async fn survey(&self) -> Result<(Inventory, Journal)> {
        // A job of the command's own turn may be waiting for this.
        match (Self {
            turn: None,
            ..self.clone()
        })
        .submit(Change::Query(Query::Survey))
        .await?
        {
            Reply::Survey {
                data,
                existing,
                journal,
            } => Ok((Inventory { existing, ..*data }, *journal)),
            _ => Err(unexpected_reply()),
        }
    }

    /// All that the project's services write or wrote, with the names of its nodes.
    pub async fn data(&self) -> Result<Vec<DataMount>> {
        match self.submit(Change::Query(Query::Data)).await? {
            Reply::Data(mounts) => Ok(mounts),
            _ => Err(unexpected_reply()),
        }
    }
}

pub fn unexpected_reply() -> Error {
    Error::internal("the daemon's reply does not fit the request")
}

impl<'a> Submission<'a> {
    pub(crate) async fn new(
        context: &'a ProjectContext<'a>,
        change: Change,
        screen: Screen<'a>,
    ) -> Result<Self> {
        let (connection, mut inputs) = (context.connection, Inputs::default());
        // A revision has providers of its own.
        if !matches!(change, Change::Replay(..)) {
            inputs
                .provider_outputs
                .clone_from(&context.provider_outputs.borrow());
        }
        let mut supplier = Supplier::new(context).await?;
        let user = ["SUDO_USER", "USER", "USERNAME", "LOGNAME"]
            .into_iter()
            .find_map(|name| std::env::var(name).ok());
        let request = Request {
            project: supplier
                .define(context.project, gather::Depth::of(&change), &mut inputs)
                .await?,
            target: context.location,
            change,
            options: Options {
                origin: context.origin,
                dry_run: context.options.dry_run,
                parallel: context.options.parallel,
                is_target_chosen: context.is_target_chosen,
                yes: context.yes,
                lists_addresses: !matches!(context.options.progress, Mode::Quiet | Mode::Json),
                is_in_group: connection.member().is_some(),
                member: connection.member_name(),
                copied_images: connection
                    .member()
                    .map_or_else(BTreeSet::new, |member| member.copied_images()),
                user,
                has_dockerd: connection.local_dockerd().is_some(),
            },
            settings: connection.settings().await?,
            inputs,
            after: None,
            is_interrupted: false,
            outlives_client: false,
            keeps_lock: context.turn.is_some(),
        };
        Ok(Self {
            context,
            request,
            supplier,
            screen,
            own_turn: Turn::default(),
        })
    }

    pub(crate) async fn run(&mut self) -> Result<Reply> {
        let context = self.context;
        let mut turn = context
            .turn
            .as_deref()
            .unwrap_or(&self.own_turn)
            .lock()
            .await;
        loop {
            self.screen.begin_job();
            self.request.after = turn.as_ref().map(|(id, _)| id.clone());
            let projects = context.connection.projects().await?;
            let mut events = projects
                .submit(&context.project.name, self.request.clone())
                .await?;
            let Event::Accepted(id) = next(&mut events).await? else {
                return Err(unexpected_reply());
            };
            let (_, events): &mut (JobId, _) = turn.insert((id, events));
            match follow(events, &mut self.screen).await? {
                Reply::Needs(needs) => {
                    Box::pin(self.supplier.supply(needs, &mut self.request)).await?;
                }
                reply => return Ok(reply),
            }
        }
    }

    /// Ends the job of an abandoned [`Self::run`], and undoes what must not stay.
    pub(crate) async fn interrupt(&mut self) -> Result<()> {
        self.screen.begin_job();
        if self
            .context
            .turn
            .as_deref()
            .unwrap_or(&self.own_turn)
            .lock()
            .await
            .is_none()
        {
            return Ok(());
        }
        self.request.is_interrupted = true;
        self.run().await.map(drop)
    }
}

async fn next(events: &mut Stream<Event>) -> Result<Event> {
    match events.next().await {
        Some(Err(error)) if error.kind() != Kind::Unavailable => Err(error),
        Some(Ok(event)) => Ok(event),
        Some(Err(_)) | None => {
            failpoint("job", "lost");
            Err(Error::unavailable(
                "lost the connection to the daemon, and the command may be incomplete: see `orc compose history`, or run it again",
            ))
        }
    }
}

async fn follow(events: &mut Stream<Event>, screen: &mut Screen<'_>) -> Result<Reply> {
    let mut ticker = tokio::time::interval(TICK_INTERVAL);
    loop {
        tokio::select! {
            event = next(events) => match event? {
                Event::Ended(result) => return *result,
                event => screen.show(event).await?,
            },
            _ = ticker.tick() => screen.tick(),
        }
    }
}

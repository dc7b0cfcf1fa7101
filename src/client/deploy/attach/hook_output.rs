//! Shows the output of hooks among the log lines of an attached `up`, as `web-1 ->  | line`.

use orc_base::clock::{Clock, SystemClock};
use orc_compose::converge::{Observer, OperationEvent, Phase};
use orc_compose::plan::Plan;
use orc_terminal::out;
use orc_terminal::prefix::Prefixes;
use parking_lot::Mutex;

use crate::containers::names;

/// Prints the output of a plan's hooks, and forwards all other events to `inner`.
pub(crate) struct HookOutput<'a> {
    pub(crate) project: &'a str,
    pub(crate) plan: &'a Plan,
    pub(crate) prefixes: Mutex<Prefixes>,
    pub(crate) inner: &'a dyn Observer,
}

impl Observer for HookOutput<'_> {
    fn event(&self, event: OperationEvent) {
        let operation = self.plan.operations().get(event.id);
        let container = operation.and_then(|operation| operation.action.container());
        let (Phase::Output { service, line }, Some(container)) = (&event.phase, container) else {
            return self.inner.event(event);
        };
        let name = format!("{} ->", names::shorten(container, self.project, service));
        let mut prefixes = self.prefixes.lock();
        out::bytes(&prefixes.line(&name, SystemClock.now(), line.as_bytes()));
    }
}

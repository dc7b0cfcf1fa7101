//! Carries operations out: as writes of the objects, several in one transaction where they allow it.
//!
//! What is as it should be already (made by someone before, gone) is no failure. Anything else ends the
//! rest of a decision: the subject looks again, later each time.

use orc_base::{Error, Result};
use orc_kube::kinds::CORE_EVENT;
use orc_kube::{DeleteOptions, ListOptions, Objects, Reason, Scope, Write, WriteOptions, Written};
use serde_json::Value;

use crate::informer::{plain, version_of};
use crate::operation::{Action, EventSpec, Operation};
use crate::reference::{Kind, Ref};
use crate::write::{target, write};

/// Writes in one transaction, at most.
const BATCH: usize = 64;

/// What came of a write.
#[derive(Debug)]
pub(crate) enum Settled {
    /// The object is like this now.
    Is(Kind, Value),
    /// It is gone; this was its last version.
    Gone {
        /// Which.
        target: Ref,
        /// Its uid.
        uid: String,
        /// The last version of it.
        version: u64,
    },
}

/// What came of operations.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// The objects that were written.
    pub(crate) written: Vec<Settled>,
    /// What is to be told.
    pub(crate) notes: Vec<EventSpec>,
    /// What went wrong; nothing after it was tried.
    pub(crate) failed: Option<Error>,
    /// For bindings: the pods that could not be bound.
    pub(crate) refused: Vec<Ref>,
}

/// Writes as one controller.
pub(crate) struct Carrier<'o> {
    objects: &'o dyn Objects,
    options: WriteOptions,
}

impl<'o> Carrier<'o> {
    /// Writes as `manager`.
    pub(crate) fn new(objects: &'o dyn Objects, manager: &str) -> Self {
        let options = WriteOptions::by(manager);
        Self { objects, options }
    }

    /// Does one operation after the other, neighbours together where they can be.
    pub(crate) async fn carry(&self, operations: Vec<Operation>) -> Outcome {
        let mut outcome = Outcome::default();
        for lot in lots(operations) {
            if let Err(error) = self.lot(lot, &mut outcome).await {
                outcome.failed = Some(error);
                break;
            }
        }
        outcome
    }

    /// Gives pods their nodes, all in one transaction; those that cannot have theirs are left out.
    /// The first deed of each operation is the binding.
    pub(crate) async fn bind(&self, mut bindings: Vec<Operation>) -> Outcome {
        let mut outcome = Outcome::default();
        while !bindings.is_empty() {
            let rest = bindings.split_off(bindings.len().min(4 * BATCH));
            let mut lot = std::mem::replace(&mut bindings, rest);
            while !lot.is_empty() {
                let writes = lot
                    .iter()
                    .flat_map(|o| &o.actions)
                    .filter_map(write)
                    .collect();
                match self.objects.transact(writes, &self.options).await {
                    Ok(written) => {
                        let actions = lot.iter().flat_map(|operation| &operation.actions);
                        outcome.written.extend(actions.zip(written).map(settled));
                        outcome
                            .notes
                            .extend(lot.drain(..).filter_map(|operation| operation.note));
                    }
                    Err(refused) => {
                        tracing::debug!(status = %refused.status.message(), "failed to bind pod");
                        let mut owners = lot.iter().enumerate().flat_map(|(at, operation)| {
                            std::iter::repeat_n(at, operation.actions.len())
                        });
                        let out: Vec<Operation> =
                            match refused.index.and_then(|index| owners.nth(index)) {
                                Some(at) => vec![lot.remove(at)],
                                None => std::mem::take(&mut lot),
                            };
                        let pods = out.iter().map(|operation| operation.actions[0].target());
                        outcome.refused.extend(pods.cloned());
                    }
                }
            }
        }
        outcome
    }

    async fn lot(&self, lot: Vec<Operation>, outcome: &mut Outcome) -> Result<()> {
        let actions: Vec<&Action> = lot
            .iter()
            .flat_map(|operation| &operation.actions)
            .collect();
        if lot.len() > 1 && self.together(&actions, outcome).await.is_ok() {
            outcome
                .notes
                .extend(lot.into_iter().filter_map(|operation| operation.note));
            return Ok(());
        }
        for operation in lot {
            tracing::debug!(%operation);
            if self.one(&operation, outcome).await? {
                outcome.notes.extend(operation.note);
            }
        }
        Ok(())
    }

    /// Whether the operation was done now; `false` when there was nothing left to do.
    async fn one(&self, operation: &Operation, outcome: &mut Outcome) -> Result<bool> {
        if let [Action::Sweep { target }] = &operation.actions[..] {
            return self.sweep(target).await.map(|()| true);
        }
        for action in &operation.actions {
            if !self.owners_are_gone(action).await? {
                return Ok(false);
            }
        }
        let actions: Vec<&Action> = operation.actions.iter().collect();
        match self.together(&actions, outcome).await {
            Ok(()) => Ok(true),
            Err(status) if actions.len() == 1 && is_done(actions[0], &status) => Ok(false),
            Err(status) => Err(Error::from(status).within(operation.to_string())),
        }
    }

    async fn together(&self, actions: &[&Action], outcome: &mut Outcome) -> orc_kube::Result<()> {
        let writes: Vec<Write> = actions.iter().filter_map(|action| write(action)).collect();
        let written = self.objects.transact(writes, &self.options).await;
        let written = written.map_err(|refused| refused.status)?;
        let actions = actions.iter().copied();
        outcome.written.extend(actions.zip(written).map(settled));
        Ok(())
    }

    /// Asks for the owners that a deed says must be gone.
    async fn owners_are_gone(&self, action: &Action) -> Result<bool> {
        let (Action::Delete { gone, .. } | Action::Unless { gone, .. }) = action else {
            return Ok(true);
        };
        for (owner, uid) in gone {
            let target = target(owner)?;
            match self.objects.get(&target, "").await {
                Ok(found) if found.uid() == uid => return Ok(false),
                Ok(_) => {}
                Err(status) if status.code() == 404 => {}
                Err(status) => return Err(status.into()),
            }
        }
        Ok(true)
    }

    async fn sweep(&self, target: &Ref) -> Result<()> {
        let scope = Scope::inside(target.kind.custom.unwrap_or(&CORE_EVENT), &target.name);
        let (which, how) = (
            ListOptions {
                unconverted: true,
                ..ListOptions::default()
            },
            DeleteOptions::default(),
        );
        let swept = self.objects.delete_collection(&scope, &which, &how).await?;
        if scope.kind.custom && !swept.items.is_empty() {
            return Err(Error::conflict(format!("{} remained", scope.kind.plural)));
        }
        Ok(())
    }
}

/// Operations in lots: creations and deletions that stand next to each other and are each of another
/// object share one.
fn lots(operations: Vec<Operation>) -> Vec<Vec<Operation>> {
    let mut lots: Vec<Vec<Operation>> = Vec::new();
    let plain = |operation: &Operation| match &operation.actions[..] {
        [Action::Create { .. }] => true,
        [Action::Delete { gone, .. }] => gone.is_empty(),
        _ => false,
    };
    for operation in operations {
        let fits = |lot: &&mut Vec<Operation>| {
            let other = |o: &Operation| o.actions[0].target() != operation.actions[0].target();
            lot.len() < BATCH && plain(&lot[0]) && plain(&operation) && lot.iter().all(other)
        };
        match lots.last_mut().filter(fits) {
            Some(lot) => lot.push(operation),
            None => lots.push(vec![operation]),
        }
    }
    lots
}

/// Whether a refusal says that the deed needs no doing.
fn is_done(action: &Action, status: &orc_kube::Status) -> bool {
    match (action, status.reason()) {
        (Action::Create { .. }, Reason::AlreadyExists) => true,
        (
            Action::Delete { .. } | Action::Patch { .. } | Action::Unless { .. },
            Reason::NotFound,
        ) => true,
        // Whoever evicts asks again, and a budget that refuses must not hold up its other work.
        (Action::Evict { .. }, _) => true,
        // Another object has the name by now.
        (Action::Delete { guard, .. }, Reason::Conflict) => guard.version.is_none(),
        _ => false,
    }
}

/// What a write made of its object.
fn settled((action, written): (&Action, Written)) -> Settled {
    let target = action.target().clone();
    let object = written.object;
    let waits = object
        .number(&["metadata", "deletionGracePeriodSeconds"])
        .unwrap_or(0)
        > 0;
    let free = object.finalizers().is_empty() && object.list(&["spec", "finalizers"]).is_empty();
    let gone = match action {
        Action::Delete { grace_s, .. } => {
            !object.is_being_deleted() || free && (*grace_s == Some(0) || !waits)
        }
        Action::Evict { .. } => !object.is_being_deleted(),
        Action::Create { .. } | Action::Bind { .. } => false,
        _ => object.is_being_deleted() && free && !waits,
    };
    let value = plain(object);
    match gone {
        true => Settled::Gone {
            target,
            uid: value["metadata"]["uid"]
                .as_str()
                .unwrap_or_default()
                .to_owned(),
            version: version_of(&value),
        },
        false => Settled::Is(target.kind, value),
    }
}

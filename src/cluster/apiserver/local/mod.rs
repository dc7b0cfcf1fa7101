//! Implements [`Objects`] on a store in this process, with the API server's semantics.
//!
//! Reads are in `read` and watches in `watch`. Every write is first planned (`plan`, which only reads), then
//! committed as one store transaction. If another write commits first, it is planned again.

mod admission;
mod allocate;
mod cache;
mod commit;
pub(crate) mod context;
mod delete;
mod evict;
pub(crate) mod ip_families;
mod keys;
mod managed;
mod plan;
mod quota;
mod read;
mod settings;
pub(crate) mod strategy;
#[cfg(test)]
mod tests;
mod watch;
mod write;

use std::pin::pin;
use std::sync::Arc;

use async_trait::async_trait;
use orc_base::Clock;
use orc_store::{Store, share_read_index};

use crate::local::context::{Cluster, Context};
use crate::local::plan::Plan;
use crate::local::read::Reader;
use orc_kube::Object;
use orc_kube::kind::Subresource;
use orc_kube::user::User;
use orc_kube::{
    DeleteOptions, Deleted, List, ListOptions, Objects, Patch, Scope, Target, TransactionError,
    Watch, WatchOptions, Write, WriteOptions, Written,
};
use orc_kube::{Result, Status};

pub use settings::Settings;

/// The API server's object storage.
#[derive(Clone)]
pub struct LocalObjects {
    pub(crate) context: Arc<Context>,
}

impl LocalObjects {
    /// The store may be empty.
    pub fn new(store: Arc<dyn Store>, clock: Arc<dyn Clock>, settings: Settings) -> Self {
        let context = Arc::new(Context {
            store,
            clock,
            settings,
            decode_cache: Default::default(),
            registry: Default::default(),
            outbound: Default::default(),
            quota_lock: Default::default(),
        });
        Self { context }
    }

    /// The pods that may have a container whose ID starts with `id`. Works without a leader.
    pub async fn pods_by_container(&self, id: &str) -> Result<Vec<Object>> {
        self.reader().pods_by_container(id).await
    }

    /// Restores the status of each resource quota whose limits a client overwrote through `/status`.
    pub async fn restore_quotas(&self) -> Result<()> {
        let kind = &orc_kube::kinds::RESOURCE_QUOTA;
        for quota in self
            .context
            .list_stored(kind, "", orc_store::Consistency::Local)
            .await?
        {
            let [desired, reported] = ["spec", "status"]
                .map(|part| orc_kube::resources::parse_list(quota.get(&[part]), "hard"));
            if desired != reported {
                let empty_patch = Patch::Merge(serde_json::json!({}));
                self.patch(
                    &Target::for_object(kind, &quota),
                    &empty_patch,
                    &WriteOptions::by("orc"),
                )
                .await?;
            }
        }
        Ok(())
    }

    /// Like [`Objects::delete`], with the warnings of admission.
    pub(crate) async fn delete_with_warnings(
        &self,
        target: &Target,
        options: &DeleteOptions,
    ) -> Result<(Deleted, Vec<String>)> {
        let write = Write::Delete {
            target: target.clone(),
            options: options.clone(),
        };
        let write_options = WriteOptions {
            dry_run: options.dry_run,
            user: options.user.clone(),
            ..WriteOptions::default()
        };
        let plan = self.commit_one(write, &write_options).await?;
        let deleted = if plan.removed {
            Deleted::Gone(plan.object)
        } else {
            Deleted::Marked(plan.object)
        };
        Ok((deleted, plan.warnings))
    }

    /// Runs admission for a request that stores nothing: a stream, a proxy or a token. `options` is its
    /// object, such as `PodExecOptions`.
    pub(crate) async fn admit_connect(
        &self,
        target: &Target,
        subresource: &str,
        options: &Object,
        user: &User,
    ) -> Result<()> {
        let cluster = self.cluster();
        let strategy = cluster.strategy(target.kind).await?;
        let write_options = WriteOptions {
            user: Some(user.clone()),
            ..WriteOptions::default()
        };
        let mut request = admission::Request::new(
            &cluster,
            &strategy,
            &write_options,
            if subresource == "token" {
                admission::Operation::Create
            } else {
                admission::Operation::Connect
            },
        );
        request.subresource = subresource;
        request.check(target, Some(options)).await
    }
}

#[async_trait]
impl Objects for LocalObjects {
    async fn get(&self, target: &Target, version: &str) -> Result<Object> {
        let object = self.reader().get(target, version).await?;
        match target.subresource {
            Some(Subresource::Scale) => self.context.strategy(target.kind).await?.scale(&object),
            Some(Subresource::Binding | Subresource::Eviction | Subresource::Finalize) => {
                Err(Status::not_allowed(target.kind, "get"))
            }
            _ => Ok(object),
        }
    }

    async fn list(&self, scope: &Scope, options: &ListOptions) -> Result<List> {
        self.reader().list(scope, options).await
    }

    async fn watch(&self, scope: &Scope, options: &WatchOptions) -> Result<Watch> {
        watch::watch(&self.reader(), scope, options).await
    }

    async fn create(
        &self,
        scope: &Scope,
        object: Object,
        options: &WriteOptions,
    ) -> Result<Written> {
        let scope = scope.clone();
        let plan = self
            .commit_one(Write::Create { scope, object }, options)
            .await?;
        Ok(to_written(plan))
    }

    async fn update(
        &self,
        target: &Target,
        object: Object,
        options: &WriteOptions,
    ) -> Result<Written> {
        let write = Write::Update {
            target: target.clone(),
            object,
        };
        let plan = self.commit_one(write, options).await?;
        self.subresource_response(target, to_written(plan)).await
    }

    async fn patch(
        &self,
        target: &Target,
        patch: &Patch,
        options: &WriteOptions,
    ) -> Result<Written> {
        let write = Write::Patch {
            target: target.clone(),
            patch: patch.clone(),
        };
        let plan = self.commit_one(write, options).await?;
        self.subresource_response(target, to_written(plan)).await
    }

    async fn delete(&self, target: &Target, options: &DeleteOptions) -> Result<Deleted> {
        Ok(self.delete_with_warnings(target, options).await?.0)
    }

    async fn delete_collection(
        &self,
        scope: &Scope,
        list_options: &ListOptions,
        options: &DeleteOptions,
    ) -> Result<List> {
        let mut list = self.list(scope, list_options).await?;
        let mut deleted = Vec::new();
        for object in std::mem::take(&mut list.items) {
            let target = Target::for_object(scope.kind, &object);
            match self.delete(&target, options).await {
                Ok(_) => deleted.push(object),
                Err(status) if status.code() == 404 => {}
                Err(status) => return Err(status),
            }
        }
        list.items = deleted;
        Ok(list)
    }

    async fn transact(
        &self,
        writes: Vec<Write>,
        options: &WriteOptions,
    ) -> std::result::Result<Vec<Written>, TransactionError> {
        let plans = self.commit_all(&writes, options).await?;
        Ok(plans.into_iter().map(to_written).collect())
    }
}

impl LocalObjects {
    fn cluster(&self) -> Cluster {
        Cluster {
            objects: Arc::new(self.clone()),
            context: self.context.clone(),
        }
    }

    fn reader(&self) -> Reader {
        Reader(self.cluster())
    }

    async fn commit_one(&self, write: Write, options: &WriteOptions) -> Result<Plan> {
        let plans = self.commit_all(&[write], options).await;
        let mut plans = plans.map_err(|error| error.status)?;
        Ok(plans.pop().expect("one write has one plan"))
    }

    async fn commit_all(
        &self,
        writes: &[Write],
        options: &WriteOptions,
    ) -> std::result::Result<Vec<Plan>, TransactionError> {
        let (cluster, now) = (self.cluster(), self.context.clock.now());
        share_read_index(pin!(commit::commit(&cluster, writes, options, now))).await
    }

    /// Converts the result of a write to the `scale` subresource into a Scale.
    async fn subresource_response(&self, target: &Target, mut written: Written) -> Result<Written> {
        if target.subresource == Some(Subresource::Scale) {
            written.object = self
                .context
                .strategy(target.kind)
                .await?
                .scale(&written.object)?;
        }
        Ok(written)
    }
}

fn to_written(plan: Plan) -> Written {
    Written {
        object: plan.object,
        created: plan.created,
        warnings: plan.warnings,
    }
}

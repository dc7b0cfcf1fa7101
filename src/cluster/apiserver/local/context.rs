//! State shared by reads, write planning and admission: the store, the CRD registry and the webhook client.

use std::sync::Arc;

use orc_kube::kinds::{self, KINDS};
use orc_kube::{Object, ObjectKind, Objects, Reason, Result, Status};
use orc_store::{Consistency, Range, Store};

use crate::custom::{self, Definition, Registry};
use crate::local::cache::DecodeCache;
use crate::local::keys;
use crate::local::settings::Settings;
use crate::local::strategy::Strategy;
use crate::outbound::Outbound;

pub(crate) struct Context {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) clock: Arc<dyn orc_base::Clock>,
    pub(crate) settings: Settings,
    pub(crate) decode_cache: DecodeCache,
    pub(crate) registry: Registry,
    pub(crate) outbound: Outbound,
    /// Held from quota accounting until the commit, so that concurrent writes do not conflict and retry.
    pub(crate) quota_lock: tokio::sync::Mutex<()>,
}

/// The object API together with its context.
#[derive(Clone)]
pub(crate) struct Cluster {
    pub(crate) objects: Arc<dyn Objects>,
    pub(crate) context: Arc<Context>,
}

impl std::ops::Deref for Cluster {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.context
    }
}

impl Context {
    /// The strategy for an API path's group, version and resource, if it is served.
    pub(crate) async fn served_strategy(
        &self,
        group: &str,
        version: &str,
        plural: &str,
    ) -> Result<Option<Strategy>> {
        if let Some(kind) = kinds::by_resource(group, version, plural) {
            return Ok(Some(Strategy { kind, custom: None }));
        }
        let strategy = self.custom_strategy(group, version, plural).await?;
        let is_served = |strategy: &Strategy| {
            let custom = strategy.custom.as_ref();
            custom
                .is_some_and(|(definition, version)| definition.is_established && version.is_served)
        };
        Ok(strategy.filter(is_served))
    }

    /// Fails with 404 if the kind's CRD has been deleted.
    pub(crate) async fn strategy(&self, kind: &'static ObjectKind) -> Result<Strategy> {
        if !kind.custom {
            return Ok(Strategy { kind, custom: None });
        }
        let not_found = || {
            Status::new(
                Reason::NotFound,
                format!("the server could not find the requested resource ({kind:?})"),
            )
        };
        self.custom_strategy(kind.group, kind.version, kind.plural)
            .await?
            .ok_or_else(not_found)
    }

    async fn custom_strategy(
        &self,
        group: &str,
        version: &str,
        plural: &str,
    ) -> Result<Option<Strategy>> {
        let definition = self
            .registry
            .get(&*self.store, &format!("{plural}.{group}"))
            .await?;
        Ok(definition.and_then(|definition| {
            let version = definition
                .version(version)
                .filter(|version| version.kind.group == group)?
                .clone();
            Some(Strategy {
                kind: version.kind,
                custom: Some((definition, version)),
            })
        }))
    }

    pub(crate) async fn definitions(&self) -> Result<Vec<Arc<Definition>>> {
        Ok(self.registry.all(&*self.store).await?)
    }

    /// All kinds that clients can use, the built-in ones first.
    pub(crate) async fn kinds(&self) -> Result<Vec<&'static ObjectKind>> {
        let definitions = self.definitions().await?;
        let custom = definitions
            .iter()
            .flat_map(|definition| definition.served_versions());
        Ok(KINDS
            .iter()
            .copied()
            .chain(custom.map(|version| version.kind))
            .collect())
    }

    /// Lists a kind's objects in their stored form, through the cache. Meant for the few objects that
    /// configure admission, which every write reads.
    pub(crate) async fn list_stored(
        &self,
        kind: &ObjectKind,
        namespace: &str,
        read: Consistency,
    ) -> Result<Vec<Object>> {
        let range = Range {
            prefix: keys::prefix(kind, namespace),
            ..Range::default()
        };
        let entries = self.store.list(&range, read).await?.entries;
        entries
            .iter()
            .map(|entry| Ok(self.decode_cache.decode(kind, entry)?))
            .collect()
    }
}

impl Cluster {
    /// Converts stored objects to the version of `strategy`.
    pub(crate) async fn convert_from_storage(
        &self,
        strategy: &Strategy,
        objects: &mut [Object],
    ) -> Result<()> {
        let Some((definition, version)) = &strategy.custom else {
            return Ok(());
        };
        // Later changes of the schema apply to old objects too.
        for object in &mut *objects {
            if let Some(stored) =
                definition.version(object.api_version().rsplit('/').next().unwrap_or_default())
            {
                stored.prune(object);
                stored.apply_defaults(object);
            }
        }
        custom::convert(
            (&*self.objects, &self.outbound),
            definition,
            objects,
            version,
        )
        .await
    }

    /// Converts an object of `from` to another version of the same resource.
    pub(crate) async fn convert(
        &self,
        from: &Strategy,
        object: &Object,
        to: &ObjectKind,
    ) -> Result<Object> {
        let mut objects = [object.clone()];
        match &from.custom {
            _ if from.kind == to => {}
            Some((definition, _)) => {
                let version = definition
                    .version(to.version)
                    .unwrap_or(definition.storage_version());
                custom::convert(
                    (&*self.objects, &self.outbound),
                    definition,
                    &mut objects,
                    version,
                )
                .await?;
            }
            None => return Ok((to.from_storage)((from.kind.to_storage)(object.clone()))),
        }
        let [object] = objects;
        Ok(object)
    }

    /// Encodes an object in its storage version.
    pub(crate) async fn encode(
        &self,
        strategy: &Strategy,
        object: &Object,
    ) -> Result<bytes::Bytes> {
        let storage = strategy
            .custom
            .as_ref()
            .map_or(strategy.kind, |(definition, _)| {
                definition.storage_version().kind
            });
        Ok(keys::encode(
            storage,
            &self.convert(strategy, object, storage).await?,
        ))
    }
}

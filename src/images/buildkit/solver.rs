//! Runs the build of one `Solve` call and exports its result.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt;
use orc_base::{Error, Result};
use orc_host::Host;
use orc_host::image::build::{BuildEvent, BuildRequest, BuildSpec, DockerfileSource};
use orc_host::image::build_session::{BuildResult, BuildSession};
use orc_host::stream::Stream;
use orc_notation::flags::build::parse_fields;
use orc_notation::reference::Reference;
use tonic::Status;

use crate::client::{Client, Session};
use crate::diagnostics::Diagnostics;
use crate::exporters::{self, Exporter, FinishedBuild};
use crate::frontend::Options;
use crate::progress::Progress;
use crate::proto::control::SolveRequest;
use crate::rendezvous::Rendezvous;
use orc_grpc::status;

/// The state of one `Solve` call.
pub(crate) struct Solver {
    host: Arc<dyn Host>,
    sessions: Rendezvous<Session>,
    /// Holds the session, the exporters, the cache backends and the entitlements.
    request: SolveRequest,
    progress: Progress,
    built: Option<(FinishedBuild, Vec<Exporter>)>,
}

impl Solver {
    pub(crate) fn new(
        host: Arc<dyn Host>,
        sessions: Rendezvous<Session>,
        request: SolveRequest,
        progress: Progress,
    ) -> Self {
        Self {
            host,
            sessions,
            request,
            progress,
            built: None,
        }
    }

    /// The result of [`Self::build`].
    pub(crate) fn result(&self) -> Option<&BuildResult> {
        self.built.as_ref()?.0.result.as_ref()
    }

    /// Builds or checks, and returns the metadata of the result. Dropping the future cancels the build.
    pub(crate) async fn build(
        &mut self,
        options: Options,
        archive: Option<Stream<Bytes>>,
    ) -> Result<BTreeMap<String, Vec<u8>>, Status> {
        if self.built.is_some() {
            return Err(status("orc runs only one build for each Solve call"));
        }
        let (DockerfileSource::Path(name)
        | DockerfileSource::Session { path: name, .. }
        | DockerfileSource::Text { name, .. }) = &options.spec.dockerfile;
        self.progress.start_build(name).await;
        let (check, mut diagnostics) = (options.spec.check, Diagnostics::default());
        match self.run(options, archive, &mut diagnostics).await {
            Ok(_) if check => Ok(diagnostics.lint_result()),
            Ok(built) => {
                self.built = Some(built);
                Ok(BTreeMap::new())
            }
            Err(error) => {
                self.progress.fail().await;
                Err(diagnostics.status(&error))
            }
        }
    }

    async fn run(
        &mut self,
        options: Options,
        archive: Option<Stream<Bytes>>,
        diagnostics: &mut Diagnostics,
    ) -> Result<(FinishedBuild, Vec<Exporter>)> {
        let Options {
            mut spec,
            upload,
            directory_sessions,
        } = options;
        if self.request.source_policy.is_some() {
            return Err(Error::unsupported("source policies are not supported"));
        }
        let mut warnings = Vec::new();
        let exporters = exporters::configure(&self.request.exporters, &mut spec, &mut warnings)?;
        if let Some(cache) = &self.request.cache {
            exporters::configure_cache(cache, &mut spec, &mut warnings)?;
        }
        for warning in warnings {
            self.progress.warn(warning).await;
        }
        spec.allow.extend(self.request.entitlements.iter().cloned());
        let session = self.request.session.clone();
        let client = Arc::new(Client::new(
            self.sessions.clone(),
            session,
            directory_sessions,
        ));
        add_cache_credentials(&mut spec, &client).await;
        let archive = match upload {
            Some(path) => Some(client.upload(&path).await?),
            None => archive,
        };
        let check = spec.check;
        let request = BuildRequest {
            spec,
            archive,
            session: Some(client.clone()),
        };
        let mut events = self.host.build_image(request).await?;
        let mut image = None;
        while let Some(event) = events.try_next().await? {
            diagnostics.observe(&event);
            match event {
                BuildEvent::Built { image: id } => image = Some(id),
                // Warnings are the result of a check, and would be printed twice.
                BuildEvent::Warning(_) if check => {}
                event => self.progress.event(event).await,
            }
        }
        let result = client.take_result();
        Ok((
            FinishedBuild {
                client,
                image,
                result,
            },
            exporters,
        ))
    }

    /// Runs the exporters, if something was built, and returns their metadata.
    pub(crate) async fn export(&mut self) -> Result<BTreeMap<String, String>, Status> {
        let Some((built, exporters)) = self.built.take() else {
            return Ok(BTreeMap::new());
        };
        let exported = exporters::export(&*self.host, &exporters, &built, &mut self.progress);
        exported.await.map_err(status)
    }
}

/// Fetches the credentials of cache registries up front, because the builder requests only those of base
/// images.
async fn add_cache_credentials(spec: &mut BuildSpec, client: &Client) {
    let mut registries = Vec::new();
    for cache in spec.cache_from.iter().chain(&spec.cache_to) {
        let named = parse_fields(cache)
            .unwrap_or_default()
            .into_iter()
            .find(|(key, _)| key == "ref");
        let reference = Reference::parse(&named.map_or_else(|| cache.clone(), |(_, name)| name));
        registries.extend(reference.map(|reference| reference.registry().to_owned()));
    }
    for registry in registries {
        if let Some(credentials) = client.credentials(&registry).await {
            spec.credentials.entry(registry).or_insert(credentials);
        }
    }
}

//! A client of a real dockerd, for taking a project over from it.
//!
//! Requests name no API version, and responses are read leniently, so that old and new releases of Docker both work.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use futures_util::{TryStreamExt, stream};
use orc_base::{Context, Error, Kind, Result};
use orc_compose::record::journal::DockerNetwork;
use orc_host::stream::{Bytes, Stream};
use orc_host::volume::Volume;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::connection::{ConnectionPool, Dial};
use crate::client::request::ApiRequest;
use crate::client::uri::RequestUri;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// dockerd writes a whole image to disk before it sends the first byte.
const STALL_TIMEOUT: Duration = Duration::from_secs(900);

pub struct Dockerd(ConnectionPool);

#[derive(Debug, Clone, Default)]
pub struct Info {
    pub id: String,
    pub architecture: String,
    /// Files have other owners on its host than in its containers.
    pub maps_users: bool,
}

#[derive(Debug, Clone, Default)]
pub struct Container {
    pub id: String,
    pub name: String,
    /// The reference that it was created with.
    pub image: String,
    pub image_id: String,
    pub labels: BTreeMap<String, String>,
    /// Also while it is paused, or waits for a restart.
    pub is_running: bool,
    /// Its health check has no result yet.
    pub is_starting: bool,
    pub started_at: String,
    pub restart_policy: Value,
    pub stop_timeout: Option<Duration>,
    pub has_volumes_from: bool,
    pub mounts: Vec<Mount>,
    /// The settings for connecting it again, by network name.
    pub endpoints: BTreeMap<String, Value>,
}

#[derive(Debug, Clone)]
pub struct Image {
    pub id: String,
    /// `REPOSITORY@DIGEST`. With containerd's image store, even a local build has one.
    pub digests: Vec<String>,
}

#[derive(Debug, Clone)]
pub struct Mount {
    pub source: Source,
    pub target: String,
    pub is_writable: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    Volume(String),
    Path(String),
}

impl Dockerd {
    /// Fails with `Invalid` if the server is orc.
    pub async fn connect(dialer: impl Dial + 'static) -> Result<Self> {
        let this = Self(ConnectionPool::new(Box::new(dialer)));
        let ping = ApiRequest::get(uri("/_ping", "")).send(&this.0);
        let response = within(REQUEST_TIMEOUT, ping).await?;
        let server = response.headers().get("server");
        if server.is_some_and(|server| server.as_bytes().starts_with(b"orc")) {
            return Err(Error::invalid("that address is served by orc itself"));
        }
        Ok(this)
    }

    pub fn is_remote(&self) -> bool {
        self.0.daemon.is_remote()
    }

    async fn get(&self, uri: RequestUri) -> Result<Value> {
        within(REQUEST_TIMEOUT, ApiRequest::get(uri).read(&self.0)).await
    }

    async fn send(&self, request: ApiRequest) -> Result<()> {
        ignore(
            Kind::Unchanged,
            within(REQUEST_TIMEOUT, request.execute(&self.0)).await,
        )
    }

    async fn post(&self, uri: RequestUri, body: &Value) -> Result<()> {
        self.send(ApiRequest::post(uri).json(body)?).await
    }

    async fn download(&self, uri: RequestUri) -> Result<Stream<Bytes>> {
        let body = within(STALL_TIMEOUT, ApiRequest::get(uri).bytes(&self.0)).await?;
        Ok(Box::pin(stream::try_unfold(body, |mut body| async move {
            let chunk = within(STALL_TIMEOUT, body.try_next()).await?;
            Ok(chunk.map(|chunk| (chunk, body)))
        })))
    }

    pub async fn info(&self) -> Result<Info> {
        let info = self.get(uri("/info", "")).await?;
        Ok(Info {
            id: text(&info["ID"]),
            architecture: text(&info["Architecture"]),
            maps_users: items(&info["SecurityOptions"])
                .any(|option| option == "name=userns" || option == "name=rootless"),
        })
    }

    /// All containers, or those with a label `KEY=VALUE`, sorted by name.
    pub async fn containers(&self, label: Option<&str>) -> Result<Vec<Container>> {
        let filters = label.map(|label| json!({"label": [label]}).to_string());
        let list = uri("/containers/json", "")
            .flag("all", true)
            .optional_param("filters", filters.as_deref());
        let mut all = Vec::new();
        for row in items(&self.get(list).await?) {
            all.extend(self.container(&text(&row["Id"])).await?);
        }
        all.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(all)
    }

    pub async fn container(&self, id: &str) -> Result<Option<Container>> {
        let found = self.get(uri("/containers/{}/json", id)).await;
        ignore(Kind::NotFound, found.map(|found| Some(container(&found))))
    }

    pub async fn volumes(&self) -> Result<Vec<Volume>> {
        let list = self.get(uri("/volumes", "")).await?;
        Ok(Vec::from_iter(items(&list["Volumes"]).map(|volume| {
            let name = text(&volume["Name"]);
            Volume {
                // Only Docker 23 and later label them.
                anonymous: name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit()),
                name,
                driver: text(&volume["Driver"]),
                options: texts(&volume["Options"]),
                labels: texts(&volume["Labels"]),
                mountpoint: text(&volume["Mountpoint"]),
                ..Volume::default()
            }
        })))
    }

    /// Whether `sees` holds for the directory of a new, empty volume, which is then removed.
    pub async fn probe(&self, sees: impl AsyncFnOnce(&str) -> bool) -> Result<bool> {
        let name = format!("orc-probe-{}", orc_base::Id::random().short());
        self.post(uri("/volumes/create", ""), &json!({"Name": name}))
            .await?;
        let volume = self.get(uri("/volumes/{}", &name)).await?;
        let is_seen = sees(&text(&volume["Mountpoint"])).await;
        self.send(ApiRequest::delete(uri("/volumes/{}", &name)))
            .await?;
        Ok(is_seen)
    }

    /// Whether a path in a container is known to be something other than a directory.
    pub async fn is_file(&self, id: &str, path: &str) -> bool {
        let exists = async |path: &str| {
            let uri = uri("/containers/{}/archive", id).param("path", path);
            self.send(ApiRequest::head(uri)).await.is_ok()
        };
        !exists(&format!("{path}/.")).await && exists(path).await
    }

    pub async fn image(&self, name: &str) -> Result<Option<Image>> {
        let found = ignore(Kind::NotFound, self.get(uri("/images/{}/json", name)).await)?;
        Ok(found["Id"].as_str().map(|id| Image {
            id: id.to_owned(),
            digests: items(&found["RepoDigests"]).map(text).collect(),
        }))
    }

    pub async fn save_image(&self, id: &str) -> Result<Stream<Bytes>> {
        self.download(uri("/images/{}/get", id)).await
    }

    pub async fn start(&self, id: &str) -> Result<()> {
        self.send(ApiRequest::post(uri("/containers/{}/start", id)))
            .await
    }

    /// `timeout` overrides the container's grace period.
    pub async fn stop(&self, container: &Container, timeout: Option<Duration>) -> Result<()> {
        let seconds =
            timeout.map(|timeout| i32::try_from(timeout.as_secs()).unwrap_or(-1).to_string());
        let uri = uri("/containers/{}/stop", &container.id).optional_param("t", seconds.as_deref());
        let grace = timeout.or(container.stop_timeout).unwrap_or_default();
        let stopped = within(
            REQUEST_TIMEOUT.saturating_add(grace),
            ApiRequest::post(uri).execute(&self.0),
        );
        ignore(Kind::Unchanged, stopped.await)
            .context(|| format!("stop Docker's container {}", container.name))
    }

    /// `None` turns restarts off.
    pub async fn set_restart_policy(&self, id: &str, policy: Option<&Value>) -> Result<()> {
        let body = json!({"RestartPolicy": policy.unwrap_or(&json!({"Name": "no"}))});
        self.post(uri("/containers/{}/update", id), &body).await
    }

    /// Archives a directory through the container `reader`, which never runs, and which the caller removes. A service's
    /// own container may mount only a part of it, or have other mounts below it.
    pub async fn archive(&self, source: &Source, reader: &str) -> Result<Stream<Bytes>> {
        let images = self.get(uri("/images/json", "")).await?;
        let image = images[0]["Id"]
            .as_str()
            .ok_or_else(|| Error::not_found("Docker needs an image to read a volume: pull any"))?;
        let mut mount = match source {
            Source::Volume(name) => {
                json!({"Type": "volume", "Source": name, "VolumeOptions": {"NoCopy": true}})
            }
            Source::Path(path) => json!({"Type": "bind", "Source": path}),
        };
        (mount["Target"], mount["ReadOnly"]) = ("/orc-source".into(), true.into());
        let body = json!({"Image": image, "Cmd": ["true"], "HostConfig": {"NetworkMode": "none", "Mounts": [mount]}});
        self.post(uri("/containers/create", "").param("name", reader), &body)
            .await?;
        self.download(uri("/containers/{}/archive", reader).param("path", "/orc-source/."))
            .await
    }

    /// Also removes the volumes that its image has created. Docker keeps one that was mounted by name.
    pub async fn remove_reader(&self, reader: &str) -> Result<()> {
        let request = ApiRequest::delete(uri("/containers/{}", reader).flag("v", true));
        ignore(Kind::NotFound, self.send(request).await)
    }

    /// A network with the endpoints of `containers`.
    pub async fn network(
        &self,
        name: &str,
        containers: &[Container],
    ) -> Result<Option<DockerNetwork>> {
        let found = ignore(Kind::NotFound, self.get(uri("/networks/{}", name)).await)?;
        let endpoints = containers.iter().filter_map(|container| {
            Some((container.id.clone(), container.endpoints.get(name)?.clone()))
        });
        Ok((found["Name"] == name).then(|| DockerNetwork {
            name: name.to_owned(),
            settings: pick(
                &found,
                "Name Driver Internal Attachable EnableIPv4 EnableIPv6 IPAM Options Labels",
            ),
            endpoints: endpoints.collect(),
        }))
    }

    pub async fn remove_network(&self, network: &DockerNetwork) -> Result<()> {
        let removed = self
            .send(ApiRequest::delete(uri("/networks/{}", &network.name)))
            .await;
        removed.context(|| format!("remove Docker's network {}", network.name))
    }

    /// Undoes [`Self::remove_network`]. Idempotent.
    pub async fn restore_network(&self, network: &DockerNetwork) -> Result<()> {
        let name = &network.name;
        if self.network(name, &[]).await?.is_none() {
            self.post(uri("/networks/create", ""), &network.settings)
                .await?;
        }
        for (id, endpoint) in &network.endpoints {
            let Some(container) = self.container(id).await?.filter(|found| !found.is_running)
            else {
                continue;
            };
            // It refers to the old network by ID.
            if container.endpoints.contains_key(name) {
                self.post(
                    uri("/networks/{}/disconnect", name),
                    &json!({"Container": id, "Force": true}),
                )
                .await?;
            }
            self.post(
                uri("/networks/{}/connect", name),
                &json!({"Container": id, "EndpointConfig": endpoint}),
            )
            .await?;
        }
        Ok(())
    }
}

impl fmt::Display for Dockerd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.daemon.fmt(f)
    }
}

fn container(found: &Value) -> Container {
    let (config, host_config, state) = (&found["Config"], &found["HostConfig"], &found["State"]);
    let mounts = items(&found["Mounts"]).filter_map(|mount| {
        Some(Mount {
            source: match mount["Type"].as_str()? {
                "volume" => Source::Volume(text(&mount["Name"])),
                "bind" => Source::Path(text(&mount["Source"])),
                _ => return None,
            },
            target: text(&mount["Destination"]),
            is_writable: mount["RW"] != false,
        })
    });
    let networks = found["NetworkSettings"]["Networks"]
        .as_object()
        .into_iter()
        .flatten();
    let endpoints = networks.map(|(name, endpoint)| {
        (
            name.clone(),
            pick(endpoint, "IPAMConfig Links Aliases DriverOpts GwPriority"),
        )
    });
    Container {
        id: text(&found["Id"]),
        name: text(&found["Name"]).trim_start_matches('/').to_owned(),
        image: text(&config["Image"]),
        image_id: text(&found["Image"]),
        labels: texts(&config["Labels"]),
        is_running: state["Running"] != false,
        is_starting: state["Running"] == true && state["Health"]["Status"] == "starting",
        started_at: text(&state["StartedAt"]),
        restart_policy: host_config["RestartPolicy"].clone(),
        stop_timeout: config["StopTimeout"].as_u64().map(Duration::from_secs),
        has_volumes_from: items(&host_config["VolumesFrom"]).next().is_some(),
        mounts: mounts.collect(),
        endpoints: endpoints.collect(),
    }
}

fn uri(pattern: &str, name: &str) -> RequestUri {
    RequestUri::unversioned(pattern).name(name)
}

async fn within<T>(limit: Duration, request: impl Future<Output = Result<T>>) -> Result<T> {
    let timed_out = |_| {
        Error::timeout(format!(
            "dockerd did not respond within {}s",
            limit.as_secs()
        ))
    };
    tokio::time::timeout(limit, request)
        .await
        .map_err(timed_out)?
}

fn ignore<T: Default>(kind: Kind, result: Result<T>) -> Result<T> {
    match result {
        Err(error) if error.kind() == kind => Ok(T::default()),
        result => result,
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn texts(object: &Value) -> BTreeMap<String, String> {
    BTreeMap::deserialize(object).unwrap_or_default()
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// `keys` are separated by spaces.
fn pick(object: &Value, keys: &str) -> Value {
    Value::from_iter(
        keys.split(' ')
            .filter_map(|key| Some((key, object.get(key)?.clone()))),
    )
}

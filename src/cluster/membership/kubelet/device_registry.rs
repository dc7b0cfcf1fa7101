//! The registration socket of device plugins, and the devices that they report.

use std::collections::BTreeMap;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use orc_base::duty::Duty;
use orc_base::fs::Durability;
use orc_base::task::Tasks;
use orc_base::{Context, Error, Kind, Result, fs};
use orc_grpc::{Channel, Handler, decode, encode};
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Notify, mpsc};
use tokio::time::{sleep, timeout};

use crate::kubelet::device_proto::{self as proto, Device, List, Options, RegisterRequest};

/// Lists the resources that have had a plugin, one on each line. Without it, a container that starts before the
/// plugin has registered again would run without its devices.
const RESOURCES_FILE: &str = "device-resources";
const MAX_FILE_BYTES: u64 = 1 << 20;
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub(super) struct Plugin {
    channel: Channel,
    pub(super) options: Options,
    /// Whether each device is healthy, by ID.
    pub(super) devices: BTreeMap<String, bool>,
}

impl Plugin {
    pub(super) async fn call<R: Message + Default>(
        &self,
        method: &'static str,
        request: &impl Message,
    ) -> Result<R> {
        let response = timeout(
            CALL_TIMEOUT,
            self.channel
                .unary(method, Default::default(), encode(request)),
        )
        .await;
        decode(
            response
                .map_err(|_| Error::timeout(format!("no response within {CALL_TIMEOUT:?}")))
                .flatten()
                .context(|| method)?,
        )
    }
}

pub(super) struct Registry {
    file: PathBuf,
    plugins: Mutex<BTreeMap<String, Option<Plugin>>>,
    pub(super) changed: Notify,
}

impl Registry {
    pub(super) fn load(directory: &Path) -> Self {
        let file = directory.join(RESOURCES_FILE);
        let bytes = fs::read_limited(&file, MAX_FILE_BYTES).unwrap_or_else(|error| {
            if error.kind() != Kind::NotFound {
                tracing::warn!(%error, "cannot read the resources of device plugins");
            }
            Vec::new()
        });
        let plugins = String::from_utf8_lossy(&bytes)
            .lines()
            .filter(|name| is_extended(name))
            .map(|name| (name.to_owned(), None))
            .collect();
        Self {
            file,
            plugins: Mutex::new(plugins),
            changed: Notify::new(),
        }
    }

    /// By resource. `None` while the plugin is not connected.
    pub(super) fn plugins(&self) -> MutexGuard<'_, BTreeMap<String, Option<Plugin>>> {
        self.plugins.lock()
    }

    /// Accepts registrations until the result is dropped.
    pub(super) fn serve(self: Arc<Self>, directory: &Path) -> Result<Tasks> {
        // Plugins register again when their socket disappears.
        for path in fs::list(directory)? {
            if path
                .symlink_metadata()
                .is_ok_and(|found| found.file_type().is_socket())
            {
                fs::remove_file(&path)?;
            }
        }
        // The real path may be too long for a socket address.
        let directory = std::fs::File::open(directory)?;
        let socket = move |name: &str| format!("/proc/self/fd/{}/{name}", directory.as_raw_fd());
        let listener = UnixListener::bind(socket("kubelet.sock"))?;
        let ((sender, mut requests), tasks) = (mpsc::channel(1), Tasks::default());
        let handler = self.clone().handler(sender);
        tasks.spawn("device plugin registry", async move {
            let (connections, mut watches) = (Tasks::default(), BTreeMap::<String, Tasks>::new());
            let mut duty = Duty::new("device-plugins", CONNECT_RETRY_DELAY);
            loop {
                let serve = async {
                    tokio::select! {
                        stream = orc_base::server::accept("device plugins", &listener) => {
                            let served = orc_grpc::serve(stream, handler.clone());
                            connections.spawn("device plugin registration", async { drop(served.await) });
                        }
                        Some(request) = requests.recv() => {
                            let watch = watches.entry(request.resource_name.clone()).or_default();
                            *watch = Tasks::default();
                            watch.spawn("device plugin", self.clone().watch(request.resource_name, socket(&request.endpoint)));
                        }
                    }
                    Ok(())
                };
                duty.attempt(serve).await;
            }
        });
        Ok(tasks)
    }

    fn handler(self: Arc<Self>, requests: mpsc::Sender<RegisterRequest>) -> Handler {
        Arc::new(move |mut call| {
            let (registry, requests) = (self.clone(), requests.clone());
            Box::pin(async move {
                if call.method != proto::REGISTER {
                    return Err(orc_grpc::status(format!("unknown method {}", call.method)));
                }
                let request = call.message().await?;
                registry.record(&request).map_err(orc_grpc::status)?;
                requests.send(request).await.map_err(orc_grpc::status)?;
                Ok(orc_grpc::reply(&()))
            })
        })
    }

    fn record(
        &self,
        RegisterRequest {
            version,
            endpoint,
            resource_name,
        }: &RegisterRequest,
    ) -> Result<()> {
        if version != "v1beta1" {
            return Err(Error::unsupported(format!(
                "API version {version:?} is not supported: use v1beta1"
            )));
        }
        if !is_extended(resource_name) {
            return Err(Error::invalid(format!(
                "invalid resource name {resource_name:?}: use a name such as example.com/device"
            )));
        }
        if endpoint.contains('/') {
            return Err(Error::invalid(format!(
                "invalid endpoint {endpoint:?}: use the file name of the socket"
            )));
        }
        let mut plugins = self.plugins();
        plugins.entry(resource_name.clone()).or_default();
        let text: String = plugins.keys().flat_map(|name| [name, "\n"]).collect();
        fs::write_atomic(&self.file, text.as_bytes(), Durability::Synced)
    }

    async fn watch(self: Arc<Self>, resource: String, socket: String) {
        let set = |plugin| {
            self.plugins().insert(resource.clone(), plugin);
            self.changed.notify_one();
        };
        if let Err(error) = list_and_watch(&socket, |plugin| set(Some(plugin))).await {
            tracing::warn!(%error, "lost the device plugin of {resource}");
        }
        set(None);
    }
}

fn is_extended(resource: &str) -> bool {
    resource.contains('/')
        && !resource.contains("kubernetes.io/")
        && orc_kube::names::qualified(resource).is_empty()
}

async fn list_and_watch(socket: &str, report: impl Fn(Plugin)) -> Result<()> {
    // Some plugins register before they listen.
    let connected = timeout(CALL_TIMEOUT, async {
        loop {
            match UnixStream::connect(socket).await {
                Ok(stream) => return stream,
                Err(_) => sleep(CONNECT_RETRY_DELAY).await,
            }
        }
    });
    let stream = connected
        .await
        .map_err(|_| Error::unavailable("it does not listen on its endpoint"))?;
    let (channel, driver) = Channel::connect(stream).await?;
    let watch = async {
        let mut plugin = Plugin {
            channel,
            options: Options::default(),
            devices: BTreeMap::new(),
        };
        plugin.options = plugin.call(proto::OPTIONS, &()).await?;
        let mut lists = plugin.channel.call(
            proto::LIST_AND_WATCH,
            Default::default(),
            stream::iter([encode(&())]).boxed(),
        );
        while let Some(list) = lists.try_next().await? {
            let devices = decode::<List<Device>>(list)?.items.into_iter();
            plugin.devices = devices
                .map(|device| (device.id, device.health == "Healthy"))
                .collect();
            report(plugin.clone());
        }
        Ok(())
    };
    tokio::select! {
        result = watch => result,
        result = driver => result,
    }
}

#[test]
fn reads_and_extends_the_stored_resources() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("device-resources");
    std::fs::write(&file, "nvidia.com/gpu\n").unwrap();
    let registry = Registry::load(directory.path());
    let register = |version: &str, endpoint: &str, name: &str| {
        registry.record(&RegisterRequest {
            version: version.into(),
            endpoint: endpoint.into(),
            resource_name: name.into(),
        })
    };
    register("v1beta1", "a.sock", "example.com/a").unwrap();
    register("v1alpha", "b.sock", "example.com/b").unwrap_err();
    register("v1beta1", "../b.sock", "example.com/b").unwrap_err();
    register("v1beta1", "b.sock", "cpu").unwrap_err();
    assert_eq!(
        std::fs::read_to_string(file).unwrap(),
        "example.com/a\nnvidia.com/gpu\n"
    );
}

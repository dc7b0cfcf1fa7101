//! The contract of [`VolumeDriver`], tested against every driver. The plugins are small servers on real sockets.

use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::FutureExt;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use orc_base::dirs::Dirs;
use orc_base::{Error, Id, Kind, Time};
use orc_grpc::{Call, reply};
use orc_host::volume::csi::{self, Mode, Publication, PublishRequest};
use orc_host::volume::{LOCAL, VolumeSpec};
use serde_json::{Value, json};
use tokio::net::UnixStream;
use tokio::runtime::Runtime;

use crate::state::store::Store;
use crate::volume::csi::proto;
use crate::volume::driver::VolumeDriver;
use crate::volume::volumes::Volumes;

const NAME: &str = "data";

fn open(root: &Path) -> Volumes {
    let store = Store::open(&Dirs::new(root.join("data"), root.join("run"))).unwrap();
    Volumes::open(&store, root, None).unwrap()
}

/// `set_up` makes a new volume usable.
fn check(root: &Path, driver: &str, options: csi::Properties, set_up: fn(&Volumes)) {
    let spec = VolumeSpec {
        name: NAME.into(),
        driver: driver.into(),
        options,
        labels: [("a".into(), "b".into())].into(),
    };
    let create = |volumes: &Volumes| volumes.create(&spec, false, Time::EPOCH).unwrap().1;
    let (first, second) = (Id::random(), Id::random());
    let check_absent = |driver: &dyn VolumeDriver| {
        assert_eq!(driver.inspect(NAME).unwrap(), None);
        assert_eq!(
            driver.mount(NAME, &first).unwrap_err().kind(),
            Kind::NotFound
        );
        assert_eq!(driver.remove(NAME, &|| Ok(())).unwrap(), None);
    };

    let volumes = open(root);
    let driver = volumes.driver(&spec.driver);
    check_absent(driver);
    assert!(create(&volumes));
    set_up(&volumes);
    let file = driver.mount(NAME, &first).unwrap().join("file");
    std::fs::write(&file, "kept").unwrap();
    let check_data = || assert_eq!(std::fs::read_to_string(&file).unwrap(), "kept");
    assert!(!create(&volumes));
    for owner in [&first, &second] {
        assert_eq!(driver.mount(NAME, owner).unwrap().join("file"), file);
    }
    for _ in 0..2 {
        driver.release(&first).unwrap();
        check_data();
    }
    let other = VolumeSpec {
        driver: "other".into(),
        ..spec.clone()
    };
    assert_eq!(
        volumes
            .create(&other, false, Time::EPOCH)
            .unwrap_err()
            .kind(),
        Kind::Conflict
    );

    // The daemon restarts while the second owner runs.
    let volumes = open(root);
    let driver = volumes.driver(&spec.driver);
    driver.adopt_mount(NAME, &second);
    let found = driver.inspect(NAME).unwrap().unwrap();
    assert_eq!((&found.driver, &found.labels), (&spec.driver, &spec.labels));
    let refused = driver.remove(NAME, &|| Err(Error::conflict("in use")));
    assert_eq!(refused.unwrap_err().kind(), Kind::Conflict);
    check_data();
    driver.release(&second).unwrap();
    driver.mount(NAME, &first).unwrap();
    check_data();
    driver.release(&first).unwrap();

    assert_eq!(driver.remove(NAME, &|| Ok(())).unwrap().unwrap().name, NAME);
    assert!(!file.exists());
    check_absent(driver);
    assert_eq!(open(root).list(), []);
}

/// Serves until the runtime is dropped.
fn listen<F: Future<Output: Send> + Send + 'static>(
    path: &Path,
    serve: impl Fn(UnixStream) -> F + Send + 'static,
) -> Runtime {
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    let (listener, runtime) = (UnixListener::bind(path).unwrap(), Runtime::new().unwrap());
    listener.set_nonblocking(true).unwrap();
    runtime.spawn(async move {
        let listener = tokio::net::UnixListener::from_std(listener).unwrap();
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream));
        }
    });
    runtime
}

#[test]
fn local() {
    check(
        tempfile::tempdir().unwrap().path(),
        LOCAL,
        [].into(),
        |_| {},
    );
}

/// Like real plugins, it fails on a mount that is made or released twice, or never released.
async fn docker_plugin(
    disk: PathBuf,
    request: hyper::Request<Incoming>,
) -> std::io::Result<hyper::Response<String>> {
    let (head, body) = request.into_parts();
    let body: Value = serde_json::from_slice(&body.collect().await.unwrap().to_bytes())?;
    let mount = disk
        .join("mounts")
        .join(body["ID"].as_str().unwrap_or_default());
    match head.uri.path().trim_start_matches("/VolumeDriver.") {
        "Create" => std::fs::create_dir_all(mount)?,
        "Mount" => std::fs::create_dir(mount)?,
        "Unmount" => std::fs::remove_dir(mount)?,
        "Remove" => std::fs::remove_dir(mount).and_then(|()| std::fs::remove_dir_all(&disk))?,
        _ => {}
    }
    let volume = disk.exists().then(|| json!({ "Name": NAME }));
    Ok(hyper::Response::new(
        json!({ "Implements": ["VolumeDriver"], "Mountpoint": disk, "Volume": volume }).to_string(),
    ))
}

#[test]
fn plugin() {
    let root = tempfile::tempdir().unwrap();
    let disk = root.path().join("disk");
    let _server = listen(
        &root.path().join("run/docker/plugins/test.sock"),
        move |stream| {
            let disk = disk.clone();
            let service =
                hyper::service::service_fn(move |request| docker_plugin(disk.clone(), request));
            hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service)
        },
    );
    check(root.path(), "test", [].into(), |_| {});
}

/// Publishes by a symlink, so that the test needs no mount namespace.
async fn csi_driver(root: PathBuf, mut call: Call) -> orc_grpc::Messages {
    let on_host = |path: String| root.join(path.replace("/var/lib", "run"));
    match call.method.as_str() {
        proto::GET_INFO => {
            return reply(&proto::PluginInfo {
                kind: "CSIPlugin".into(),
                name: "test".into(),
                endpoint: String::new(),
                supported_versions: vec!["1.0.0".into()],
            });
        }
        proto::NODE_INFO => return reply(&"node".to_owned()),
        proto::PUBLISH => {
            let request: proto::Publish = call.message().await.unwrap();
            std::os::unix::fs::symlink(&root, on_host(request.target_path)).unwrap();
        }
        proto::UNPUBLISH => {
            let request: proto::TearDown = call.message().await.unwrap();
            std::fs::remove_file(on_host(request.path)).unwrap();
        }
        _ => {}
    }
    reply(&())
}

#[test]
fn csi() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().to_owned();
    let _server = listen(
        &path.join("run/kubelet/plugins_registry/test.sock"),
        move |stream| {
            let path = path.clone();
            orc_grpc::serve(
                stream,
                Arc::new(move |call| csi_driver(path.clone(), call).map(Ok).boxed()),
            )
        },
    );
    let publication = Publication {
        driver: "test".into(),
        handle: "a/b".into(),
        pod: "uid".into(),
        volume: "pv".into(),
        mode: Mode::Filesystem,
    };
    check(
        root.path(),
        csi::DRIVER,
        publication.to_options().unwrap(),
        |volumes| {
            assert_eq!(
                volumes.mount(NAME, &Id::random()).unwrap_err().kind(),
                Kind::Unavailable
            );
            volumes
                .csi
                .publish(NAME, PublishRequest::default())
                .unwrap();
        },
    );
    assert!(
        root.path().join("file").exists(),
        "unpublishing keeps the data"
    );
    assert_eq!(
        root.path()
            .join("run/kubelet/pods")
            .read_dir()
            .unwrap()
            .count(),
        0
    );
}

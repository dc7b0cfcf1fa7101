//! Tests of the daemon's calls to a client's session services, including a misbehaving client.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, TryStreamExt, future, stream};
use orc_base::{Error, Result};
use orc_host::image::Credentials;
use orc_host::image::build_session::{BuildSession, FileFilter};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;
use tonic::Status;

use crate::client::{Client, Session};
use crate::proto::session::{
    BytesMessage, CredentialsResponse, IdRequest, PACKET_DATA, PACKET_ERR, Packet, Stat,
};
use crate::rendezvous::{Registration, Rendezvous};
use crate::send;
use orc_grpc::{Call, Channel, Handler, Messages, encode, reply};

/// `fs.ModeSymlink` in Go.
const SYMLINK: u32 = 0x0800_0000;

async fn connect(handler: Handler) -> (Client, Registration<Session>) {
    connect_with_key(handler, None).await
}

pub(super) async fn connect_with_key(
    handler: Handler,
    shared_key: Option<String>,
) -> (Client, Registration<Session>) {
    let (client_io, server_io) = tokio::io::duplex(64 << 10);
    tokio::spawn(orc_grpc::serve(Box::new(server_io), handler));
    let (channel, driver) = Channel::connect(Box::new(client_io)).await.unwrap();
    tokio::spawn(driver);
    let sessions = Rendezvous::new("session");
    let registration = sessions
        .insert(
            "id",
            Session {
                channel,
                shared_key,
            },
        )
        .unwrap();
    (
        Client::new(sessions, "id".into(), BTreeMap::new()),
        registration,
    )
}

/// Serves `source` with orc's own sender.
async fn serve_directory(call: Call, source: PathBuf) -> Result<Messages, Status> {
    let values = |name: &str| {
        call.headers
            .get_all(name)
            .iter()
            .cloned()
            .collect::<Vec<_>>()
    };
    assert_eq!(values("dir-name"), ["context"]);
    assert_eq!(values("followpaths"), ["a b", "*.c"]);
    assert_eq!(values("exclude-patterns"), ["%C3%A9%2B"]);
    assert_eq!(values("exclude-patterns-encoded"), ["1"]);
    let incoming = Box::pin(
        call.messages
            .map_err(|status| Error::internal(status.message())),
    );
    let (outgoing, packets) = oneshot::channel();
    let transport: send::Transport = Box::new(move |packets| {
        assert!(outgoing.send(packets).is_ok());
        incoming
    });
    let root = fs::File::open(source).unwrap().into();
    tokio::spawn(send::send(root, PathBuf::new(), transport));
    Ok(Box::pin(packets.await.unwrap().map(Ok)))
}

#[tokio::test]
async fn transfer_preserves_links_modes_and_times() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (source, copy) = (from.path().to_owned(), &*to.path().join("files"));
    fs::create_dir(source.join("many")).unwrap();
    for number in 0..200 {
        fs::write(source.join(format!("many/{number}")), "x".repeat(number)).unwrap();
    }
    let large = "0123456789".repeat(500_000);
    fs::write(source.join("large"), &large).unwrap();
    fs::set_permissions(source.join("large"), fs::Permissions::from_mode(0o4750)).unwrap();
    fs::hard_link(source.join("large"), source.join("linked")).unwrap();
    symlink("/nowhere", source.join("soft")).unwrap();
    let handler = move |call| serve_directory(call, source.clone()).boxed();
    let (client, _session) = connect(Arc::new(handler)).await;
    let filter = FileFilter {
        paths: vec!["a b".into(), "*.c".into()],
        excludes: vec!["é+".into()],
    };
    client
        .copy_directory("context", &filter, Arc::new(to.path().to_owned()), &|_| ())
        .await
        .unwrap();

    for number in 0..200 {
        assert_eq!(
            fs::read(copy.join(format!("many/{number}"))).unwrap().len(),
            number
        );
    }
    assert!(fs::read_to_string(copy.join("linked")).unwrap() == large);
    let [sent, received] = [from.path(), copy].map(|root| root.join("large").metadata().unwrap());
    assert_eq!((received.mode() & 0o7777, received.nlink()), (0o4750, 2));
    assert_eq!(received.modified().unwrap(), sent.modified().unwrap());
    assert_eq!(
        fs::read_link(copy.join("soft")).unwrap(),
        Path::new("/nowhere")
    );
}

fn stat(path: &str, mode: u32, linkname: &str) -> Packet {
    let stat = Stat {
        path: path.into(),
        mode,
        linkname: linkname.into(),
        ..Stat::default()
    };
    Packet {
        stat: Some(stat),
        ..Packet::default()
    }
}

fn packet(kind: i32, id: u32, data: impl Into<Bytes>) -> Packet {
    Packet {
        kind,
        stat: None,
        id,
        data: data.into(),
    }
}

#[tokio::test]
async fn malicious_sender_is_rejected_and_writes_nothing_outside() {
    let directory = tempfile::tempdir().unwrap();
    let outside = directory.path().join("outside");
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("private"), "kept").unwrap();
    let (file, end) = (|path: &str| stat(path, 0o644, ""), Packet::default);
    let data = |id, text: &'static str| packet(PACKET_DATA, id, text);
    let flood = vec![packet(PACKET_DATA, 1, vec![0_u8; 1 << 20]); 33];
    let cases = [
        (
            vec![file("../outside/new"), end(), data(0, "")],
            "../outside/new",
        ),
        (
            vec![stat("hard", 0o644, "../outside/private"), end()],
            "link target",
        ),
        (
            vec![
                stat("soft", SYMLINK, outside.to_str().unwrap()),
                file("soft/private"),
                end(),
                data(1, "x"),
            ],
            "",
        ),
        (vec![file("a"), end(), data(7, "x")], "not requested"),
        (
            vec![file("a"), end(), data(0, "x")],
            "ended before it was complete",
        ),
        (vec![data(0, "x")], "unexpected packet"),
        (
            vec![packet(PACKET_ERR, 0, "permission denied")],
            "permission denied",
        ),
        ([vec![file("a"), file("b"), end()], flood].concat(), "grew"),
    ];
    for (number, (packets, expected)) in cases.into_iter().enumerate() {
        let handler = move |call: Call| {
            let packets: Vec<_> = packets.iter().map(|packet| Ok(encode(packet))).collect();
            tokio::spawn(call.messages.count());
            future::ready(Ok(stream::iter(packets).boxed())).boxed()
        };
        let (client, _session) = connect(Arc::new(handler)).await;
        let destination = directory.path().join(number.to_string());
        fs::create_dir(&destination).unwrap();
        let filter = FileFilter::default();
        let copied = client.copy_directory("context", &filter, Arc::new(destination), &|_| ());
        let error = copied.await.unwrap_err().to_string();
        assert!(error.contains(expected), "{number}: {error}");
    }
    assert_eq!(fs::read_dir(&outside).unwrap().count(), 1);
    assert_eq!(fs::read_to_string(outside.join("private")).unwrap(), "kept");
    assert_eq!(outside.join("private").metadata().unwrap().nlink(), 1);
}

async fn serve_credentials(mut call: Call) -> Result<Messages, Status> {
    if call.method == "/moby.sshforward.v1.SSH/ForwardAgent" {
        assert_eq!(call.headers["buildkit.ssh.id"], "default");
        return Ok(call.messages);
    }
    let IdRequest { id } = call.message().await?;
    let account = |username: &str| CredentialsResponse {
        username: username.into(),
        secret: "secret".into(),
    };
    let secret = |data: Vec<u8>| BytesMessage { data: data.into() };
    match (call.method.rsplit('/').next().unwrap(), id.as_str()) {
        ("GetSecret", "token") => Ok(reply(&secret("value".into()))),
        ("GetSecret", "huge") => Ok(reply(&secret(vec![0; 501 << 10]))),
        ("GetSecret", _) => Err(Status::not_found("secret not found")),
        ("Credentials", "registry-1.docker.io") => Ok(reply(&account("me"))),
        ("Credentials", "oauth.example") => Ok(reply(&account(""))),
        ("Credentials", _) | ("CheckAgent", "default") => Ok(reply(&())),
        _ => Err(Status::unknown("unset ssh forward key")),
    }
}

#[tokio::test]
async fn secrets_credentials_and_agents_come_from_the_session() {
    let (client, _session) = connect(Arc::new(|call| serve_credentials(call).boxed())).await;
    assert_eq!(client.secret("token").await.unwrap().unwrap(), b"value");
    assert_eq!(client.secret("absent").await.unwrap(), None);
    assert!(client.secret("huge").await.is_err());

    let hub = client.credentials("docker.io").await;
    assert_eq!(hub, Some(Credentials::basic("me", "secret")));
    let oauth = client.credentials("oauth.example").await.unwrap();
    assert_eq!(oauth.identity_token, "secret");
    assert_eq!(client.credentials("public.example").await, None);

    let directory = tempfile::tempdir().unwrap();
    let deep = directory.path().join("x".repeat(200));
    fs::create_dir(&deep).unwrap();
    assert_eq!(client.ssh_agent("other", &deep).await.unwrap(), None);
    let socket = client.ssh_agent("default", &deep).await.unwrap().unwrap();
    let mut agent = tokio::net::UnixStream::connect(socket).await.unwrap();
    agent.write_all(b"echo").await.unwrap();
    let mut echoed = [0; 4];
    agent.read_exact(&mut echoed).await.unwrap();
    assert_eq!(&echoed, b"echo");
}

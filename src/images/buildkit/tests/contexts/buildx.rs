//! A sender that behaves as buildx's: it opens a file by name when that is requested, and sends it empty if it cannot.

use std::collections::HashMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use futures_util::{FutureExt, StreamExt, future, stream};
use orc_dockerfile::syntax::ignore::Ignore;
use orc_grpc::{Call, Handler, Messages, decode, encode};
use tonic::Status;

use super::daemon::Wire;
use super::project::{USER, select};
use crate::proto::session::{PACKET_DATA, PACKET_FIN, Packet, Stat};
use crate::send::to_proto_stat;

pub(super) fn handler(wire: Arc<Wire>) -> Handler {
    Arc::new(move |call| future::ready(Ok(serve(call, wire.clone()))).boxed())
}

fn serve(call: Call, wire: Arc<Wire>) -> Messages {
    let values = |name: &str| {
        let values = call.headers.get_all(name).iter();
        Vec::from_iter(values.map(|value| value.to_str().unwrap()))
    };
    let ignore = Ignore::parse(&values("exclude-patterns").join("\n")).unwrap();
    let paths = Some(values("followpaths")).filter(|paths| !paths.is_empty());
    let paths = paths.unwrap_or(vec!["*"]);
    let is_ignore_file = paths == [".dockerignore"];
    let stats = list(&wire.root, select(&wire.root, &paths, &ignore));
    let cut = if is_ignore_file { None } else { wire.disturb() };
    let listing = stats.clone().into_iter().map(Some).chain([None]);
    let listing = listing.map(|stat| Packet {
        stat,
        ..Packet::default()
    });
    let replies = call
        .messages
        .filter_map(|message| future::ready(message.ok()))
        .flat_map(move |message| {
            let request: Packet = decode(message).unwrap();
            if request.kind == PACKET_FIN {
                return stream::iter(vec![request]);
            }
            let name = String::from_utf8(stats[request.id as usize].path.clone()).unwrap();
            let path = wire.root.join(&name);
            if !is_ignore_file {
                wire.sent.lock().insert(name);
            }
            let is_readable = path.metadata().is_ok_and(|found| found.uid() == USER);
            let contents = std::fs::read(path).ok().filter(|_| is_readable);
            let packet = |data: Vec<u8>| Packet {
                kind: PACKET_DATA,
                stat: None,
                id: request.id,
                data: data.into(),
            };
            let chunks = contents
                .into_iter()
                .filter(|data| !data.is_empty())
                .chain([Vec::new()]);
            stream::iter(Vec::from_iter(chunks.map(packet)))
        });
    let count = listing.size_hint().0;
    let packets = stream::iter(listing).chain(replies).enumerate();
    Box::pin(packets.map(move |(number, packet)| match cut {
        // Near the end of the listing, or among the files.
        Some(cut) if number + 2 >= count + cut => {
            Err(Status::unavailable("the connection was cut"))
        }
        _ => Ok(encode(&packet)),
    }))
}

fn list(root: &Path, names: impl IntoIterator<Item = String>) -> Vec<Stat> {
    let mut first_names = HashMap::new();
    let stat = |name: String| {
        let path = root.join(&name);
        let found = rustix::fs::lstat(&path).unwrap();
        let mut stat = to_proto_stat(Path::new(&name), &found).unwrap();
        let first = first_names.entry(found.st_ino).or_insert(name.clone());
        if let Ok(target) = path.read_link() {
            stat.linkname = target.to_str().unwrap().into();
        } else if *first != name {
            stat.linkname = first.clone().into();
        }
        stat
    };
    names.into_iter().map(stat).collect()
}

//! One Compose project on a host and on a cluster. The project's directory exists only on the first node.

use std::path::Path;

use crate::support::cluster::Cluster;
use crate::support::lab::Lab;
use crate::support::session::replay;

fn transcript(name: &str) -> String {
    let path = Path::new(crate::REPOSITORY).join(format!("tests/e2e/project/{name}.txt"));
    std::fs::read_to_string(path).expect("a transcript")
}

fn play(lab: &Lab, target: &str, name: &str) {
    let mut shell = lab.command(["bash"]);
    shell.env("SOURCE", crate::REPOSITORY).env("TARGET", target);
    let common = name.starts_with("handover").then_some("handover_prelude");
    let names = ["prelude"].into_iter().chain(common).chain([name]);
    let texts = Vec::from_iter(names.map(transcript));
    replay(&mut shell, lab.path().join("work"), &texts);
}

fn host(name: &str) {
    play(&Lab::with_busybox("project"), "host", name);
}

fn cluster(name: &str) {
    play(Cluster::new("project", 1, 2).host(), "cluster", name);
}

/// A transcript that runs on both targets is a parity case: both must print the same.
macro_rules! transcripts {
    ($($name:ident: $($target:ident),+;)*) => {
        $(mod $name {
            $(#[test]
            fn $target() {
                super::$target(stringify!($name));
            })+
        })*
    };
}

transcripts! {
    commands: host, cluster;
    releases: host, cluster;
    diagnosis: host, cluster;
    values: host, cluster;
    names: host, cluster;
    drain: cluster;
    data: host, cluster;
    placement: cluster;
    handover: cluster;
    handover_interrupted: cluster;
    files: host, cluster;
    images: host, cluster;
    remote_files: cluster;
    copies: cluster;
    directories: cluster;
    schedule: host, cluster;
    canary: host, cluster;
    urls: host, cluster;
    recovery: host;
}

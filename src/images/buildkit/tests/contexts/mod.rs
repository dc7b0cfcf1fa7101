//! Edits a build context and disturbs its transfers, from orc's client and from buildx, to the real builder.
//! `FIRST_SEED` and `SEEDS` select the sequences.

mod buildx;
mod daemon;
mod project;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, UNIX_EPOCH};

use orc_base::Kind;

use self::daemon::{Daemon, Transport};
use self::project::{Disturbance, Project, USER, set_time};

const STEPS: usize = 12;

fn run_sequence(transport: Transport, seed: u64) {
    let (mut project, daemon) = (
        Project::random(seed, transport == Transport::Orc),
        Daemon::new(),
    );
    for _ in 0..STEPS {
        project.edit();
        if let Some(disturbance) = project.plan_disturbance() {
            // This build may fail, or have either version of a file.
            let _ = daemon.build(transport, &project, Some(disturbance.clone()));
            project.end_disturbance(&disturbance);
        }
        let (image, sent) = daemon.build(transport, &project, None);
        let (log, ignore, read) = (&project.log, project.ignore(), project.entries_read());
        let (expected, _) = Daemon::new().build(Transport::InPlace, &project, None);
        assert_eq!(
            image.as_ref().ok(),
            expected.as_ref().ok(),
            "{log}{image:?}\n{expected:?}"
        );
        assert!(
            sent.is_subset(&read),
            "{log}sent {sent:?}, but read {read:?}"
        );
        let excluded = daemon
            .files()
            .into_iter()
            .find(|name| ignore.excludes(name));
        assert_eq!(excluded, None, "{log}an excluded file is on the server");
    }
    let (_, mut sent) = daemon.build(transport, &project, None);
    sent.retain(|name| transport == Transport::Orc || !project.has_whole_seconds(name));
    assert!(sent.is_empty(), "{}sent {sent:?} again", project.log);
}

#[test]
fn builds_from_orc_equal_those_of_an_empty_daemon() {
    orc_edits::seeds(4).for_each(|seed| run_sequence(Transport::Orc, seed));
}

#[test]
fn builds_from_buildx_equal_those_of_an_empty_daemon() {
    orc_edits::seeds(4).for_each(|seed| run_sequence(Transport::Buildx, seed));
}

fn names<const N: usize>(names: [&str; N]) -> BTreeSet<String> {
    names.map(String::from).into()
}

#[test]
fn unread_files_are_not_opened_and_leave_the_mirror() {
    let (mut project, daemon) = (
        Project::with_files(&["app", "env", "db/data"]),
        Daemon::new(),
    );
    let database = project.root.join("db");
    std::os::unix::fs::chown(&database, Some(999), None).unwrap();
    fs::set_permissions(&database, fs::Permissions::from_mode(0o700)).unwrap();
    let mut build = |instructions, rules| {
        project.configure(instructions, rules);
        daemon.build(Transport::Orc, &project, None).0
    };
    let error = build("COPY . /", "").unwrap_err();
    assert_eq!(error.kind(), Kind::Denied);
    assert!(
        error.to_string().contains("exclude it in .dockerignore"),
        "{error}"
    );
    build("COPY app env */conf /", "").unwrap();
    assert_eq!(daemon.files(), names(["app", "env"]));
    build("COPY . /", "*\n!**/app").unwrap();
    assert_eq!(daemon.files(), names(["app"]));
    build("COPY env /", "").unwrap();
    assert_eq!(daemon.files(), names(["env"]));
}

#[test]
fn an_emptied_file_arrives_without_being_opened() {
    let mut project = Project::with_files(&["a/keep", "b/keep"]);
    let secret = project.root.join("b/keep");
    std::os::unix::fs::chown(&secret, Some(999), None).unwrap();
    fs::set_permissions(&secret, fs::Permissions::from_mode(0o600)).unwrap();
    project.configure("COPY b/keep /", "**\n!**/keep\nb");
    let build = |transport| Daemon::new().build(transport, &project, None).0.unwrap();
    assert_eq!(build(Transport::Orc), build(Transport::InPlace));
}

#[test]
fn an_excluded_directory_that_a_step_names_is_sent_once() {
    let (mut project, daemon) = (Project::with_files(&["a/b", "b"]), Daemon::new());
    let mut build = |instructions, rules| {
        project.configure(instructions, rules);
        let (image, sent) = daemon.build(Transport::Orc, &project, None);
        // Nothing in `a` is included, so the step does not find it.
        assert_eq!(image.is_ok(), instructions.is_empty());
        sent
    };
    assert_eq!(build("COPY a/* b /x/", "a\n!a/a"), names(["a", "b"]));
    assert_eq!(build("COPY a/* b /x/", "a\n!a/a"), names([]));
    // The same rules remove a file, also from a mirror that the build does not update.
    build("", "b\n!b/a");
    assert_eq!(daemon.files(), names([]));
}

#[test]
fn a_base_image_decides_what_is_read() {
    let (mut project, daemon) = (Project::with_files(&["a", "b", "c"]), Daemon::new());
    project.configure("ENV FILE=a\nONBUILD COPY b /", "");
    let (base, sent) = daemon.build(Transport::Orc, &project, None);
    assert_eq!(sent, names([]));
    let name = orc_notation::reference::Reference::parse("base").unwrap();
    daemon.images.tag(base.unwrap().as_str(), &name).unwrap();
    project.configure("FROM base\nCOPY $FILE /", "");
    let (image, sent) = daemon.build(Transport::Orc, &project, None);
    image.unwrap();
    assert_eq!(sent, names(["a", "b"]));
}

#[test]
fn a_swap_during_the_upload_does_not_reach_the_image() {
    let (mut project, daemon) = (Project::with_files(&["a/f", "b/f"]), Daemon::new());
    project.configure("COPY a/f /", "");
    let swap = Disturbance::Swap("a".into(), "b".into());
    let (disturbed, _) = daemon.build(Transport::Orc, &project, Some(swap));
    let (expected, _) = Daemon::new().build(Transport::InPlace, &project, None);
    assert_eq!(disturbed.unwrap(), expected.unwrap());
}

#[test]
fn files_that_buildx_sent_under_another_name_are_not_reused() {
    let (mut project, daemon) = (Project::with_files(&[]), Daemon::new());
    for name in ["a", "b"] {
        fs::write(project.root.join(name), name).unwrap();
        std::os::unix::fs::chown(project.root.join(name), Some(USER), None).unwrap();
        let nanos = name.as_bytes()[0].into();
        set_time(
            &project.root.join(name),
            UNIX_EPOCH + Duration::new(1, nanos),
        );
    }
    let swap = Disturbance::Swap("a".into(), "b".into());
    daemon
        .build(Transport::Buildx, &project, Some(swap.clone()))
        .0
        .unwrap();
    project.end_disturbance(&swap);
    let (image, _) = daemon.build(Transport::Buildx, &project, None);
    let (expected, _) = Daemon::new().build(Transport::InPlace, &project, None);
    assert_eq!(image.unwrap(), expected.unwrap());
}

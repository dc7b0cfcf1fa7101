//! Tests that this build takes over the data root, containers and cluster of earlier releases.

use std::path::Path;

use orc_compose::record::Record;
use serde_json::Value;

use orc_transcript::replay;

use crate::fixtures::{self, assert_preserved, documents};
use crate::support::lab::Lab;

fn lab_from_release(test: &str, release: &str) -> Lab {
    let lab = Lab::new(test);
    fixtures::extract(&format!("{release}/data-root.tar.gz"), lab.path());
    lab
}

/// The response to a GET request, with this host's roots replaced by those of the recording.
fn get(lab: &Lab, path: &str) -> Value {
    let url = format!("http://orc/{path}?orc=1");
    lab.exec(["curl", "-sSf", "--unix-socket", "run/orc.sock", &url])
        .ok()
        .replace(&lab.path().display().to_string(), "/mnt")
        .replace(&lab.cgroup_parent(), "/orc-fixtures")
        .parse()
        .expect("JSON")
}

#[test]
fn released_data_root_opens_without_loss() {
    fixtures::RELEASES.into_iter().for_each(open_data_root);
}

fn open_data_root(release: &str) {
    let lab = lab_from_release("upgrade", release);
    lab.orc_line("system check").ok();
    for (fixture, path) in [
        ("api/container.json", "containers/web/json"),
        ("api/image-list.json", "images/json"),
        ("api/network.json", "networks/back"),
        ("api/volume-list.json", "volumes"),
    ] {
        let mut recorded = documents(&format!("{release}/{fixture}")).remove(0);
        // Release 0.1.0 reported its binary log here. The current release sets `LogPath` only for a
        // JSON-lines file.
        if let Some(log_path) = recorded
            .get_mut("LogPath")
            .filter(|_| release == fixtures::RELEASES[0])
        {
            *log_path = "".into();
        }
        assert_preserved(fixture, &recorded, &get(&lab, path));
    }

    let sh = |script: &str| lab.sh(lab.path(), script).ok();
    let logs = lab.sh(lab.path(), "orc logs web | od -An -tx1");
    assert_eq!(logs.stderr, "err\n");
    assert_eq!(logs.ok().trim(), "6f 75 74 0a 00 ff 0a");
    assert_eq!(
        sh("orc export web | tar -xO greeting written"),
        "hello\nlayer\n"
    );
    assert!(sh("orc diff web").contains("D /deleted\n"));
    assert_eq!(
        sh(
            "orc run --rm -v /bin/busybox:/bin/cat:ro -v data:/data 127.0.0.1:5000/app:1 cat /data/row"
        ),
        "row\n"
    );

    let recorded = documents(&format!("{release}/records/compose-history.json")).remove(0);
    let history: Record =
        serde_json::from_value(recorded.clone()).expect("parse the recorded history");
    assert_preserved(
        "history",
        &recorded["revisions"],
        &serde_json::json!(history.revisions),
    );
    assert_eq!(sh("orc compose -p shop history -q"), "2\n1\n");
    assert!(sh("orc compose -p shop history 1").contains("content: welcome"));
}

#[test]
fn released_build_cache_export_is_used() {
    for release in fixtures::RELEASES {
        let lab = lab_from_release("upgrade-cache", release);
        let script = "rm -r data; orc build --progress plain --cache-from type=local,src=$PWD/cache shop 2>&1";
        let progress = lab.sh(lab.path(), script).ok();
        assert_eq!(progress.matches("CACHED").count(), 2, "{progress}");
    }
}

#[test]
fn released_erofs_layer_and_backup_are_read() {
    for release in &fixtures::RELEASES[2..] {
        let lab = Lab::new("upgrade-backup");
        fixtures::extract(&format!("{release}/erofs-and-backup.tar.gz"), lab.path());
        let sh = |script: &str| lab.sh(lab.path(), script).ok();
        let run = "orc run --rm -v /bin/busybox:/bin/cat:ro";
        assert_eq!(sh(&format!("{run} many:1 cat /greeting /1000")), "hello\n");
        lab.eventually("test -z \"$(find data/images/layers -maxdepth 2 -name layer.erofs)\"");
        assert_eq!(
            sh("orc backup status --format '{{.Subject}} {{.Schedule}}'"),
            "project/vault 0 0 29 2 *\n"
        );
        sh("mkdir restored && cd restored &&
            orc backup restore -r $OLDPWD/repository --password-file $OLDPWD/vault/key");
        let row = sh(&format!("{run} -v vault_data:/data many:1 cat /data/row"));
        assert_eq!(row, "row\n");
        sh("orc compose -p vault down -v");
    }
}

#[test]
fn released_sources_project_records_and_credentials_are_read() {
    for release in &fixtures::RELEASES[3..] {
        let lab = Lab::new("upgrade-projects");
        fixtures::extract(&format!("{release}/projects.tar.gz"), lab.path());
        let transcript = format!("{}/tests/e2e/upgrade_projects.txt", crate::REPOSITORY);
        let transcript = std::fs::read_to_string(transcript).expect("read the transcript");
        let mut shell = lab.command(["bash"]);
        shell.env("FIXTURES", fixtures::path(release));
        replay(&mut shell, lab.path().join("work"), &[transcript]);
    }
}

#[test]
fn released_routes_are_read() {
    fixtures::RELEASES.into_iter().skip(1).for_each(read_routes);
}

fn read_routes(release: &str) {
    let lab = Lab::new("upgrade-routes");
    let record = fixtures::path(&format!("{release}/records/routes.json"));
    lab.script(&format!(
        "install -D {} data/ingress/routes.json; orc ps",
        record.display()
    ));
    let recorded = documents(&format!("{release}/api/project-routes.json")).remove(0);
    assert_preserved(
        "routes",
        &recorded,
        &get(&lab, "orc/v1/compose/site/routes"),
    );
    lab.script("orc compose -p site down --remove-orphans");
}

/// The version of `ORC_PREVIOUS`.
fn previous_version(lab: &Lab) -> Vec<u32> {
    let previous = std::env::var("ORC_PREVIOUS").expect("ORC_PREVIOUS");
    let version = parse_version(&lab.exec([&previous, "--version"]).ok());
    // Release 0.2.0 calls itself 0.1.0, which lacks this command.
    if version == [0, 1, 0] && lab.exec([&previous, "volume", "move", "--help"]).code == 0 {
        vec![0, 2, 0]
    } else {
        version
    }
}

fn parse_version(text: &str) -> Vec<u32> {
    let numbers = text.split(|c: char| !c.is_ascii_digit());
    numbers.flat_map(str::parse).take(3).collect()
}

/// A paragraph that starts with `# From 0.2.0:` applies only to that release, one with `# Up to 0.2.0:` also
/// to earlier ones, and one with `# Since 0.2.0:` also to later ones.
fn applies_to(paragraph: &str, version: &[u32]) -> bool {
    let order = version.cmp(&parse_version(paragraph));
    match paragraph.split(|c: char| c.is_ascii_digit()).next() {
        Some("# From ") => order.is_eq(),
        Some("# Up to ") => order.is_le(),
        Some("# Since ") => order.is_ge(),
        _ => true,
    }
}

/// Replays the paragraphs of transcripts in `tests/e2e` that apply to `ORC_PREVIOUS`.
fn replay_upgrade(lab: &Lab, directory: &str, names: &[&str]) {
    let version = previous_version(lab);
    let texts = names.iter().map(|name| {
        let text = std::fs::read_to_string(format!("{}/tests/e2e/{name}.txt", crate::REPOSITORY))
            .expect(name);
        text.split_inclusive("\n\n")
            .filter(|paragraph| applies_to(paragraph, &version))
            .collect()
    });
    let mut shell = lab.command(["bash"]);
    shell.env("SOURCE", crate::REPOSITORY).env(
        "BUSYBOX",
        format!("{}/target/images/busybox.tar", crate::REPOSITORY),
    );
    replay(
        &mut shell,
        lab.path().join(directory),
        &Vec::from_iter(texts),
    );
}

/// Replays a transcript in which this build works beside `ORC_PREVIOUS`. Older releases must be refused instead.
fn replay_from_previous(lab: &Lab, name: &str) {
    let is_supported = previous_version(lab) >= vec![0, 4, 0];
    replay_upgrade(
        lab,
        "work",
        &[if is_supported {
            name
        } else {
            "upgrade_refused"
        }],
    );
}

#[test]
#[ignore = "run `make upgrade`"]
fn containers_and_cluster_survive_a_live_upgrade() {
    let previous = std::env::var("ORC_PREVIOUS").expect("ORC_PREVIOUS");
    let lab = Lab::new("upgrade-live");
    lab.exec([&previous, "ps"]).ok();
    replay_upgrade(&lab, "shop", &["upgrade"]);
}

#[test]
#[ignore = "run `make upgrade`"]
fn three_managers_are_upgraded_under_load() {
    let lab = Lab::new("upgrade-lab");
    replay_upgrade(&lab, "work", &["cluster/promises/lab", "upgrade_lab"]);
}

#[test]
#[ignore = "run `make upgrade`"]
fn anonymous_volumes_claims_and_duplicate_projects_survive_an_upgrade() {
    let lab = Lab::new("upgrade-data");
    replay_upgrade(
        &lab,
        "work",
        &["cluster/promises/lab", "upgrade_data", "upgrade_claims"],
    );
}

#[test]
#[ignore = "run `make upgrade`"]
fn nodes_are_added_and_upgraded_over_ssh() {
    replay_from_previous(&Lab::new("upgrade-ssh"), "upgrade_ssh");
}

#[test]
#[ignore = "run `make upgrade`"]
fn an_upgrade_revives_an_expired_cluster() {
    let lab = Lab::new("upgrade-expired");
    replay_upgrade(&lab, "work", &["cluster/promises/lab", "upgrade_expired"]);
}

#[test]
#[ignore = "run `make upgrade`"]
fn shared_networks_and_ports_survive_an_upgrade() {
    replay_upgrade(
        &Lab::new("upgrade-namespaces"),
        "work",
        &["namespaces/upgrade"],
    );
}

#[test]
#[ignore = "run `make upgrade`"]
fn shared_host_names_survive_an_upgrade() {
    replay_upgrade(
        &Lab::new("upgrade-hosts"),
        "work",
        &["routes/prelude", "ingress/prelude", "ingress/upgrade"],
    );
}

/// Skips the test unless the kernel can mount EROFS files.
fn with_erofs(test: impl FnOnce()) {
    let directory = tempfile::tempdir().expect("create a directory");
    let image = directory.path().join("image");
    std::fs::copy(
        Path::new(crate::REPOSITORY).join("tests/fixtures/layer-2/layer.erofs"),
        &image,
    )
    .expect("copy the fixture");
    let context = rustix::mount::fsopen("erofs", rustix::mount::FsOpenFlags::FSOPEN_CLOEXEC);
    match context.and_then(|context| {
        rustix::mount::fsconfig_set_string(&context, "source", &image)?;
        rustix::mount::fsconfig_create(&context)
    }) {
        Ok(()) => test(),
        Err(error) => orc_base::skip_test(&format!("the kernel cannot mount EROFS files: {error}")),
    }
}

#[test]
#[ignore = "run `make upgrade`"]
fn erofs_layers_are_converted_after_an_upgrade() {
    let lab = Lab::new("upgrade-erofs");
    // Earlier releases have no EROFS layers.
    if previous_version(&lab) >= vec![0, 3, 0] {
        with_erofs(|| replay_upgrade(&lab, "work", &["upgrade_erofs"]));
    }
}

#[test]
#[ignore = "run `make upgrade`"]
fn remote_build_works_with_an_earlier_daemon() {
    replay_from_previous(&Lab::new("upgrade-build"), "upgrade_build");
}

#[test]
fn newer_format_is_rejected_and_not_modified() {
    let lab = Lab::with_busybox("newer");
    lab.script(
        "echo 'services: {a: {image: example/busybox:1, command: sleep 1d, volumes: [/v], stop_signal: KILL}}' >compose.yaml
         orc compose -p p up -d; orc swarm init; orc wait $(orc run -d example/busybox:1 true)
         orc service create -q --name s --stop-signal KILL example/busybox:1 sleep 1d
         orc ps -q >running; orc daemon stop; echo '{\"format\":1}' >data/pulled.json",
    );
    let assert_rejected = |pattern: &str, member: &str, command: &str, name: &str| {
        let script = format!(
            "file=$(ls {pattern} | head -n 1); cp $file saved
             head -n 1 saved | sed 's/\"{member}\":1/\"{member}\":99/' | tee newer >$file
             ! cmp -s newer saved || exit 9
             {command} 2>&1 && exit 8
             cmp newer $file && cp saved $file"
        );
        let output = lab.sh(lab.path(), &script).ok();
        assert!(
            output.contains(&format!("{name} format 99 is newer")),
            "{pattern}: {output}"
        );
    };
    for (pattern, member, name) in [
        ("data/format.json", "format", "data root"),
        ("data/format.json", "logs", "container log"),
        ("data/pulled.json", "format", "pull times"),
        ("data/containers/*/container.json", "format", "container"),
        ("data/containers/*/state.json", "format", "container state"),
        ("data/networks/*.json", "format", "network"),
        ("data/volumes/*/volume.json", "format", "volume"),
        ("data/images/layers/*/facts.json", "format", "layer"),
        ("data/cluster/member.json", "format", "cluster member"),
        ("run/containers/*/run.json", "format", "shim protocol"),
        ("run/sandboxes/*/sandbox.json", "format", "sandbox"),
        ("run/cluster.json", "format", "cluster network"),
    ] {
        assert_rejected(pattern, member, "timeout 30 orc daemon run", name);
    }
    assert_rejected(
        "data/compose/history/p.json",
        "format",
        "orc compose -p p history",
        "Compose history",
    );
    // Without the record, `up` would not know that the service has data in another volume.
    assert_rejected(
        "data/compose/history/p.json",
        "format",
        "sed -i 's|/v]|/w]|' compose.yaml; orc compose -p p up -d",
        "Compose history",
    );
    lab.script("orc ps -q | diff running -; orc swarm leave --force; orc compose -p p down -v");
}

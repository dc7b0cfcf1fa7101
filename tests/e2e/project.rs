//! Runs the same Compose transcripts on a single host and on a cluster. On the cluster, the project's
//! directory exists only on the first node.

mod attribute_changes;
mod coverage;
mod edits;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use orc_transcript::replay;

use crate::support::cluster::Cluster;
use crate::support::lab::Lab;

fn transcript_path(name: &str) -> PathBuf {
    Path::new(crate::REPOSITORY).join(format!("tests/e2e/project/{name}.txt"))
}

fn transcript(name: &str) -> String {
    std::fs::read_to_string(transcript_path(name)).expect("read the transcript")
}

/// `NAME.TARGET.txt`, if it exists, continues the transcript on that target.
pub(super) fn run_transcript(lab: &Lab, target: &str, name: &str) {
    let mut shell = lab.command(["bash"]);
    shell.env("SOURCE", crate::REPOSITORY).env("TARGET", target);
    let preludes = [
        "agents_prelude",
        "backup_prelude",
        "csi_prelude",
        "handover_prelude",
        "source_prelude",
        "standby_prelude",
    ];
    let common = preludes
        .into_iter()
        .find(|prelude| prelude.split('_').next() == name.split('_').next());
    let rest = Some(format!("{name}.{target}")).filter(|rest| transcript_path(rest).exists());
    let names = ["prelude"]
        .into_iter()
        .chain(common)
        .chain([name])
        .chain(rest.as_deref());
    let texts = Vec::from_iter(names.map(transcript));
    replay(&mut shell, lab.path().join("work"), &texts);
}

pub(super) fn host(name: &str) {
    run_transcript(&Lab::with_busybox("project"), "host", name);
}

pub(super) fn cluster(name: &str) {
    run_transcript(Cluster::new("project", 1, 2).host(), "cluster", name);
}

/// Runs a script from the repository on a new three-node cluster.
pub(super) fn script(path: &str, arguments: &[&str]) {
    script_on(
        Cluster::new("project", 1, 2).host(),
        "cluster",
        1200,
        path,
        arguments,
    );
}

pub(super) fn script_on(lab: &Lab, target: &str, seconds: u32, path: &str, arguments: &[&str]) {
    let mut command = lab.command(["timeout", &seconds.to_string()]);
    command
        .arg(Path::new(crate::REPOSITORY).join(path))
        .args(arguments);
    let output = command
        .env("SOURCE", crate::REPOSITORY)
        .env("TARGET", target)
        .output()
        .expect("run the script");
    print!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(
        output.status.success(),
        "{path} {arguments:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Runs `SEEDS` random sequences of `STEPS` operations, starting at seed `FIRST_SEED`, in `LABS` parallel
/// labs.
#[test]
fn random_sequences_lose_nothing() {
    let setting = |name, default: u32| {
        std::env::var(name).map_or(default, |text| {
            text.parse().expect("the variable must be a number")
        })
    };
    let (first, steps) = (setting("FIRST_SEED", 1), setting("STEPS", 4).to_string());
    let (next, end) = (AtomicU32::new(first), first + setting("SEEDS", 3));
    std::thread::scope(|scope| {
        for _ in 0..setting("LABS", 1) {
            scope.spawn(|| {
                for seed in std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed))
                    .take_while(|seed| *seed < end)
                {
                    script(
                        "tests/e2e/project/sequence.sh",
                        &[&seed.to_string(), &steps],
                    );
                }
            });
        }
    });
}

/// The operations that the default seeds do not choose.
#[test]
fn crashes_failures_and_moves_lose_nothing() {
    script(
        "tests/e2e/project/sequence.sh",
        &["1", "0", "failed_update", "crash", "move"],
    );
}

#[test]
#[ignore = "slow: `make slow` runs it"]
fn project_lifecycle_is_the_same_on_both_targets() {
    script("tests/apps/run.sh", &["guestbook"]);
}

#[test]
#[ignore = "needs the images of `make apps`"]
fn real_applications() {
    let names = std::env::var("APPS").expect("APPS must list the applications");
    for name in names.split_whitespace() {
        script("tests/apps/run.sh", &[name]);
    }
}

#[test]
#[ignore = "needs the images of `make apps`"]
fn real_applications_monitoring() {
    cluster("agents_monitoring");
}

#[test]
#[ignore = "needs the images of `make apps`"]
fn real_applications_patroni() {
    cluster("agents_patroni");
}

#[test]
#[ignore = "needs the images of `make apps`"]
fn real_applications_mariadb_is_probed_early() {
    host("early_mariadb");
}

#[test]
#[ignore = "slow: run `make guides`"]
fn delivery_environments_on_a_cluster() {
    cluster("environments");
}

#[test]
#[ignore = "needs sops: run `make guides`"]
fn delivery_sops_on_a_host() {
    host("sops");
}

#[test]
#[ignore = "needs sops: run `make guides`"]
fn delivery_sops_on_a_cluster() {
    cluster("sops");
}

#[test]
#[ignore = "needs sops: run `make guides`"]
fn delivery_environment_contexts_on_a_host() {
    host("environment_contexts");
}

#[test]
#[ignore = "slow: run `make guides`"]
fn delivery_environment_overlaps_on_a_host() {
    host("environment_overlaps");
}

#[test]
fn images_spread_between_nodes() {
    run_transcript(Cluster::new("spread", 1, 5).host(), "cluster", "spread");
}

/// Defines one test per transcript and target. A transcript that runs on both targets is a parity case: its
/// output must be identical on both.
macro_rules! transcripts {
    ($($name:ident: $($target:ident),+;)*) => {
        const TRANSCRIPTS: &[(&str, &[&str])] = &[$((stringify!($name), &[$(stringify!($target)),+])),*];

        $(mod $name {
            $(#[test]
            fn $target() {
                super::$target(stringify!($name));
            })+
        })*
    };
}

transcripts! {
    backup: host, cluster;
    environments: host;
    protected_commands: host;
    standby: cluster;
    protection_settings: host;
    stored_backups: host;
    partial_backups: host;
    repository: host;
    mistakes: host;
    verified_backups: host;
    editor_backups: host;
    interrupted_clone: host;
    closed_namespace: host;
    scoped_workloads: host;
    new_replicas: host;
    remote_replicas: cluster;
    restored_images: host;
    hurried_restore: host;
    attributes: host, cluster;
    commands: host, cluster;
    releases: host, cluster;
    rollback: host, cluster;
    revisions: host, cluster;
    protected_data: host;
    failed_releases: host, cluster;
    verdicts: host, cluster;
    jobs: host, cluster;
    routed_updates: host, cluster;
    startup: host, cluster;
    crash_loops: host, cluster;
    default_updates: host, cluster;
    early_probes: host, cluster;
    early_databases: host;
    cluster_defaults: host;
    stopped_routes: host, cluster;
    store_keys: host;
    stopped_files: host, cluster;
    undone_restores: host;
    hidden_faults: host, cluster;
    source_recovery: host;
    restored_paths: host, cluster;
    migrations: host;
    obstacles: cluster;
    mounts: host, cluster;
    changes: host, cluster;
    adoption: host, cluster;
    requests: host, cluster;
    hidden_data: host;
    checkouts: cluster;
    worktrees: host;
    inventory: cluster;
    members: host;
    managers: cluster;
    diagnosis: host, cluster;
    debug: host, cluster;
    values: host, cluster;
    names: host, cluster;
    drain: cluster;
    swarm_semantics: cluster;
    data: host, cluster;
    writers: host, cluster;
    postgres_updates: host, cluster;
    placement: cluster;
    published_files: cluster;
    first_cluster: host;
    named_sidecar: host, cluster;
    handover: cluster;
    handover_interrupted: cluster;
    files: host, cluster;
    images: host, cluster;
    remote_files: cluster;
    sent_directories: cluster;
    sent_code: cluster;
    partitioned_writer: cluster;
    rebuild: host;
    old_code: host, cluster;
    watch_edits: host, cluster;
    docker_names: host, cluster;
    service_names: host, cluster;
    unreadable_image: host;
    copies: cluster;
    private_images: cluster;
    pulled: host, cluster;
    directories: cluster;
    schedule: host, cluster;
    canary: host, cluster;
    urls: host, cluster;
    sites: host, cluster;
    forward: host, cluster;
    platforms: cluster;
    recovery: host;
    stored_labels: cluster;
    agents_kubelet: cluster;
}

mod delivery {
    #[test]
    #[ignore = "slow: run `make guides`"]
    fn outdated_on_a_host() {
        super::host("outdated");
    }

    #[test]
    #[ignore = "slow: run `make guides`"]
    fn outdated_on_a_cluster() {
        super::cluster("outdated");
    }

    #[test]
    #[ignore = "slow: run `make guides`"]
    fn receivers_on_a_host() {
        super::host("receivers");
    }

    #[test]
    #[ignore = "slow: run `make guides`"]
    fn receivers_on_a_cluster() {
        super::cluster("receivers");
    }
}

/// Faults that could lose data. `make backups` sets `LONG`, which adds failpoints, backups and an S3 server.
mod data_loss {
    use super::{Cluster, Lab, cluster, host, run_transcript, script_on};

    const DATABASES: &str = "tests/e2e/project/databases.sh";

    #[test]
    fn backup_faults() {
        host("backup_faults");
    }

    #[test]
    fn standby_faults() {
        cluster("standby_faults");
    }

    #[test]
    #[ignore = "slow: `make backups` runs it"]
    fn restore_placement() {
        cluster("restore_placement");
    }

    #[test]
    #[ignore = "slow: `make backups` runs it"]
    fn standby_damage() {
        cluster("standby_damage");
    }

    #[test]
    fn generated_backups_on_a_host() {
        super::edits::data::on_a_host();
    }

    #[test]
    #[ignore = "slow: `make backups` runs it"]
    fn generated_backups_on_a_cluster() {
        super::edits::data::on_a_cluster();
    }

    #[test]
    #[ignore = "slow: `make backups` runs it"]
    fn generated_backups_with_mistakes() {
        super::edits::data::with_mistakes();
    }

    fn two_servers(managers: usize, name: &str) {
        let cluster = Cluster::new("project", managers, 2 - managers);
        run_transcript(cluster.host(), "cluster", name);
    }

    #[test]
    #[ignore = "slow: `make backups` runs it"]
    fn standby_lost_manager() {
        two_servers(1, "standby_lost_manager");
    }

    #[test]
    #[ignore = "slow: `make backups` runs it"]
    fn standby_left_worker() {
        two_servers(1, "standby_left_worker");
    }

    #[test]
    #[ignore = "slow: `make backups` runs it"]
    fn standby_lost_worker() {
        two_servers(1, "standby_lost_worker");
    }

    #[test]
    #[ignore = "slow: `make backups` runs it"]
    fn standby_lost_quorum() {
        two_servers(2, "standby_lost_quorum");
    }

    #[test]
    #[ignore = "slow: `make backups` runs it"]
    fn standby_partitioned_manager() {
        two_servers(1, "standby_partitioned_manager");
    }

    #[test]
    #[ignore = "slow: `make backups` runs it"]
    fn shared_repository() {
        let cluster = Cluster::new("project", 1, 1);
        let script = "tests/e2e/project/shared_repository.sh";
        script_on(cluster.host(), "cluster", 1200, script, &[]);
    }

    #[test]
    fn csi_faults() {
        cluster("csi_faults");
    }

    #[test]
    fn csi_pods() {
        cluster("csi_pods");
    }

    #[test]
    fn backup_remote() {
        host("backup_remote");
    }

    #[test]
    fn layouts() {
        host("layouts");
    }

    #[test]
    fn claims() {
        cluster("claims");
    }

    #[test]
    fn databases_under_load() {
        script_on(&Lab::new("project"), "host", 3000, DATABASES, &[]);
    }

    #[test]
    fn databases_lose_their_nodes() {
        script_on(
            Cluster::new("project", 1, 2).host(),
            "cluster",
            3000,
            DATABASES,
            &[],
        );
    }
}

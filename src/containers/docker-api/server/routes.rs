//! The route table of the API.
//!
//! The first matching route wins, so literal paths come before patterns with a placeholder.

use crate::server::route::Route;
use crate::server::sources::{Configs, Secrets};
use crate::server::{
    archive, builds, cluster_projects, cluster_volumes, clusters, containers, disk, execs, forward,
    images, ingress, networks, nodes, output, plugins, registries, services, sources, stats,
    storage, system, tasks, telemetry, transfers, volume_data, volumes,
};
use crate::server::{backups, buildkit, health, project_files, snapshots};

macro_rules! table {
    ($($method:ident $pattern:literal $handler:path;)*) => {
        [$(Route {
            method: stringify!($method),
            pattern: $pattern,
            handler: |call| Box::pin($handler(call)),
        }),*]
    };
}

pub(crate) static ROUTES: &[Route] = &table! {
    GET "/_ping" system::ping;
    GET "/version" system::version;
    GET "/info" system::info;
    GET "/events" system::events;
    GET "/system/df" disk::usage;
    GET "/orc/v1/references" disk::references;
    POST "/auth" registries::log_in;
    GET "/plugins" plugins::list;
    GET "/plugins/privileges" plugins::install;
    POST "/plugins/pull" plugins::install;
    POST "/plugins/create" plugins::install;
    GET "/plugins/{..}/json" plugins::not_found;
    POST "/plugins/{..}" plugins::action;
    DELETE "/plugins/{..}" plugins::not_found;
    POST "/orc/system/check" disk::check;
    POST "/orc/v1/doctor" system::doctor;
    GET "/orc/v1/attention" health::attention;
    POST "/orc/v1/cluster/probe" health::probe;
    GET "/orc/v1/blocked-ports" system::blocked_ports;
    GET "/orc/v1/metrics" telemetry::metrics;
    GET "/orc/v1/resources" telemetry::resources;
    GET "/orc/v1/resources/{}" telemetry::history;
    GET "/orc/v1/usage" telemetry::usage;
    GET "/orc/v1/logs" telemetry::search_logs;
    GET "/orc/v1/logs/tails" telemetry::log_tails;
    POST "/orc/v1/trace" telemetry::trace;
    POST "/orc/v1/trace/source" telemetry::trace_source;
    POST "/orc/v1/trace/listener" telemetry::trace_listener;
    GET "/orc/v1/routes" ingress::list;
    POST "/orc/v1/routes/sync" ingress::sync;
    GET "/orc/v1/compose/{}/routes" ingress::project_routes;
    POST "/orc/v1/compose/{}/routes" ingress::set;
    GET "/orc/tags" registries::tags;
    GET "/orc/artifact" registries::pull_artifact;
    POST "/orc/artifact" registries::push_artifact;
    POST "/orc/registry" registries::serve;
    GET "/orc/v1/compose/{}/forward" forward::list;
    POST "/orc/v1/compose/{}/forward" forward::connect;
    GET "/orc/v1/compose/{}/handover" storage::handover;
    PUT "/orc/v1/compose/{}/handover" storage::set_handover;
    GET "/orc/v1/compose/{}/history" storage::history;
    PUT "/orc/v1/compose/{}/history" storage::set_history;
    POST "/orc/v1/compose/{}/lock" storage::lock;
    GET "/orc/v1/cluster/projects/{}/state" cluster_projects::state;
    GET "/orc/v1/cluster/projects/{}/changes" cluster_projects::changes;
    GET "/orc/v1/cluster/projects/{}/history" cluster_projects::history;
    PUT "/orc/v1/cluster/projects/{}/history" cluster_projects::set_history;
    POST "/orc/v1/cluster/projects/{}/lock" cluster_projects::lock;
    POST "/orc/v1/mirrors" storage::open_mirror;
    PUT "/orc/v1/mirrors/{}" storage::update_mirror;
    POST "/orc/v1/staging" storage::upload;
    POST "/orc/v1/staging/probe" storage::probe;
    GET "/orc/v1/staging/{}" storage::download;

    GET "/containers/json" containers::list;
    POST "/containers/create" containers::create;
    POST "/containers/prune" disk::prune_containers;
    GET "/containers/{}/json" containers::inspect;
    POST "/containers/{}/start" containers::start;
    POST "/containers/{}/stop" containers::stop;
    POST "/containers/{}/restart" containers::restart;
    POST "/containers/{}/kill" containers::kill;
    POST "/containers/{}/pause" containers::pause;
    POST "/containers/{}/unpause" containers::unpause;
    POST "/containers/{}/rename" containers::rename;
    POST "/containers/{}/resize" containers::resize;
    POST "/containers/{}/wait" containers::wait;
    GET "/containers/{}/top" containers::top;
    GET "/containers/{}/logs" output::logs;
    POST "/containers/{}/attach" output::attach;
    GET "/containers/{}/attach/ws" output::attach_websocket;
    GET "/containers/{}/stats" stats::stats;
    POST "/containers/{}/update" containers::update;
    GET "/containers/{}/changes" archive::changes;
    GET "/containers/{}/export" archive::export;
    HEAD "/containers/{}/archive" archive::stat;
    GET "/containers/{}/archive" archive::read;
    PUT "/containers/{}/archive" archive::write;
    POST "/orc/containers/{}/remove-paths" archive::remove;
    POST "/containers/{}/exec" execs::create;
    DELETE "/containers/{}" containers::remove;
    POST "/exec/{}/start" execs::start;
    POST "/exec/{}/resize" execs::resize;
    GET "/exec/{}/json" execs::inspect;

    GET "/images/json" images::list;
    GET "/images/search" system::unsupported;
    POST "/images/create" transfers::create;
    POST "/images/load" transfers::load;
    POST "/images/prune" disk::prune_images;
    GET "/images/get" transfers::save;
    GET "/images/{..}/get" transfers::save;
    GET "/images/{..}/json" images::inspect;
    GET "/images/{..}/history" images::history;
    POST "/images/{..}/push" transfers::push;
    POST "/images/{..}/tag" images::tag;
    DELETE "/images/{..}" images::remove;
    GET "/distribution/{..}/json" registries::look_up;
    POST "/commit" archive::commit;
    POST "/build" builds::classic;
    POST "/orc/build" builds::native;
    POST "/build/prune" disk::prune_builds;
    POST "/build/cancel" buildkit::cancel;
    POST "/session" buildkit::session;
    POST "/grpc" buildkit::control;

    GET "/networks" networks::list;
    POST "/networks/create" networks::create;
    POST "/networks/prune" disk::prune_networks;
    POST "/networks/{}/connect" networks::connect;
    POST "/networks/{}/disconnect" networks::disconnect;
    GET "/networks/{}" networks::inspect;
    DELETE "/networks/{}" networks::remove;

    GET "/volumes" volumes::list;
    POST "/volumes/create" volumes::create;
    POST "/volumes/prune" disk::prune_volumes;
    PUT "/volumes/{}" system::unsupported;
    GET "/volumes/{}" volumes::inspect;
    DELETE "/volumes/{}" volumes::remove;
    GET "/orc/v1/volumes/{}/archive" volume_data::export;
    PUT "/orc/v1/volumes/{}/archive" volume_data::import;
    POST "/orc/v1/volumes/{}/changes" volume_data::changes;
    POST "/orc/v1/project-files/inspect" project_files::inspect;
    GET "/orc/v1/project-files/versions/{}" project_files::moved_version;
    PUT "/orc/v1/project-files/volumes/{}" project_files::seed;
    POST "/orc/v1/project-files/volumes/{}" project_files::attach;
    DELETE "/orc/v1/project-files/volumes/{}" project_files::release;
    POST "/orc/v1/cluster/images/adopt" project_files::adopt_image;
    GET "/orc/v1/cluster/images/platform" project_files::image_platform;
    POST "/orc/v1/cluster/images/prefetch" project_files::prefetch_image;
    POST "/orc/v1/cluster/images/sync" project_files::sync_images;
    POST "/orc/v1/volumes/{}/retain" volume_data::retain;
    POST "/orc/v1/replicas" volume_data::create_replica;
    GET "/orc/v1/replicas/{}" volume_data::manifest;
    PUT "/orc/v1/replicas/{}" volume_data::update_replica;
    POST "/orc/v1/replicas/{}/commit" volume_data::commit_replica;
    POST "/orc/v1/snapshots" snapshots::create;
    GET "/orc/v1/snapshots/{}" snapshots::entries;
    GET "/orc/v1/snapshots/{}/data" snapshots::read;
    GET "/orc/v1/snapshots/{}/archive" snapshots::export;
    POST "/orc/v1/volumes/{}/snapshot" snapshots::export_volume;
    POST "/orc/v1/snapshots/{}/delta" snapshots::delta;
    GET "/orc/v1/replicas/{}/signature" snapshots::signature;
    PUT "/orc/v1/replicas/{}/delta" snapshots::patch;
    PUT "/orc/v1/replicas/{}/archive" snapshots::fill;
    POST "/orc/v1/replicas/{}/install" snapshots::install;
    POST "/orc/v1/volumes/{}/standby" snapshots::standby;
    GET "/orc/v1/standbys" snapshots::standby_generations;
    GET "/orc/v1/standbys/{}/archive" snapshots::export_standby;
    GET "/orc/v1/backups/policies" backups::policies;
    GET "/orc/v1/backups/policies/{..}" backups::policy;
    POST "/orc/v1/backups/policies" backups::set_policy;
    DELETE "/orc/v1/backups/policies/{..}" backups::remove_policy;
    POST "/orc/v1/backups/probe" backups::probe;
    GET "/orc/v1/backups/deployments/{..}" backups::deployment;
    POST "/orc/v1/backups/deployments" backups::set_deployment;
    POST "/orc/v1/backups/prune" backups::prune;
    POST "/orc/v1/backups/create" backups::create;
    POST "/orc/v1/backups/list" backups::list;
    POST "/orc/v1/backups/check" backups::check;
    POST "/orc/v1/backups/locate" backups::locate;
    POST "/orc/v1/backups/sessions" backups::open;
    GET "/orc/v1/backups/sessions/{}" backups::manifest;
    GET "/orc/v1/backups/sessions/{}/data" backups::read;
    POST "/orc/v1/backups/sessions/{}/stage" backups::stage;
    POST "/orc/v1/backups/replicas" backups::stage_archive;
    POST "/orc/v1/backups/replicas/{}/install" backups::install;
    POST "/orc/v1/cluster/volumes/{}/bind" cluster_volumes::bind;
    GET "/orc/v1/cluster/standbys" cluster_volumes::standbys;
    POST "/orc/v1/cluster/standbys" cluster_volumes::set_standbys;
    POST "/orc/v1/cluster/volumes/{}/failover" cluster_volumes::fail_over;
    GET "/orc/v1/cluster/volumes" cluster_volumes::list;
    POST "/orc/v1/cluster/volumes/prepare" cluster_volumes::prepare;
    DELETE "/orc/v1/cluster/volumes/{}" cluster_volumes::remove;
    POST "/orc/v1/cluster/volumes/{}/move" cluster_volumes::move_volume;
    GET "/orc/v1/cluster/volumes/{}/archive" cluster_volumes::export;
    PUT "/orc/v1/cluster/volumes/{}/archive" cluster_volumes::import;

    GET "/swarm" clusters::inspect;
    POST "/swarm/init" clusters::init;
    POST "/swarm/join" clusters::join;
    POST "/swarm/leave" clusters::leave;
    POST "/swarm/update" clusters::update;
    POST "/swarm/unlock" clusters::unlock;
    GET "/swarm/unlockkey" clusters::unlock_key;
    GET "/orc/cluster" clusters::state;
    GET "/orc/cluster/kubeconfig" clusters::kubeconfig;
    POST "/orc/v1/cluster/kubeconfig" clusters::expiring_kubeconfig;
    POST "/orc/v1/cluster/address" clusters::set_address;
    POST "/orc/v1/cluster/takeover" clusters::take_over;
    POST "/orc/cluster/invite" clusters::invite;
    POST "/orc/cluster/backup" clusters::back_up;
    POST "/orc/cluster/recover" clusters::recover;
    POST "/orc/cluster/restore" clusters::restore;
    GET "/nodes" nodes::list;
    GET "/nodes/{}" nodes::inspect;
    POST "/nodes/{}/update" nodes::update;
    DELETE "/nodes/{}" nodes::remove;
    GET "/services" services::list;
    POST "/services/create" services::create;
    GET "/services/{}" services::inspect;
    POST "/services/{}/update" services::update;
    DELETE "/services/{}" services::remove;
    GET "/services/{}/logs" tasks::service_logs;
    GET "/tasks" tasks::list;
    GET "/tasks/{}" tasks::inspect;
    GET "/tasks/{}/logs" tasks::task_logs;
    GET "/secrets" sources::list::<Secrets>;
    POST "/secrets/create" sources::create::<Secrets>;
    GET "/secrets/{}" sources::inspect::<Secrets>;
    POST "/secrets/{}/update" sources::update::<Secrets>;
    DELETE "/secrets/{}" sources::remove::<Secrets>;
    GET "/configs" sources::list::<Configs>;
    POST "/configs/create" sources::create::<Configs>;
    GET "/configs/{}" sources::inspect::<Configs>;
    POST "/configs/{}/update" sources::update::<Configs>;
    DELETE "/configs/{}" sources::remove::<Configs>;
};

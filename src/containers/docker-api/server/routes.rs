//! The table of Docker's routes. orc's own are in `endpoints`.
//!
//! The first matching route wins, so literal paths come before patterns with a placeholder.

use orc_base::route::Route;

use crate::endpoints::TABLES;
use crate::server::route::Endpoint;
use crate::server::sources::{Configs, Secrets};
use crate::server::{
    archive, buildkit, builds, clusters, containers, disk, execs, images, networks, nodes, output,
    plugins, registries, services, sources, stats, system, tasks, transfers, volumes,
};

/// All routes of the socket, in the order in which they are matched.
pub fn all() -> impl Iterator<Item = Route> {
    endpoints().map(|endpoint| endpoint.route)
}

pub(crate) fn endpoints() -> impl Iterator<Item = &'static Endpoint> {
    DOCKER.iter().chain(TABLES.iter().copied().flatten())
}

macro_rules! table {
    ($($method:ident $pattern:literal $rules:tt $handler:path $(, audit($audit:literal))?;)*) => {
        [$(
            Endpoint::new(orc_base::route!($method $pattern $rules), |call| Box::pin($handler(call)))
                $(.audit($audit))?
        ),*]
    };
}

static DOCKER: &[Endpoint] = &table! {
    GET "/_ping" (Session, Empty) system::ping;
    GET "/version" (Session, Empty) system::version;
    GET "/info" (Session, Empty) system::info;
    GET "/events" (Admin, Empty) system::events;
    GET "/system/df" (Admin, Empty) disk::usage;
    POST "/auth" (Session, Json) registries::log_in;
    GET "/plugins" (Admin, Empty) plugins::list;
    GET "/plugins/privileges" (Admin, Empty) plugins::install;
    POST "/plugins/pull" (Admin, Empty) plugins::install;
    POST "/plugins/create" (Admin, Empty) plugins::install;
    GET "/plugins/{..}/json" (Admin, Empty) plugins::not_found;
    POST "/plugins/{..}" (Admin, Json) plugins::action;
    DELETE "/plugins/{..}" (Admin, Empty) plugins::not_found;

    GET "/containers/json" (Admin, Empty) containers::list;
    POST "/containers/create" (Admin, Json) containers::create;
    POST "/containers/prune" (Admin, Empty) disk::prune_containers;
    GET "/containers/{}/json" (Can("get", "secrets"), Empty) containers::inspect;
    POST "/containers/{}/start" (Admin, Empty) containers::start;
    POST "/containers/{}/stop" (Can("delete", "pods"), Empty) containers::stop;
    POST "/containers/{}/restart" (Admin, Empty) containers::restart;
    POST "/containers/{}/kill" (Admin, Empty) containers::kill;
    POST "/containers/{}/pause" (Admin, Empty) containers::pause;
    POST "/containers/{}/unpause" (Admin, Empty) containers::unpause;
    POST "/containers/{}/rename" (Admin, Empty) containers::rename;
    POST "/containers/{}/resize" (Admin, Empty) containers::resize, audit(false);
    POST "/containers/{}/wait" (Admin, Empty) containers::wait, audit(false);
    GET "/containers/{}/top" (Admin, Empty) containers::top;
    GET "/containers/{}/logs" (Session, Empty) output::logs;
    POST "/containers/{}/attach" (Admin, Stream) output::attach;
    GET "/containers/{}/attach/ws" (Admin, Empty) output::attach_websocket, audit(true);
    GET "/containers/{}/stats" (Admin, Empty) stats::stats;
    POST "/containers/{}/update" (Admin, Json) containers::update;
    GET "/containers/{}/changes" (Admin, Empty) archive::changes;
    GET "/containers/{}/export" (Admin, Empty) archive::export;
    HEAD "/containers/{}/archive" (Admin, Empty) archive::stat;
    GET "/containers/{}/archive" (Admin, Empty) archive::read;
    PUT "/containers/{}/archive" (Admin, Stream) archive::write;
    POST "/containers/{}/exec" (Admin, Json) execs::create;
    DELETE "/containers/{}" (Admin, Empty) containers::remove;
    POST "/exec/{}/start" (Admin, Json) execs::start;
    POST "/exec/{}/resize" (Admin, Empty) execs::resize, audit(false);
    GET "/exec/{}/json" (Admin, Empty) execs::inspect;

    GET "/images/json" (Session, Empty) images::list;
    GET "/images/search" (Admin, Empty) system::unsupported;
    POST "/images/create" (Can("create", "pods"), Stream) transfers::create;
    POST "/images/load" (Admin, Stream) transfers::load;
    POST "/images/prune" (Admin, Empty) disk::prune_images;
    GET "/images/get" (Admin, Empty) transfers::save;
    GET "/images/{..}/get" (Admin, Empty) transfers::save;
    GET "/images/{..}/json" (Can("create", "pods"), Empty) images::inspect;
    GET "/images/{..}/history" (Admin, Empty) images::history;
    POST "/images/{..}/push" (Admin, Empty) transfers::push;
    POST "/images/{..}/tag" (Admin, Empty) images::tag;
    DELETE "/images/{..}" (Admin, Empty) images::remove;
    GET "/distribution/{..}/json" (Can("create", "pods"), Empty) registries::look_up;
    POST "/commit" (Admin, Json) archive::commit;
    POST "/build" (Admin, Stream) builds::classic;
    POST "/build/prune" (Admin, Empty) disk::prune_builds;
    POST "/build/cancel" (Admin, Empty) buildkit::cancel;
    POST "/session" (Admin, Json) buildkit::session;
    POST "/grpc" (Admin, Json) buildkit::control;

    GET "/networks" (Session, Empty) networks::list;
    POST "/networks/create" (Can("create", "configmaps"), Json) networks::create;
    POST "/networks/prune" (Admin, Empty) disk::prune_networks;
    POST "/networks/{}/connect" (Admin, Json) networks::connect;
    POST "/networks/{}/disconnect" (Admin, Json) networks::disconnect;
    GET "/networks/{}" (Session, Empty) networks::inspect;
    DELETE "/networks/{}" (Can("delete", "configmaps"), Empty) networks::remove;

    GET "/volumes" (Admin, Empty) volumes::list;
    POST "/volumes/create" (Admin, Json) volumes::create;
    POST "/volumes/prune" (Admin, Empty) disk::prune_volumes;
    PUT "/volumes/{}" (Admin, Empty) system::unsupported;
    GET "/volumes/{}" (Admin, Empty) volumes::inspect;
    DELETE "/volumes/{}" (Admin, Empty) volumes::remove;

    GET "/swarm" (Admin, Empty) clusters::inspect;
    POST "/swarm/init" (Admin, Json) clusters::init;
    POST "/swarm/join" (Admin, Json) clusters::join;
    POST "/swarm/leave" (Admin, Empty) clusters::leave;
    POST "/swarm/update" (Admin, Json) clusters::update;
    POST "/swarm/unlock" (Admin, Json) clusters::unlock;
    GET "/swarm/unlockkey" (Admin, Empty) clusters::unlock_key, audit(true);
    GET "/nodes" (Can("create", "deployments.apps"), Empty) nodes::list;
    GET "/nodes/{}" (Admin, Empty) nodes::inspect;
    POST "/nodes/{}/update" (Admin, Json) nodes::update;
    DELETE "/nodes/{}" (Admin, Empty) nodes::remove;
    GET "/services" (Session, Empty) services::list;
    POST "/services/create" (Can("create", "deployments.apps"), Json) services::create;
    GET "/services/{}" (Session, Empty) services::inspect;
    POST "/services/{}/update" (Can("patch", "deployments.apps"), Json) services::update;
    DELETE "/services/{}" (Can("delete", "deployments.apps"), Empty) services::remove;
    GET "/services/{}/logs" (Session, Empty) tasks::service_logs;
    GET "/tasks" (Session, Empty) tasks::list;
    GET "/tasks/{}" (Admin, Empty) tasks::inspect;
    GET "/tasks/{}/logs" (Session, Empty) tasks::task_logs;
    GET "/secrets" (Session, Empty) sources::list::<Secrets>;
    POST "/secrets/create" (Can("create", "secrets"), Json) sources::create::<Secrets>;
    GET "/secrets/{}" (Admin, Empty) sources::inspect::<Secrets>;
    POST "/secrets/{}/update" (Can("patch", "secrets"), Json) sources::update::<Secrets>;
    DELETE "/secrets/{}" (Can("delete", "secrets"), Empty) sources::remove::<Secrets>;
    GET "/configs" (Session, Empty) sources::list::<Configs>;
    POST "/configs/create" (Can("create", "configmaps"), Json) sources::create::<Configs>;
    GET "/configs/{}" (Admin, Empty) sources::inspect::<Configs>;
    POST "/configs/{}/update" (Can("patch", "configmaps"), Json) sources::update::<Configs>;
    DELETE "/configs/{}" (Can("delete", "configmaps"), Empty) sources::remove::<Configs>;
};

//! orc's own keys, `x-orc-*`.
//!
//! The loader takes their names and places from [`EXTENSIONS`], and the reference page and the JSON Schema are generated
//! from it. Values are parsed where they are used, so `tests/extensions.rs` compares those parsers with this table.

use Kind::{Bool, Duration, Either, List, Map, Number, Object, Size, Text, Word};

pub(crate) struct Key {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    #[cfg_attr(not(test), expect(dead_code, reason = "for the generated files"))]
    pub(crate) help: &'static str,
}

/// Any scalar may also be a string, as it is after interpolation.
#[derive(Clone, Copy)]
#[cfg_attr(not(test), expect(dead_code, reason = "for the generated files"))]
pub(crate) enum Kind {
    Text,
    Bool,
    Number,
    Duration,
    Size,
    Word(&'static str),
    List(&'static Kind),
    /// With any names.
    Map(&'static Kind),
    Object(&'static [Key]),
    Either(&'static [Kind]),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    Top,
    Service,
    Volume,
    SecretOrConfig,
}

const fn key(name: &'static str, kind: Kind, help: &'static str) -> Key {
    Key { name, kind, help }
}

impl Kind {
    /// The keys of its mapping form.
    pub(crate) fn keys(self) -> &'static [Key] {
        match self {
            Object(keys) => keys,
            Either(kinds) => kinds
                .iter()
                .map(|kind| kind.keys())
                .find(|keys| !keys.is_empty())
                .unwrap_or_default(),
            _ => &[],
        }
    }

    pub(crate) fn names(self) -> Vec<&'static str> {
        self.keys().iter().map(|key| key.name).collect()
    }
}

const TEXTS: Kind = List(&Text);
const ONE_OR_MORE: Kind = Either(&[Text, TEXTS]);
const TIMEZONE: Key = key(
    "timezone",
    Text,
    "A name such as `Europe/Berlin`. The default is UTC.",
);

#[rustfmt::skip]
pub(crate) const SCHEDULE: Kind = Either(&[Text, Object(&[
    key("cron", Text, "Five fields, `@daily` or `@every 10m`."),
    TIMEZONE,
])]);

#[rustfmt::skip]
pub(crate) const ENVIRONMENT: Kind = Object(&[
    key("context", Text, "The daemon, like `--context`. The default is the current context."),
    key("env_files", ONE_OR_MORE, "They take the place of `.env`, also in a service's `env_file`."),
    key("files", ONE_OR_MORE, "Like `-f`, so list the base file too. The default is the files that are found without `--env-name`."),
    key("project_name", Text, "Like `-p`. The default is the project's usual name."),
    key("protected", Bool, "With `true`, commands that destroy its data ask first."),
]);

#[rustfmt::skip]
pub(crate) const ROUTE: Kind = Object(&[
    key("host", ONE_OR_MORE, "The host names, up to 100. A name may be a wildcard such as `*.example.com`. Each is a route of its own."),
    key("redirect_from", ONE_OR_MORE, "Names that redirect to the first `host`, with the same path and query. They get certificates too."),
    key("redirect", Text, "Makes the route a redirect to `[SCHEME://]HOST[:PORT][/PATH]` or `/PATH`. That path replaces the route's `path`, and the rest of the URL is kept."),
    key("redirect_status", Number, "301, 302, 303, 307 or the default, 308."),
    key("response_headers", Map(&Text), "They replace the service's, and are also set on redirects and errors. Each has up to 8 KiB. An empty value removes the header."),
    key("sticky", Either(&[Bool, Object(&[
        key("cookie", Text, "The cookie's name. The default is `orc-sticky`."),
        key("max_age", Duration, "The cookie's lifetime. The default is the browser's session."),
    ])]), "Keeps a client on one replica while that is ready, with an `HttpOnly`, `SameSite=Lax` cookie. Weights and canaries then divide only new sessions."),
    key("internal", Either(&[Bool, Text]), "Routes calls from other services: those to this one, or to the named one."),
    key("port", Number, "The container's port."),
    key("path", Text, "A prefix of whole segments. The longest matching one wins. The default is `/`."),
    key("headers", Map(&Text), "Headers that the request must have."),
    key("weight", Number, "The share of the requests, among routes with the same conditions."),
    key("strip_prefix", Bool, "The service gets the path without `path`, and that prefix in `X-Forwarded-Prefix`."),
    key("h2c", Bool, "The service speaks only HTTP/2. gRPC needs no setting."),
    key("tls", Either(&[Word("auto"), Object(&[
        key("secret", Text, "A secret with the chain and the key in PEM. It must cover all names of the route."),
    ])]), "`auto` uses ACME, or the local CA for a private name."),
    key("https_redirect", Bool, "With `false`, a route with `tls` also serves plain HTTP instead of redirecting it to HTTPS."),
    key("timeout", Duration, "The limit for the response's headers, from the request's last byte. The default is `60s`, and none for gRPC."),
    key("retries", Number, "How often an idempotent request is retried after 502, 503, 504 or a timeout, from the default, 0, to 10. A request that could not be sent always goes to another replica."),
    key("mirror", Text, "`SERVICE[:PORT]` gets a copy of each request."),
    key("rate_limit", Either(&[Number, Object(&[
        key("rate", Number, "Requests per second."),
        key("burst", Number, "The default is one second's requests."),
        key("per_client", Bool, "Each client address has its own limit."),
    ])]), "Requests per second on each node. Further ones get 429."),
    key("breaker", Object(&[
        key("failures", Number, "The consecutive failures that open it. The default is 5."),
        key("cooldown", Duration, "The time until the next attempt. The default is `10s`."),
    ]), "A circuit breaker for each replica."),
    key("fallback", Object(&[
        key("service", Text, "`SERVICE[:PORT]`, instead of a fixed response. It may get a request that the first service has begun to process."),
        key("status", Number, "The default is 503."),
        key("content_type", Text, "The default is plain text."),
        key("body", Text, "The fixed response."),
    ]), "What responds when no replica can."),
    key("failover", Bool, "Another cluster responds when no replica can."),
    key("allow", TEXTS, "The services that may call it, as `NAME` or `PROJECT/NAME`."),
    key("canary", Object(&[
        key("weight", Number, "Its percentage of the requests, from 1 to 99. The default is 10."),
        key("duration", Duration, "The time until it is promoted. The default is `1m`."),
        key("max_error_rate", Number, "The highest acceptable share of 5xx responses and connection errors, from 0 to 1. The default is 0.05."),
        key("min_requests", Number, "The requests that it needs to fail early. At the end, any number counts. The default is 20."),
    ]), "Tests a new version on a share of the requests."),
    key("idle_timeout", Duration, "Stops the service after this long without requests."),
    key("basic_auth", Object(&[
        key("secret", Text, "A secret with an htpasswd file."),
        key("realm", Text, "Shown in the browser's prompt. The default is `Restricted`."),
    ]), "Asks for a password."),
    key("forward_auth", Object(&[
        key("service", Text, "`[PROJECT/]SERVICE[:PORT]`."),
        key("path", Text, "The path that it is asked at. Required."),
        key("response_headers", TEXTS, "Headers that are copied from its response to the request."),
        key("sign_in", Text, "The URL that a client is redirected to, instead of getting 401."),
    ]), "A service that authorizes each request."),
    key("share_auth", TEXTS, "The other projects whose `forward_auth` may name this service, or `*`."),
    key("allow_from", TEXTS, "The only client addresses and ranges that are served."),
    key("deny_from", TEXTS, "Client addresses and ranges that are never served, even if `allow_from` has them."),
    key("client_certificate", Object(&[
        key("ca", Text, "A secret with the trusted CAs."),
        key("optional", Bool, "A client without a certificate is served too."),
    ]), "Mutual TLS with clients. It requires `tls`."),
    key("backend_tls", Either(&[Word("identity"), Object(&[
        key("ca", Text, "A secret with the trusted CAs. The default is the node's trust store."),
        key("name", Text, "The DNS name or URI that the certificate must have. A DNS name is also sent as SNI. Required, unless `insecure` is set."),
        key("insecure", Bool, "Accepts any certificate."),
    ])]), "TLS to the service, but not to those of `mirror`, `fallback` and `forward_auth`. `identity` expects its `x-orc-identity` certificate. A failed handshake gives 502."),
    key("max_body_size", Size, "A larger request body gets 413. There is no limit by default."),
    key("cors", Object(&[
        key("origins", TEXTS, "`*`, or origins such as `https://*.example.com`."),
        key("methods", TEXTS, "The default is all."),
        key("headers", TEXTS, "The allowed request headers. The default is all."),
        key("expose", TEXTS, "The response headers that scripts may read."),
        key("credentials", Bool, "Requests may carry cookies."),
        key("max_age", Duration, "How long a preflight may be cached."),
    ]), "The proxy answers CORS preflights, and replaces the service's CORS headers."),
    key("compress", Bool, "Compresses text responses from 1 KiB with zstd or gzip, except event streams, ranges and `no-transform` responses."),
    key("access_log", Bool, "Overrides the proxy's `access-log`."),
]);

const FREEZE_TIMEOUT: Key = key(
    "freeze_timeout",
    Duration,
    "The limit for the freeze of a snapshot, up to `1h`. The default is `30s`.",
);
const LINT: Key = key(
    "x-orc-lint",
    Object(&[key("ignore", TEXTS, "The names of the rules.")]),
    "Disables rules of `compose lint`.",
);

/// Sorted by name. A key may have another form in each place.
#[rustfmt::skip]
pub(crate) const EXTENSIONS: [(Place, Key); 16] = [
    (Place::Service, key("x-orc-autoscale", Object(&[
        key("min", Number, "The fewest replicas. The default is 1."),
        key("max", Number, "The most replicas. Required."),
        key("cpu", Number, "The target, in percent of the reservation. Without any target, it is 80."),
        key("memory", Number, "The target, in percent of the reservation."),
        key("requests", Number, "The routed requests per second for each replica."),
        key("metric", Text, "A Prometheus metric of the service, with optional labels. Matching samples are added, and a name that ends in `_total` is read as a rate per second. It needs `target` and `port`."),
        key("target", Number, "How much of the metric one replica should handle."),
        key("port", Number, "Where each replica serves the metric over HTTP, within 3 seconds and 16 MiB."),
        key("path", Text, "The metric's path. The default is `/metrics`."),
        key("aggregate", Either(&[Word("sum"), Word("max")]), "The default is `sum`. Use `max` if all replicas report the same value, such as the length of a shared queue."),
    ]), "Scales the service on a cluster. For `service create`, each key is a label such as `orc.dev/autoscale-max`.")),
    (Place::Top, key("x-orc-backup", Object(&[
        key("repository", Text, "A directory on the daemon's host, or `s3:https://HOST/BUCKET[/PREFIX]`. The first backup creates the repository, but not the bucket."),
        key("password_file", Text, "The client's file with the repository's password. White space around it is ignored."),
        key("schedule", SCHEDULE, "Without it, backups are made only on request."),
        key("verify", SCHEDULE, "The schedule of `backup verify`. The first run follows the first backup."),
        key("keep", Object(&[
            key("last", Number, "The newest backups."),
            key("hourly", Number, "The hours that keep one."),
            key("daily", Number, "The days that keep one."),
            key("weekly", Number, "The weeks that keep one."),
            key("monthly", Number, "The months that keep one."),
            key("yearly", Number, "The years that keep one."),
        ]), "The counts of `restic forget`, in UTC. Without it, all backups are kept."),
        FREEZE_TIMEOUT,
        key("include", TEXTS, "Absolute paths. The writable bind mounts in or below them are backed up."),
        key("exclude", TEXTS, "Absolute paths whose writable bind mounts are left out on purpose. The longer entry of the two lists wins, but a mount is always copied as a whole."),
    ]), "Backs up the project.")),
    (Place::Service, key("x-orc-backup", Object(&[
        key("before", ONE_OR_MORE, "Runs before the snapshot."),
        key("after", ONE_OR_MORE, "Runs after it, even if the backup has failed."),
        key("verify", ONE_OR_MORE, "Runs in the copy that `backup verify` has restored."),
        key("user", Text, "The user of the commands. The default is the container's."),
        key("timeout", Duration, "The limit for each command. The default is `1h`."),
    ]), "Commands that run in the service's running containers. A string runs in `/bin/sh`.")),
    (Place::Volume, key("x-orc-backup", Bool, "With `false`, backups leave the volume out.")),
    (Place::Service, key("x-orc-concurrent", TEXTS, "The mounts that two copies of the service may write at once, such as uploads, by their path in the container.")),
    (Place::Top, key("x-orc-environments", Map(&ENVIRONMENT), "The environments that `--env-name` selects. Paths are relative to the file that has them.")),
    (Place::Service, key("x-orc-identity", Either(&[Bool, Object(&[
        key("lifetime", Duration, "From `10s` to the default, `24h`. The key and the certificate are replaced after half of it."),
        key("service", Text, "The name in the ID, if not the service's own."),
        key("uid", Number, "The only user who can read the key. By default, every user of the container can."),
    ])]), "Gives the service a SPIFFE certificate.")),
    (Place::Service, LINT),
    (Place::Top, LINT),
    (Place::Top, key("x-orc-outdated", Either(&[Text, Object(&[
        key("schedule", Text, "Five fields, `@daily` or `@every 10m`."),
        TIMEZONE,
        key("tags", Bool, "With `false`, only a moved digest raises an alert."),
        key("ignore", TEXTS, "The services that are not checked."),
    ])]), "Alerts about newer images on this schedule.")),
    (Place::Service, key("x-orc-route", Either(&[ROUTE, List(&ROUTE)]), "Routes HTTP requests to the service. Each route needs `port`, and either `host` or `internal`. For `service create`, put the same value in the label `orc.dev/route`.")),
    (Place::Service, key("x-orc-schedule", SCHEDULE, "Runs the service on a schedule.")),
    (Place::Service, key("x-orc-shared", TEXTS, "Absolute paths that every node has in common, such as an NFS mount.")),
    (Place::SecretOrConfig, key("x-orc-sops", Bool, "With `false`, a file in SOPS format is mounted encrypted.")),
    (Place::Volume, key("x-orc-standby", Object(&[
        key("copies", Number, "The other nodes with a copy, up to 8. The default is 1, and 0 removes the copies."),
        key("interval", Duration, "The time between updates, at least `1s`. The default is `1m`."),
        key("failover_after", Duration, "Fails over automatically once the node has been down this long. The default is never."),
        key("failover_max_age", Duration, "No automatic failover goes to a copy that was older when the loss was noticed. It must exceed `interval`. The default is three intervals plus `5m`."),
        FREEZE_TIMEOUT,
    ]), "Keeps copies of the volume on other nodes.")),
    (Place::Volume, key("x-orc-storage", Object(&[
        key("class", Text, "The StorageClass."),
        key("size", Size, "The default is `1g`, which means 1 GiB. A larger size expands the volume if its class allows that. It never shrinks."),
        key("access_mode", Either(&[Word("ReadWriteOnce"), Word("ReadWriteMany")]), "With the first, which is the default, all its tasks run on one node. With the second, they run anywhere."),
    ]), "Takes the volume from a CSI driver on a cluster. It has no effect on a single host.")),
];

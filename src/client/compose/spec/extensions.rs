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
    key("context", Text, "The daemon, like `--context`."),
    key("env_files", ONE_OR_MORE, "Like `--env-file`."),
    key("files", ONE_OR_MORE, "Like `-f`, so list the base file too."),
    key("project_name", Text, "Like `-p`."),
    key("protected", Bool, "Commands that destroy its data ask first."),
]);

#[rustfmt::skip]
pub(crate) const ROUTE: Kind = Object(&[
    key("host", ONE_OR_MORE, "The host names. One may be a wildcard such as `*.example.com`."),
    key("redirect_from", ONE_OR_MORE, "Names that redirect to the first `host`."),
    key("redirect", Text, "Makes the route a redirect to `[SCHEME://]HOST[:PORT][/PATH]` or `/PATH`."),
    key("redirect_status", Number, "301, 302, 303, 307 or the default, 308."),
    key("response_headers", Map(&Text), "They replace the service's. An empty value removes the header."),
    key("sticky", Either(&[Bool, Object(&[
        key("cookie", Text, "The default is `orc-sticky`."),
        key("max_age", Duration, "The default is the browser's session."),
    ])]), "Keeps a client on one replica."),
    key("internal", Either(&[Bool, Text]), "Routes calls from other services: those to this one, or to the named one."),
    key("port", Number, "The container's port."),
    key("path", Text, "A prefix of whole segments."),
    key("headers", Map(&Text), "Headers that the request must have."),
    key("weight", Number, "The share of the requests, among routes with the same conditions."),
    key("strip_prefix", Bool, "The service gets the path without `path`."),
    key("h2c", Bool, "The service speaks only HTTP/2."),
    key("tls", Either(&[Word("auto"), Object(&[
        key("secret", Text, "A secret with the chain and the key in PEM."),
    ])]), "`auto` uses ACME, or the local CA for a private name."),
    key("https_redirect", Bool, "With `false`, a route with `tls` also serves plain HTTP instead of redirecting it to HTTPS."),
    key("timeout", Duration, "The limit for the response's headers. The default is `60s`, and none for gRPC."),
    key("retries", Number, "How often an idempotent request is retried, up to 10."),
    key("mirror", Text, "`SERVICE[:PORT]` gets a copy of each request."),
    key("rate_limit", Either(&[Number, Object(&[
        key("rate", Number, "Requests per second."),
        key("burst", Number, "The default is one second's requests."),
        key("per_client", Bool, "Each client address has its own limit."),
    ])]), "Requests per second on each node."),
    key("breaker", Object(&[
        key("failures", Number, "The consecutive failures that open it. The default is 5."),
        key("cooldown", Duration, "The time until the next attempt. The default is `10s`."),
    ]), "A circuit breaker for each replica."),
    key("fallback", Object(&[
        key("service", Text, "`SERVICE[:PORT]`, instead of a fixed response."),
        key("status", Number, "The default is 503."),
        key("content_type", Text, "The default is plain text."),
        key("body", Text, "The fixed response."),
    ]), "What responds when no replica can."),
    key("failover", Bool, "Another cluster responds when no replica can."),
    key("allow", TEXTS, "The services that may call it, as `NAME` or `PROJECT/NAME`."),
    key("canary", Object(&[
        key("weight", Number, "Its percentage of the requests. The default is 10."),
        key("duration", Duration, "The time until it is promoted. The default is `1m`."),
        key("max_error_rate", Number, "From 0 to 1. The default is 0.05."),
        key("min_requests", Number, "The requests that it needs to fail early. The default is 20."),
    ]), "Tests a new version on a share of the requests."),
    key("idle_timeout", Duration, "Stops the service after this long without requests."),
    key("basic_auth", Object(&[
        key("secret", Text, "A secret with an htpasswd file."),
        key("realm", Text, "Shown in the browser's prompt."),
    ]), "Asks for a password."),
    key("forward_auth", Object(&[
        key("service", Text, "`[PROJECT/]SERVICE[:PORT]`."),
        key("path", Text, "The path that it is asked at."),
        key("response_headers", TEXTS, "Headers that are copied from its response to the request."),
        key("sign_in", Text, "The URL that a client is redirected to, instead of getting 401."),
    ]), "A service that authorizes each request."),
    key("share_auth", TEXTS, "The other projects whose `forward_auth` may name this service, or `*`."),
    key("allow_from", TEXTS, "The only client addresses that are served."),
    key("deny_from", TEXTS, "Client addresses that are never served."),
    key("client_certificate", Object(&[
        key("ca", Text, "A secret with the trusted CAs."),
        key("optional", Bool, "A client without a certificate is served too."),
    ]), "Mutual TLS with clients."),
    key("backend_tls", Either(&[Word("identity"), Object(&[
        key("ca", Text, "A secret with the trusted CAs. The default is the node's trust store."),
        key("name", Text, "The DNS name or URI that the certificate must have."),
        key("insecure", Bool, "Accepts any certificate."),
    ])]), "TLS to the service."),
    key("max_body_size", Size, "A larger request gets 413."),
    key("cors", Object(&[
        key("origins", TEXTS, "`*`, or origins such as `https://*.example.com`."),
        key("methods", TEXTS, "The default is all."),
        key("headers", TEXTS, "The allowed request headers. The default is all."),
        key("expose", TEXTS, "The response headers that scripts may read."),
        key("credentials", Bool, "Requests may carry cookies."),
        key("max_age", Duration, "How long a preflight may be cached."),
    ]), "Cross-origin resource sharing."),
    key("compress", Bool, "Compresses text responses."),
    key("access_log", Bool, "Overrides the proxy's `access-log`."),
]);

const FREEZE_TIMEOUT: Key = key(
    "freeze_timeout",
    Duration,
    "The limit for the freeze of a snapshot. The default is `30s`.",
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
        key("min", Number, "The fewest replicas."),
        key("max", Number, "The most replicas."),
        key("cpu", Number, "The target, in percent of the reservation. Without any target, it is 80."),
        key("memory", Number, "The target, in percent of the reservation."),
        key("requests", Number, "The routed requests per second for each replica."),
        key("metric", Text, "A Prometheus metric of the service, with optional labels."),
        key("target", Number, "How much of the metric one replica should handle."),
        key("port", Number, "Where the metric is served."),
        key("path", Text, "The default is `/metrics`."),
        key("aggregate", Either(&[Word("sum"), Word("max")]), "`max` if all replicas report the same value."),
    ]), "Scales the service on a cluster.")),
    (Place::Top, key("x-orc-backup", Object(&[
        key("repository", Text, "A directory on the daemon's host, or `s3:https://HOST/BUCKET[/PREFIX]`."),
        key("password_file", Text, "The file with the repository's password."),
        key("schedule", SCHEDULE, "Without it, backups are made only on request."),
        key("verify", SCHEDULE, "The schedule of `backup verify`."),
        key("keep", Object(&[
            key("last", Number, "The newest backups."),
            key("hourly", Number, "The hours that keep one."),
            key("daily", Number, "The days that keep one."),
            key("weekly", Number, "The weeks that keep one."),
            key("monthly", Number, "The months that keep one."),
            key("yearly", Number, "The years that keep one."),
        ]), "Without it, all backups are kept."),
        FREEZE_TIMEOUT,
        key("include", TEXTS, "Absolute paths whose writable bind mounts are backed up."),
        key("exclude", TEXTS, "Absolute paths whose writable bind mounts are left out on purpose."),
    ]), "Backs up the project.")),
    (Place::Service, key("x-orc-backup", Object(&[
        key("before", ONE_OR_MORE, "Runs before the snapshot."),
        key("after", ONE_OR_MORE, "Runs after it, even if the backup has failed."),
        key("verify", ONE_OR_MORE, "Runs in the copy that `backup verify` has restored."),
        key("user", Text, "The user of the commands."),
        key("timeout", Duration, "The limit for each command. The default is `1h`."),
    ]), "Commands that run in the service's containers. A string runs in `/bin/sh`.")),
    (Place::Volume, key("x-orc-backup", Bool, "With `false`, backups leave the volume out.")),
    (Place::Service, key("x-orc-concurrent", TEXTS, "The mounts that two copies of the service may write at once, such as uploads, by their path in the container.")),
    (Place::Top, key("x-orc-environments", Map(&ENVIRONMENT), "What `--env-name` selects.")),
    (Place::Service, key("x-orc-identity", Either(&[Bool, Object(&[
        key("lifetime", Duration, "From `10s` to the default, `24h`."),
        key("service", Text, "The name in the ID, if not the service's own."),
        key("uid", Number, "The only user who can read the key."),
    ])]), "Gives the service a SPIFFE certificate.")),
    (Place::Service, LINT),
    (Place::Top, LINT),
    (Place::Top, key("x-orc-outdated", Either(&[Text, Object(&[
        key("schedule", Text, "A cron expression."),
        TIMEZONE,
        key("tags", Bool, "With `false`, only a moved digest raises an alert."),
        key("ignore", TEXTS, "The services that are not checked."),
    ])]), "Alerts about newer images on this schedule.")),
    (Place::Service, key("x-orc-route", Either(&[ROUTE, List(&ROUTE)]), "Routes HTTP requests to the service.")),
    (Place::Service, key("x-orc-schedule", SCHEDULE, "Runs the service on a schedule.")),
    (Place::Service, key("x-orc-shared", TEXTS, "Absolute paths that every node has in common, such as an NFS mount.")),
    (Place::SecretOrConfig, key("x-orc-sops", Bool, "With `false`, a file in SOPS format is mounted encrypted.")),
    (Place::Volume, key("x-orc-standby", Object(&[
        key("copies", Number, "The other nodes with a copy, up to 8. The default is 1."),
        key("interval", Duration, "The time between updates. The default is `1m`."),
        key("failover_after", Duration, "Fails over automatically once the node has been down this long."),
        key("failover_max_age", Duration, "No automatic failover goes to an older copy."),
        FREEZE_TIMEOUT,
    ]), "Keeps copies of the volume on other nodes.")),
    (Place::Volume, key("x-orc-storage", Object(&[
        key("class", Text, "The StorageClass."),
        key("size", Size, "The default is `1g`."),
        key("access_mode", Either(&[Word("ReadWriteOnce"), Word("ReadWriteMany")]), "With the second, tasks on several nodes can use it."),
    ]), "Takes the volume from a CSI driver on a cluster.")),
];

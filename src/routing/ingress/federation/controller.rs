//! Runs the probes and DNS updates of the current settings, and adds the members to the route table.

use std::path::PathBuf;
use std::sync::Arc;

use orc_base::Time;
use orc_base::task::Tasks;
use orc_host::ingress::RouteReport;
use orc_host::ingress::access::BackendTls;
use orc_host::ingress::federation::{Federation, HostOwners, SERVER_NAME};
use orc_host::ingress::table::{ListenerKind, Matcher, Route, RouteTable, Upstream};
use tokio::sync::watch;

use crate::certificates::vault::{Vault, mac_key};
use crate::config::Config;
use crate::config::federation::FederationSettings;
use crate::federation::credentials::Credentials;
use crate::federation::hosts::announce;
use crate::federation::probe::{self, Results};
use crate::federation::records::{self, Records};

const DEFAULT_TTL_SECONDS: u16 = 30;

/// Idle unless the settings have a federation.
pub struct FederationController {
    vault: Arc<dyn Vault>,
    hooks: PathBuf,
    id: String,
    running: Option<Running>,
}

struct Running {
    config: Config,
    credentials: Credentials,
    results: watch::Receiver<Results>,
    dns_errors: Vec<(String, watch::Receiver<Option<String>>)>,
    _tasks: Tasks,
}

impl FederationController {
    /// `hooks` is the directory with the DNS hooks that it may run.
    pub fn new(vault: Arc<dyn Vault>, hooks: PathBuf) -> Self {
        Self {
            vault,
            hooks,
            id: orc_base::Id::random().short().into(),
            running: None,
        }
    }

    /// Updates the host names that the other members own. None is released while a member is unreachable.
    pub fn update_owners(&self, config: &Config, owners: &mut HostOwners) {
        let Some(settings) = &config.federation else {
            owners.clear();
            return;
        };
        let Some(running) = &self.running else { return };
        let results = running.results.borrow();
        let is_complete = settings.members.values().all(|addresses| {
            addresses
                .iter()
                .any(|address| matches!(results.get(&address.0), Some(Some(Ok(_)))))
        });
        let mut current = HostOwners::new();
        for health in results.values().flatten().flatten() {
            if health.id != self.id {
                current.extend(health.owners.clone());
            }
        }
        if is_complete {
            owners.retain(|host, namespace| {
                current.contains_key(host)
                    && records::owners(&results, host).contains(namespace.as_str())
            });
        }
        for (host, namespace) in current {
            owners.entry(host).or_insert(namespace);
        }
    }

    /// Call it for every new table, and about once a second. `owner` returns the namespace of a host.
    pub async fn apply(
        &mut self,
        config: &Config,
        table: &mut RouteTable,
        report: &mut RouteReport,
        owner: impl Fn(&str) -> Option<String>,
        now: Time,
    ) {
        let Some(settings) = &config.federation else {
            self.running = None;
            for status in &mut report.routes {
                if table
                    .routes
                    .iter()
                    .any(|route| route.policy.failover && route.name == status.name)
                {
                    status
                        .notes
                        .push("no failover: the cluster is in no federation".into());
                }
            }
            return;
        };
        let mut warn = |subject: &str, text: String| {
            report.add_problem(subject, format!("federation: {text}"));
        };
        match mac_key(&*self.vault, &settings.key_from)
            .await
            .and_then(|key| Credentials::derive(&key))
        {
            Ok(credentials)
                if self.running.as_ref().is_some_and(|running| {
                    running.config == *config && running.credentials == credentials
                }) => {}
            Ok(credentials) => self.running = Some(self.start(config, settings, credentials)),
            // The previous key stays in use.
            Err(error) => warn("federation", error.to_string()),
        }
        let Some(running) = &self.running else { return };
        let peers = running.add_peers(settings, &self.id, table, &mut warn);
        let federation = Federation {
            id: self.id.clone(),
            token: running.credentials.token.clone(),
            peers,
            ..announce(table, &settings.dns_hosts, owner, now)
        };
        running.check_hosts(&federation.owners, warn);
        table.federation = Some(federation);
        table
            .certificates
            .insert(SERVER_NAME.into(), running.credentials.certificate.clone());
        // It opens the HTTPS port even if no other route has TLS.
        let matcher = Matcher {
            listener: ListenerKind::Https,
            host: SERVER_NAME.into(),
            ..Matcher::default()
        };
        table.routes.push(Route {
            name: "federation".into(),
            matcher,
            ..Route::default()
        });
    }

    fn start(
        &self,
        config: &Config,
        settings: &FederationSettings,
        credentials: Credentials,
    ) -> Running {
        let (sender, results) = watch::channel(Results::from_iter(
            settings
                .members
                .values()
                .flatten()
                .map(|address| (address.0, None)),
        ));
        let (tasks, mut dns_errors) = (Tasks::default(), Vec::new());
        for address in results.borrow().keys() {
            let (address, credentials, sender) = (*address, credentials.clone(), sender.clone());
            tasks.supervise("federation-probe", move || {
                probe::run(address, credentials.clone(), sender.clone())
            });
        }
        for host in &settings.dns_hosts {
            let Some(zone) = config.dns_zone(&host.0).cloned() else {
                continue;
            };
            let ttl = settings.dns_ttl.unwrap_or(DEFAULT_TTL_SECONDS).into();
            let records = Records {
                host: host.0.clone(),
                ttl,
                zone,
                vault: self.vault.clone(),
                hooks: self.hooks.clone(),
            };
            let error = watch::Sender::default();
            dns_errors.push((host.0.clone(), error.subscribe()));
            let results = results.clone();
            tasks.supervise("federation-records", move || {
                records.clone().run(results.clone(), error.clone())
            });
        }
        Running {
            config: config.clone(),
            credentials,
            results,
            dns_errors,
            _tasks: tasks,
        }
    }
}

impl Running {
    /// Reports contested host names, and DNS records that do not follow the members' health.
    fn check_hosts(&self, owners: &HostOwners, mut warn: impl FnMut(&str, String)) {
        let results = self.results.borrow();
        for host in owners.keys() {
            let namespaces = Vec::from_iter(records::owners(&results, host));
            if namespaces.len() > 1 {
                let text = format!(
                    "the namespaces {} own {host} in different members, so its DNS records and failover are suspended: keep the routes of only one",
                    namespaces.join(" and ")
                );
                warn(&format!("host {host}"), text);
            }
        }
        for (host, error) in &self.dns_errors {
            if records::is_unserved(&results, host) {
                let text = format!(
                    "no member is healthy for {host}, so its DNS records stay as they are: it needs a route with a backend and, for HTTPS, a valid certificate"
                );
                warn(&format!("DNS {host}"), text);
            } else if let Some(text) = error.borrow().clone() {
                warn(&format!("DNS update {host}"), text);
            }
        }
    }

    /// Adds an upstream for each other member, and returns their names, the reachable ones first.
    fn add_peers(
        &self,
        settings: &FederationSettings,
        own_id: &str,
        table: &mut RouteTable,
        mut warn: impl FnMut(&str, String),
    ) -> Vec<String> {
        let results = self.results.borrow();
        let mut peers = Vec::new();
        for (member, addresses) in &settings.members {
            let (mut up, mut down, mut is_own) = (Vec::new(), Vec::new(), false);
            for address in addresses.iter().map(|address| address.0) {
                match results.get(&address).and_then(Option::as_ref) {
                    Some(Ok(health)) if health.id == own_id => is_own = true,
                    Some(Err(error)) => {
                        warn(
                            &format!("member {}", member.0),
                            format!("member {} is unreachable at {address}: {error}", member.0),
                        );
                        down.push(address);
                    }
                    _ => up.push(address),
                }
            }
            if !is_own {
                let (name, is_down) = (format!("member {}", member.0), up.is_empty());
                let tls = BackendTls {
                    server_name: SERVER_NAME.into(),
                    ca: Some(self.credentials.certificate.chain.clone()),
                    ..BackendTls::default()
                };
                table.upstreams.insert(
                    name.clone(),
                    Upstream {
                        endpoints: if is_down { down } else { up },
                        tls: Some(tls),
                        ..Upstream::default()
                    },
                );
                peers.push((is_down, name));
            }
        }
        peers.sort();
        peers.into_iter().map(|(_, name)| name).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use orc_base::dirs::Dirs;
    use orc_host::ingress::federation::Health;
    use serde_json::json;

    use super::*;

    /// A response that names the owner of `a.test`, if there is one.
    fn health(id: &str, owner: Option<&str>) -> Health {
        Health {
            id: id.to_owned(),
            owners: HostOwners::from_iter(owner.map(|name| ("a.test".to_owned(), name.to_owned()))),
            ..Health::default()
        }
    }

    #[test]
    fn a_name_is_released_only_by_a_reachable_member() {
        let [eu, us] = [1, 2].map(|last| SocketAddr::from(([192, 0, 2, last], 443)));
        let settings = json!({ "key-from": "key", "members": { "eu": [eu], "us": [us] } });
        let config = Config::parse(&json!({ "federation": settings })).unwrap();
        let (sender, results) = watch::channel(Results::new());
        let directory = tempfile::tempdir().unwrap();
        let controller = FederationController {
            vault: crate::host_vault(&Dirs::new(directory.path(), "/nonexistent")),
            hooks: PathBuf::new(),
            id: "eu".into(),
            running: Some(Running {
                config: config.clone(),
                credentials: Credentials::derive(&[0; 32]).unwrap(),
                results,
                dns_errors: Vec::new(),
                _tasks: Tasks::default(),
            }),
        };
        let (shop, blog) = (Some("shop"), Some("blog"));
        let mut owners = HostOwners::new();
        for (step, here, there, expected) in [
            ("only here", shop, Some(Ok(None)), None),
            ("claimed", None, Some(Ok(shop)), shop),
            ("unreachable", None, Some(Err(String::new())), shop),
            ("not probed yet", None, None, shop),
            ("contested", shop, Some(Ok(blog)), shop),
            ("passed on", None, Some(Ok(blog)), blog),
            ("released", blog, Some(Ok(None)), None),
            ("claimed again", None, Some(Ok(shop)), shop),
        ] {
            let there = there.map(|result| result.map(|owner| health("us", owner)));
            sender.send_replace(Results::from([
                (eu, Some(Ok(health("eu", here)))),
                (us, there),
            ]));
            controller.update_owners(&config, &mut owners);
            assert_eq!(owners.get("a.test").map(String::as_str), expected, "{step}");
        }
        controller.update_owners(&Config::default(), &mut owners);
        assert!(owners.is_empty());
    }
}

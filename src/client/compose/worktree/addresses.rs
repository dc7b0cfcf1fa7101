//! Gives a copy its own ports and host names, and points its variables and commands at them. Left as they are, those would
//! lead to the original.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use orc_base::name::dns_label;
use serde_json::{Map, Value};

use crate::document::{items_mut, members_mut, remove};
use crate::worktree::port_candidates;

const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "[::1]"];
/// Names of the host that need no `extra_hosts`, and the usual address of the default bridge.
const GATEWAYS: [&str; 3] = [
    "host.docker.internal",
    "gateway.docker.internal",
    "172.17.0.1",
];

struct MovedPort {
    published: u16,
    service: String,
    target: u16,
}

/// The addresses of the original, each with that of the copy.
#[derive(Default)]
pub(super) struct Addresses {
    ports: BTreeMap<u16, MovedPort>,
    hosts: BTreeMap<String, String>,
    /// What the names of the original's services end with, in both spellings, and those of the copy's.
    domains: ([String; 2], String),
    /// The ports in use in each network namespace, by the service that owns it.
    listening: BTreeMap<String, BTreeSet<u16>>,
}

/// What an address means in one service.
struct Viewpoint<'a> {
    listening: Option<&'a BTreeSet<u16>>,
    gateways: Vec<String>,
    /// The original runs it on the host's network.
    was_on_host: bool,
}

fn port_number(value: &Value) -> Option<u16> {
    let text = value.as_str().map(|text| text.split('/').next());
    let number = text.flatten().and_then(|text| text.parse().ok());
    let number = number.or_else(|| value.as_u64()?.try_into().ok());
    number.filter(|number| *number != 0)
}

fn namespace_owner<'a>(key: &'a str, service: &'a Value) -> &'a str {
    let mode = service["network_mode"].as_str().unwrap_or_default();
    mode.strip_prefix("service:").unwrap_or(key)
}

/// The value, or the items of a list.
fn one_or_more(value: Option<&mut Value>) -> &mut [Value] {
    match value {
        Some(Value::Array(items)) => items,
        Some(value) => std::slice::from_mut(value),
        None => &mut [],
    }
}

impl Addresses {
    /// Replaces the fixed ports and the routes' hosts. `stored` has the ports that earlier commands chose.
    pub(super) fn assign(
        compose: &mut Value,
        original: &str,
        project: &str,
        stored: &BTreeMap<u16, u16>,
    ) -> Self {
        let mut this = Self::default();
        let mut taken = BTreeSet::from_iter(stored.values().copied());
        let domain = format!("{}.localhost", dns_label(project));
        let spellings = [original, &dns_label(original)].map(|name| format!(".{name}.localhost"));
        this.domains = (spellings, format!(".{domain}"));
        for (key, service) in members_mut(compose, "/services") {
            let list = |key: &str| service[key].as_array().into_iter().flatten();
            let targets = list("ports").map(|port| &port["target"]);
            let listening = targets.chain(list("expose"));
            let listening = listening.chain([&service["environment"]["PORT"]]);
            let owner = namespace_owner(key, service).to_owned();
            let known = this.listening.entry(owner).or_default();
            known.extend(listening.filter_map(port_number));
            for port in items_mut(service, "/ports") {
                let mut choose = |fixed| {
                    let known = this.ports.get(&fixed).map(|moved| moved.published);
                    let mut candidates = port_candidates(project, fixed);
                    known
                        .or(stored.get(&fixed).copied())
                        .or_else(|| candidates.find(|port| taken.insert(*port)))
                };
                let fixed = port_number(&port["published"]);
                if let Some((fixed, published)) = fixed.zip(fixed.and_then(&mut choose)) {
                    port["published"] = published.to_string().into();
                    this.ports.entry(fixed).or_insert_with(|| MovedPort {
                        published,
                        service: key.clone(),
                        target: port_number(&port["target"]).unwrap_or(fixed),
                    });
                } else if port["published"]
                    .as_str()
                    .is_some_and(|text| fixed.is_some() || text.contains('-'))
                {
                    remove(port, &["published"]);
                }
            }
            for route in one_or_more(service.get_mut("x-orc-route")) {
                this.move_route(route, &domain);
            }
        }
        this
    }

    /// `shop.localhost` and `example.com` become `shop.DOMAIN` and `example.com.DOMAIN`.
    fn move_route(&mut self, route: &mut Value, domain: &str) {
        for key in ["host", "redirect_from"] {
            for host in one_or_more(route.get_mut(key)) {
                let Some(old) = host.as_str().map(str::to_ascii_lowercase) else {
                    continue;
                };
                let new = match old.trim_end_matches('.') {
                    "localhost" => domain.to_owned(),
                    old if old == domain || old.ends_with(&format!(".{domain}")) => continue,
                    old => format!("{}.{domain}", old.trim_end_matches(".localhost")),
                };
                *host = new.as_str().into();
                self.hosts.insert(old, new);
            }
        }
        // A secret's certificate is for the original's names.
        if route["tls"].is_object() {
            route["tls"] = "auto".into();
        }
        remove(route, &["failover"]);
    }

    pub(super) fn ports(&self) -> BTreeMap<u16, u16> {
        let ports = self.ports.iter();
        ports
            .map(|(fixed, port)| (*fixed, port.published))
            .collect()
    }

    /// Returns the variables that are left because they may also mean the container itself.
    pub(super) fn redirect(&self, key: &str, service: &mut Value) -> Vec<String> {
        let hosts = service["extra_hosts"].as_array().into_iter().flatten();
        let gateways = hosts.filter_map(|entry| entry.as_str()?.strip_suffix("=host-gateway"));
        let viewpoint = Viewpoint {
            listening: self.listening.get(namespace_owner(key, service)),
            gateways: gateways.chain(GATEWAYS).map(str::to_owned).collect(),
            was_on_host: service["network_mode"] == "host",
        };
        let mut ambiguous = Vec::new();
        let mut edit = |name: &str, value: &mut Value| {
            if let Value::String(text) = value {
                let (new, is_ambiguous) = self.redirect_text(name, text, &viewpoint);
                ambiguous.extend((is_ambiguous && !name.is_empty()).then(|| name.to_owned()));
                *text = new;
            }
        };
        let mut places = vec![String::new()];
        for key in ["pre_start", "post_start", "pre_stop"] {
            let count = service[key].as_array().map_or(0, Vec::len);
            places.extend((0..count).map(|index| format!("/{key}/{index}")));
        }
        for place in places {
            for key in ["environment", "build/args"] {
                if let Some(Value::Object(variables)) =
                    service.pointer_mut(&format!("{place}/{key}"))
                {
                    variables
                        .iter_mut()
                        .for_each(|(name, value)| edit(name, value));
                    self.redirect_pairs(variables, &viewpoint);
                }
            }
            for key in ["command", "entrypoint", "healthcheck/test"] {
                for word in one_or_more(service.pointer_mut(&format!("{place}/{key}"))) {
                    edit("", word);
                }
            }
        }
        for route in one_or_more(service.get_mut("x-orc-route")) {
            for pointer in ["/redirect", "/forward_auth/sign_in", "/cors/origins"] {
                for value in one_or_more(route.pointer_mut(pointer)) {
                    edit("HOSTS", value);
                }
            }
        }
        ambiguous.retain(|name| name != "HOSTS");
        ambiguous
    }

    /// As in `DB_HOST` and `DB_PORT`.
    fn redirect_pairs(&self, variables: &mut Map<String, Value>, from: &Viewpoint) {
        for (host_name, host) in variables.clone() {
            let endings = ["HOST", "HOSTNAME", "SERVER", "ADDR", "ADDRESS"];
            let stem = endings.iter().find_map(|end| host_name.strip_suffix(end));
            if let Some(port_name) = stem.map(|stem| format!("{stem}PORT"))
                && let Some(port) = variables.get(&port_name).and_then(port_number)
                && let Some((host, port)) =
                    host.as_str().and_then(|host| self.moved(host, port, from))
            {
                variables.insert(host_name, host.into());
                variables.insert(port_name, port.to_string().into());
            }
        }
    }

    /// Any service may mount a config, so `localhost` in it stays.
    pub(super) fn redirect_config(&self, config: &mut Value) {
        let viewpoint = Viewpoint {
            listening: Some(&self.ports.keys().copied().collect()),
            gateways: GATEWAYS.map(str::to_owned).into(),
            was_on_host: false,
        };
        if let Some(Value::String(text)) = config.get_mut("content") {
            *text = self.redirect_text("", text, &viewpoint).0;
        }
    }

    /// The copy's name for the host of a route, or for a service's name below `localhost`.
    fn moved_host(&self, host: &str) -> Option<String> {
        let (old, new) = &self.domains;
        let service = old.iter().find_map(|domain| host.strip_suffix(domain));
        let named = service.map(|service| format!("{service}{new}"));
        self.hosts.get(host).cloned().or(named)
    }

    /// Where the copy has what the original has at `host:port`, if that differs.
    fn moved<'a>(&'a self, host: &'a str, port: u16, from: &Viewpoint) -> Option<(&'a str, u16)> {
        let moved = self.ports.get(&port)?;
        let is_loopback = LOOPBACK.contains(&host);
        if is_loopback && from.listening.is_some_and(|own| own.contains(&port)) {
            None
        } else if is_loopback && from.was_on_host {
            Some((&moved.service, moved.target))
        } else {
            let is_gateway = from.gateways.iter().any(|name| name == host);
            // A browser reaches every name below `localhost` on the loopback address.
            let is_local = is_loopback || host.ends_with(".localhost");
            (is_local || is_gateway).then_some((host, moved.published))
        }
    }

    /// Also returns whether the text still has a fixed port of the host.
    fn redirect_text(&self, variable: &str, text: &str, from: &Viewpoint) -> (String, bool) {
        let is_in_word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        let (mut result, mut rest, mut is_ambiguous) = (String::new(), text, false);
        // As in `host=NAME port=5432`.
        let mut gateway = None;
        while let Some(start) = rest.find(|c| is_in_word(c) || c == '[') {
            result.push_str(&rest[..start]);
            rest = &rest[start..];
            let bracketed = ["[::1]", "["]
                .into_iter()
                .find(|text| rest.starts_with(text));
            let word = bracketed.or(rest.split(|c| !is_in_word(c)).next());
            let word = word.unwrap_or_default();
            rest = &rest[word.len()..];
            gateway = from.gateways.iter().find(|name| *name == word).or(gateway);
            let setting = gateway.filter(|_| word.eq_ignore_ascii_case("port"));
            let separator = if setting.is_some() { '=' } else { ':' };
            let digits = rest.strip_prefix(separator).unwrap_or_default();
            let digits = digits.split(|c: char| !c.is_ascii_alphanumeric()).next();
            let digits = digits.unwrap_or_default();
            let port = digits.parse().ok();
            // Elsewhere, the name may be that of a mail domain or a bucket.
            let is_host = word.ends_with(".localhost") && !result.ends_with('@')
                || result.ends_with("//") && word.contains('.')
                || variable.ends_with("HOSTS") && word.contains('.');
            let host = is_host.then(|| self.moved_host(word)).flatten();
            let host = host.as_deref().unwrap_or(word);
            let meant = setting.map_or(host, String::as_str);
            if let Some((moved, port)) = port.and_then(|port| self.moved(meant, port, from)) {
                let word = setting.map_or(moved, |_| word);
                let _ = write!(result, "{word}{separator}{port}");
                rest = &rest[1 + digits.len()..];
            } else {
                is_ambiguous |= LOOPBACK.contains(&host)
                    && port.is_some_and(|port| self.ports.contains_key(&port));
                result.push_str(host);
            }
        }
        (result + rest, is_ambiguous)
    }
}

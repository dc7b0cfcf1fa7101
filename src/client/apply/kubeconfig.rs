//! Loads, resolves and merges kubeconfig files.
//!
//! Referenced files are inlined on load, as by `kubectl config view --flatten`; everything after that is
//! pure. Nothing here prints a key.

use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orc_base::{Context, Error, Kind, Result, fs};
use orc_compose::yaml::documents;
use serde_json::{Map, Value, json};

/// Size limit per file.
const MAX_BYTES: u64 = 4 << 20;

/// A resolved context: the cluster's endpoint and the user's credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct Access {
    /// The URL as written in the file, such as `https://10.0.0.1:2377`.
    pub server: String,
    /// A host name or an IP address.
    pub host: String,
    pub port: u16,
    /// The name that the server's certificate must have.
    pub server_name: String,
    /// The CA certificates, in PEM.
    pub roots: String,
    pub identity: Identity,
    /// The default for objects that specify no namespace.
    pub namespace: String,
}

/// A client's credentials.
#[derive(Clone, PartialEq, Eq)]
pub enum Identity {
    /// A certificate and its key, in PEM.
    Certificate(String, String),
    /// A bearer token.
    Token(String),
}

/// Loads and merges files like those in `KUBECONFIG`. Fails with `NotFound` if none of them exists.
pub fn load(paths: &[PathBuf]) -> Result<Value> {
    let mut merged = empty();
    let mut found = false;
    for path in paths {
        match load_flattened(path) {
            Ok(config) => {
                merged = merge_missing(merged, &config);
                found = true;
            }
            Err(error) if error.kind() == Kind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    let names = || {
        let names: Vec<String> = paths
            .iter()
            .map(|path| path.display().to_string())
            .collect();
        names.join(", ")
    };
    match found {
        true => Ok(merged),
        false => Err(Error::not_found(format!(
            "kubeconfig not found: {}",
            names()
        ))),
    }
}

/// Loads one file without inlining the files that it refers to.
pub fn load_raw(path: &Path) -> Result<Value> {
    let name = path.display().to_string();
    let bytes = fs::read_limited(path, MAX_BYTES)?;
    let text = orc_base::text::decode(&name, &bytes)?;
    parse(&name, &text)
}

fn load_flattened(path: &Path) -> Result<Value> {
    let mut config = load_raw(path)?;
    let directory = path.parent().unwrap_or(Path::new("/"));
    for (section, entry, fields) in [
        (
            "clusters",
            "cluster",
            &[("certificate-authority", "certificate-authority-data")] as &[_],
        ),
        (
            "users",
            "user",
            &[
                ("client-certificate", "client-certificate-data"),
                ("client-key", "client-key-data"),
            ],
        ),
    ] {
        for item in config[section].as_array_mut().into_iter().flatten() {
            let Some(entry) = item.get_mut(entry).and_then(Value::as_object_mut) else {
                continue;
            };
            for (file, data) in fields {
                inline_file(entry, file, data, directory)?;
            }
        }
    }
    Ok(config)
}

/// Replaces the path in the field `file` with the file's base64 content in the field `data`.
fn inline_file(
    entry: &mut Map<String, Value>,
    file: &str,
    data: &str,
    directory: &Path,
) -> Result<()> {
    let Some(Value::String(file_name)) = entry.remove(file) else {
        return Ok(());
    };
    if !entry.contains_key(data) {
        let path = directory.join(file_name);
        let bytes = fs::read_limited(&path, MAX_BYTES).context(|| format!("read the {file}"))?;
        entry.insert(data.to_owned(), STANDARD.encode(bytes).into());
    }
    Ok(())
}

/// Parses a kubeconfig without resolving file references.
pub fn parse(name: &str, text: &str) -> Result<Value> {
    let documents = documents::read(name, text)?;
    let config = documents.first().map(documents::Document::json);
    match config {
        Some(config) if config.is_object() => Ok(config),
        None => Ok(empty()),
        Some(_) => Err(Error::invalid(format!("{name} is not a valid kubeconfig"))),
    }
}

pub fn empty() -> Value {
    json!({
        "apiVersion": "v1", "kind": "Config", "preferences": {},
        "clusters": [], "users": [], "contexts": [], "current-context": "",
    })
}

fn find_entry<'c>(config: &'c Value, section: &str, name: &str) -> Option<&'c Value> {
    let mut all = config[section].as_array()?.iter();
    all.find(|entry| entry["name"] == name)
}

/// Resolves a context, by default the current one.
pub fn access(config: &Value, context: Option<&str>) -> Result<Access> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let current = text(&config["current-context"]);
    let context = context.unwrap_or(&current);
    let missing = |what: &str, name: &str| {
        Error::not_found(format!("{what} `{name}` not found in the kubeconfig"))
    };
    if context.is_empty() {
        return Err(Error::invalid(
            "the kubeconfig has no current context: select one with `--context`",
        ));
    }
    let chosen =
        find_entry(config, "contexts", context).ok_or_else(|| missing("context", context))?;
    let chosen = &chosen["context"];
    let (cluster, user) = (text(&chosen["cluster"]), text(&chosen["user"]));
    let cluster = &find_entry(config, "clusters", &cluster)
        .ok_or_else(|| missing("cluster", &cluster))?["cluster"];
    let user = &find_entry(config, "users", &user).ok_or_else(|| missing("user", &user))?["user"];
    let server = text(&cluster["server"]);
    let (host, port) = parse_server(&server)?;
    let name = match text(&cluster["tls-server-name"]) {
        name if name.is_empty() => host.clone(),
        name => name,
    };
    if cluster["insecure-skip-tls-verify"] == true {
        return Err(Error::unsupported(
            "the kubeconfig sets `insecure-skip-tls-verify`, but orc always verifies the cluster's certificate: use `certificate-authority-data` instead",
        ));
    }
    let roots = pem(cluster, "certificate-authority-data")?.ok_or_else(|| {
        Error::unsupported(
            "the kubeconfig has no certificate authority for the cluster: set `certificate-authority-data`",
        )
    })?;
    let namespace = match text(&chosen["namespace"]) {
        namespace if namespace.is_empty() => "default".to_owned(),
        namespace => namespace,
    };
    Ok(Access {
        server,
        host,
        port,
        server_name: name,
        roots,
        identity: identity(user)?,
        namespace,
    })
}

fn identity(user: &Value) -> Result<Identity> {
    let certificate = pem(user, "client-certificate-data")?;
    let key = pem(user, "client-key-data")?;
    match (certificate, key, user["token"].as_str()) {
        (Some(certificate), Some(key), _) => Ok(Identity::Certificate(certificate, key)),
        (_, _, Some(token)) => Ok(Identity::Token(token.to_owned())),
        _ => Err(Error::unsupported(
            "the kubeconfig's user has no client certificate or token, and orc does not support credential plugins: use kubectl",
        )),
    }
}

fn pem(entry: &Value, field: &str) -> Result<Option<String>> {
    let Some(data) = entry[field].as_str().filter(|data| !data.is_empty()) else {
        return Ok(None);
    };
    let bytes = STANDARD.decode(data).ok();
    let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
    text.map(Some).ok_or_else(|| {
        Error::invalid(format!(
            "invalid `{field}` in the kubeconfig: expected base64-encoded PEM"
        ))
    })
}

/// Splits `https://host:port` into host and port.
fn parse_server(server: &str) -> Result<(String, u16)> {
    let invalid = || {
        Error::unsupported(format!(
            "invalid server `{server}` in the kubeconfig: expected https://HOST:PORT"
        ))
    };
    let rest = server.strip_prefix("https://").ok_or_else(invalid)?;
    let rest = rest.trim_end_matches('/');
    if rest.contains('/') {
        return Err(invalid());
    }
    let (host, port) = match rest.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port.parse().map_err(|_| invalid())?),
        _ => (rest, 443),
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    match host.is_empty() {
        true => Err(invalid()),
        false => Ok((host.to_owned(), port)),
    }
}

/// Merges two configs. On a conflict the first wins.
fn merge_missing(mut first: Value, second: &Value) -> Value {
    for section in ["clusters", "users", "contexts"] {
        let Some(entries) = second[section].as_array() else {
            continue;
        };
        for entry in entries {
            let name = entry["name"].as_str().unwrap_or_default();
            if find_entry(&first, section, name).is_none() {
                push(&mut first, section, entry.clone());
            }
        }
    }
    if first["current-context"]
        .as_str()
        .unwrap_or_default()
        .is_empty()
    {
        first["current-context"] = second["current-context"].clone();
    }
    first
}

fn push(config: &mut Value, section: &str, entry: Value) {
    if !config[section].is_array() {
        config[section] = json!([]);
    }
    if let Some(entries) = config[section].as_array_mut() {
        entries.push(entry);
    }
}

/// Copies the current context of `source`, with its cluster and user, under `name` and makes it current.
/// Entries with that name are replaced; all others are kept.
pub fn merge(into: Value, source: &Value, name: &str) -> Value {
    let current = source["current-context"].as_str().unwrap_or_default();
    let context =
        find_entry(source, "contexts", current).map_or(&Value::Null, |entry| &entry["context"]);
    let part = |section: &str, field: &str| {
        let entry_name = context[field].as_str().unwrap_or_default();
        find_entry(source, section, entry_name).map_or(Value::Null, |entry| entry[field].clone())
    };
    let (cluster, user) = (part("clusters", "cluster"), part("users", "user"));
    let mut context = context.as_object().cloned().unwrap_or_default();
    context.insert("cluster".into(), name.into());
    context.insert("user".into(), name.into());
    let mut merged = into;
    for (section, field, value) in [
        ("clusters", "cluster", cluster),
        ("users", "user", user),
        ("contexts", "context", context.into()),
    ] {
        if let Some(entries) = merged[section].as_array_mut() {
            entries.retain(|entry| entry["name"] != name);
        }
        push(&mut merged, section, json!({"name": name, field: value}));
    }
    merged["current-context"] = name.into();
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> Value {
        let data = |text: &str| STANDARD.encode(text);
        json!({
            "clusters": [{"name": "c", "cluster": {
                "server": "https://10.0.0.1:2377", "certificate-authority-data": data("roots"),
            }}],
            "users": [
                {"name": "u", "user": {
                    "client-certificate-data": data("certificate"), "client-key-data": data("key"),
                }},
                {"name": "robot", "user": {"token": "t"}},
                {"name": "cloud", "user": {"exec": {"command": "login"}}},
            ],
            "contexts": [
                {"name": "main", "context": {"cluster": "c", "user": "u", "namespace": "shop"}},
                {"name": "robot", "context": {"cluster": "c", "user": "robot"}},
                {"name": "cloud", "context": {"cluster": "c", "user": "cloud"}},
                {"name": "torn", "context": {"cluster": "c", "user": "gone"}},
            ],
            "current-context": "main",
        })
    }

    #[test]
    fn context_selects_cluster_and_user() {
        let found = access(&config(), None).unwrap();
        assert_eq!((found.host.as_str(), found.port), ("10.0.0.1", 2377));
        assert_eq!(
            (found.roots.as_str(), found.namespace.as_str()),
            ("roots", "shop")
        );
        assert!(found.identity == Identity::Certificate("certificate".into(), "key".into()));
        let robot = access(&config(), Some("robot")).unwrap();
        assert!(robot.identity == Identity::Token("t".into()) && robot.namespace == "default");
        for (context, expected) in [
            ("cloud", "does not support credential plugins"),
            ("torn", "user `gone` not found"),
            ("none", "context `none` not found"),
        ] {
            let Err(error) = access(&config(), Some(context)) else {
                panic!("expected an error for context {context}")
            };
            assert!(error.to_string().contains(expected), "{error}");
        }
    }

    #[test]
    fn parses_server_urls() {
        for (server, host, port) in [
            ("https://h:1", "h", 1),
            ("https://h/", "h", 443),
            ("https://[::1]:6443", "::1", 6443),
            ("https://[::1]", "::1", 443),
        ] {
            assert_eq!(
                parse_server(server).unwrap(),
                (host.to_owned(), port),
                "{server}"
            );
        }
        for server in ["http://h:1", "https://", "https://h:x", "https://h/k8s/c"] {
            assert!(parse_server(server).is_err(), "{server}");
        }
    }

    #[test]
    fn merge_replaces_same_name_and_keeps_other_entries() {
        let existing = json!({
            "clusters": [{"name": "work", "cluster": {"server": "https://w"}}],
            "users": null,
            "contexts": [{"name": "orc", "context": {"cluster": "old", "user": "old"}}],
            "current-context": "work", "extensions": [1],
        });
        let all = merge(existing, &config(), "orc");
        assert_eq!(all["clusters"][0]["name"], "work");
        assert_eq!(all["contexts"].as_array().unwrap().len(), 1);
        assert_eq!(all["extensions"], json!([1]));
        let found = access(&all, None).unwrap();
        assert_eq!(
            (found.host.as_str(), found.namespace.as_str()),
            ("10.0.0.1", "shop")
        );
        assert!(merge(all.clone(), &config(), "orc") == all);
    }

    #[test]
    fn load_inlines_referenced_files() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        std::fs::write(path("ca.pem"), "roots").unwrap();
        let text = "clusters:\n- name: c\n  cluster: {server: 'https://h:1', certificate-authority: ca.pem}\n\
            users: [{name: u, user: {token: t}}]\ncontexts: [{name: x, context: {cluster: c, user: u}}]\n";
        std::fs::write(path("one"), text).unwrap();
        std::fs::write(path("two"), "current-context: x\n").unwrap();
        let all = load(&[path("none"), path("one"), path("two")]).unwrap();
        assert_eq!(access(&all, None).unwrap().roots, "roots");
        assert_eq!(load(&[path("none")]).unwrap_err().kind(), Kind::NotFound);
    }
}

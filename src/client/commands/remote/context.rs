//! Contexts: named daemon addresses, stored as Docker's CLI stores them.
//!
//! Below the configuration directory, `contexts/meta/ID/meta.json` describes a context and
//! `contexts/tls/ID/docker/` has its TLS files, where `ID` is the SHA-256 of its name. `currentContext`
//! in `config.json` names the one in use. Members that orc does not know are kept.
//! A context can hold a kubeconfig instead, in `contexts/tls/ID/kubeconfig`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::fs::{self, Durability};
use orc_base::{Context as _, Error, Kind, Result};
use orc_notation::digest::Digest;
use orc_registry::credentials::config_file::{self, ClientConfig};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::remote::endpoint::Endpoint;
use crate::remote::tcp::{MAX_PEM_BYTES, Tls};

/// The context that flags and environment variables describe. It is never stored.
pub const DEFAULT: &str = "default";
const CURRENT_CONTEXT_KEY: &str = "currentContext";
/// The name of the endpoint, and of its file.
const KUBECONFIG: &str = "kubeconfig";
/// A member of the Docker endpoint, which Docker's CLI ignores.
const OTHER_HOSTS: &str = "OrcOtherHosts";
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The content of `meta.json`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Context {
    pub name: String,
    metadata: Option<Map<String, Value>>,
    endpoints: Map<String, Value>,
}

impl Context {
    /// A context without an address.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            metadata: Some(Map::new()),
            endpoints: Map::new(),
        }
    }

    /// The address of the daemon or cluster; empty if it has none.
    pub fn host(&self) -> &str {
        self.endpoint_field("Host")
            .or_else(|| self.endpoints.get(KUBECONFIG)?.get("Host"))
            .and_then(Value::as_str)
            .unwrap_or_default()
    }

    /// The addresses of further managers.
    pub fn other_hosts(&self) -> Vec<String> {
        self.endpoint_field(OTHER_HOSTS)
            .and_then(|hosts| Vec::deserialize(hosts).ok())
            .unwrap_or_default()
    }

    /// Sets the address. The TLS files are an argument of [`Store::save`].
    pub fn set_endpoint(&mut self, endpoint: &Endpoint) {
        let skip_verify = endpoint.tls.as_ref().is_some_and(|tls| tls.skip_verify);
        let mut docker = json!({"Host": endpoint.host, "SkipTLSVerify": skip_verify});
        if !endpoint.other_hosts.is_empty() {
            docker[OTHER_HOSTS] = json!(endpoint.other_hosts);
        }
        self.endpoints.remove(KUBECONFIG);
        self.endpoints.insert("docker".into(), docker);
    }

    /// Its description; empty if it has none.
    pub fn description(&self) -> &str {
        let found = self
            .metadata
            .as_ref()
            .and_then(|all| all.get("Description"));
        found.and_then(Value::as_str).unwrap_or_default()
    }

    pub fn set_description(&mut self, text: &str) {
        self.metadata
            .get_or_insert_default()
            .insert("Description".into(), text.into());
    }

    /// The contexts of a group, in release order. Empty for an ordinary context.
    pub fn members(&self) -> Vec<String> {
        let names = self.metadata.as_ref().and_then(|all| all.get("Members"));
        names
            .and_then(|names| Vec::deserialize(names).ok())
            .unwrap_or_default()
    }

    /// Makes this a group. It has no address, so clients that know no groups cannot use it.
    pub fn set_members(&mut self, names: &[String]) {
        self.endpoints.clear();
        self.metadata
            .get_or_insert_default()
            .insert("Members".into(), names.into());
    }

    fn endpoint_field(&self, key: &str) -> Option<&Value> {
        self.endpoints.get("docker")?.get(key)
    }
}

/// The contexts in one configuration directory.
pub struct Store(PathBuf);

impl Store {
    /// The directory need not exist.
    pub fn new(directory: PathBuf) -> Self {
        Self(directory)
    }

    /// The name that `context use` has selected.
    pub fn current(&self) -> Result<Option<String>> {
        let config = ClientConfig::load(&self.0.join("config.json"))?;
        let name = config.get(CURRENT_CONTEXT_KEY).and_then(Value::as_str);
        Ok(name.filter(|name| !name.is_empty()).map(str::to_owned))
    }

    /// Selects a context, which must exist.
    pub fn set_current(&self, name: &str) -> Result<()> {
        let stored = (name != DEFAULT).then(|| self.get(name)).transpose()?;
        let name = stored.as_ref().map(|context| context.name.as_str());
        config_file::set(&self.0.join("config.json"), CURRENT_CONTEXT_KEY, name)
    }

    /// All stored contexts.
    pub fn list(&self) -> Result<Vec<Context>> {
        let directories = fs::list(&self.0.join("contexts/meta"))?;
        let complete = directories
            .iter()
            .filter(|path| path.join("meta.json").exists());
        complete.map(|directory| read(directory)).collect()
    }

    /// `NotFound` if there is no such context.
    pub fn get(&self, name: &str) -> Result<Context> {
        read(&self.directory("meta", name)).map_err(|error| match error.kind() {
            Kind::NotFound => Error::not_found(format!(
                "context `{name}` not found in {}: see `context ls`",
                self.0.display()
            )),
            _ => error,
        })
    }

    /// The address of a stored context, with its TLS settings.
    pub fn endpoint(&self, context: &Context) -> Endpoint {
        let tls = Tls {
            skip_verify: context.endpoint_field("SkipTLSVerify") == Some(&Value::Bool(true)),
            ..Tls::in_directory(&self.tls_directory(&context.name))
        };
        Endpoint {
            host: context.host().to_owned(),
            other_hosts: context.other_hosts(),
            tls: Some(tls).filter(|tls| tls.skip_verify || tls.files().next().is_some()),
        }
    }

    /// The kubeconfig of a stored context, if it holds one.
    pub fn kubeconfig(&self, context: &Context) -> Option<PathBuf> {
        let file = self.directory("tls", &context.name).join(KUBECONFIG);
        context.endpoints.contains_key(KUBECONFIG).then_some(file)
    }

    /// Creates or replaces a context that holds a kubeconfig for `server`. It has no Docker endpoint, so other
    /// clients cannot use it.
    pub fn save_kubeconfig(&self, mut context: Context, server: &str, text: &str) -> Result<()> {
        check_name(&context.name)?;
        write(
            &self.directory("tls", &context.name),
            KUBECONFIG,
            text.as_bytes(),
        )?;
        context.endpoints = Map::from_iter([(KUBECONFIG.to_owned(), json!({"Host": server}))]);
        self.save(&context, None)
    }

    /// Creates or replaces a context, with copies of its TLS files.
    pub fn save(&self, context: &Context, tls: Option<&Tls>) -> Result<()> {
        check_name(&context.name)?;
        // The sources may be the files that are about to be replaced.
        let mut files = Vec::new();
        for (name, source) in tls.into_iter().flat_map(Tls::files) {
            files.push((name, fs::read_limited(source, MAX_PEM_BYTES)?));
        }
        let directory = self.tls_directory(&context.name);
        for (name, bytes) in &files {
            write(&directory, name, bytes)?;
        }
        for (name, old) in Tls::in_directory(&directory).files() {
            if !files.iter().any(|(new, _)| *new == name) {
                fs::remove_file(old)?;
            }
        }
        let unused = self.directory("tls", &context.name).join(KUBECONFIG);
        if self.kubeconfig(context).is_none() && unused.exists() {
            fs::remove_file(&unused)?;
        }
        write(
            &self.directory("meta", &context.name),
            "meta.json",
            &serde_json::to_vec(context)?,
        )
    }

    /// Removes a context if it exists.
    pub fn remove(&self, name: &str) -> Result<()> {
        check_name(name)?;
        if self.current()?.as_deref() == Some(name) {
            self.set_current(DEFAULT)?;
        }
        fs::remove_dir_all(&self.directory("meta", name))?;
        fs::remove_dir_all(&self.directory("tls", name))
    }

    /// The JSON of `context inspect`.
    pub fn inspect(&self, context: &Context) -> Result<String> {
        #[derive(Serialize)]
        struct Inspect<'a> {
            #[serde(flatten)]
            context: &'a Context,
            #[serde(rename = "TLSMaterial")]
            tls_material: BTreeMap<&'a str, Vec<&'a str>>,
            #[serde(rename = "Storage")]
            storage: Value,
        }
        let path = |kind: &str| match context.name.as_str() {
            DEFAULT => "<IN MEMORY>".to_owned(),
            name => self.directory(kind, name).display().to_string(),
        };
        let tls = Tls::in_directory(&self.tls_directory(&context.name));
        let files = Vec::from_iter(tls.files().map(|(name, _)| name));
        Ok(serde_json::to_string(&Inspect {
            context,
            tls_material: BTreeMap::from_iter((!files.is_empty()).then_some(("docker", files))),
            storage: json!({"MetadataPath": path("meta"), "TLSPath": path("tls")}),
        })?)
    }

    fn directory(&self, kind: &str, name: &str) -> PathBuf {
        self.0
            .join("contexts")
            .join(kind)
            .join(Digest::of(name.as_bytes()).hex())
    }

    fn tls_directory(&self, name: &str) -> PathBuf {
        self.directory("tls", name).join("docker")
    }
}

fn read(directory: &Path) -> Result<Context> {
    let file = directory.join("meta.json");
    serde_json::from_slice(&fs::read_limited(&file, MAX_FILE_BYTES)?)
        .context(|| format!("read {}", file.display()))
}

fn write(directory: &Path, name: &str, bytes: &[u8]) -> Result<()> {
    fs::create_dir_all(directory, 0o700).context(|| format!("create {}", directory.display()))?;
    fs::write_atomic(&directory.join(name), bytes, Durability::Synced)
}

fn check_name(name: &str) -> Result<()> {
    if name == DEFAULT {
        return Err(Error::invalid(
            "the context `default` cannot be changed or removed",
        ));
    }
    let is_valid = name.len() > 1
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_.+-".contains(c));
    if is_valid {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "invalid context name `{name}`: use two or more letters, digits and `_.+-`, starting with a letter or digit"
    )))
}

#[test]
fn reads_a_stored_group() {
    let stored = include_str!("../../../../tests/fixtures/optional-members/context-group.json");
    let group: Context = serde_json::from_str(stored).unwrap();
    assert_eq!(group.members(), ["eu", "us"]);
}

#[test]
fn reads_a_stored_context_with_several_managers() {
    let stored = include_str!("../../../../tests/fixtures/optional-members/context-managers.json");
    let context: Context = serde_json::from_str(stored).unwrap();
    assert_eq!(context.host(), "ssh://n1");
    assert_eq!(context.other_hosts(), ["ssh://n2", "ssh://n3"]);
}

#[test]
fn reads_a_stored_context_with_a_kubeconfig() {
    let stored =
        include_str!("../../../../tests/fixtures/optional-members/context-kubeconfig.json");
    let context: Context = serde_json::from_str(stored).unwrap();
    assert_eq!(context.host(), "https://192.0.2.1:2377");
    assert!(Store::new("orc".into()).kubeconfig(&context).is_some());
}

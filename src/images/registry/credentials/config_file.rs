//! Reads and writes credentials in Docker's `config.json` (docs.docker.com, "docker login", "Credential
//! stores").
//!
//! The file is shared with the Docker CLI, so keys that orc does not know are preserved. It is written with
//! mode 0600.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use orc_base::fs::Durability;
use orc_base::{Context, Error, Kind, Result, fs, os};
use orc_host::image::Credentials;
use orc_notation::reference::DEFAULT_REGISTRY;

use crate::credentials::helper;
use crate::credentials::helper_path::Helper;

const MAX_FILE_BYTES: u64 = 1 << 20;
/// The key for Docker Hub in `config.json`, a legacy of the v1 API.
const HUB_KEY: &str = "https://index.docker.io/v1/";

/// The path of `config.json`: in `$DOCKER_CONFIG`, or else in `~/.docker`.
pub fn default_file() -> Option<PathBuf> {
    let env_var = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    env_var("DOCKER_CONFIG")
        .map(PathBuf::from)
        .or_else(|| Some(os::home()?.join(".docker")))
        .map(|directory| directory.join("config.json"))
}

/// Looks up the credentials for a registry such as `docker.io` or `localhost:5000`. Returns `None` if the
/// file or the entry is missing.
pub async fn find(file: &Path, registry: &str) -> Result<Option<Credentials>> {
    find_with(file, registry, &Helper::named).await
}

async fn find_with(
    file: &Path,
    registry: &str,
    resolve_helper: &(dyn Fn(&str) -> Helper + Sync),
) -> Result<Option<Credentials>> {
    let found = ClientConfig::load(file)?
        .find_with(registry, resolve_helper)
        .await;
    found.context(|| format!("credentials for {registry} in {}", file.display()))
}

/// Where credentials were stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CredentialStore {
    /// In `config.json`, unencrypted.
    File,
    /// In the credential helper of this name.
    Helper(String),
}

/// Stores credentials in the configured credential helper, or else in the file.
pub async fn save(
    file: &Path,
    registry: &str,
    credentials: &Credentials,
) -> Result<CredentialStore> {
    save_with(file, registry, credentials, &Helper::named).await
}

async fn save_with(
    file: &Path,
    registry: &str,
    credentials: &Credentials,
    resolve_helper: &(dyn Fn(&str) -> Helper + Sync),
) -> Result<CredentialStore> {
    let bytes = read(file)?.unwrap_or_else(|| b"{}".to_vec());
    let config = parse::<ClientConfig>(file.display(), &bytes)?;
    let mut document = parse::<Map<String, Value>>(file.display(), &bytes)?;
    let helper = config.helper(registry).map(str::to_owned);
    if let Some(name) = &helper {
        helper::store(&resolve_helper(name), server_url(registry), credentials)
            .await
            .context(|| format!("store credentials for {registry}"))?;
    }
    let auths = auths(&mut document);
    auths.retain(|key, _| !same_registry(key, registry));
    let entry = match &helper {
        Some(_) => json!({}),
        None => auth_entry(credentials),
    };
    auths.insert(server_url(registry).to_owned(), entry);
    write(file, &document)?;
    Ok(helper.map_or(CredentialStore::File, CredentialStore::Helper))
}

/// Removes a registry's credentials. Returns false if the file had no entry for it.
pub async fn remove(file: &Path, registry: &str) -> Result<bool> {
    remove_with(file, registry, &Helper::named).await
}

async fn remove_with(
    file: &Path,
    registry: &str,
    resolve_helper: &(dyn Fn(&str) -> Helper + Sync),
) -> Result<bool> {
    let Some(bytes) = read(file)? else {
        return Ok(false);
    };
    let config = parse::<ClientConfig>(file.display(), &bytes)?;
    let mut document = parse::<Map<String, Value>>(file.display(), &bytes)?;
    let auths = auths(&mut document);
    let before = auths.len();
    auths.retain(|key, _| !same_registry(key, registry));
    let existed = auths.len() < before;
    if existed {
        write(file, &document)?;
    }
    if let Some(name) = config.helper(registry) {
        helper::erase(&resolve_helper(name), server_url(registry))
            .await
            .context(|| format!("erase credentials for {registry}"))?;
    }
    Ok(existed)
}

/// Sets a top-level key, or removes it if `value` is `None`.
pub fn set(file: &Path, key: &str, value: Option<&str>) -> Result<()> {
    let mut document: Map<String, Value> = parse(file.display(), &read(file)?.unwrap_or_default())?;
    let before = document.clone();
    document.retain(|name, _| !name.eq_ignore_ascii_case(key));
    document.extend(value.map(|value| (key.to_owned(), Value::from(value))));
    if document == before {
        Ok(())
    } else {
        write(file, &document)
    }
}

fn read(file: &Path) -> Result<Option<Vec<u8>>> {
    match fs::read_limited(file, MAX_FILE_BYTES) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == Kind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn parse<T: serde::de::DeserializeOwned + Default>(
    source: impl std::fmt::Display,
    bytes: &[u8],
) -> Result<T> {
    let text = orc_base::text::decode(&source.to_string(), bytes)?;
    if text.trim().is_empty() {
        return Ok(T::default());
    }
    serde_json::from_str(&text).map_err(|error| {
        // serde quotes a value of the wrong type, which may be a password.
        let cause = if error.is_data() {
            format!(
                "a value has the wrong type at line {} column {}",
                error.line(),
                error.column()
            )
        } else {
            format!("{error}: use plain JSON, without comments or trailing commas")
        };
        Error::invalid(format!("read {source}: {cause}"))
    })
}

/// Replaces the file atomically. Follows a symlink, since users often link their configuration from
/// elsewhere.
fn write(file: &Path, document: &Map<String, Value>) -> Result<()> {
    let context = || format!("write {}", file.display());
    if let Some(directory) = file.parent() {
        fs::create_dir_all(directory, 0o700).context(context)?;
    }
    let resolved = os::canonicalize(file).unwrap_or_else(|_| file.to_owned());
    let mut bytes = serde_json::to_vec_pretty(document).context(context)?;
    bytes.push(b'\n');
    fs::write_atomic(&resolved, &bytes, Durability::Synced).context(context)
}

fn auths(document: &mut Map<String, Value>) -> &mut Map<String, Value> {
    let auths = document.entry("auths").or_insert_with(|| json!({}));
    if !auths.is_object() {
        *auths = json!({});
    }
    auths
        .as_object_mut()
        .expect("`auths` was just set to an object")
}

fn auth_entry(credentials: &Credentials) -> Value {
    let pair = format!("{}:{}", credentials.username, credentials.password);
    match credentials.identity_token.as_str() {
        _ if !credentials.registry_token.is_empty() => {
            json!({"registrytoken": credentials.registry_token})
        }
        "" => json!({"auth": STANDARD.encode(pair)}),
        // Like Docker, keep the username and drop the password.
        token => json!({
            "auth": STANDARD.encode(format!("{}:", credentials.username)),
            "identitytoken": token,
        }),
    }
}

/// The keys of `config.json` that orc uses.
#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase")]
pub struct ClientConfig {
    #[serde(default)]
    auths: Option<BTreeMap<String, AuthEntry>>,
    #[serde(default)]
    cred_helpers: Option<BTreeMap<String, String>>,
    #[serde(default)]
    creds_store: Option<String>,
    /// Keyed by daemon address, or `default`.
    #[serde(default)]
    proxies: Option<BTreeMap<String, Value>>,
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Deserialize, Default)]
struct AuthEntry {
    #[serde(default)]
    auth: Option<String>,
    #[serde(default)]
    username: Option<String>,
    #[serde(default)]
    password: Option<String>,
    #[serde(default, alias = "identityToken")]
    identitytoken: Option<String>,
    #[serde(default, alias = "registryToken")]
    registrytoken: Option<String>,
}

impl ClientConfig {
    /// A missing or empty file has no settings.
    pub fn load(file: &Path) -> Result<Self> {
        parse(file.display(), &read(file)?.unwrap_or_default())
    }

    /// The content of `DOCKER_AUTH_CONFIG`, which has the same format.
    pub fn from_env() -> Result<Self> {
        let text = std::env::var_os("DOCKER_AUTH_CONFIG").unwrap_or_default();
        parse("DOCKER_AUTH_CONFIG", text.as_encoded_bytes())
    }

    /// Returns a top-level setting such as `psFormat`. As in Docker, the key is case-insensitive.
    pub fn get(&self, key: &str) -> Option<&Value> {
        let found = self
            .other
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(key));
        found.map(|(_, value)| value)
    }

    /// The credentials for a registry, from its helper if it has one.
    pub async fn find(&self, registry: &str) -> Result<Option<Credentials>> {
        self.find_with(registry, &Helper::named).await
    }

    async fn find_with(
        &self,
        registry: &str,
        resolve_helper: &(dyn Fn(&str) -> Helper + Sync),
    ) -> Result<Option<Credentials>> {
        let found = match self.helper(registry) {
            Some(name) => helper::get(&resolve_helper(name), server_url(registry)).await?,
            None => self.entry(registry)?,
        };
        Ok(found.filter(|credentials| !credentials.is_empty()))
    }

    /// The registries that have an entry in `auths`. Every login creates one.
    pub fn logins(&self) -> BTreeSet<String> {
        self.auths
            .iter()
            .flatten()
            .map(|(key, _)| normalize_registry(key))
            .collect()
    }

    /// The registries in `credHelpers`, and those that the `credsStore` helper lists.
    pub async fn helper_registries(&self) -> BTreeSet<String> {
        let mut keys: Vec<_> = self
            .cred_helpers
            .iter()
            .flatten()
            .map(|(key, _)| key.clone())
            .collect();
        if let Some(name) = &self.creds_store {
            // Not every helper implements `list`.
            keys.extend(helper::list(&Helper::named(name)).await.unwrap_or_default());
        }
        keys.iter().map(|key| normalize_registry(key)).collect()
    }

    /// The variables that `proxies` sets in the containers and builds of the daemon at `host`.
    pub fn proxy_variables(&self, host: &str) -> Vec<(String, String)> {
        let proxies = self.proxies.as_ref();
        let section = proxies.and_then(|all| all.get(host).or(all.get("default"))?.as_object());
        let mut variables = Vec::new();
        for (key, value) in section.into_iter().flatten() {
            if let Some(kind @ ("http" | "https" | "ftp" | "no" | "all")) =
                key.to_ascii_lowercase().strip_suffix("proxy")
                && let Some(value) = value.as_str().filter(|value| !value.is_empty())
            {
                let name = format!("{kind}_proxy");
                variables
                    .extend([name.to_ascii_uppercase(), name].map(|name| (name, value.into())));
            }
        }
        variables
    }

    fn helper(&self, registry: &str) -> Option<&str> {
        let helpers = self.cred_helpers.iter().flatten();
        helpers
            .filter(|(key, _)| same_registry(key, registry))
            .map(|(_, helper)| helper.as_str())
            .next()
            .or(self.creds_store.as_deref())
            .filter(|helper| !helper.is_empty())
    }

    fn entry(&self, registry: &str) -> Result<Option<Credentials>> {
        let entries = || self.auths.iter().flatten();
        let exact = entries().find(|(key, _)| key.as_str() == registry);
        let found = exact.or_else(|| entries().find(|(key, _)| same_registry(key, registry)));
        found.map(|(_, entry)| entry.credentials()).transpose()
    }
}

impl AuthEntry {
    fn credentials(&self) -> Result<Credentials> {
        let mut credentials = Credentials {
            username: self.username.clone().unwrap_or_default(),
            password: self.password.clone().unwrap_or_default(),
            identity_token: self.identitytoken.clone().unwrap_or_default(),
            registry_token: self.registrytoken.clone().unwrap_or_default(),
        };
        if let Some(auth) = self.auth.as_deref().filter(|auth| !auth.is_empty()) {
            let (username, password) = decode(auth).ok_or_else(|| {
                Error::invalid("`auth` is not a base64-encoded `username:password`: log in again")
            })?;
            credentials.username = username;
            credentials.password = password;
        }
        Ok(credentials)
    }
}

fn decode(auth: &str) -> Option<(String, String)> {
    // base64(1) wraps long lines, and Go ignores the line breaks.
    let auth: String = auth.split_whitespace().collect();
    let text = String::from_utf8(STANDARD.decode(auth).ok()?).ok()?;
    let (username, password) = text.split_once(':')?;
    // Old Docker versions padded the password with NULs.
    Some((username.into(), password.trim_matches('\0').into()))
}

fn same_registry(key: &str, registry: &str) -> bool {
    normalize_registry(key) == normalize_registry(registry)
}

/// Normalizes a key to a registry host. Keys may be hosts or URLs, and Docker Hub has several aliases.
fn normalize_registry(key: &str) -> String {
    orc_notation::reference::registry_host(&key.to_ascii_lowercase()).to_owned()
}

/// The server URL passed to helpers, also used as the key of a new entry.
fn server_url(registry: &str) -> &str {
    match registry {
        DEFAULT_REGISTRY => HUB_KEY,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn file(text: &str) -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.json");
        std::fs::write(&path, text).unwrap();
        (dir, path)
    }

    async fn look_up(text: &str, registry: &str) -> Result<Option<Credentials>> {
        let (_dir, path) = file(text);
        find_with(&path, registry, &|name| Helper::Named(name.into(), vec![])).await
    }

    #[tokio::test]
    async fn reads_docker_login_entries() {
        let auth = STANDARD.encode("ann:pass:word");
        let text = format!(
            r#"{{"auths": {{
                "localhost:5000": {{"auth": "{auth}"}},
                "https://index.docker.io/v1/": {{"auth": "{auth}", "identitytoken": "refresh"}},
                "https://old.example/v2/": {{"username": "bob", "password": "p"}},
                "empty.example": {{}}
            }}}}"#
        );
        for (registry, expected) in [
            ("localhost:5000", Some(("ann", "pass:word", ""))),
            ("docker.io", Some(("ann", "pass:word", "refresh"))),
            ("old.example", Some(("bob", "p", ""))),
            ("OLD.example", Some(("bob", "p", ""))),
            ("empty.example", None),
            ("localhost:5001", None),
            ("localhost", None),
            ("example", None),
        ] {
            let found = look_up(&text, registry).await.unwrap();
            let found = found.as_ref().map(|found| {
                (
                    found.username.as_str(),
                    found.password.as_str(),
                    found.identity_token.as_str(),
                )
            });
            assert_eq!(found, expected, "{registry}");
        }
    }

    #[tokio::test]
    async fn missing_file_has_no_credentials() {
        let dir = tempfile::tempdir().unwrap();
        let found = find(&dir.path().join("config.json"), "docker.io").await;
        assert_eq!(found.unwrap(), None);
    }

    #[tokio::test]
    async fn parse_error_names_file_without_quoting_it() {
        for text in [
            r#"{"auths": {"x": {"auth": "s3cr3t"}}"#,
            r#"{"auths": {"x": {"auth": "s3cr3t!"}}}"#,
            r#"{"auths": {"x": "s3cr3t"}}"#,
            r#"{"auths": {"x": {"password": {"s3cr3t": 1}}}}"#,
        ] {
            let error = look_up(text, "x").await.unwrap_err().to_string();
            assert!(error.contains("config.json"), "{error}");
            assert!(!error.contains("s3cr3t"), "{error}");
        }
    }

    #[tokio::test]
    async fn helper_must_not_be_world_writable() {
        let (dir, path) = file(r#"{"credHelpers": {"x.example": "fake"}, "auths": {}}"#);
        let bin = dir.path().join("bin");
        std::fs::create_dir(&bin).unwrap();
        let resolve_helper = |name: &str| Helper::Named(name.into(), vec![bin.clone()]);
        let lookup = async |registry: &str| find_with(&path, registry, &resolve_helper).await;

        let error = lookup("x.example").await.unwrap_err();
        assert_eq!(error.kind(), Kind::Unsupported);
        assert!(error.to_string().contains("docker-credential-fake"));

        let helper = bin.join("docker-credential-fake");
        let script = "#!/bin/sh\nread server\necho \"{\\\"Username\\\":\\\"$1\\\",\\\"Secret\\\":\\\"$server\\\"}\"\n";
        std::fs::write(&helper, script).unwrap();
        std::fs::set_permissions(&helper, PermissionsExt::from_mode(0o777)).unwrap();
        assert_eq!(lookup("x.example").await.unwrap_err().kind(), Kind::Denied);

        std::fs::set_permissions(&helper, PermissionsExt::from_mode(0o755)).unwrap();
        let found = lookup("x.example").await.unwrap().unwrap();
        assert_eq!(found, Credentials::basic("get", "x.example"));
        assert_eq!(lookup("y.example").await.unwrap(), None);

        let not_found_script =
            "#!/bin/sh\ncat >/dev/null\necho credentials not found in native keychain\nexit 1\n";
        std::fs::write(&helper, not_found_script).unwrap();
        assert_eq!(lookup("x.example").await.unwrap(), None);
    }

    #[tokio::test]
    async fn a_helper_is_a_name_and_not_a_path() {
        for name in ["../../tmp/x", "a b", "a;b", "/x"] {
            let text = format!(r#"{{"credsStore": "{name}"}}"#);
            let error = look_up(&text, "x.example").await.unwrap_err();
            assert_eq!(error.kind(), Kind::Invalid, "{error}");
        }
    }

    fn missing_helper(name: &str) -> Helper {
        Helper::Named(name.into(), vec![])
    }

    #[tokio::test]
    async fn save_preserves_other_keys() {
        let (_dir, path) =
            file(r#"{"psFormat": "table", "auths": {"https://x.example/v1/": {"auth": "YTpi"}}}"#);
        let ann = Credentials::basic("ann", "s3cr3t");
        for registry in ["x.example", "docker.io"] {
            let store = save_with(&path, registry, &ann, &missing_helper)
                .await
                .unwrap();
            assert_eq!(store, CredentialStore::File);
            let found = find_with(&path, registry, &missing_helper).await.unwrap();
            assert_eq!(found.as_ref(), Some(&ann));
        }
        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let document: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        assert_eq!(document["psFormat"], "table");
        let keys: Vec<_> = document["auths"]
            .as_object()
            .unwrap()
            .keys()
            .cloned()
            .collect();
        assert_eq!(keys, [HUB_KEY, "x.example"]);
        assert!(
            remove_with(&path, "x.example", &missing_helper)
                .await
                .unwrap()
        );
        assert!(
            !remove_with(&path, "x.example", &missing_helper)
                .await
                .unwrap()
        );
        assert_eq!(
            find_with(&path, "x.example", &missing_helper)
                .await
                .unwrap(),
            None
        );
        assert!(
            find_with(&path, "docker.io", &missing_helper)
                .await
                .unwrap()
                .is_some()
        );
    }

    #[tokio::test]
    async fn save_creates_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new/config.json");
        let token = Credentials {
            username: "ann".into(),
            password: "s3cr3t".into(),
            identity_token: "refresh".into(),
            ..Credentials::default()
        };
        save_with(&path, "x.example", &token, &missing_helper)
            .await
            .unwrap();
        let found = find_with(&path, "x.example", &missing_helper)
            .await
            .unwrap()
            .unwrap();
        assert_eq!(found.identity_token, "refresh");
        assert!(
            !std::fs::read_to_string(&path)
                .unwrap()
                .contains(&STANDARD.encode("ann:s3cr3t"))
        );
        let none = remove_with(&dir.path().join("none"), "x.example", &missing_helper).await;
        assert!(!none.unwrap());
    }

    #[tokio::test]
    async fn save_and_remove_use_the_helper() {
        let (dir, path) = file(r#"{"credsStore": "fake"}"#);
        let bin = dir.path().join("docker-credential-fake");
        std::fs::write(
            &bin,
            "#!/bin/sh\n[ $1 = get ] || { echo $1 >> ${0%/*}/log; cat >> ${0%/*}/log; }\n",
        )
        .unwrap();
        std::fs::set_permissions(&bin, PermissionsExt::from_mode(0o755)).unwrap();
        let resolve_helper = |name: &str| Helper::Named(name.into(), vec![dir.path().to_owned()]);
        let ann = Credentials::basic("ann", "s3cr3t");
        let store = save_with(&path, "x.example", &ann, &resolve_helper)
            .await
            .unwrap();
        assert_eq!(store, CredentialStore::Helper("fake".into()));
        assert!(!std::fs::read_to_string(&path).unwrap().contains("auth\""));
        assert!(
            remove_with(&path, "x.example", &resolve_helper)
                .await
                .unwrap()
        );
        let log = std::fs::read_to_string(dir.path().join("log")).unwrap();
        assert!(
            log.starts_with("store\n{") && log.ends_with("erase\nx.example"),
            "{log}"
        );
    }
}

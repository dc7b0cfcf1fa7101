//! Loads `registries.json` and Docker's `certs.d` directories.
//!
//! ```text
//! /etc/orc/registries.json                      see docs/reference/registries.md
//! /etc/docker/certs.d/<host[:port]>/*.crt       CA certificates
//! /etc/docker/certs.d/<host[:port]>/*.cert,key  client certificate
//! ```
//!
//! The file is JSON like Docker's `daemon.json`, because only the `compose` crate depends on YAML. It is read
//! when the daemon starts; the directories are read for each operation. Unknown or invalid settings are
//! errors with a line number, because silently ignoring a mirror or a CA is a security risk.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use orc_base::{Context, Error, Kind, Result, fs};

use crate::client::config::{ClientCertificate, Mirror, RegistryConfig, check_host};

const MAX_FILE_BYTES: u64 = 1 << 20;
const DEFAULT_CERTS_DIR: &str = "/etc/docker/certs.d";

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct RegistriesFile {
    registries: Registries,
    /// CA certificates trusted for all registries.
    certificates: Vec<AbsolutePath>,
    /// Docker's `config.json`, for pulls that the daemon makes without client credentials.
    credentials_file: Option<AbsolutePath>,
    /// Directories such as `/etc/docker/certs.d`.
    certificate_directories: Option<Vec<AbsolutePath>>,
    response_timeout_seconds: Option<NonZeroU16>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Registry {
    mirrors: Vec<MirrorAddress>,
    insecure: bool,
    certificates: Vec<AbsolutePath>,
    client_certificate: Option<AbsolutePath>,
    client_key: Option<AbsolutePath>,
    credential_helper: Option<AbsolutePath>,
    token_hosts: Vec<Host>,
}

/// An absolute path, independent of the daemon's working directory.
#[derive(Debug)]
struct AbsolutePath(PathBuf);

struct MirrorAddress(Mirror);

struct Host(String);

/// Registries by name. Duplicate keys are rejected.
#[derive(Default)]
struct Registries(BTreeMap<String, Registry>);

impl RegistryConfig {
    /// Merges the settings from `explicit_path`, or else from `default_path`. Only the default file may be
    /// missing.
    pub fn load(mut self, explicit_path: Option<&Path>, default_path: &Path) -> Result<Self> {
        let path = explicit_path.unwrap_or(default_path);
        let file = match fs::read_limited(path, MAX_FILE_BYTES) {
            Ok(bytes) => parse(
                path,
                orc_base::text::decode(&path.to_string_lossy(), &bytes)?.as_bytes(),
            )?,
            Err(error) if explicit_path.is_none() && error.kind() == Kind::NotFound => {
                RegistriesFile::default()
            }
            Err(error) => return Err(error.within("load the registry configuration")),
        };
        self.certificate_directories = match file.certificate_directories {
            Some(directories) => directories.into_iter().map(|item| item.0).collect(),
            None => vec![PathBuf::from(DEFAULT_CERTS_DIR)],
        };
        self.certificates
            .extend(file.certificates.into_iter().map(|item| item.0));
        if let Some(AbsolutePath(credentials)) = file.credentials_file {
            self.credentials_file = Some(credentials);
        }
        for (name, registry) in file.registries.0 {
            self.add(name, registry)
                .context(|| path.display().to_string())?;
        }
        if let Some(seconds) = file.response_timeout_seconds {
            self.limits.response_timeout = Duration::from_secs(seconds.get().into());
            self.limits.blob_response_timeout = self.limits.response_timeout;
        }
        Ok(self)
    }

    fn add(&mut self, name: String, registry: Registry) -> Result<()> {
        let client = match (registry.client_certificate, registry.client_key) {
            (Some(AbsolutePath(certificate)), Some(AbsolutePath(key))) => {
                Some(ClientCertificate { certificate, key })
            }
            (None, None) => None,
            _ => {
                return Err(Error::invalid(format!(
                    "registry {name}: `clientCertificate` and `clientKey` must be set together"
                )));
            }
        };
        if registry.insecure {
            self.insecure.push(name.clone());
        }
        for Host(host) in registry.token_hosts {
            self.token_hosts.push((name.clone(), host));
        }
        let host = self.hosts.entry(name).or_default();
        host.mirrors
            .extend(registry.mirrors.into_iter().map(|item| item.0));
        host.ca_files = registry
            .certificates
            .into_iter()
            .map(|item| item.0)
            .collect();
        host.client = client;
        host.helper = registry.credential_helper.map(|item| item.0);
        Ok(())
    }

    /// Adds the files in the certificate directories; `registries.json` takes precedence. An invalid
    /// directory is an error only for the registries in `needed`.
    pub(crate) fn scan_certificate_dirs(&mut self, needed: &[&str]) -> Result<()> {
        for directory in self.certificate_directories.clone() {
            for path in fs::list(&directory)?
                .into_iter()
                .filter(|path| path.is_dir())
            {
                let name = path.file_name().unwrap_or_default().to_string_lossy();
                let scanned = self.scan_host(&name, &path);
                if needed.contains(&&*name) {
                    scanned?;
                }
            }
        }
        Ok(())
    }

    fn scan_host(&mut self, name: &str, directory: &Path) -> Result<()> {
        let files = fs::list(directory)?;
        let with_extension = |extension: &'static str| {
            let has_extension =
                move |file: &&PathBuf| file.extension().is_some_and(|e| e == extension);
            files.iter().filter(has_extension)
        };
        let ca_files: Vec<_> = with_extension("crt").cloned().collect();
        let client = client_certificate(with_extension("cert"), with_extension("key"))?;
        if ca_files.is_empty() && client.is_none() {
            return Ok(());
        }
        let host = self.hosts.entry(name.to_owned()).or_default();
        if host.ca_files.is_empty() {
            host.ca_files = ca_files;
        }
        host.client = host.client.take().or(client);
        Ok(())
    }
}

/// Returns the first certificate and its key. As in Docker, one without the other is an error.
fn client_certificate<'a>(
    mut certificates: impl Iterator<Item = &'a PathBuf>,
    mut keys: impl Iterator<Item = &'a PathBuf>,
) -> Result<Option<ClientCertificate>> {
    let missing = |file: &Path, other: &str| {
        Err(Error::invalid(format!(
            "{} has no matching {other} in the same directory",
            file.display()
        )))
    };
    let Some(certificate) = certificates.next() else {
        return match keys.next() {
            Some(key) => missing(key, "certificate (.cert)"),
            None => Ok(None),
        };
    };
    let key = certificate.with_extension("key");
    match keys.any(|item| *item == key) {
        true => Ok(Some(ClientCertificate {
            certificate: certificate.clone(),
            key,
        })),
        false => missing(certificate, "key (.key)"),
    }
}

fn parse(path: &Path, bytes: &[u8]) -> Result<RegistriesFile> {
    let invalid = |error: serde_json::Error| {
        let text = error.to_string();
        // serde_json appends the position; move it to the front.
        let message = text
            .rsplit_once(" at line ")
            .map_or(&*text, |(message, _)| message);
        Error::invalid(format!(
            "{}:{}:{}: {message}",
            path.display(),
            error.line(),
            error.column()
        ))
    };
    let file: RegistriesFile = serde_json::from_slice(bytes).map_err(invalid)?;
    // serde also accepts an array in place of a struct, so check for objects explicitly.
    let value: Value = serde_json::from_slice(bytes).map_err(invalid)?;
    let mut registries = value["registries"].as_object().into_iter().flatten();
    match registries.find(|(_, registry)| !registry.is_object()) {
        _ if !value.is_object() => Err(Error::invalid(format!(
            "{}:1:1: expected a JSON object with keys such as `registries`",
            path.display()
        ))),
        Some((name, _)) => Err(Error::invalid(format!(
            "{}: registry {name} must be a JSON object",
            path.display()
        ))),
        None => Ok(file),
    }
}

impl<'de> Deserialize<'de> for AbsolutePath {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        let path = PathBuf::deserialize(deserializer)?;
        match path.is_absolute() {
            true => Ok(Self(path)),
            false => Err(de::Error::custom(format!(
                "`{}` is not an absolute path",
                path.display()
            ))),
        }
    }
}

impl<'de> Deserialize<'de> for MirrorAddress {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Mirror::parse(&text).map(Self).map_err(de::Error::custom)
    }
}

impl<'de> Deserialize<'de> for Host {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        match check_host(&text) {
            Ok(()) => Ok(Self(text)),
            Err(error) => Err(de::Error::custom(error)),
        }
    }
}

impl<'de> Deserialize<'de> for Registries {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        struct RegistriesVisitor;

        impl<'de> Visitor<'de> for RegistriesVisitor {
            type Value = Registries;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a map of registry hosts to settings")
            }

            fn visit_map<A: MapAccess<'de>>(
                self,
                mut map: A,
            ) -> std::result::Result<Registries, A::Error> {
                let mut registries = BTreeMap::new();
                while let Some(name) = map.next_key::<String>()? {
                    check_host(&name).map_err(de::Error::custom)?;
                    match registries.entry(name) {
                        Entry::Vacant(entry) => entry.insert(map.next_value()?),
                        Entry::Occupied(entry) => {
                            return Err(de::Error::custom(format!(
                                "duplicate registry {}",
                                entry.key()
                            )));
                        }
                    };
                }
                Ok(Registries(registries))
            }
        }

        deserializer.deserialize_map(RegistriesVisitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(text: &str) -> Result<RegistryConfig> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("registries.json");
        std::fs::write(&path, text).unwrap();
        RegistryConfig::default()
            .load(Some(&path), Path::new("/"))
            .map_err(|error| {
                let text = error.to_string();
                Error::invalid(text.replace(&path.display().to_string(), "FILE"))
            })
    }

    #[test]
    fn parses_all_settings() {
        let config = load(
            r#"{
              "registries": {
                "docker.io": {"mirrors": ["https://mirror.example", "10.0.0.1:5000"]},
                "lab.example:5000": {"insecure": true, "credentialHelper": "/opt/bin/helper"},
                "strict.example": {
                  "certificates": ["/etc/strict/ca.pem"],
                  "clientCertificate": "/etc/strict/me.pem", "clientKey": "/etc/strict/me.key",
                  "tokenHosts": ["login.example"]
                }
              },
              "certificates": ["/etc/all.pem"],
              "credentialsFile": "/root/.docker/config.json",
              "certificateDirectories": [],
              "responseTimeoutSeconds": 900
            }"#,
        )
        .unwrap();
        assert_eq!(config.insecure, ["lab.example:5000"]);
        let mirrors: Vec<String> = config
            .mirrors("docker.io")
            .iter()
            .map(Mirror::to_string)
            .collect();
        assert_eq!(mirrors, ["https://mirror.example", "10.0.0.1:5000"]);
        assert_eq!(
            config.token_hosts,
            [("strict.example".into(), "login.example".into())]
        );
        let strict = config.host("strict.example").unwrap();
        assert_eq!(strict.ca_files, [Path::new("/etc/strict/ca.pem")]);
        assert_eq!(
            strict.client.as_ref().unwrap().key,
            Path::new("/etc/strict/me.key")
        );
        let helper = config.host("lab.example:5000").unwrap().helper.as_deref();
        assert_eq!(helper, Some(Path::new("/opt/bin/helper")));
        assert_eq!(config.certificates, [Path::new("/etc/all.pem")]);
        assert!(config.credentials_file.is_some());
        assert_eq!(
            config.limits.blob_response_timeout,
            Duration::from_secs(900)
        );
    }

    #[test]
    fn errors_include_file_and_line() {
        for (text, expected) in [
            (
                "{\n  \"registry\": {}\n}",
                "FILE:2:12: unknown field `registry`",
            ),
            (
                "{\"registries\": {\n\"a.example\": {\"mirors\": []}}}",
                "FILE:2:22: unknown field `mirors`, expected one of `mirrors`",
            ),
            (
                "{\"registries\": {\"a.example\": {\n\"mirrors\": [\"mirror.example/x\"]}}}",
                "FILE:2:31: invalid mirror address `mirror.example/x`",
            ),
            ("{\"registries\": {\"lab\": {}}}", "invalid registry `lab`"),
            (
                "{\"registries\": {\"https://a.example\": {}}}",
                "invalid registry `https://a.example`",
            ),
            (
                "{\"registries\": {\"a.example\": {}, \"a.example\": {}}}",
                "duplicate registry a.example",
            ),
            (
                "{\"certificates\": [\"ca.pem\"]}",
                "`ca.pem` is not an absolute path",
            ),
            (
                "{\"registries\": {\"a.example\": {\"credentialHelper\": \"helper\"}}}",
                "`helper` is not an absolute path",
            ),
            (
                "{\"registries\": {\"a.example\": {\"clientKey\": \"/k\"}}}",
                "must be set together",
            ),
            ("{\"responseTimeoutSeconds\": 0}", "expected a nonzero"),
            (
                "{\"registries\": {\"a.example\": {\"insecure\": \"yes\"}}}",
                "FILE:1:47: invalid type",
            ),
            ("[]", "FILE:1:1: expected a JSON object"),
            (
                "{\"registries\": {\"a.example\": [[\"m.example\"]]}}",
                "FILE: registry a.example must be a JSON object",
            ),
            ("", "FILE:1:0: EOF"),
            ("{", "FILE:1:1: EOF"),
        ] {
            let error = load(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}\n{error}");
            assert!(error.contains("FILE"), "{error}");
        }
    }

    #[test]
    fn only_default_file_may_be_missing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("none.json");
        let none = RegistryConfig::default().load(None, &path).unwrap();
        assert!(none.credentials_file.is_none());
        let error = RegistryConfig::default()
            .load(Some(&path), &path)
            .unwrap_err();
        assert!(error.to_string().contains("none.json"), "{error}");
    }

    #[test]
    fn reads_certs_d() {
        let dir = tempfile::tempdir().unwrap();
        let certs = dir.path().join("certs.d");
        for (host, files) in [
            (
                "a.example:5000",
                &["ca.crt", "client.cert", "client.key"][..],
            ),
            ("b.example", &["one.crt", "two.crt", "readme"]),
            ("c.example", &[]),
            ("not a host", &["ca.crt"]),
        ] {
            std::fs::create_dir_all(certs.join(host)).unwrap();
            for file in files {
                std::fs::write(certs.join(host).join(file), "").unwrap();
            }
        }
        let path = dir.path().join("registries.json");
        let text = format!(
            r#"{{"certificateDirectories": ["{}"], "registries": {{"b.example": {{"mirrors": ["m.example"]}}}}}}"#,
            certs.display()
        );
        std::fs::write(&path, text).unwrap();
        let mut config = RegistryConfig::default().load(Some(&path), &path).unwrap();
        config.scan_certificate_dirs(&[]).unwrap();
        let a = config.host("a.example:5000").unwrap();
        assert_eq!(a.ca_files, [certs.join("a.example:5000/ca.crt")]);
        assert_eq!(
            a.client.as_ref().unwrap().key,
            certs.join("a.example:5000/client.key")
        );
        let b = config.host("b.example").unwrap();
        assert_eq!((b.ca_files.len(), b.mirrors.len()), (2, 1));
        assert!(config.host("c.example").is_none());

        std::fs::remove_file(certs.join("a.example:5000/client.key")).unwrap();
        config.scan_certificate_dirs(&["b.example"]).unwrap();
        let error = config
            .scan_certificate_dirs(&["a.example:5000"])
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("client.cert has no matching key (.key) in the same directory"),
            "{error}"
        );
    }
}

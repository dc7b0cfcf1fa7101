//! Parses the values of the `build` flags, such as `--secret`, `--ssh`, `--output` and `--build-context`.
//! Performs no I/O.

use std::path::{Path, PathBuf};

use orc_base::{Error, Result};
use orc_host::image::build::ContextSource;

use crate::flags::csv;
use crate::flags::mount::absolute;
use crate::git::is_remote_context;

/// The source of a build secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SecretSource {
    File(PathBuf),
    Env(String),
    /// The environment variable of this name if it is set, otherwise the file of this name.
    EnvOrFile(String),
}

/// An exporter selected by `--output`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Keeps the image in the local store.
    Image {
        /// Additional tags.
        names: Vec<String>,
        /// Whether to push the tags to their registries.
        push: bool,
    },
    /// Exports the root filesystem to a directory.
    Local(PathBuf),
    /// Exports the root filesystem as a tar archive.
    Tar(Destination),
    /// Exports the image as an archive that is valid in both the OCI and the Docker format.
    Archive(Destination),
    /// Only populates the build cache.
    CacheOnly,
}

/// Where an archive is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Destination {
    /// Written atomically.
    File(PathBuf),
    Stdout,
}

/// Splits a CSV row such as `type=local,dest=out` into key-value pairs. Values that contain commas must be
/// quoted.
pub fn parse_fields(text: &str) -> Result<Vec<(String, String)>> {
    let mut fields = Vec::new();
    let options = csv::parse_options(text);
    for (key, value) in options.map_err(|reason| Error::invalid(format!("`{text}`: {reason}")))? {
        if key.is_empty() {
            return Err(Error::invalid(format!("`{text}`: empty field name")));
        }
        fields.push((key.trim().to_ascii_lowercase(), value.unwrap_or_default()));
    }
    Ok(fields)
}

/// Parses `--secret id=NAME[,src=FILE|,env=VARIABLE]`.
pub fn parse_secret(text: &str, directory: &Path) -> Result<(String, SecretSource)> {
    let (mut id, mut file, mut variable, mut kind) = (None, None, None, None);
    for (key, value) in parse_fields(text)? {
        match key.as_str() {
            "id" => id = Some(value),
            "source" | "src" => file = Some(value),
            "env" => variable = Some(value),
            "type" => kind = Some(value),
            _ => {
                return Err(Error::invalid(format!(
                    "`--secret {text}`: unknown field `{key}`: use id, src, env or type"
                )));
            }
        }
    }
    let id = id
        .filter(|id| !id.is_empty())
        .ok_or_else(|| Error::invalid(format!("`--secret {text}`: `id=` is required")))?;
    match kind.as_deref() {
        None | Some("file") => {}
        Some("env") => variable = variable.or(file.take()),
        Some(other) => {
            return Err(Error::invalid(format!(
                "`--secret {text}`: invalid type `{other}`: use file or env"
            )));
        }
    }
    let source = match (file, variable) {
        (Some(_), Some(_)) => {
            return Err(Error::invalid(format!(
                "`--secret {text}`: src and env are mutually exclusive"
            )));
        }
        (Some(file), None) => SecretSource::File(absolute(&file, directory)),
        (None, Some(variable)) => SecretSource::Env(variable),
        (None, None) if kind.as_deref() == Some("file") => {
            SecretSource::File(absolute(&id, directory))
        }
        (None, None) if kind.as_deref() == Some("env") => SecretSource::Env(id.clone()),
        (None, None) => SecretSource::EnvOrFile(id.clone()),
    };
    Ok((id, source))
}

/// Parses `--ssh default|ID[=SOCKET]` into the ID and the agent socket. `None` means `$SSH_AUTH_SOCK`.
pub fn parse_ssh(text: &str, directory: &Path) -> Result<(String, Option<PathBuf>)> {
    let (id, socket) = match text.split_once('=') {
        Some((id, socket)) => (id, Some(socket)),
        None => (text, None),
    };
    if id.is_empty() {
        return Err(Error::invalid(format!(
            "`--ssh {text}`: use default or ID=SOCKET"
        )));
    }
    let socket = socket.filter(|socket| !socket.is_empty());
    if socket.is_some_and(|socket| socket.contains(',')) {
        return Err(Error::unsupported(format!(
            "`--ssh {text}`: multiple keys are not supported: add them to an ssh-agent and pass its socket"
        )));
    }
    Ok((id.into(), socket.map(|socket| absolute(socket, directory))))
}

/// Parses `--build-context NAME=SOURCE`.
pub fn parse_context(text: &str, directory: &Path) -> Result<(String, ContextSource)> {
    let (name, source) = text
        .split_once('=')
        .filter(|(name, source)| !name.is_empty() && !source.is_empty())
        .ok_or_else(|| {
            Error::invalid(format!(
                "`--build-context {text}`: use NAME=PATH, NAME=URL or NAME=docker-image://IMAGE"
            ))
        })?;
    Ok((name.into(), context_source(source, directory)?))
}

/// Classifies the source of a named context. Does not check that a directory exists.
fn context_source(source: &str, directory: &Path) -> Result<ContextSource> {
    if let Some(image) = source.strip_prefix("docker-image://") {
        return Ok(ContextSource::Image(image.into()));
    }
    if let Some(layout) = source.strip_prefix("oci-layout://") {
        let name = layout.rfind('/').map_or(0, |slash| slash + 1);
        let version = layout[name..].find(['@', ':']).map(|at| name + at);
        let (path, version) = layout.split_at(version.unwrap_or(layout.len()));
        return Ok(ContextSource::Layout {
            path: absolute(path, directory),
            version: version.into(),
        });
    }
    if source.starts_with("target:") {
        return Err(Error::unsupported(
            "`target:` contexts require buildx bake: use a stage in the Dockerfile instead",
        ));
    }
    Ok(match is_remote_context(source) {
        true => ContextSource::Remote(source.into()),
        false => ContextSource::Directory {
            path: absolute(source, directory),
            identity: None,
        },
    })
}

/// Parses `-o DIR`, `-o -` or the long form, such as `-o type=local,dest=DIR`.
pub fn parse_output(text: &str, directory: &Path) -> Result<Output> {
    if text == "-" {
        return Ok(Output::Tar(Destination::Stdout));
    }
    if !text.contains('=') {
        return Ok(Output::Local(absolute(text, directory)));
    }
    let (mut kind, mut destination, mut names, mut push) = (None, None, Vec::new(), false);
    for (key, value) in parse_fields(text)? {
        match key.as_str() {
            "type" => kind = Some(value),
            "dest" => destination = Some(value),
            "name" => {
                names = value
                    .split(',')
                    .map(|name| name.trim().to_owned())
                    .collect();
            }
            "push" => push = is_true(&value),
            // These are either handled by the build itself or already hold for every image.
            "compression"
            | "oci-mediatypes"
            | "store"
            | "unpack"
            | "tar"
            | "force-compression"
            | "compression-level"
            | "rewrite-timestamp"
            | "dangling-name-prefix"
            | "name-canonical" => {}
            _ => {
                return Err(Error::invalid(format!(
                    "`--output {text}`: unknown field `{key}`"
                )));
            }
        }
    }
    let parse_destination = |destination: Option<String>| match destination.as_deref() {
        None | Some("-") => Destination::Stdout,
        Some(path) => Destination::File(absolute(path, directory)),
    };
    match kind.as_deref() {
        Some("image") => Ok(Output::Image { names, push }),
        Some("registry") => Ok(Output::Image { names, push: true }),
        Some("local") => match destination {
            Some(path) => Ok(Output::Local(absolute(&path, directory))),
            None => Err(Error::invalid(format!(
                "`--output {text}`: `dest=` is required"
            ))),
        },
        Some("tar") => Ok(Output::Tar(parse_destination(destination))),
        Some("docker") if destination.is_none() => Ok(Output::Image { names, push: false }),
        Some("oci" | "docker") => Ok(Output::Archive(parse_destination(destination))),
        Some("cacheonly") => Ok(Output::CacheOnly),
        Some(other) => Err(Error::invalid(format!(
            "`--output {text}`: invalid type `{other}`: use image, registry, local, tar, oci, docker or cacheonly"
        ))),
        None => Err(Error::invalid(format!(
            "`--output {text}`: `type=` is required"
        ))),
    }
}

/// Returns the compression for new layers, if an output specifies one.
pub fn compression(outputs: &[String]) -> Result<Option<String>> {
    for text in outputs.iter().filter(|text| text.contains('=')) {
        for (key, value) in parse_fields(text)? {
            if key == "compression" {
                return match value.as_str() {
                    "gzip" | "zstd" | "uncompressed" => Ok(Some(value)),
                    other => Err(Error::unsupported(format!(
                        "`--output {text}`: unsupported compression `{other}`: use gzip, zstd or uncompressed"
                    ))),
                };
            }
        }
    }
    Ok(None)
}

fn is_true(value: &str) -> bool {
    !matches!(value.to_ascii_lowercase().as_str(), "0" | "false" | "no")
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORKDIR: &str = "/here";

    fn workdir() -> &'static Path {
        Path::new(WORKDIR)
    }

    #[test]
    fn secrets() {
        let secret = |text| parse_secret(text, workdir()).map_err(|error| error.to_string());
        assert_eq!(
            secret("id=key,src=./k"),
            Ok(("key".into(), SecretSource::File("/here/k".into())))
        );
        assert_eq!(
            secret("id=key,env=KEY"),
            Ok(("key".into(), SecretSource::Env("KEY".into())))
        );
        assert_eq!(
            secret("type=env,id=KEY"),
            Ok(("KEY".into(), SecretSource::Env("KEY".into())))
        );
        assert_eq!(
            secret("id=KEY"),
            Ok(("KEY".into(), SecretSource::EnvOrFile("KEY".into())))
        );
        assert_eq!(
            secret(r#"id=key,"src=/a,b""#),
            Ok(("key".into(), SecretSource::File("/a,b".into())))
        );
        for bad in [
            "src=x",
            "id=a,src=b,env=c",
            "id=a,type=x",
            "id=a,x=y",
            "\"id=a",
        ] {
            let error = secret(bad).unwrap_err();
            assert!(error.contains(bad), "{error}");
        }
    }

    #[test]
    fn ssh_agents() {
        assert_eq!(
            parse_ssh("default", workdir()).unwrap(),
            ("default".into(), None)
        );
        assert_eq!(
            parse_ssh("github=/run/agent", workdir()).unwrap(),
            ("github".into(), Some("/run/agent".into()))
        );
        assert!(parse_ssh("=x", workdir()).is_err());
        assert!(parse_ssh("a=k1,k2", workdir()).is_err());
    }

    #[test]
    fn contexts() {
        let context = |text| parse_context(text, workdir()).map(|(_, source)| source);
        let directory = ContextSource::Directory {
            path: "/here/app".into(),
            identity: None,
        };
        assert_eq!(context("app=app").unwrap(), directory);
        assert_eq!(
            context("base=docker-image://alpine:3").unwrap(),
            ContextSource::Image("alpine:3".into())
        );
        assert_eq!(
            context("base=oci-layout://out/x:v1").unwrap(),
            ContextSource::Layout {
                path: "/here/out/x".into(),
                version: ":v1".into()
            }
        );
        assert_eq!(
            context("src=https://example.com/a.git#main").unwrap(),
            ContextSource::Remote("https://example.com/a.git#main".into())
        );
        for bad in ["app", "=x", "app=", "app=target:x"] {
            assert!(context(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn outputs() {
        let output = |text| parse_output(text, workdir()).map_err(|error| error.to_string());
        assert_eq!(output("out"), Ok(Output::Local("/here/out".into())));
        assert_eq!(output("-"), Ok(Output::Tar(Destination::Stdout)));
        assert_eq!(
            output("type=tar,dest=/x.tar"),
            Ok(Output::Tar(Destination::File("/x.tar".into())))
        );
        assert_eq!(output("type=oci"), Ok(Output::Archive(Destination::Stdout)));
        assert_eq!(
            output(r#"type=image,"name=a:1,b",push=true,compression=zstd"#),
            Ok(Output::Image {
                names: vec!["a:1".into(), "b".into()],
                push: true
            })
        );
        assert_eq!(
            output("type=docker"),
            Ok(Output::Image {
                names: Vec::new(),
                push: false
            })
        );
        for bad in ["type=local", "type=x", "dest=x", "type=tar,what=1"] {
            assert!(output(bad).unwrap_err().contains(bad));
        }
        let zstd = ["type=image,compression=zstd".to_owned()];
        assert_eq!(compression(&zstd).unwrap().as_deref(), Some("zstd"));
        assert!(compression(&["type=image,compression=estargz".to_owned()]).is_err());
    }
}

//! Converts images and registry credentials to and from the Docker API's JSON.

use base64::Engine as _;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use base64::engine::{DecodePaddingMode, general_purpose};
use orc_base::{Context, Error, Result};
use orc_host::image::{Credentials, History, Image, ImageConfig, Removal};

use crate::convert::mapping::{decode, encode};
use crate::convert::{resources, time};
use crate::wire::container::GraphDriver;
use crate::wire::image as wire;
use crate::wire::json::{Empty, StrSlice};

/// The output of `docker image inspect`. `extended` adds orc's own members: the history and the layer sizes.
pub(crate) fn to_wire(image: &Image, extended: bool) -> wire::Inspect {
    wire::Inspect {
        id: image.id.clone(),
        repo_tags: image.tags.clone(),
        repo_digests: image.digests.clone(),
        comment: image
            .history
            .last()
            .map(|step| step.comment.clone())
            .unwrap_or_default(),
        created: image
            .created
            .map(|time| time.to_string())
            .unwrap_or_default(),
        author: image.author.clone(),
        config: config_to_wire(&image.config),
        architecture: image.architecture.clone(),
        variant: image.variant.clone(),
        os: image.os.clone(),
        size: image.size_bytes,
        graph_driver: GraphDriver {
            name: "overlayfs".into(),
            ..Default::default()
        },
        root_fs: wire::RootFs {
            r#type: "layers".into(),
            layers: image.layers.clone(),
        },
        metadata: wire::Metadata {
            last_tag_time: time::format_optional(image.pulled),
        },
        orc_history: extended.then(|| image.history.clone()),
        orc_layer_sizes: extended.then(|| image.layer_sizes.clone()),
        ..Default::default()
    }
}

/// The inverse of [`to_wire`] with `extended`.
pub(crate) fn from_wire(inspect: &wire::Inspect) -> Result<Image> {
    let convert = || -> Result<Image> {
        Ok(Image {
            id: inspect.id.clone(),
            tags: inspect.repo_tags.clone(),
            digests: inspect.repo_digests.clone(),
            created: time::parse_optional(&inspect.created)?,
            pulled: time::parse_optional(&inspect.metadata.last_tag_time)?,
            size_bytes: inspect.size,
            architecture: inspect.architecture.clone(),
            variant: inspect.variant.clone(),
            os: inspect.os.clone(),
            config: config_from_wire(&inspect.config)?,
            layers: inspect.root_fs.layers.clone(),
            layer_sizes: inspect.orc_layer_sizes.clone().unwrap_or_default(),
            author: inspect.author.clone(),
            history: inspect
                .orc_history
                .clone()
                .ok_or_else(|| Error::internal("the daemon's response has no image history"))?,
        })
    };
    convert()
        .map_err(|error| error.with_kind(orc_base::Kind::Internal))
        .context(|| format!("read image {}", inspect.id))
}

pub(crate) fn config_to_wire(config: &ImageConfig) -> wire::Config {
    let keys = |keys: &[String]| keys.iter().map(|key| (key.clone(), Empty)).collect();
    wire::Config {
        user: config.user.clone(),
        exposed_ports: keys(&config.exposed_ports),
        env: config.env.clone(),
        entrypoint: StrSlice(config.entrypoint.clone()),
        cmd: StrSlice(config.command.clone()),
        healthcheck: encode(&config.healthcheck),
        volumes: keys(&config.volumes),
        working_dir: config.working_dir.clone(),
        on_build: config.on_build.clone(),
        shell: config.shell.clone(),
        labels: config.labels.clone(),
        stop_signal: config.stop_signal.clone().unwrap_or_default(),
        legacy: Default::default(),
    }
}

/// Adds the empty members that Docker has in `image inspect` for this API version.
#[cfg(feature = "server")]
pub(crate) fn add_legacy_members(inspect: &mut wire::Inspect, api_version: (u32, u32)) {
    use serde_json::Value;

    let config = &mut inspect.config;
    let mut add = |names: &[&str], value: Value| {
        config
            .legacy
            .extend(names.iter().map(|name| ((*name).to_owned(), value.clone())));
    };
    if config.on_build.is_empty() {
        add(&["OnBuild"], Value::Null);
    }
    if config.volumes.0.is_empty() {
        add(&["Volumes"], Value::Null);
    }
    if api_version < (1, 50) {
        add(&["Domainname", "Hostname", "Image"], "".into());
        add(
            &[
                "AttachStderr",
                "AttachStdin",
                "AttachStdout",
                "OpenStdin",
                "StdinOnce",
                "Tty",
            ],
            false.into(),
        );
    }
    if api_version < (1, 44) && inspect.created.is_empty() {
        inspect.created = time::format_optional(None);
    }
}

pub(crate) fn config_from_wire(config: &wire::Config) -> Result<ImageConfig> {
    let keys = |keys: &[(String, Empty)]| keys.iter().map(|(key, _)| key.clone()).collect();
    Ok(ImageConfig {
        env: config.env.clone(),
        entrypoint: config.entrypoint.0.clone(),
        command: config.cmd.0.clone(),
        user: config.user.clone(),
        working_dir: config.working_dir.clone(),
        exposed_ports: keys(&config.exposed_ports.0),
        volumes: keys(&config.volumes.0),
        labels: config.labels.clone(),
        stop_signal: resources::non_empty(&config.stop_signal),
        healthcheck: decode(&config.healthcheck)?,
        shell: config.shell.clone(),
        on_build: config.on_build.clone(),
    })
}

/// A row of `docker images`.
pub(crate) fn summary(image: &Image, extended: bool) -> wire::Summary {
    wire::Summary {
        containers: -1,
        created: image.created.map_or(0, |time| time.secs()),
        id: image.id.clone(),
        labels: image.config.labels.clone(),
        repo_digests: image.digests.clone(),
        repo_tags: image.tags.clone(),
        shared_size: -1,
        size: image.size_bytes,
        orc_inspect: extended.then(|| Box::new(to_wire(image, true))),
        ..Default::default()
    }
}

/// The output of `docker history`, newest first.
pub(crate) fn history(image: &Image) -> Vec<wire::History> {
    let steps = image.steps().rev().enumerate();
    steps
        .map(
            |(index, (step, size)): (usize, (&History, u64))| wire::History {
                id: if index == 0 {
                    image.id.clone()
                } else {
                    "<missing>".into()
                },
                created: step.created.map_or(0, |time| time.secs()),
                created_by: step.created_by.clone(),
                tags: Some(image.tags.clone()).filter(|tags| index == 0 && !tags.is_empty()),
                size,
                comment: step.comment.clone(),
            },
        )
        .collect()
}

pub(crate) fn removal_to_wire(removal: &Removal) -> wire::Removal {
    let mut wire = wire::Removal::default();
    match removal {
        Removal::Untagged(name) => wire.untagged = name.clone(),
        Removal::Deleted(id) => wire.deleted = id.clone(),
    }
    wire
}

pub(crate) fn removal_from_wire(wire: wire::Removal) -> Removal {
    match wire.untagged.is_empty() {
        true => Removal::Deleted(wire.deleted),
        false => Removal::Untagged(wire.untagged),
    }
}

/// URL-safe base64 with optional padding: some clients omit it.
pub(crate) const LENIENT_BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::URL_SAFE,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Encodes the `X-Registry-Auth` header.
pub(crate) fn auth_to_header(credentials: &Credentials) -> Result<String> {
    let auth = wire::Auth {
        username: credentials.username.clone(),
        password: credentials.password.clone(),
        identitytoken: credentials.identity_token.clone(),
        registrytoken: credentials.registry_token.clone(),
        ..Default::default()
    };
    Ok(general_purpose::URL_SAFE.encode(serde_json::to_vec(&auth)?))
}

/// Decodes the `X-Registry-Auth` header. Errors never quote it, because it holds secrets.
pub(crate) fn auth_from_header(header: &str) -> Result<Option<Credentials>> {
    // Some clients use the standard base64 alphabet.
    let header = header.trim().replace('+', "-").replace('/', "_");
    if header.is_empty() || header == "null" {
        return Ok(None);
    }
    let invalid = || {
        Error::invalid(
            "invalid `X-Registry-Auth` header: expected a base64-encoded JSON object with `username` and `password`",
        )
    };
    let bytes = LENIENT_BASE64.decode(header).map_err(|_| invalid())?;
    if bytes.starts_with(b"[") {
        return Err(invalid());
    }
    let auth: Option<wire::Auth> = serde_json::from_slice(&bytes).map_err(|_| invalid())?;
    credentials_from_wire(auth.unwrap_or_default(), "X-Registry-Auth")
}

/// Returns `None` if `auth` is empty. Errors name `header` but never quote the credentials.
pub(crate) fn credentials_from_wire(
    mut auth: wire::Auth,
    header: &str,
) -> Result<Option<Credentials>> {
    if auth.username.is_empty() && !auth.auth.is_empty() {
        let invalid = || {
            Error::invalid(format!(
                "invalid `auth` in `{header}`: expected base64-encoded USERNAME:PASSWORD"
            ))
        };
        let pair = general_purpose::STANDARD
            .decode(&auth.auth)
            .map_err(|_| invalid())?;
        let pair = String::from_utf8(pair).map_err(|_| invalid())?;
        let (username, password) = pair.split_once(':').ok_or_else(invalid)?;
        (auth.username, auth.password) = (username.into(), password.into());
    }
    let credentials = Credentials {
        username: auth.username,
        password: auth.password,
        identity_token: auth.identitytoken,
        registry_token: auth.registrytoken,
    };
    Ok((credentials != Credentials::default()).then_some(credentials))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_round_trip() {
        let credentials = Credentials {
            username: "me".into(),
            password: "p?~>ÿ".into(),
            identity_token: String::new(),
            registry_token: "t0ken".into(),
        };
        let header = auth_to_header(&credentials).unwrap();
        assert_eq!(
            auth_from_header(&header).unwrap(),
            Some(credentials.clone())
        );
        let unpadded = header
            .trim_end_matches('=')
            .replace('-', "+")
            .replace('_', "/");
        assert_eq!(auth_from_header(&unpadded).unwrap(), Some(credentials));
    }

    #[test]
    fn empty_auth_header_is_none() {
        for none in ["", "e30=", "e30", "bnVsbA=="] {
            assert_eq!(auth_from_header(none).unwrap(), None, "{none}");
        }
        let pair = general_purpose::STANDARD.encode(br#"{"auth":"bWU6c2VjcmV0"}"#);
        assert_eq!(auth_from_header(&pair).unwrap().unwrap().password, "secret");
    }

    #[test]
    fn errors_do_not_leak_the_header() {
        for bad in ["!!", "c2VjcmV0", "WyJzZWNyZXQiXQ=="] {
            let text = auth_from_header(bad).unwrap_err().to_string();
            assert!(!text.contains("secret") && !text.contains(bad), "{text}");
        }
    }
}

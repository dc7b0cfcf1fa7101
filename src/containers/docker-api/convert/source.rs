//! Converts secrets and configs (together, "sources") to and from the Docker API's JSON.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use orc_base::{Context, Error, Result};
use orc_host::container::Content;
use orc_host::swarm::{Source, SourceSpec, TEMPLATE_DRIVER, is_template_driver};

use crate::convert::unsupported::{self, Section};
use crate::wire::cluster::Version;
use crate::wire::source as wire;

/// The output of `docker secret inspect` and `docker config inspect`.
pub(crate) fn to_wire(source: &Source) -> wire::Source {
    wire::Source {
        id: source.id.clone(),
        version: Version {
            index: source.version,
        },
        created_at: source.created.to_string(),
        updated_at: source.updated.to_string(),
        spec: spec_to_wire(&source.spec),
    }
}

/// The inverse of [`to_wire`].
pub(crate) fn from_wire(source: &wire::Source) -> Result<Source> {
    let convert = || -> Result<Source> {
        Ok(Source {
            id: source.id.clone(),
            version: source.version.index,
            created: source.created_at.parse()?,
            updated: source.updated_at.parse()?,
            spec: spec_from_wire(&source.spec)?,
        })
    };
    convert()
        .map_err(|error| error.with_kind(orc_base::Kind::Internal))
        .context(|| format!("read {}", source.id))
}

/// The body of a create or update request.
pub(crate) fn spec_to_wire(spec: &SourceSpec) -> wire::SourceSpec {
    wire::SourceSpec {
        name: spec.name.clone(),
        labels: spec.labels.clone(),
        data: STANDARD.encode(&spec.data.0),
        templating: spec.is_template.then(|| wire::Driver {
            name: TEMPLATE_DRIVER.into(),
        }),
        ..Default::default()
    }
}

/// The inverse of [`spec_to_wire`]. Errors never quote the data, which may be secret.
pub(crate) fn spec_from_wire(body: &wire::SourceSpec) -> Result<SourceSpec> {
    // The response cannot carry warnings, so members such as `Driver` are rejected.
    unsupported::reject_all(Section::Other("Spec"), &body.other)?;
    let data = STANDARD
        .decode(&body.data)
        .or_else(|_| URL_SAFE.decode(&body.data))
        .map_err(|_| Error::invalid("`Data` is not valid base64"))?;
    Ok(SourceSpec {
        name: body.name.clone(),
        labels: body.labels.clone(),
        data: Content(data),
        is_template: is_template_driver(
            body.templating.as_ref().map(|driver| driver.name.as_str()),
        )?,
    })
}

#[cfg(test)]
mod tests {
    use orc_base::Time;

    use super::*;

    #[test]
    fn source_round_trips() {
        let source = Source {
            id: "s1".into(),
            version: 3,
            created: Time::from_nanos(5),
            updated: Time::from_nanos(7),
            spec: SourceSpec {
                name: "pw".into(),
                labels: [("a".to_owned(), "b".to_owned())].into(),
                data: Content(b"geheim\0\xff".to_vec()),
                is_template: true,
            },
        };
        assert_eq!(from_wire(&to_wire(&source)).unwrap(), source);
    }

    #[test]
    fn invalid_and_unsupported_members_are_rejected() {
        let read = |text: &str| spec_from_wire(&serde_json::from_str(text).unwrap());
        assert!(read(r#"{"Name":"a","Data":"YQ==","Templating":null}"#).is_ok());
        for (text, expected) in [
            (r#"{"Name":"a","Data":"%geheim"}"#, "Data"),
            (
                r#"{"Name":"a","Templating":{"Name":"jinja"}}"#,
                "template driver",
            ),
            (r#"{"Name":"a","Driver":{"Name":"vault"}}"#, "Driver"),
        ] {
            let error = read(text).unwrap_err().to_string();
            assert!(
                error.contains(expected) && !error.contains("geheim"),
                "{error}"
            );
        }
    }
}

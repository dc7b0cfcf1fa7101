//! Wire types for orc's native build endpoint, and Docker's `aux` message.
//!
//! The body of `POST /orc/build` is an [`orc_host::image::build::BuildSpec`] on one line of JSON, followed by
//! the context archive if there is one. The response is a stream with one JSON [`Line`] per line.

use orc_host::image::build::BuildEvent;
use serde::{Deserialize, Serialize};

/// The media type of the body of `POST /orc/build`.
pub(crate) const BUILD: &str = "application/vnd.orc.build";

/// One line of the response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Line {
    /// The last line of a failed build.
    Failed {
        error: Failure,
    },
    Event(BuildEvent),
}

/// The error of a failed build.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Failure {
    /// The wire name of the error kind.
    pub(crate) kind: String,
    pub(crate) message: String,
}

/// The `aux` message of Docker's build stream, which carries the image ID.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct Aux {
    #[serde(rename = "ID")]
    pub(crate) id: String,
}

//! Wire types for registry logins and manifest lookups, and for orc's tag listing and artifact push.

use serde::{Deserialize, Serialize};

use crate::wire::json::is_zero;

wire! {
    LoginReply {
        status: String,
        #[serde(skip_serializing_if = "is_zero")]
        identity_token: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        orc_token_service: Option<String>,
    }
}

wire! {
    Tags {
        tags: Vec<String>,
    }
}

// The response of `GET /distribution/{}/json`. The members of its nested types start with a lowercase letter.
wire! {
    Distribution {
        descriptor: Descriptor,
        platforms: Vec<Platform>,
    }
}

/// The OCI descriptor of a manifest.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Descriptor {
    pub(crate) media_type: String,
    pub(crate) digest: String,
    pub(crate) size: u64,
}

/// An OCI platform.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Platform {
    pub(crate) architecture: String,
    pub(crate) os: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) variant: String,
}

wire! {
    Stored {
        digest: String,
    }
}

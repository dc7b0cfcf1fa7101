//! The TLS handshake with a collector. Certificates are read for each connection, so renewed ones are picked
//! up.

use std::fs::File;
use std::sync::Arc;

use orc_base::{Context, Error, Result};
use orc_tls::{Identity, Trust};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};

use crate::spec::Tls;

pub(super) fn handshake(host: &str, tls: &Tls, socket: &mut File) -> Result<ClientConnection> {
    let name = ServerName::try_from(host.to_owned()).map_err(invalid)?;
    let mut connection = ClientConnection::new(Arc::new(config(tls)?), name).map_err(invalid)?;
    connection.complete_io(socket).context(|| "TLS handshake")?;
    Ok(connection)
}

fn config(tls: &Tls) -> Result<ClientConfig> {
    let trust = if tls.skip_verify {
        Trust::Any
    } else {
        let extra_roots = tls.ca_file.as_deref().map(orc_tls::read_certificates);
        Trust::Roots(
            [
                extra_roots.transpose()?.unwrap_or_default(),
                orc_tls::system_roots(),
            ]
            .concat(),
        )
    };
    let identity = tls
        .client
        .as_ref()
        .map(|(certificate, key)| Identity::read(certificate, key));
    Ok(orc_tls::client(trust, identity.transpose()?))
}

fn invalid(error: impl std::fmt::Display) -> Error {
    Error::invalid(error.to_string())
}

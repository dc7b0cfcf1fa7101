//! `login` and `logout`.

use std::io::{BufRead, Read, Write};

use clap::Args;
use orc_base::{Context, Error, Result};
use orc_commands::exit::{OK, Outcome};
use orc_commands::login;
use orc_host::image::Credentials;
use orc_registry::credentials::config_file;
use orc_terminal::{out, terminal};

use crate::session::Session;

/// Maximum length of a password.
const MAX_SECRET_BYTES: u64 = 64 << 10;

/// Log in to a registry
#[derive(Debug, Args)]
pub(crate) struct Login {
    /// Username
    #[arg(short, long, value_name = "NAME")]
    username: Option<String>,
    /// Password; visible to other users on this host, so prefer --password-stdin
    #[arg(short, long, value_name = "PASSWORD")]
    password: Option<String>,
    /// Read the password from standard input
    #[arg(long, conflicts_with = "password")]
    password_stdin: bool,
    /// Registry server [default: docker.io]
    #[arg(value_name = "SERVER")]
    server: Option<String>,
}

impl Login {
    /// Credentials are stored only if the registry accepts them.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let file = login::config_path()?;
        let registry = login::registry(self.server.as_deref());
        let credentials = match self.stored_credentials(&file, &registry).await? {
            Some(credentials) => {
                out::note("Authenticating with existing credentials...");
                credentials
            }
            None => self.read_credentials(&registry)?,
        };
        let host = session.host().await?;
        out::line(&login::log_in(&*host, &file, &registry, credentials).await?);
        Ok(OK)
    }

    /// Returns the credentials of an earlier login, unless a username or password was given.
    async fn stored_credentials(
        &self,
        file: &std::path::Path,
        registry: &str,
    ) -> Result<Option<Credentials>> {
        if self.username.is_some() || self.password.is_some() || self.password_stdin {
            return Ok(None);
        }
        config_file::find(file, registry).await
    }

    fn read_credentials(&self, registry: &str) -> Result<Credentials> {
        let username = match &self.username {
            Some(username) => username.clone(),
            None if self.password_stdin => {
                return Err(Error::invalid("`--password-stdin` requires `--username`"));
            }
            None => prompt_username("Username: ")?,
        };
        let password = match &self.password {
            Some(password) => password.clone(),
            None if self.password_stdin => read_password_from_stdin()?,
            None if terminal::stdin_is_terminal() => {
                terminal::read_password(&format!("Password for {username} at {registry}: "))?
            }
            None => {
                return Err(Error::invalid(
                    "cannot prompt for a password without a terminal: use `--password-stdin`",
                ));
            }
        };
        match username.is_empty() || password.is_empty() {
            true => Err(Error::invalid("username and password are required")),
            false => Ok(Credentials {
                username,
                password,
                ..Credentials::default()
            }),
        }
    }
}

/// Log out of a registry
#[derive(Debug, Args)]
pub(crate) struct Logout {
    /// Registry server [default: docker.io]
    #[arg(value_name = "SERVER")]
    server: Option<String>,
}

impl Logout {
    /// Uses Docker's messages. Not being logged in is not an error.
    pub(crate) async fn run(self, _session: &Session) -> Outcome {
        let registry = login::registry(self.server.as_deref());
        match config_file::remove(&login::config_path()?, &registry).await? {
            true => out::line(&format!("Removing login credentials for {registry}")),
            false => out::line(&format!("Not logged in to {registry}")),
        }
        Ok(OK)
    }
}

fn prompt_username(prompt: &str) -> Result<String> {
    if !terminal::stdin_is_terminal() {
        return Err(Error::invalid(
            "cannot prompt for a username without a terminal: use `--username`",
        ));
    }
    let mut err = std::io::stderr().lock();
    let _ = write!(err, "{prompt}").and_then(|()| err.flush());
    drop(err);
    let mut line = String::new();
    std::io::stdin()
        .lock()
        .take(MAX_SECRET_BYTES)
        .read_line(&mut line)
        .context(|| "read the username")?;
    Ok(line.trim().to_owned())
}

/// Reads all of stdin and strips the trailing newline.
fn read_password_from_stdin() -> Result<String> {
    let mut text = String::new();
    std::io::stdin()
        .lock()
        .take(MAX_SECRET_BYTES)
        .read_to_string(&mut text)
        .context(|| "read the password from standard input")?;
    let text = text.strip_suffix('\n').unwrap_or(&text);
    Ok(text.strip_suffix('\r').unwrap_or(text).to_owned())
}

//! The firewall settings of the daemon.

use std::str::FromStr;

use orc_base::error::excerpt;
use orc_base::{Error, Result};

/// How orc treats the host's firewall.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    /// Allow container traffic; ufw's rules decide who reaches published ports.
    #[default]
    Auto,
    /// Also open published ports regardless of ufw, as Docker does.
    BypassUfw,
    /// Add nothing to the host's firewall.
    Off,
}

impl FromStr for Mode {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        match text {
            "auto" => Ok(Self::Auto),
            "bypass-ufw" => Ok(Self::BypassUfw),
            "off" => Ok(Self::Off),
            _ => Err(Error::invalid(format!(
                "invalid firewall mode `{}`: use `auto`, `bypass-ufw` or `off`",
                excerpt(text)
            ))),
        }
    }
}

/// What orc may change outside its own tables.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    pub mode: Mode,
    /// Enable IP forwarding when it is off.
    pub ip_forward: bool,
    /// After enabling it, do not restrict forwarding to container traffic.
    pub ip_forward_no_drop: bool,
    /// Match interfaces by full name, not by prefix. For a process that exits while its networks
    /// remain: its rules go stale, and must not cover a daemon's containers.
    pub exact_interfaces: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            mode: Mode::Auto,
            ip_forward: true,
            ip_forward_no_drop: false,
            exact_interfaces: false,
        }
    }
}

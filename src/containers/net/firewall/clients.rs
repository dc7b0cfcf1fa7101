//! The commands with which an administrator opens the cluster port to a client. orc's own rules admit only nodes.

/// A firewall that denies incoming IPv4 connections by default.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum InputFilter {
    Ufw,
    Firewalld,
    /// With the name of the program.
    Iptables(String),
    /// With the family, table and name of the chain.
    Nftables(String),
}

impl InputFilter {
    /// The command that admits the address `CLIENT` to a TCP port.
    pub(super) fn command(&self, port: u16) -> String {
        match self {
            Self::Ufw => format!("sudo ufw allow from CLIENT to any port {port} proto tcp"),
            Self::Firewalld => format!(
                "sudo firewall-cmd --permanent --add-rich-rule 'rule family=ipv4 source address=CLIENT port port={port} protocol=tcp accept' && sudo firewall-cmd --reload"
            ),
            Self::Iptables(program) => {
                format!("sudo {program} -I INPUT -s CLIENT -p tcp --dport {port} -j ACCEPT")
            }
            Self::Nftables(chain) => {
                format!("sudo nft insert rule {chain} ip saddr CLIENT tcp dport {port} accept")
            }
        }
    }
}

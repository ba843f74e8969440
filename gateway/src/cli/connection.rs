//! The TLS and login flags of every command that connects to a server.

use clap::Args;

/// The heading of these flags in the help. The reference lists them once.
pub(crate) const CONNECTION_HEADING: &str = "Connection options";

#[derive(Clone, Debug, Default, Args)]
#[group(id = "connection")]
pub struct ConnectionOptions {
    /// File with the CA certificates that verify the server. Default: the system's CAs
    #[arg(long, value_name = "FILE", help_heading = CONNECTION_HEADING)]
    pub ca_file: Option<String>,

    /// File with a client certificate
    #[arg(long, value_name = "FILE", help_heading = CONNECTION_HEADING)]
    pub cert_file: Option<String>,

    /// File with the private key of the client certificate
    #[arg(long, value_name = "FILE", help_heading = CONNECTION_HEADING)]
    pub key_file: Option<String>,

    /// Name to verify in the server's certificate. Default: the host in the URL
    #[arg(long, value_name = "NAME", help_heading = CONNECTION_HEADING)]
    pub server_name: Option<String>,

    /// User to log in as. Default: the user in the URL, or `admin` for an admin server
    #[arg(long, value_name = "NAME", help_heading = CONNECTION_HEADING)]
    pub username: Option<String>,

    /// File with the password. An admin server otherwise gets $CORTEN_CLI_PASSWORD, or on loopback
    /// $CORTEN_ADMIN_PASSWORD_FILE or $CORTEN_ADMIN_PASSWORD
    #[arg(long, value_name = "FILE", help_heading = CONNECTION_HEADING)]
    pub password_file: Option<String>,

    /// Name of an environment variable with the password
    #[arg(
        long,
        value_name = "VARIABLE",
        conflicts_with = "password_file",
        help_heading = CONNECTION_HEADING
    )]
    pub password_env: Option<String>,
}

impl ConnectionOptions {
    /// Whether a flag is set that needs TLS.
    pub fn has_tls(&self) -> bool {
        [
            &self.ca_file,
            &self.cert_file,
            &self.key_file,
            &self.server_name,
        ]
        .iter()
        .any(|flag| flag.is_some())
    }
}

/// Hides the credentials in an argument that looks like a URL, because usage errors quote arguments.
pub(super) fn hide_credentials(argument: &str) -> String {
    let (flag, value) = match argument.find('=') {
        Some(equals) if argument.starts_with('-') => argument.split_at(equals + 1),
        _ => ("", argument),
    };
    match value.rsplit_once('@') {
        Some((credentials, host)) if credentials.contains(':') => format!("{flag}***@{host}"),
        _ => argument.to_owned(),
    }
}

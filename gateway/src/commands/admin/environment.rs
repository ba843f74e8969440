//! Completes the connection to an admin server from environment variables. Backends never get them.

use std::{
    io::{self, Write},
    net::IpAddr,
};

use http::Uri;
use syntax::Secret;

use crate::{
    cli::ConnectionOptions,
    commands::connection::{ServerConnection, parse_password, read_password_file, split_scheme},
    error::CommandError,
};

/// Returns the value of a variable.
type VariableLookup<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(super) fn resolve_connection(
    server: &str,
    flags: &ConnectionOptions,
    variable: VariableLookup<'_>,
) -> Result<ServerConnection, CommandError> {
    let mut options = flags.clone();
    if split_scheme(server).0 != Some("http") {
        for (option, name) in [
            (&mut options.ca_file, "CORTEN_CLI_CA_FILE"),
            (&mut options.cert_file, "CORTEN_CLI_CERT_FILE"),
            (&mut options.key_file, "CORTEN_CLI_KEY_FILE"),
            (&mut options.server_name, "CORTEN_CLI_SERVER_NAME"),
        ] {
            *option = option.take().or_else(|| variable(name));
        }
    }

    let mut connection = ServerConnection::new(server, &options)?;
    if connection.username.is_none() {
        connection.username = variable("CORTEN_CLI_USERNAME");
    }
    if connection.password.is_none() {
        connection.password = read_password("CORTEN_CLI_PASSWORD", variable)?;
    }
    if connection.password.is_none() && is_loopback(&connection.url) {
        match read_password("CORTEN_ADMIN_PASSWORD", variable) {
            // The Helm chart's `http` block reads the token.
            Ok(None) => connection.password = variable("CORTEN_ADMIN_TOKEN").map(Secret::new),
            Ok(password) => connection.password = password,
            // The file may belong to the service's user, and the request may need no login.
            Err(error) => {
                let _ = writeln!(io::stderr(), "warning: {error}");
            }
        }
    }
    Ok(connection)
}

/// Reads the file in `NAME_FILE`, or else the variable itself.
fn read_password(name: &str, variable: VariableLookup<'_>) -> Result<Option<Secret>, String> {
    let text = match variable(&format!("{name}_FILE")) {
        Some(path) => Some(read_password_file(&path)?),
        None => variable(name),
    };
    Ok(text.as_deref().and_then(parse_password))
}

pub(super) fn is_loopback(url: &Uri) -> bool {
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(is_loopback_address)
}

pub(super) fn is_loopback_address(address: IpAddr) -> bool {
    address.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve_password(server: &str, set: &[&str]) -> Option<String> {
        let variable = |name: &str| set.contains(&name).then(|| name.to_owned());
        let connection = resolve_connection(server, &ConnectionOptions::default(), &variable);
        Some(connection.unwrap().password?.expose().to_owned())
    }

    #[test]
    fn server_password_is_only_sent_to_loopback() {
        for (server, is_sent) in [
            ("127.0.0.1:12345", true),
            ("https://ops@LOCALHOST:1", true),
            ("http://[::1]:1", true),
            ("http://192.0.2.1:1", false),
            ("http://localhost.example:1", false),
            ("http://127.0.0.1.example:1", false),
            ("http://localhost@example:1", false),
        ] {
            for variable in ["CORTEN_ADMIN_PASSWORD", "CORTEN_ADMIN_TOKEN"] {
                let password = resolve_password(server, &[variable]);
                assert_eq!(password.is_some(), is_sent, "{server}");
            }
        }
    }

    #[test]
    fn explicit_passwords_take_precedence() {
        let set = ["CORTEN_ADMIN_PASSWORD", "CORTEN_CLI_PASSWORD"];
        for (server, expected) in [
            ("localhost:1", "CORTEN_CLI_PASSWORD"),
            ("example:1", "CORTEN_CLI_PASSWORD"),
            ("me:mine@localhost:1", "mine"),
        ] {
            assert_eq!(resolve_password(server, &set).unwrap(), expected);
        }
    }
}

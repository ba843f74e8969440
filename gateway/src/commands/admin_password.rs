//! Reads the admin password from a file or a variable, which works with every configuration format.

use std::env::{self, VarError};

use super::{CommandError, collector_sources::read_value_file};
use crate::{cli::RunOptions, net::admin_auth::AdminCredentials};

const VARIABLE: &str = "CORTEN_ADMIN_PASSWORD";

pub(super) fn read_credentials(
    options: &RunOptions,
) -> Result<Option<AdminCredentials>, CommandError> {
    let password = match (&options.password_file, env::var(VARIABLE)) {
        (Some(path), _) => read_value_file(&path.to_string_lossy()).map_err(|error| {
            format!(
                "cannot read --server.http.password-file {}: {error}",
                path.display()
            )
        })?,
        (None, Ok(password)) => password,
        (None, Err(VarError::NotPresent)) => return Ok(None),
        (None, Err(VarError::NotUnicode(_))) => {
            return Err(format!("{VARIABLE} is not valid UTF-8").into());
        }
    };
    let password = password.trim_end_matches(['\r', '\n']);
    if password.is_empty() {
        tracing::error!(
            "the admin password is empty, so no client can log in with it; check \
             --server.http.password-file or {VARIABLE}"
        );
    }

    // An empty prefix would make every path public.
    let mut public_paths = options.public_paths.clone();
    public_paths.retain(|prefix| !prefix.is_empty());
    Ok(Some(AdminCredentials::new(
        "admin",
        password,
        public_paths,
        false,
    )))
}

//! `corten reload`: makes a running gateway load its configuration again.

use std::process::ExitCode;

use bytes::Bytes;
use http::StatusCode;

use super::{
    CommandError,
    admin::{AdminClient, block_on, escape_control},
    fail, write_out,
};
use crate::cli::NodeOptions;

/// Requests a reload, and prints its result.
pub fn reload(node: &NodeOptions) -> ExitCode {
    block_on(request_reload(node)).map_or_else(fail, |()| ExitCode::SUCCESS)
}

async fn request_reload(node: &NodeOptions) -> Result<(), CommandError> {
    // A reload waits for the components that it removes to stop.
    let admin = AdminClient::new(node)?.without_timeout();
    match admin.post_bytes("/-/reload", Bytes::new()).await? {
        (StatusCode::OK, body) => write_out(&escape_control(&String::from_utf8_lossy(&body))),
        (status, body) => Err(admin.status_error(status, &body).into()),
    }
}

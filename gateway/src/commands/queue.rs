//! `corten queue`: pauses and resumes delivery to a destination of a running gateway.

use std::process::ExitCode;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::{
    admin::{Admin, plain, wait},
    fail, write_out,
};
use crate::cli::{QueueCommand, QueueOptions};

/// Pauses or resumes delivery.
pub fn queue(options: &QueueOptions) -> ExitCode {
    let (word, done, chosen) = match &options.command {
        QueueCommand::Pause(chosen) => ("pause", "paused", chosen),
        QueueCommand::Resume(chosen) => ("resume", "resumed", chosen),
    };
    let component = utf8_percent_encode(&chosen.component, NON_ALPHANUMERIC);
    let path = format!("/api/v0/queues/{word}?component={component}");
    let answer = match wait(Admin::at(&chosen.node.server).post(&path)) {
        Ok(answer) => answer,
        Err(reason) => return fail(reason),
    };
    let name = answer[done].as_str().unwrap_or_default();
    write_out(&format!("{done}: {}\n", plain(name))).map_or_else(fail, |()| ExitCode::SUCCESS)
}

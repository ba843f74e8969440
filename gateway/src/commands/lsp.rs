//! `corten lsp`: runs the language server on standard input and output.

use std::process::ExitCode;

use lsp_server::Connection;

use super::{CommandError, fail};
use crate::{
    cli::LspOptions,
    lsp::{self, ServerOptions},
};

/// Runs until the editor requests shutdown or closes standard input.
pub fn lsp(options: &LspOptions) -> ExitCode {
    if options.config.format.converted().is_some() {
        return fail("the language server supports only Alloy syntax; remove --config.format");
    }
    let (connection, threads) = Connection::stdio();
    let served = lsp::serve(
        &connection,
        ServerOptions {
            stability: options.config.stability.into(),
            folder: options.folder,
        },
    );
    // The writer thread flushes and exits once all senders are dropped.
    drop(connection);
    let joined = threads.join().map_err(CommandError::from);
    match served.and(joined) {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => fail(reason),
    }
}

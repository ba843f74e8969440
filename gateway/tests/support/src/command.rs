//! Runs the `corten` binary.

use std::{
    env,
    process::{Command, ExitStatus},
    sync::LazyLock,
};

/// Returns the path of the `corten` binary that was built with this test.
pub fn program() -> &'static str {
    static PATH: LazyLock<String> = LazyLock::new(|| {
        // Cargo sets the variable. A debugger does not, and runs the test from `deps`, which is
        // next to the binary.
        env::var("CARGO_BIN_EXE_corten").unwrap_or_else(|_| {
            let test = env::current_exe().unwrap();
            let deps = test.parent().unwrap();
            deps.with_file_name("corten").display().to_string()
        })
    });
    &PATH
}

/// Returns a `corten` command without arguments.
pub fn corten() -> Command {
    Command::new(program())
}

/// Runs a command, and returns its exit status and its standard output followed by its standard
/// error.
pub fn capture(command: &mut Command) -> (ExitStatus, String) {
    let output = command.output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status, String::from_utf8(text).unwrap())
}

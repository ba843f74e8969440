//! `corten top`: a continuously refreshing `corten status`.

use std::{
    io::{self, IsTerminal, Read},
    process::ExitCode,
};

use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::oneshot,
};

use super::{
    admin::{AdminClient, block_on},
    fail,
    status::{format_status, status_path},
    write_streaming,
};
use crate::cli::TopOptions;

/// Moves the cursor to the top left and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[J";

/// Refreshes the status until the user presses `q` or interrupts the process.
pub fn top(options: &TopOptions) -> ExitCode {
    let ended = block_on(async {
        let keyboard = io::stdout().is_terminal().then(RawTerminal::open).flatten();
        match keyboard {
            Some(keyboard) => tokio::select! {
                ended = refresh_screen(options) => ended,
                ended = keyboard.wait_for_quit() => Ok(ended?),
            },
            None => refresh_screen(options).await,
        }
    });
    ended.map_or_else(fail, |()| ExitCode::SUCCESS)
}

async fn refresh_screen(options: &TopOptions) -> Result<(), super::CommandError> {
    let is_terminal = io::stdout().is_terminal();
    let admin = AdminClient::new(&options.node)?;
    loop {
        let status = admin.get(status_path(options.cluster)).await;
        let text = if is_terminal {
            let (rows, columns) = screen_size();
            // Keep polling after an error, because the node may be restarting.
            let text = status.map_or_else(
                |error| error.to_string(),
                |status| format_status(&status, columns),
            );
            format!("{CLEAR}{}", crop_to_screen(&text, rows, columns))
        } else {
            format!("{}\n", format_status(&status?, usize::MAX))
        };
        if !write_streaming(&text)? {
            return Ok(());
        }
        tokio::time::sleep(options.interval).await;
    }
}

/// Returns the terminal's rows and columns, or no limit if it does not report them.
fn screen_size() -> (usize, usize) {
    match tcgetwinsize(io::stdout()) {
        Ok(size) if size.ws_row > 1 && size.ws_col > 1 => (size.ws_row.into(), size.ws_col.into()),
        _ => (usize::MAX, usize::MAX),
    }
}

/// Crops the text to the screen, so that the problems at the top do not scroll away. The last row
/// is left for the cursor.
fn crop_to_screen(text: &str, rows: usize, columns: usize) -> String {
    let cut = |line: &str| {
        if line.chars().count() > columns {
            line.chars().take(columns - 1).chain(['…']).collect()
        } else {
            line.to_owned()
        }
    };
    let lines: Vec<&str> = text.lines().collect();
    let visible = if lines.len() < rows {
        lines.len()
    } else {
        rows - 2
    };
    let mut cropped: Vec<String> = lines[..visible].iter().map(|line| cut(line)).collect();
    let rest = lines.len() - visible;
    if rest > 0 {
        cropped.push(cut(&format!("{rest} more lines: see `corten status`")));
    }
    cropped.join("\n") + "\n"
}

/// Standard input with line buffering and echo disabled. Dropping it restores the terminal.
struct RawTerminal {
    original: Termios,
}

impl RawTerminal {
    /// Returns `None` if standard input is not a terminal.
    fn open() -> Option<Self> {
        let original = tcgetattr(io::stdin()).ok()?;
        let mut unbuffered = original.clone();
        unbuffered.local_modes -= LocalModes::ICANON | LocalModes::ECHO;
        unbuffered.special_codes[SpecialCodeIndex::VMIN] = 1;
        tcsetattr(io::stdin(), OptionalActions::Now, &unbuffered).ok()?;
        Some(Self { original })
    }

    /// Waits for `q`. It also handles SIGINT and SIGTERM, which would otherwise end the process
    /// without restoring the terminal.
    async fn wait_for_quit(&self) -> Result<(), String> {
        let listen =
            |kind| signal(kind).map_err(|error| format!("cannot install signal handlers: {error}"));
        let mut interrupt = listen(SignalKind::interrupt())?;
        let mut terminate = listen(SignalKind::terminate())?;
        let (sender, pressed) = oneshot::channel();
        // Not `spawn_blocking`: runtime shutdown would wait for the read to return.
        std::thread::spawn(move || {
            let mut keys = io::stdin().lock().bytes().map_while(Result::ok);
            if keys.any(|key| key.eq_ignore_ascii_case(&b'q')) {
                let _ = sender.send(());
            }
        });
        tokio::select! {
            Ok(()) = pressed => {}
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        Ok(())
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.original);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_screen_keeps_first_lines() {
        let text = "All components are healthy.\n\nSIGNAL\nlogs\n";
        assert_eq!(crop_to_screen(text, 5, 80), text);
        assert_eq!(
            crop_to_screen(text, 4, 12),
            "All compone…\n\n2 more line…\n"
        );
        assert_eq!(crop_to_screen(text, 2, 2), "4…\n");
    }
}

//! Git over SSH: runs `git-upload-pack` on the remote host with the `ssh` binary.
//!
//! The session is non-interactive: the host must be in `known_hosts`, the key is read from a file,
//! and an askpass script supplies the passphrase.

use std::{
    fs, io,
    io::{Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    sync::Arc,
};

use engine::graph::ComponentError;
use gix::{bstr::ByteSlice, url::Url};
use gix_transport::{
    Protocol,
    client::git::{ConnectMode, blocking_io::Connection},
};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::SshKey;

/// Options for every session: never prompt, reject unknown hosts, and time out unresponsive ones.
const OPTIONS: [&str; 6] = [
    "StrictHostKeyChecking=yes",
    "PreferredAuthentications=publickey",
    "NumberOfPasswordPrompts=1",
    "ConnectTimeout=15",
    "ServerAliveInterval=15",
    "SendEnv=GIT_PROTOCOL",
];

/// Maximum number of bytes of ssh's stderr to include in an error.
const WORDS_MAX: u64 = 512;

/// The askpass script that supplies the passphrase to ssh.
const ASKPASS: &str = "#!/bin/sh\nprintf '%s\\n' \"$CORTEN_SSH_PASSPHRASE\"\n";

/// A running ssh process. It is killed on drop or when the pull is cancelled.
#[derive(Debug)]
pub(super) struct SshSession {
    child: Arc<Mutex<Child>>,
    files: SshTempFiles,
}

/// Temporary files used by ssh.
#[derive(Debug)]
struct SshTempFiles {
    key: PathBuf,
    askpass: PathBuf,
    stderr: PathBuf,
}

impl SshSession {
    /// Opens a session to the host in `address`.
    ///
    /// # Errors
    /// Fails if ssh cannot be started.
    pub(super) fn open(
        address: &Url,
        key: Option<&SshKey>,
        directory: &Path,
        stop: &CancellationToken,
    ) -> Result<(Self, Connection<ChildStdout, ChildStdin>), ComponentError> {
        let files = SshTempFiles {
            key: directory.join("key"),
            askpass: directory.join("askpass"),
            stderr: directory.join("ssh.err"),
        };

        let unwritable =
            |error: io::Error| format!("cannot write to {}: {error}", directory.display());
        fs::create_dir_all(directory).map_err(unwritable)?;
        let mut command = build_command(address, key, &files).map_err(unwritable)?;
        let cannot = |error: io::Error| format!("cannot run ssh, which must be installed: {error}");
        let mut child = command.spawn().map_err(cannot)?;
        let (Some(input), Some(output)) = (child.stdin.take(), child.stdout.take()) else {
            return Err("failed to open pipes to ssh".into());
        };

        let child = Arc::new(Mutex::new(child));
        let stop = stop.clone();
        let killed = child.clone();
        Handle::current().spawn(async move {
            stop.cancelled().await;
            kill_process(&killed);
        });

        let path = address.path.clone();
        let host = None::<(String, Option<u16>)>;
        let connection = Connection::new(
            output,
            input,
            Protocol::V2,
            path,
            host,
            ConnectMode::Process,
            false,
        );
        Ok((Self { child, files }, connection))
    }

    /// Kills the process and adds its stderr to `error`.
    pub(super) fn explain(&self, error: String) -> String {
        kill_process(&self.child);
        let mut words = Vec::new();
        if let Ok(file) = fs::File::open(&self.files.stderr) {
            let _ = file.take(WORDS_MAX).read_to_end(&mut words);
        }
        let words = String::from_utf8_lossy(&words);
        match words.trim() {
            "" => error,
            words => format!(
                "ssh reported {:?} ({error})",
                words.replace(['\r', '\n'], " ")
            ),
        }
    }
}

impl Drop for SshSession {
    fn drop(&mut self) {
        kill_process(&self.child);
        for file in [&self.files.key, &self.files.askpass, &self.files.stderr] {
            let _ = fs::remove_file(file);
        }
    }
}

/// Kills the process if it is still running. Errors are ignored because there is no way to recover.
fn kill_process(child: &Mutex<Child>) {
    let mut child = child.lock();
    let _ = child.kill();
    let _ = child.wait();
}

fn build_command(address: &Url, key: Option<&SshKey>, files: &SshTempFiles) -> io::Result<Command> {
    let mut command = Command::new("ssh");
    for option in OPTIONS {
        command.args(["-o", option]);
    }
    if let Some(port) = address.port {
        command.arg("-p").arg(port.to_string());
    }
    let username = match key {
        Some(key) => Some(key.username.as_str()),
        None => address.user(),
    };
    if let Some(username) = username.filter(|name| !name.is_empty()) {
        command.arg("-l").arg(username);
    }

    let file = match key {
        Some(SshKey { key: Some(key), .. }) => {
            write_file(&files.key, &format!("{}\n", key.expose().trim()), 0o600)?;
            files.key.to_string_lossy().into_owned()
        }
        Some(SshKey { key_file, .. }) => key_file.clone(),
        None => String::new(),
    };
    if !file.is_empty() {
        command.args(["-o", "IdentitiesOnly=yes", "-i", &file]);
    }

    match key.and_then(|key| key.passphrase.as_ref()) {
        Some(passphrase) => {
            write_file(&files.askpass, ASKPASS, 0o700)?;
            command.env("SSH_ASKPASS", &files.askpass);
            command.env("SSH_ASKPASS_REQUIRE", "force");
            command.env("CORTEN_SSH_PASSPHRASE", passphrase.expose());
        }
        None => {
            command.args(["-o", "BatchMode=yes"]);
        }
    }

    let path = gix::url::expand_path::for_shell(address.path.clone());
    let path = gix::quote::single(path.as_bstr());
    command
        .arg(address.host().unwrap_or_default())
        .arg(format!("git-upload-pack {path}"))
        .env("GIT_PROTOCOL", "version=2")
        .env("LC_ALL", "C")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(create_file(&files.stderr, 0o600)?);
    Ok(command)
}

fn create_file(path: &Path, mode: u32) -> io::Result<fs::File> {
    // An existing file may have different permissions.
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut options = fs::OpenOptions::new();
    options.write(true).create_new(true).mode(mode).open(path)
}

fn write_file(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    create_file(path, mode)?.write_all(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use syntax::Secret;

    use super::*;

    fn command_line(command: &Command) -> String {
        let words = command.get_args().map(|word| word.to_string_lossy());
        words.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn ssh_command_sets_user_and_key_and_never_prompts() {
        let directory = tempfile::tempdir().unwrap();
        let files = SshTempFiles {
            key: directory.path().join("key"),
            askpass: directory.path().join("askpass"),
            stderr: directory.path().join("words"),
        };
        let address = gix::url::parse("ssh://git@host:23/srv/it's.git").unwrap();
        let plain = build_command(&address, None, &files).unwrap();
        let found = command_line(&plain);
        assert!(
            found.contains("-p 23 -l git -o BatchMode=yes host"),
            "{found}"
        );
        assert!(
            found.ends_with(r"host git-upload-pack '/srv/it'\''s.git'"),
            "{found}"
        );

        let key = SshKey {
            key: Some(Secret::new("PEM")),
            key_file: String::new(),
            passphrase: Some(Secret::new("open")),
            username: "me".to_owned(),
        };
        let keyed = build_command(&address, Some(&key), &files).unwrap();
        let found = command_line(&keyed);
        assert!(found.contains("-l me -o IdentitiesOnly=yes -i"), "{found}");
        assert!(
            !found.contains("BatchMode") && !found.contains("open"),
            "{found}"
        );
        assert_eq!(fs::read_to_string(&files.key).unwrap(), "PEM\n");

        let output = Command::new("sh")
            .arg(&files.askpass)
            .env("CORTEN_SSH_PASSPHRASE", "open")
            .output()
            .unwrap();
        assert_eq!(output.stdout, b"open\n");
        use std::os::unix::fs::PermissionsExt;
        let mode = fs::metadata(&files.key).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
}

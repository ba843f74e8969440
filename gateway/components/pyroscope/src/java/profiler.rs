//! Runs `asprof`, which loads async-profiler's library into a process. The process then writes a
//! recording to a file.

use std::{
    env,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use engine::graph::{ComponentError, ErrorContext};
use tokio::{process::Command, time::timeout};

use super::files;

/// Timeout for `asprof`, which hangs if the process is stopped.
const LIMIT: Duration = Duration::from_secs(30);

/// Paths of the `asprof` binary and its library.
#[derive(Clone, Debug)]
pub(super) struct AsyncProfiler {
    program: PathBuf,
    library: PathBuf,
}

/// A recording in progress.
pub(super) struct JfrRecording<'p> {
    profiler: &'p AsyncProfiler,
    pid: u32,
    /// The path of the recording in the process's file system.
    file: String,
    is_finished: bool,
}

impl AsyncProfiler {
    /// Finds async-profiler in `dist`, or in `PATH`.
    pub(super) fn find(dist: &str) -> Result<Self, ComponentError> {
        let program = match dist {
            "" => {
                let path = env::var_os("PATH").unwrap_or_default();
                let mut candidates =
                    env::split_paths(&path).map(|directory| directory.join("asprof"));
                let found = candidates.find(|candidate| candidate.is_file());
                found.ok_or(
                    "asprof is not in PATH: install async-profiler, or set dist to its directory (in a container, \
                     the one where it is mounted)",
                )?
            }
            dist => Path::new(dist).join("bin/asprof"),
        };
        // Resolve symlinks to locate the library.
        let real = program.canonicalize();
        let real = real.with_context(|| format!("cannot use {}", program.display()))?;
        let directory = real.parent().and_then(Path::parent).unwrap_or(&real);
        let library = directory.join("lib/libasyncProfiler.so");
        if library.is_file() {
            Ok(Self { program, library })
        } else {
            Err(format!("{} is missing", library.display()).into())
        }
    }

    async fn run(&self, arguments: &[&str]) -> Result<(), ComponentError> {
        let mut command = Command::new(&self.program);
        command
            .args(arguments)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let output = timeout(LIMIT, command.output()).await;
        let output = output.map_err(|_| format!("asprof timed out after {LIMIT:?}"))?;
        let output = output.context("cannot run asprof")?;
        if output.status.success() {
            return Ok(());
        }
        let message = [&output.stderr[..], &output.stdout].concat();
        let message = String::from_utf8_lossy(&message);
        let message = message.split_whitespace().collect::<Vec<_>>().join(" ");
        Err(format!("asprof failed with {}: {message}", output.status).into())
    }

    /// Starts a recording that stops automatically after `interval`.
    pub(super) async fn start(
        &self,
        pid: u32,
        options: &[String],
        interval: Duration,
    ) -> Result<JfrRecording<'_>, ComponentError> {
        let library = self.library.clone();
        let copied = engine::task::run_blocking(move || files::copy_library(pid, &library)).await;
        let copied = copied??;

        let file = format!("/tmp/asprof-{}-{pid}.jfr", std::process::id());
        let process = pid.to_string();
        let seconds = interval.as_secs().max(1).to_string();
        let mut arguments = vec!["-f", &*file, "-o", "jfr"];
        arguments.extend(options.iter().map(String::as_str));
        if let Some(library) = &copied {
            arguments.extend(["--libpath", library]);
        }
        arguments.extend(["start", "--timeout", &seconds, &process]);

        let mut started = self.run(&arguments).await;
        // A killed profiler left its recording running.
        if let Err(why) = &started
            && why.to_string().contains("already started")
        {
            self.run(&["stop", "-o", "jfr", &process]).await?;
            started = self.run(&arguments).await;
        }
        started?;

        Ok(JfrRecording {
            profiler: self,
            pid,
            file,
            is_finished: false,
        })
    }
}

impl JfrRecording<'_> {
    /// Stops the recording and returns its data.
    pub(super) async fn finish(mut self) -> Result<Vec<u8>, ComponentError> {
        let pid = self.pid.to_string();
        let stopped = self.profiler.run(&["stop", "-o", "jfr", &pid]).await;
        self.is_finished = true;
        let pid = self.pid;
        let file = self.file.clone();
        let taken = engine::task::run_blocking(move || files::take_recording(pid, &file)).await;
        let taken = taken?;
        // Stopping fails if the recording just timed out, but the file is still valid.
        match (taken, stopped) {
            (Ok(recorded), _) => Ok(recorded),
            (Err(_), Err(why)) | (Err(why), Ok(())) => Err(why),
        }
    }
}

impl Drop for JfrRecording<'_> {
    fn drop(&mut self) {
        if !self.is_finished {
            // The recording times out on its own, and the next one overwrites its file.
            tracing::debug!(
                pid = self.pid,
                "JFR recording was abandoned before it finished"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt};

    use super::*;

    /// A child process of one test can inherit the descriptor through which another test writes its
    /// script. Executing that script then fails with `ETXTBSY`.
    static SCRIPT_LOCK: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

    /// A fake `asprof` that logs its arguments and writes the requested file.
    const MOCK_SCRIPT: &str = r#"#!/bin/sh
here=$(dirname "$0")
echo "$@" >>"$here/told"
case "$*" in
  *start*)
    [ -e "$here/busy" ] && rm "$here/busy" && echo "[ERROR] Profiler already started" && exit 1
    echo "$2" >"$here/file" ;;
  stop*) [ -e "$here/file" ] && echo FLR >"$(cat "$here/file")" ;;
esac
exit 0
"#;

    fn mock_profiler(directory: &Path) -> AsyncProfiler {
        fs::create_dir_all(directory.join("bin")).unwrap();
        fs::create_dir_all(directory.join("lib")).unwrap();
        fs::write(directory.join("lib/libasyncProfiler.so"), "").unwrap();
        let program = directory.join("bin/asprof");
        fs::write(&program, MOCK_SCRIPT).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        AsyncProfiler::find(directory.to_str().unwrap()).unwrap()
    }

    #[tokio::test]
    async fn recording_is_read_and_removed() {
        let _guard = SCRIPT_LOCK.lock().await;
        let directory = tempfile::tempdir().unwrap();
        let profiler = mock_profiler(directory.path());
        let own = std::process::id();
        // A leftover recording is stopped first.
        fs::write(directory.path().join("bin/busy"), "").unwrap();
        let options = ["-e".to_owned(), "cpu".to_owned()];
        let interval = Duration::from_secs(5);
        let recording = profiler.start(own, &options, interval).await.unwrap();
        let file = recording.file.clone();
        assert_eq!(recording.finish().await.unwrap(), b"FLR\n");
        assert!(!Path::new(&file).exists());
        let invocations = fs::read_to_string(directory.path().join("bin/told")).unwrap();
        let start = format!("-f {file} -o jfr -e cpu start --timeout 5 {own}");
        let stop = format!("stop -o jfr {own}");
        assert_eq!(
            invocations.lines().collect::<Vec<_>>(),
            [&start, &stop, &start, &stop]
        );
    }

    #[tokio::test]
    async fn reports_missing_profiler_and_failures() {
        let _guard = SCRIPT_LOCK.lock().await;
        let directory = tempfile::tempdir().unwrap();
        let missing = AsyncProfiler::find(directory.path().to_str().unwrap())
            .unwrap_err()
            .to_string();
        assert!(missing.contains("bin/asprof"), "{missing}");
        let profiler = mock_profiler(directory.path());
        fs::write(
            directory.path().join("bin/asprof"),
            "#!/bin/sh\necho no JVM\nexit 3\n",
        )
        .unwrap();
        let own = std::process::id();
        let failed = profiler.start(own, &[], Duration::from_secs(1)).await;
        let why = failed.map(drop).unwrap_err().to_string();
        assert!(why.contains("no JVM"), "{why}");
    }
}

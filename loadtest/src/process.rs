//! A process under test that can be killed, paused and restarted, with resource usage summed over
//! its restarts.

use std::{
    ffi::OsString,
    fs::{File, OpenOptions},
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    net::TcpStream,
    process::Child,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use crate::{Error, error::ErrorContext, fetch, usage, usage::ResourceUsage};

/// The usage sampling interval, which bounds the usage missed when a process is killed.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// The readiness polling interval.
const READY_INTERVAL: Duration = Duration::from_millis(20);

/// Time limit for a dropped process to exit after SIGKILL. Only a stuck kernel exceeds it.
const DROP_LIMIT: Duration = Duration::from_secs(1);

/// The polling interval in `drop`, which has to block the thread.
const DROP_INTERVAL: Duration = Duration::from_millis(1);

/// How many characters of the last output line are quoted in errors.
const LAST_LINE_CHARS_MAX: usize = 500;

/// What to run, and where its output goes.
#[derive(Clone, Debug)]
pub struct ProcessCommand {
    /// The executable.
    pub program: PathBuf,
    /// Its arguments.
    pub arguments: Vec<OsString>,
    /// Additional environment variables.
    pub environment: Vec<(String, OsString)>,
    /// The file that output is appended to, across restarts.
    pub log: PathBuf,
}

/// A readiness check.
#[derive(Clone, Debug)]
pub enum ReadinessCheck {
    /// A GET request returns 200.
    Http {
        /// Host and port.
        address: String,
        /// The path.
        path: String,
    },
    /// It accepts connections at this host and port.
    Tcp(String),
}

/// A started command. Dropping it kills the process.
pub struct ChildProcess {
    command: ProcessCommand,
    child: Child,
    pid: Pid,
    /// The usage before the last restart.
    past: ResourceUsage,
    present: Arc<Mutex<ResourceUsage>>,
    sampler: JoinHandle<()>,
}

impl ChildProcess {
    /// Starts the command.
    pub fn start(command: ProcessCommand) -> Result<Self, Error> {
        let (child, pid) = spawn_child(&command)?;
        let present = Arc::new(Mutex::new(ResourceUsage::default()));
        let sampler = tokio::spawn(sample_usage(pid, Arc::clone(&present)));
        Ok(Self {
            command,
            child,
            pid,
            past: ResourceUsage::default(),
            present,
            sampler,
        })
    }

    /// Returns the process ID.
    pub fn id(&self) -> u32 {
        self.pid.as_raw_nonzero().get().cast_unsigned()
    }

    /// Waits until the process is ready. Fails if it exits first or exceeds `limit`.
    pub async fn wait_ready(
        &mut self,
        ready: &ReadinessCheck,
        limit: Duration,
    ) -> Result<(), Error> {
        let deadline = Instant::now() + limit;
        loop {
            if let Some(status) = self.exited()? {
                return Err(Error::new(format!(
                    "{} exited with {status} before it was ready; its output is in {} and ends \
                     with: {}",
                    self.command.program.display(),
                    self.command.log.display(),
                    last_log_line(&self.command.log)
                )));
            }

            let is_ready = match ready {
                ReadinessCheck::Http { address, path } => fetch::get(address, path)
                    .await
                    .is_ok_and(|(status, _)| status == 200),
                ReadinessCheck::Tcp(address) => TcpStream::connect(address).await.is_ok(),
            };
            if is_ready {
                return Ok(());
            }

            if Instant::now() > deadline {
                return Err(Error::new(format!(
                    "{} was not ready within {limit:?}, its output is in {}",
                    self.command.program.display(),
                    self.command.log.display()
                )));
            }
            sleep(READY_INTERVAL).await;
        }
    }

    /// Returns the exit status if the process has exited.
    pub fn exited(&mut self) -> Result<Option<ExitStatus>, Error> {
        self.child
            .try_wait()
            .context(|| "check whether the process has exited".into())
    }

    /// Kills the process with SIGKILL.
    pub async fn kill(&mut self) -> Result<ExitStatus, Error> {
        self.signal(Signal::KILL)?;
        self.reap().await
    }

    /// Sends SIGTERM and waits for the exit. After `limit`, fails and leaves the process running.
    pub async fn terminate(&mut self, limit: Duration) -> Result<ExitStatus, Error> {
        self.signal(Signal::TERM)?;
        let pid = self.id();
        timeout(limit, self.reap())
            .await
            .context(|| format!("wait for process {pid} to exit after SIGTERM"))?
    }

    /// Sends SIGTERM without waiting.
    pub fn ask_to_end(&self) -> Result<(), Error> {
        self.signal(Signal::TERM)
    }

    /// Sends SIGHUP to reload the configuration.
    pub fn hang_up(&self) -> Result<(), Error> {
        self.signal(Signal::HUP)
    }

    /// Sends SIGSTOP, which leaves sockets open but unanswered. Waits until the process has
    /// stopped, because a later signal could otherwise take effect first.
    pub async fn pause(&self) -> Result<(), Error> {
        self.signal(Signal::STOP)?;
        while usage::state(self.id()).is_some_and(|state| state != 'T') {
            sleep(READY_INTERVAL / 10).await;
        }
        Ok(())
    }

    /// Sends SIGCONT.
    pub fn resume(&self) -> Result<(), Error> {
        self.signal(Signal::CONT)
    }

    /// Restarts the process after it has exited.
    pub fn restart(&mut self) -> Result<(), Error> {
        if self.exited()?.is_none() {
            return Err(Error::new(format!(
                "process {} is still running",
                self.id()
            )));
        }
        self.past = self.usage();
        (self.child, self.pid) = spawn_child(&self.command)?;
        self.sampler.abort();
        self.present = Arc::default();
        self.sampler = tokio::spawn(sample_usage(self.pid, Arc::clone(&self.present)));
        Ok(())
    }

    /// Returns the total usage across restarts.
    pub fn usage(&self) -> ResourceUsage {
        self.past.followed_by(&self.refresh())
    }

    fn refresh(&self) -> ResourceUsage {
        let mut present = self.present.lock();
        present.update(self.id());
        *present
    }

    fn signal(&self, signal: Signal) -> Result<(), Error> {
        if self.child.id().is_none() {
            return Err(Error::new(format!(
                "process {} has already exited",
                self.id()
            )));
        }
        // Sample now: usage cannot be read after the process dies.
        self.refresh();
        kill_process(self.pid, signal).context(|| format!("signal process {}", self.id()))
    }

    async fn reap(&mut self) -> Result<ExitStatus, Error> {
        let status = self
            .child
            .wait()
            .await
            .context(|| "wait for the process to exit".into());
        self.sampler.abort();
        status
    }
}

impl Drop for ChildProcess {
    /// Kills the process and waits until it is gone, so that its files can be removed.
    fn drop(&mut self) {
        self.sampler.abort();
        let deadline = Instant::now() + DROP_LIMIT;
        // An error means that it has already exited.
        drop(self.child.start_kill());
        while matches!(self.child.try_wait(), Ok(None)) && Instant::now() < deadline {
            std::thread::sleep(DROP_INTERVAL);
        }
    }
}

fn spawn_child(command: &ProcessCommand) -> Result<(Child, Pid), Error> {
    let log = open_log(command)?;
    let both = log
        .try_clone()
        .context(|| format!("open {} twice", command.log.display()))?;
    let child = tokio::process::Command::new(&command.program)
        .args(&command.arguments)
        .envs(
            command
                .environment
                .iter()
                .map(|(name, value)| (name, value)),
        )
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(both)
        .kill_on_drop(true)
        .spawn()
        .context(|| format!("start {}", command.program.display()))?;
    let id = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    let pid = id.ok_or_else(|| Error::new("the process exited before its ID was read"))?;
    Ok((child, pid))
}

/// Returns the last line of the log, truncated.
fn last_log_line(log: &Path) -> String {
    let text = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let line = text.lines().rev().find(|line| !line.trim().is_empty());
    line.unwrap_or("nothing")
        .chars()
        .take(LAST_LINE_CHARS_MAX)
        .collect()
}

fn open_log(command: &ProcessCommand) -> Result<File, Error> {
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(&command.log)
        .context(|| format!("open {}", command.log.display()))
}

async fn sample_usage(pid: Pid, usage: Arc<Mutex<ResourceUsage>>) {
    loop {
        usage
            .lock()
            .update(pid.as_raw_nonzero().get().cast_unsigned());
        sleep(SAMPLE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    fn shell_command(script: &str, directory: &tempfile::TempDir) -> ProcessCommand {
        ProcessCommand {
            program: "sh".into(),
            arguments: vec!["-c".into(), script.into()],
            environment: vec![("GREETING".into(), "hello".into())],
            log: directory.path().join("log"),
        }
    }

    #[tokio::test]
    async fn process_is_killed_and_restarted() {
        let directory = tempfile::tempdir().unwrap();
        let command = shell_command("echo $GREETING $$; exec sleep 60", &directory);
        let log = command.log.clone();
        let mut process = ChildProcess::start(command).unwrap();
        assert!(process.restart().is_err(), "it still runs");
        let first = process.id();
        while std::fs::read_to_string(&log).unwrap().is_empty() {
            sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(process.kill().await.unwrap().signal(), Some(9));
        assert!(process.kill().await.is_err(), "nothing is left to kill");
        process.restart().unwrap();
        assert_ne!(process.id(), first);
        while std::fs::read_to_string(&log).unwrap().lines().count() < 2 {
            sleep(Duration::from_millis(5)).await;
        }
        let status = process.terminate(Duration::from_secs(5)).await.unwrap();
        assert_eq!(status.signal(), Some(15));
        let text = std::fs::read_to_string(&log).unwrap();
        assert!(text.starts_with(&format!("hello {first}\n")), "{text}");
    }

    #[tokio::test]
    async fn paused_process_exits_only_after_resume() {
        let directory = tempfile::tempdir().unwrap();
        let mut process = ChildProcess::start(shell_command("exec sleep 60", &directory)).unwrap();
        process.pause().await.unwrap();
        let early = process.terminate(Duration::from_millis(50)).await;
        assert!(early.is_err(), "{early:?}");
        process.resume().unwrap();
        let status = process.reap().await.unwrap();
        assert_eq!(status.signal(), Some(15));
    }

    #[tokio::test]
    async fn drop_kills_the_process() {
        let directory = tempfile::tempdir().unwrap();
        let process = ChildProcess::start(shell_command("exec sleep 60", &directory)).unwrap();
        let pid = process.id();
        assert!(usage::state(pid).is_some());
        drop(process);
        assert_eq!(usage::state(pid), None);
    }

    #[tokio::test]
    async fn usage_is_summed_across_restarts() {
        let directory = tempfile::tempdir().unwrap();
        let burn = "while :; do :; done";
        let mut process = ChildProcess::start(shell_command(burn, &directory)).unwrap();
        let mut last = Duration::ZERO;
        for _ in 0..2 {
            let goal = last + Duration::from_millis(40);
            while process.usage().cpu < goal {
                sleep(Duration::from_millis(10)).await;
            }
            last = process.usage().cpu;
            process.kill().await.unwrap();
            assert!(process.usage().cpu >= last);
            process.restart().unwrap();
        }
        assert!(process.usage().cpu >= Duration::from_millis(80));
        assert!(process.usage().resident_peak > 100_000);
    }

    #[tokio::test]
    async fn wait_ready_reports_timeout_and_early_exit() {
        let directory = tempfile::tempdir().unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let ready = ReadinessCheck::Tcp(listener.local_addr().unwrap().to_string());
        let mut process = ChildProcess::start(shell_command("exec sleep 60", &directory)).unwrap();
        process
            .wait_ready(&ready, Duration::from_secs(5))
            .await
            .unwrap();

        let closed = ReadinessCheck::Tcp(crate::ports::free(1).unwrap()[0].to_string());
        let error = process
            .wait_ready(&closed, Duration::from_millis(50))
            .await
            .unwrap_err();
        assert!(error.to_string().contains("not ready within"), "{error}");

        let mut process =
            ChildProcess::start(shell_command("echo gone fishing; exit 3", &directory)).unwrap();
        let error = process
            .wait_ready(&closed, Duration::from_secs(5))
            .await
            .unwrap_err();
        let text = error.to_string();
        assert!(
            text.contains("exit status: 3") && text.ends_with(": gone fishing"),
            "{error}"
        );
    }
}

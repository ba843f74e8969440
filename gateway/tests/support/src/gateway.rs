//! Runs `corten run` as a process and calls its admin server.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
};

use anyhow::{Context, Error, bail, ensure};
use loadtest::{
    fetch,
    process::{ChildProcess, ProcessCommand, ReadinessCheck},
};

use crate::{TIMEOUT, free_address, program, wait_until};

/// A running gateway. It is killed when it is dropped.
pub struct Gateway {
    /// The address of the admin server.
    pub admin: String,
    /// Its process.
    pub process: ChildProcess,
    directory: PathBuf,
}

impl Gateway {
    /// Starts a gateway with a configuration and flags. `directory` holds `config.alloy`, `log` and
    /// the storage directory `data`, which may remain from an earlier run.
    pub async fn start(
        directory: &Path,
        configuration: &str,
        flags: &[&str],
    ) -> Result<Self, Error> {
        Self::start_in(directory, configuration, flags, &[]).await
    }

    /// Like `start`, with additional environment variables.
    pub async fn start_in(
        directory: &Path,
        configuration: &str,
        flags: &[&str],
        environment: &[(&str, &str)],
    ) -> Result<Self, Error> {
        let environment = environment
            .iter()
            .map(|(name, value)| ((*name).to_owned(), value.into()));
        let kubeconfig = ("KUBECONFIG".to_owned(), directory.join("kubeconfig").into());
        let admin = free_address().to_string();
        let file = directory.join("config.alloy");
        std::fs::write(&file, configuration)
            .with_context(|| format!("write {}", file.display()))?;
        let data = directory.join("data");

        let own = [
            OsString::from("run"),
            file.into(),
            format!("--server.http.listen-addr={admin}").into(),
            format!("--storage.path={}", data.display()).into(),
        ];

        let process = ChildProcess::start(ProcessCommand {
            program: program().into(),
            arguments: own
                .into_iter()
                .chain(flags.iter().map(OsString::from))
                .collect(),
            environment: environment.chain([kubeconfig]).collect(),
            log: directory.join("log"),
        })?;
        let mut gateway = Self {
            admin,
            process,
            directory: directory.to_owned(),
        };
        gateway.ready().await?;
        Ok(gateway)
    }

    /// Waits until the gateway is ready.
    pub async fn ready(&mut self) -> Result<(), Error> {
        let address = self.admin.clone();
        let path = "/-/ready".to_owned();
        let ready = ReadinessCheck::Http { address, path };
        Ok(self.process.wait_ready(&ready, TIMEOUT).await?)
    }

    /// Returns the gateway's output.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.directory.join("log")).unwrap_or_default()
    }

    /// Returns the status and body of an admin server path.
    pub async fn get(&self, path: &str) -> Result<(u16, String), Error> {
        Ok(fetch::get_within(&self.admin, path, TIMEOUT).await?)
    }

    /// Waits until the response for `path` contains `text`.
    pub async fn until(&self, path: &str, text: &str) -> Result<(), Error> {
        let mut response = None;
        let contains_text = async || {
            let latest = response.insert(self.get(path).await);
            matches!(latest, Ok((200, body)) if body.contains(text))
        };
        let found = wait_until(contains_text).await;
        ensure!(found, "{path} does not contain {text:?}: {response:?}");
        Ok(())
    }

    /// Kills the gateway with SIGKILL.
    pub async fn kill(mut self) -> Result<(), Error> {
        self.process.kill().await?;
        Ok(())
    }

    /// Sends SIGTERM and waits for a successful exit.
    pub async fn end(self) -> Result<(), Error> {
        self.process.ask_to_end()?;
        self.ended().await
    }

    /// Waits for the gateway to exit, and fails unless it exits successfully.
    pub async fn ended(mut self) -> Result<(), Error> {
        wait_until(async || !matches!(self.process.exited(), Ok(None))).await;
        let Some(status) = self.process.exited()? else {
            bail!("the gateway did not exit");
        };
        ensure!(
            status.success(),
            "the gateway exited with {status}: {}",
            self.log()
        );
        Ok(())
    }
}

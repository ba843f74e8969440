//! Helpers for tests that run the gateway binary and call its admin server.

use std::{
    ffi::OsString,
    panic::Location,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use http::{Method, Request, header};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use tokio::{
    net::TcpStream,
    time::{Instant, sleep},
};

use crate::{
    Error,
    error::Context,
    fetch, ports,
    process::{Command, Process, Ready},
};

/// A generous timeout for any operation.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The polling interval.
const INTERVAL: Duration = Duration::from_millis(25);

/// Polls a condition and returns whether it became true before the timeout. It polls more often at
/// first, when most conditions become true.
pub async fn holds(mut is_so: impl AsyncFnMut() -> bool) -> bool {
    let start = Instant::now();
    while !is_so().await {
        if start.elapsed() > TIMEOUT {
            return false;
        }
        sleep((start.elapsed() / 4).clamp(INTERVAL / 10, INTERVAL * 4)).await;
    }
    true
}

/// Waits until a condition is true.
///
/// # Panics
/// Panics with the caller's location on timeout.
#[track_caller]
pub fn eventually(is_so: impl AsyncFnMut() -> bool) -> impl Future<Output = ()> {
    let caller = Location::caller();
    async move { assert!(holds(is_so).await, "not within {TIMEOUT:?}: {caller}") }
}

/// A running gateway. It is killed when it is dropped.
pub struct Gateway {
    /// The address of the admin server.
    pub admin: String,
    /// Its process.
    pub process: Process,
    folder: PathBuf,
}

impl Gateway {
    /// Starts `program` with a configuration and flags. `folder` holds `config.alloy`, `log` and
    /// the storage directory `data`, which may remain from an earlier run.
    pub async fn start(
        program: &str,
        folder: &Path,
        configuration: &str,
        flags: &[&str],
    ) -> Result<Self, Error> {
        Self::start_in(program, folder, configuration, flags, &[]).await
    }

    /// Like `start`, with additional environment variables.
    pub async fn start_in(
        program: &str,
        folder: &Path,
        configuration: &str,
        flags: &[&str],
        environment: &[(&str, &str)],
    ) -> Result<Self, Error> {
        let environment = environment
            .iter()
            .map(|(name, value)| ((*name).to_owned(), value.into()));
        let kubeconfig = ("KUBECONFIG".to_owned(), folder.join("kubeconfig").into());
        let admin = ports::free(1)?[0].to_string();
        let file = folder.join("config.alloy");
        std::fs::write(&file, configuration).context(|| format!("write {}", file.display()))?;
        let data = folder.join("data");
        let own = [
            OsString::from("run"),
            file.into(),
            format!("--server.http.listen-addr={admin}").into(),
            format!("--storage.path={}", data.display()).into(),
        ];
        let process = Process::start(Command {
            program: program.into(),
            arguments: own
                .into_iter()
                .chain(flags.iter().map(OsString::from))
                .collect(),
            environment: environment.chain([kubeconfig]).collect(),
            log: folder.join("log"),
        })?;
        let mut gateway = Self {
            admin,
            process,
            folder: folder.to_owned(),
        };
        gateway.ready().await?;
        Ok(gateway)
    }

    /// Waits until the gateway is ready.
    pub async fn ready(&mut self) -> Result<(), Error> {
        let (address, path) = (self.admin.clone(), "/-/ready".to_owned());
        let ready = Ready::Http { address, path };
        self.process.wait_ready(&ready, TIMEOUT).await
    }

    /// Returns the gateway's output.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.folder.join("log")).unwrap_or_default()
    }

    /// Returns the status and body of an admin server path.
    pub async fn get(&self, path: &str) -> Result<(u16, String), Error> {
        fetch::get_within(&self.admin, path, TIMEOUT).await
    }

    /// Waits until the response for `path` contains `text`.
    pub async fn until(&self, path: &str, text: &str) -> Result<(), Error> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let found = self.get(path).await;
            if matches!(&found, Ok((200, says)) if says.contains(text)) {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(Error::new(format!(
                    "{path} does not contain {text:?}: {found:?}"
                )));
            }
            sleep(INTERVAL).await;
        }
    }

    /// Kills the gateway with SIGKILL.
    pub async fn kill(mut self) -> Result<(), Error> {
        self.process.kill().await.map(drop)
    }

    /// Sends SIGTERM and waits for a successful exit.
    pub async fn end(self) -> Result<(), Error> {
        self.process.ask_to_end()?;
        self.ended().await
    }

    /// Waits for the gateway to exit, and fails unless it exits successfully.
    pub async fn ended(mut self) -> Result<(), Error> {
        let deadline = Instant::now() + TIMEOUT;
        let status = loop {
            match self.process.exited()? {
                Some(status) => break status,
                None if Instant::now() > deadline => {
                    return Err(Error::new("the gateway did not exit"));
                }
                None => sleep(INTERVAL).await,
            }
        };
        if status.success() {
            Ok(())
        } else {
            let log = self.log();
            Err(Error::new(format!(
                "the gateway exited with {status}: {log}"
            )))
        }
    }
}

/// Sends a request and returns the response's status and body.
pub async fn ask(
    address: &str,
    method: Method,
    path: &str,
    headers: &[(&str, &str)],
    body: impl Into<Bytes>,
) -> Result<(u16, String), Error> {
    let doing = || format!("{method} http://{address}{path}");
    let stream = TcpStream::connect(address).await.context(doing)?;
    let connected = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = connected.context(doing)?;
    let mut request = Request::builder().method(method.clone()).uri(path);
    if headers
        .iter()
        .all(|(name, _)| !name.eq_ignore_ascii_case("host"))
    {
        request = request.header(header::HOST, address);
    }
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Full::new(body.into())).context(doing)?;
    let task = tokio::spawn(connection);
    let answer = sender.send_request(request).await.context(doing)?;
    let status = answer.status().as_u16();
    let body = answer.into_body().collect().await.context(doing)?;
    task.abort();
    let text = String::from_utf8_lossy(&body.to_bytes()).into_owned();
    Ok((status, text))
}

//! The `corten` process under test, with a port for the component under test.

use std::path::Path;

use http::{Method, StatusCode};

use crate::{Gateway, http_request};

/// A running gateway with a receiver or source under test.
pub struct ReceiverGateway {
    program: Gateway,
    /// The address of the component under test.
    pub api: String,
}

impl ReceiverGateway {
    /// Starts a gateway, replacing `PORT` in the configuration with `api`.
    pub async fn start(directory: &Path, configuration: &str, api: u16) -> Self {
        let configuration = configuration.replace("PORT", &api.to_string());
        let flags = [
            "--storage.deduplication-window=10m",
            "--stability.level=experimental",
        ];
        let program = Gateway::start(directory, &configuration, &flags).await;
        Self {
            program: program.unwrap(),
            api: format!("127.0.0.1:{api}"),
        }
    }

    /// Whether an admin page contains `text` before the timeout.
    pub async fn wait_for_text(&self, path: &str, text: &str) -> bool {
        self.program.until(path, text).await.is_ok()
    }

    /// A page of the admin server.
    pub async fn page(&self, path: &str) -> String {
        self.program.get(path).await.unwrap().1
    }

    /// Stops the process with SIGTERM, and waits until it has exited.
    pub async fn end(self) {
        self.program.end().await.unwrap();
    }

    /// Kills the process.
    pub async fn kill(self) {
        self.program.kill().await.unwrap();
    }

    /// Posts a body to the component under test, and returns the response.
    pub async fn post(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<bytes::Bytes>,
    ) -> (StatusCode, String) {
        let response = http_request(&self.api, Method::POST, path, headers, body);
        let (status, text) = response.await.unwrap();
        (StatusCode::from_u16(status).unwrap(), text)
    }
}

//! The `corten` process under test, with a port for the component under test.

use std::path::Path;

use http::{Method, StatusCode};
use loadtest::{ports, testkit};

const CORTEN: &str = env!("CARGO_BIN_EXE_corten");

/// A running gateway.
pub(crate) struct Gateway {
    program: testkit::Gateway,
    /// The address of the component under test.
    pub(crate) api: String,
}

/// An unused port.
pub(crate) fn free() -> u16 {
    ports::free(1).unwrap()[0].port()
}

impl Gateway {
    /// Starts a gateway, replacing `PORT` in the configuration with `api`.
    pub(crate) async fn start(folder: &Path, configuration: &str, api: u16) -> Self {
        let configuration = configuration.replace("PORT", &api.to_string());
        let flags = [
            "--storage.deduplication-window=10m",
            "--stability.level=experimental",
        ];
        let program = testkit::Gateway::start(CORTEN, folder, &configuration, &flags).await;
        Self {
            program: program.unwrap(),
            api: format!("127.0.0.1:{api}"),
        }
    }

    /// Whether an admin page contains `text` before the timeout.
    pub(crate) async fn says(&self, path: &str, text: &str) -> bool {
        self.program.until(path, text).await.is_ok()
    }

    /// A page of the admin server.
    pub(crate) async fn page(&self, path: &str) -> String {
        self.program.get(path).await.unwrap().1
    }

    /// Kills the process.
    pub(crate) async fn kill(self) {
        self.program.kill().await.unwrap();
    }

    /// Posts a body to the component under test, and returns the response.
    pub(crate) async fn post(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<bytes::Bytes>,
    ) -> (StatusCode, String) {
        let answer = testkit::ask(&self.api, Method::POST, path, headers, body);
        let (status, text) = answer.await.unwrap();
        (StatusCode::from_u16(status).unwrap(), text)
    }
}

//! A client for the admin server of a running gateway.

use std::{future::Future, time::Duration};

use bytes::Bytes;
use http::{Method, Request, StatusCode, Uri};
use http_body_util::{BodyExt, Full, Limited};
use serde_json::Value;

use super::CommandError;
use crate::net::{
    client::{ClientSettings, PooledBody, PooledClient},
    dial,
};

/// Request timeout.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of bytes of an error response to print.
const ERROR_BYTES_MAX: usize = 4096;

/// A client for one node's admin server.
pub(super) struct AdminClient<'s> {
    client: PooledClient,
    server: &'s str,
    timeout: Duration,
}

impl<'s> AdminClient<'s> {
    /// Creates a client for this URL without connecting.
    pub(super) fn at(server: &'s str) -> Self {
        let client = PooledClient::new(ClientSettings {
            dial: dial::DialSettings::default(),
            idle_per_host: 1,
            idle_timeout: None,
            ping_interval: None,
            ping_timeout: TIMEOUT,
            cookies: false,
        });
        Self {
            client,
            server,
            timeout: TIMEOUT,
        }
    }

    /// Waits for a day instead of seconds, for a request that works through a whole backlog.
    pub(super) fn without_timeout(self) -> Self {
        let timeout = Duration::from_secs(24 * 60 * 60);
        Self { timeout, ..self }
    }

    /// Sends a GET request and parses the JSON response.
    ///
    /// # Errors
    /// Fails if the server is unreachable, or the response is not 200 with a JSON body.
    pub(super) async fn get(&self, path: &str) -> Result<Value, CommandError> {
        self.send_json(Method::GET, path).await
    }

    /// Sends a POST request and parses the JSON response.
    ///
    /// # Errors
    /// See [`AdminClient::get`].
    pub(super) async fn post(&self, path: &str) -> Result<Value, CommandError> {
        self.send_json(Method::POST, path).await
    }

    /// Sends a DELETE request and parses the JSON response.
    ///
    /// # Errors
    /// See [`AdminClient::get`].
    pub(super) async fn delete(&self, path: &str) -> Result<Value, CommandError> {
        self.send_json(Method::DELETE, path).await
    }

    /// Sends a POST request with a body, and returns the response whatever its status is.
    ///
    /// # Errors
    /// Fails if the server is unreachable.
    pub(super) async fn post_bytes(
        &self,
        path: &str,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), CommandError> {
        let request = self.request(Method::POST, path)?.map(|_| Full::new(body));
        let response = self.client.send(request, self.timeout).await;
        let response = response.map_err(|error| self.request_error(&error.to_string()))?;
        Ok((response.status, response.body))
    }

    async fn send_json(&self, method: Method, path: &str) -> Result<Value, CommandError> {
        let response = self
            .client
            .send(self.request(method, path)?, self.timeout)
            .await;
        let response = response.map_err(|error| self.request_error(&error.to_string()))?;
        match response.status {
            StatusCode::OK => serde_json::from_slice(&response.body).map_err(|error| {
                self.request_error(&format!("the response is not valid JSON: {error}"))
                    .into()
            }),
            status => Err(self.status_error(status, &response.body).into()),
        }
    }

    /// Sends a GET request and returns the streaming response body.
    ///
    /// # Errors
    /// Fails if the server is unreachable or responds with an error.
    pub(super) async fn open(&self, path: &str) -> Result<PooledBody, CommandError> {
        let request = self.request(Method::GET, path)?;
        let response = tokio::time::timeout(TIMEOUT, self.client.open(request)).await;
        let response = response
            .map_err(|_| self.request_error(&format!("no response within {TIMEOUT:?}")))?
            .map_err(|error| self.request_error(&error.to_string()))?;
        let (head, body) = response.into_parts();
        if head.status == StatusCode::OK {
            return Ok(body);
        }
        let body_text = Limited::new(body, ERROR_BYTES_MAX).collect().await;
        let body_text = body_text.map_or_else(|_| Bytes::new(), |body_text| body_text.to_bytes());
        Err(self.status_error(head.status, &body_text).into())
    }

    fn request(&self, method: Method, path: &str) -> Result<Request<Full<Bytes>>, String> {
        let scheme = if self.server.contains("://") {
            ""
        } else {
            "http://"
        };
        let uri = format!("{scheme}{}{path}", self.server.trim_end_matches('/'));
        let uri: Uri = uri
            .parse()
            .map_err(|error| self.request_error(&format!("{error}")))?;
        let request = Request::builder().method(method).uri(uri);
        let request = request.body(Full::new(Bytes::new()));
        request.map_err(|error| self.request_error(&error.to_string()))
    }

    pub(super) fn status_error(&self, status: StatusCode, body_text: &[u8]) -> String {
        let body_text = escape_control(String::from_utf8_lossy(body_text).trim());
        let hint = match status {
            StatusCode::UNAUTHORIZED => {
                "a username and password are required: --server=http://NAME:PASSWORD@HOST"
            }
            StatusCode::NOT_FOUND if body_text.is_empty() => {
                "if --server.http.ui-path-prefix is set, append it to --server"
            }
            _ => &body_text,
        };
        self.request_error(&format!("{status}: {hint}"))
    }

    fn request_error(&self, cause: &str) -> String {
        format!(
            "request to {} failed: {cause}",
            without_password(self.server)
        )
    }
}

/// Runs a command's future on a single-threaded runtime.
///
/// # Errors
/// Returns the future's error, or an error if the runtime cannot be created.
pub(super) fn block_on<T, E: From<String>>(
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| format!("cannot start the async runtime: {error}"))?;
    runtime.block_on(work)
}

/// Removes the credentials from a URL so that it can be printed.
fn without_password(server: &str) -> String {
    let start = server.find("://").map_or(0, |colon| colon + 3);
    match server.rfind('@') {
        Some(at) if at > start => format!("{}{}", &server[..start], &server[at + 1..]),
        _ => server.to_owned(),
    }
}

/// Escapes control characters in untrusted text, which a terminal would otherwise interpret.
pub(super) fn escape_control(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\n' | '\t' => plain.push(character),
            character if character.is_control() => plain.extend(character.escape_default()),
            character => plain.push(character),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_removed_from_urls() {
        for (server, shown) in [
            ("http://me:pw@host:1/ui", "http://host:1/ui"),
            ("me:p@w@host:1", "host:1"),
            ("http://host:1", "http://host:1"),
        ] {
            assert_eq!(without_password(server), shown);
        }
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(
            escape_control("a\tb\n\u{1b}[2Jc\u{9b}d"),
            "a\tb\n\\u{1b}[2Jc\\u{9b}d"
        );
    }
}

//! Reads the responses to memcached's `stats` commands.

use std::collections::BTreeMap;

use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};

/// Maximum response size. There are about 60 lines for each of up to 63 slab classes.
const MAX_RESPONSE_BYTES: u64 = 4 << 20;

/// Statistics by name.
pub type Stats = BTreeMap<String, String>;

/// A response could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ResponseError {
    #[error("connection failed: {0}")]
    Io(#[from] std::io::Error),
    #[error("response is larger than {MAX_RESPONSE_BYTES} bytes")]
    TooLarge,
    #[error("the server closed the connection")]
    Closed,
    #[error("unexpected response {line:?} to {command}")]
    Unexpected { line: String, command: String },
}

/// Reads lines such as `STAT uptime 7` until `END`.
///
/// # Errors
/// If the connection fails, or the response to `command` is invalid or too large.
pub async fn read_stats(
    stream: &mut (impl AsyncBufRead + Unpin),
    command: &str,
) -> Result<Stats, ResponseError> {
    let mut stats = Stats::new();
    let mut response = stream.take(MAX_RESPONSE_BYTES);
    loop {
        let mut line = Vec::new();
        response.read_until(b'\n', &mut line).await?;
        let line = String::from_utf8_lossy(&line);
        match line.trim_end().split_once(' ') {
            None if line.starts_with("END") => return Ok(stats),
            Some(("STAT", stat)) => {
                let (name, value) = stat.split_once(' ').unwrap_or((stat, ""));
                stats.insert(name.to_owned(), value.to_owned());
            }
            _ if response.limit() == 0 => {
                return Err(ResponseError::TooLarge);
            }
            _ if line.is_empty() => return Err(ResponseError::Closed),
            _ => {
                return Err(ResponseError::Unexpected {
                    line: line.trim_end().to_owned(),
                    command: command.to_owned(),
                });
            }
        }
    }
}

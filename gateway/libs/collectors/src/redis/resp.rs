//! The Redis protocol, RESP2. A command is an array of strings, and gets one reply.

use std::time::Duration;

pub(super) use decoders::resp::RespReply;
use tokio::{
    io::{AsyncWriteExt, BufReader},
    time::timeout,
};

use crate::dial::Stream;

/// The reason a command failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RespError {
    /// The server rejected the command.
    #[error("{0}")]
    Refused(String),
    /// The connection is no longer usable.
    #[error("{0}")]
    Broken(String),
}

/// A command: its name and arguments.
pub(super) type Command = Vec<Vec<u8>>;

/// A connection to one server.
pub(super) struct RespConnection {
    stream: BufReader<Stream>,
    limit: Duration,
    broken: Option<String>,
}

impl RespConnection {
    /// Wraps a stream. `limit` is the timeout for each command.
    pub(super) fn new(stream: Stream, limit: Duration) -> Self {
        Self {
            stream: BufReader::new(stream),
            limit,
            broken: None,
        }
    }

    /// Whether the connection is no longer usable.
    pub(super) fn is_broken(&self) -> bool {
        self.broken.is_some()
    }

    /// Sends a command and returns its reply.
    pub(super) async fn execute(&mut self, words: &[&[u8]]) -> Result<RespReply, RespError> {
        let command = words.iter().map(|word| word.to_vec()).collect();
        let mut replies = self.execute_all(&[command]).await?;
        match replies.pop() {
            Some(RespReply::Refusal(reason)) => Err(RespError::Refused(reason)),
            Some(reply) => Ok(reply),
            None => Err(RespError::Broken(
                "the Redis server sent no reply".to_owned(),
            )),
        }
    }

    /// Pipelines several commands and returns their replies.
    pub(super) async fn execute_all(
        &mut self,
        commands: &[Command],
    ) -> Result<Vec<RespReply>, RespError> {
        if let Some(reason) = &self.broken {
            return Err(RespError::Broken(reason.clone()));
        }
        // If this future is cancelled, replies remain unread and the connection must not be reused.
        self.broken = Some("an earlier command was cancelled".to_owned());
        let replies = timeout(self.limit, self.exchange(commands)).await;
        let replies = replies.unwrap_or_else(|_| {
            let name = commands.first().and_then(|words| words.first());
            let name = name.map(|name| String::from_utf8_lossy(name));
            let name = name.unwrap_or_default();
            Err(format!("no reply to {name} within {:?}", self.limit))
        });
        self.broken = replies.as_ref().err().cloned();
        replies.map_err(RespError::Broken)
    }

    async fn exchange(&mut self, commands: &[Command]) -> Result<Vec<RespReply>, String> {
        let mut request = Vec::new();
        for words in commands {
            request.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
            for word in words {
                request.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
                request.extend_from_slice(word);
                request.extend_from_slice(b"\r\n");
            }
        }
        let failed = |error: std::io::Error| format!("connection failed: {error}");
        self.stream.write_all(&request).await.map_err(failed)?;
        self.stream.flush().await.map_err(failed)?;
        let mut replies = Vec::with_capacity(commands.len());
        for _ in commands {
            replies.push(decoders::resp::read_reply(&mut self.stream).await?);
        }
        Ok(replies)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;

    /// Parses `bytes` as a reply.
    async fn read_reply(bytes: &[u8]) -> Result<RespReply, RespError> {
        let (mut server, client) = duplex(1 << 16);
        server.write_all(bytes).await.unwrap();
        server.shutdown().await.unwrap();
        let stream = Box::new(client);
        let reply = RespConnection::new(stream, Duration::from_secs(5))
            .execute(&[b"PING"])
            .await;
        drop(server);
        reply
    }

    #[tokio::test]
    async fn parses_replies() {
        let text = |text: &str| RespReply::Text(text.into());
        for (bytes, reply) in [
            ("+PONG\r\n", text("PONG")),
            (":-3\r\n", RespReply::Number(-3)),
            ("$-1\r\n", RespReply::Nothing),
            ("*-1\r\n", RespReply::Nothing),
            ("$4\r\na\r\nb\r\n", text("a\r\nb")),
            ("*0\r\n", RespReply::List(Vec::new())),
            (
                "*3\r\n*1\r\n:1\r\n*0\r\n$1\r\nx\r\n",
                RespReply::List(vec![
                    RespReply::List(vec![RespReply::Number(1)]),
                    RespReply::List(Vec::new()),
                    text("x"),
                ]),
            ),
        ] {
            assert_eq!(read_reply(bytes.as_bytes()).await, Ok(reply), "{bytes:?}");
        }
    }

    #[tokio::test]
    async fn invalid_replies_are_errors() {
        let nested = "*1\r\n".repeat(decoders::resp::DEPTH + 1);
        for (bytes, reason) in [
            ("-NOAUTH no\r\n", "NOAUTH no"),
            ("HTTP/1.1 400 Bad Request\r\n", "invalid RESP"),
            ("\r\n", "invalid RESP"),
            ("$5\r\nab", "closed"),
            ("", "closed"),
            ("$99999999999\r\n", "more than"),
            (&nested, "levels deep"),
        ] {
            let error = read_reply(bytes.as_bytes()).await.unwrap_err().to_string();
            assert!(error.contains(reason), "{bytes:?}: {error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn hung_server_times_out_only_once() {
        let (_server, client) = duplex(1 << 10);
        let mut connection = RespConnection::new(Box::new(client), Duration::from_secs(5));
        let started_at = tokio::time::Instant::now();
        for _ in 0..3 {
            let error = connection.execute(&[b"INFO"]).await.unwrap_err();
            assert_eq!(
                error,
                RespError::Broken("no reply to INFO within 5s".to_owned())
            );
        }
        assert_eq!(started_at.elapsed(), Duration::from_secs(5));
    }
}

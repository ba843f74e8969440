//! Redis's protocol, RESP 2: commands go out as lists of texts, and each gets one reply.

use std::time::Duration;

use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    time::timeout,
};

use crate::dial::Stream;

/// Bytes of one reply. The largest that is asked for is a page of keys, or a value up to
/// [`super::keys::VALUE_BYTES`].
const REPLY_BYTES: u64 = 64 << 20;

/// Lists within lists of one reply: `XINFO` has three.
const DEPTH: usize = 8;

/// What a server answers.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Reply {
    Nothing,
    Number(i64),
    Text(Vec<u8>),
    List(Vec<Self>),
    /// What the server says against a command.
    Refusal(String),
}

impl Reply {
    /// As a text, whatever bytes are in it.
    pub(super) fn text(&self) -> Option<String> {
        match self {
            Self::Text(bytes) => Some(String::from_utf8_lossy(bytes).into_owned()),
            Self::Number(number) => Some(number.to_string()),
            _ => None,
        }
    }

    pub(super) fn number(&self) -> Option<f64> {
        match self {
            Self::Number(number) => Some(*number as f64),
            Self::Text(_) => self.text()?.parse().ok(),
            _ => None,
        }
    }

    /// The replies in it; none if it is no list.
    pub(super) fn list(&self) -> &[Self] {
        match self {
            Self::List(items) => items,
            _ => &[],
        }
    }

    /// Names and what stands behind each of them: how RESP 2 writes a map.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (String, &Self)> {
        let pairs = self.list().chunks_exact(2);
        pairs.filter_map(|pair| Some((pair[0].text()?, &pair[1])))
    }

    /// What stands behind a name.
    pub(super) fn get(&self, name: &str) -> Option<&Self> {
        let mut pairs = self.pairs();
        pairs.find_map(|(found, value)| (found == name).then_some(value))
    }
}

/// Why a command has no reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Error {
    /// The server does not do it.
    Refused(String),
    /// The connection cannot be used any longer.
    Broken(String),
}

impl Error {
    pub(super) fn sentence(self) -> String {
        match self {
            Self::Refused(why) | Self::Broken(why) => why,
        }
    }
}

/// A command: its name and arguments.
pub(super) type Command = Vec<Vec<u8>>;

/// A connection to one server.
pub(super) struct Connection {
    stream: BufReader<Stream>,
    limit: Duration,
    broken: Option<String>,
}

impl Connection {
    /// Over this stream. Each command may take so long.
    pub(super) fn new(stream: Stream, limit: Duration) -> Self {
        Self {
            stream: BufReader::new(stream),
            limit,
            broken: None,
        }
    }

    /// Whether it is of no use any longer.
    pub(super) fn is_broken(&self) -> bool {
        self.broken.is_some()
    }

    /// The reply to a command.
    pub(super) async fn ask(&mut self, words: &[&[u8]]) -> Result<Reply, Error> {
        let command = words.iter().map(|word| word.to_vec()).collect();
        let mut replies = self.ask_all(&[command]).await?;
        match replies.pop() {
            Some(Reply::Refusal(why)) => Err(Error::Refused(why)),
            Some(reply) => Ok(reply),
            None => Err(Error::Broken("there was no reply".to_owned())),
        }
    }

    /// The replies to several commands that go out together.
    pub(super) async fn ask_all(&mut self, commands: &[Command]) -> Result<Vec<Reply>, Error> {
        if let Some(why) = &self.broken {
            return Err(Error::Broken(why.clone()));
        }
        // Until all is read: who drops this half way leaves a connection that cannot be used.
        self.broken = Some("an earlier command was given up".to_owned());
        let asked = timeout(self.limit, self.exchange(commands)).await;
        let asked = asked.unwrap_or_else(|_| {
            let name = commands.first().and_then(|words| words.first());
            let name = name.map(|name| String::from_utf8_lossy(name));
            let name = name.unwrap_or_default();
            Err(format!("no answer to {name} within {:?}", self.limit))
        });
        self.broken = asked.as_ref().err().cloned();
        asked.map_err(Error::Broken)
    }

    async fn exchange(&mut self, commands: &[Command]) -> Result<Vec<Reply>, String> {
        let mut request = Vec::new();
        for words in commands {
            request.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
            for word in words {
                request.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
                request.extend_from_slice(word);
                request.extend_from_slice(b"\r\n");
            }
        }
        let failed = |error: std::io::Error| format!("the connection broke: {error}");
        self.stream.write_all(&request).await.map_err(failed)?;
        self.stream.flush().await.map_err(failed)?;
        let mut replies = Vec::with_capacity(commands.len());
        for _ in commands {
            replies.push(self.reply().await?);
        }
        Ok(replies)
    }

    async fn reply(&mut self) -> Result<Reply, String> {
        let mut left = REPLY_BYTES;
        // Lists that are not complete, each with how many replies it lacks.
        let mut open: Vec<(usize, Vec<Reply>)> = Vec::new();
        loop {
            let line = self.line(&mut left).await?;
            let (kind, rest) = line.split_at_checked(1).unwrap_or_default();
            let number = || {
                let number = rest.parse::<i64>();
                number.map_err(|_| format!("the server does not speak Redis's protocol: {line:?}"))
            };
            let mut reply = match kind {
                "+" => Reply::Text(rest.as_bytes().to_vec()),
                "-" => Reply::Refusal(rest.to_owned()),
                ":" => Reply::Number(number()?),
                "$" => match u64::try_from(number()?) {
                    Ok(length) => Reply::Text(self.bytes(length, &mut left).await?),
                    Err(_) => Reply::Nothing,
                },
                "*" => match usize::try_from(number()?) {
                    Ok(0) => Reply::List(Vec::new()),
                    Ok(_) if open.len() == DEPTH => {
                        return Err(format!("a reply has lists within more than {DEPTH} lists"));
                    }
                    Ok(length) => {
                        open.push((length, Vec::new()));
                        continue;
                    }
                    Err(_) => Reply::Nothing,
                },
                _ => {
                    return Err(format!(
                        "the server does not speak Redis's protocol: {line:?}"
                    ));
                }
            };
            loop {
                let Some((lacks, items)) = open.last_mut() else {
                    return Ok(reply);
                };
                items.push(reply);
                *lacks -= 1;
                if *lacks > 0 {
                    break;
                }
                reply = Reply::List(std::mem::take(items));
                open.pop();
            }
        }
    }

    /// A line without its end.
    async fn line(&mut self, left: &mut u64) -> Result<String, String> {
        let mut line = Vec::new();
        let read = (&mut self.stream)
            .take(*left)
            .read_until(b'\n', &mut line)
            .await;
        let read = read.map_err(|error| format!("the connection broke: {error}"))?;
        *left -= read as u64;
        match line.strip_suffix(b"\r\n") {
            Some(line) => Ok(String::from_utf8_lossy(line).into_owned()),
            None if *left == 0 => Err(too_large()),
            None => Err("the server closed the connection".to_owned()),
        }
    }

    async fn bytes(&mut self, length: u64, left: &mut u64) -> Result<Vec<u8>, String> {
        let whole = length.saturating_add(2);
        *left = left.checked_sub(whole).ok_or_else(too_large)?;
        let mut bytes = Vec::new();
        let read = (&mut self.stream).take(whole).read_to_end(&mut bytes).await;
        read.map_err(|error| format!("the connection broke: {error}"))?;
        if bytes.len() as u64 != whole {
            return Err("the server closed the connection".to_owned());
        }
        bytes.truncate(bytes.len() - 2);
        Ok(bytes)
    }
}

fn too_large() -> String {
    format!("a reply has more than {REPLY_BYTES} bytes")
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;

    /// The reply that these bytes say.
    async fn read(bytes: &[u8]) -> Result<Reply, Error> {
        let (mut server, client) = duplex(1 << 16);
        server.write_all(bytes).await.unwrap();
        server.shutdown().await.unwrap();
        let stream = Box::new(client);
        let answer = Connection::new(stream, Duration::from_secs(5))
            .ask(&[b"PING"])
            .await;
        drop(server);
        answer
    }

    #[tokio::test]
    async fn replies_are_read() {
        let text = |text: &str| Reply::Text(text.into());
        for (bytes, reply) in [
            ("+PONG\r\n", text("PONG")),
            (":-3\r\n", Reply::Number(-3)),
            ("$-1\r\n", Reply::Nothing),
            ("*-1\r\n", Reply::Nothing),
            ("$4\r\na\r\nb\r\n", text("a\r\nb")),
            ("*0\r\n", Reply::List(Vec::new())),
            (
                "*3\r\n*1\r\n:1\r\n*0\r\n$1\r\nx\r\n",
                Reply::List(vec![
                    Reply::List(vec![Reply::Number(1)]),
                    Reply::List(Vec::new()),
                    text("x"),
                ]),
            ),
        ] {
            assert_eq!(read(bytes.as_bytes()).await, Ok(reply), "{bytes:?}");
        }
    }

    #[tokio::test]
    async fn what_is_no_reply_is_an_error_that_says_so() {
        let nested = "*1\r\n".repeat(DEPTH + 1);
        for (bytes, why) in [
            ("-NOAUTH no\r\n", "NOAUTH no"),
            ("HTTP/1.1 400 Bad Request\r\n", "does not speak"),
            ("\r\n", "does not speak"),
            ("$5\r\nab", "closed"),
            ("", "closed"),
            ("$99999999999\r\n", "more than"),
            (&nested, "lists within"),
        ] {
            let error = read(bytes.as_bytes()).await.unwrap_err().sentence();
            assert!(error.contains(why), "{bytes:?}: {error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_hangs_is_asked_once() {
        let (_server, client) = duplex(1 << 10);
        let mut connection = Connection::new(Box::new(client), Duration::from_secs(5));
        let begun = tokio::time::Instant::now();
        for _ in 0..3 {
            let error = connection.ask(&[b"INFO"]).await.unwrap_err();
            assert_eq!(
                error,
                Error::Broken("no answer to INFO within 5s".to_owned())
            );
        }
        assert_eq!(begun.elapsed(), Duration::from_secs(5));
    }
}

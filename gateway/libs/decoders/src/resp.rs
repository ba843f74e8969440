//! Reads replies in the Redis protocol, RESP2.

use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};

/// Maximum reply size. The largest expected reply is a page of keys, or one key's value.
const REPLY_BYTES: u64 = 64 << 20;

/// Maximum nesting of arrays in a reply. `XINFO` has three levels.
pub const DEPTH: usize = 8;

/// A reply from the server.
#[derive(Clone, Debug, PartialEq)]
pub enum RespReply {
    Nothing,
    Number(i64),
    Text(Vec<u8>),
    List(Vec<Self>),
    /// An error reply.
    Refusal(String),
}

impl RespReply {
    /// The reply as a string, with invalid UTF-8 replaced.
    pub fn text(&self) -> Option<String> {
        match self {
            Self::Text(bytes) => Some(String::from_utf8_lossy(bytes).into_owned()),
            Self::Number(number) => Some(number.to_string()),
            _ => None,
        }
    }

    pub fn number(&self) -> Option<f64> {
        match self {
            Self::Number(number) => Some(*number as f64),
            Self::Text(_) => self.text()?.parse().ok(),
            _ => None,
        }
    }

    /// The elements of an array, or none for other replies.
    pub fn list(&self) -> &[Self] {
        match self {
            Self::List(items) => items,
            _ => &[],
        }
    }

    /// Iterates over a RESP2 map, which is an array of alternating names and values.
    pub fn pairs(&self) -> impl Iterator<Item = (String, &Self)> {
        let pairs = self.list().chunks_exact(2);
        pairs.filter_map(|pair| Some((pair[0].text()?, &pair[1])))
    }

    /// Looks up a name in a RESP2 map.
    pub fn get(&self, name: &str) -> Option<&Self> {
        let mut pairs = self.pairs();
        pairs.find_map(|(found, value)| (found == name).then_some(value))
    }
}

/// Reads one reply, and nothing after it.
pub async fn read_reply(stream: &mut (impl AsyncBufRead + Unpin)) -> Result<RespReply, String> {
    let mut left = REPLY_BYTES;
    // Incomplete arrays, each with its number of missing elements.
    let mut open: Vec<(usize, Vec<RespReply>)> = Vec::new();
    loop {
        let line = read_line(stream, &mut left).await?;
        let (kind, rest) = line.split_at_checked(1).unwrap_or_default();
        let number = || {
            let number = rest.parse::<i64>();
            number.map_err(|_| format!("invalid RESP reply: {line:?}"))
        };

        let mut reply = match kind {
            "+" => RespReply::Text(rest.as_bytes().to_vec()),
            "-" => RespReply::Refusal(rest.to_owned()),
            ":" => RespReply::Number(number()?),
            "$" => match u64::try_from(number()?) {
                Ok(length) => RespReply::Text(read_bytes(stream, length, &mut left).await?),
                Err(_) => RespReply::Nothing,
            },
            "*" => match usize::try_from(number()?) {
                Ok(0) => RespReply::List(Vec::new()),
                Ok(_) if open.len() == DEPTH => {
                    return Err(format!("reply is nested more than {DEPTH} levels deep"));
                }
                Ok(length) => {
                    open.push((length, Vec::new()));
                    continue;
                }
                Err(_) => RespReply::Nothing,
            },
            _ => {
                return Err(format!("invalid RESP reply: {line:?}"));
            }
        };

        loop {
            let Some((missing, items)) = open.last_mut() else {
                return Ok(reply);
            };
            items.push(reply);
            *missing -= 1;
            if *missing > 0 {
                break;
            }
            reply = RespReply::List(std::mem::take(items));
            open.pop();
        }
    }
}

/// Reads a line without its terminator.
async fn read_line(
    stream: &mut (impl AsyncBufRead + Unpin),
    left: &mut u64,
) -> Result<String, String> {
    let mut line = Vec::new();
    let read = stream.take(*left).read_until(b'\n', &mut line).await;
    let read = read.map_err(|error| format!("connection failed: {error}"))?;
    *left -= read as u64;
    match line.strip_suffix(b"\r\n") {
        Some(line) => Ok(String::from_utf8_lossy(line).into_owned()),
        None if *left == 0 => Err(too_large()),
        None => Err("the server closed the connection".to_owned()),
    }
}

async fn read_bytes(
    stream: &mut (impl AsyncBufRead + Unpin),
    length: u64,
    left: &mut u64,
) -> Result<Vec<u8>, String> {
    let whole = length.saturating_add(2);
    *left = left.checked_sub(whole).ok_or_else(too_large)?;
    let mut bytes = Vec::new();
    let read = stream.take(whole).read_to_end(&mut bytes).await;
    read.map_err(|error| format!("connection failed: {error}"))?;
    if bytes.len() as u64 != whole {
        return Err("the server closed the connection".to_owned());
    }
    bytes.truncate(bytes.len() - 2);
    Ok(bytes)
}

fn too_large() -> String {
    format!("a reply has more than {REPLY_BYTES} bytes")
}

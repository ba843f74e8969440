//! Calls of methods over D-Bus, as far as their arguments are strings and their results simple.

use std::{io, path::PathBuf};

use percent_encoding::percent_decode_str;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use crate::dial::Stream;

const SYSTEM_BUS: &str = "/var/run/dbus/system_bus_socket";

const METHOD_CALL: u8 = 1;
const METHOD_RETURN: u8 = 2;

/// Codes of a header's fields.
const PATH: u8 = 1;
const INTERFACE: u8 = 2;
const MEMBER: u8 = 3;
const ERROR_NAME: u8 = 4;
const REPLY_SERIAL: u8 = 5;
const DESTINATION: u8 = 6;
const SIGNATURE: u8 = 8;

/// Bytes before a header's fields, the last four of which are the length of these.
const FIXED_BYTES: usize = 16;
const MESSAGE_BYTES_MAX: u64 = 16 << 20;
const DEPTH_MAX: usize = 16;

/// A value of a message. A variant is what it holds.
#[derive(Debug, PartialEq)]
pub(super) enum Value {
    /// A byte, a boolean, or a number of 32 bits.
    Number(u32),
    /// A string, a path, or a signature.
    Text(String),
    /// An array or a struct.
    List(Vec<Self>),
}

impl Value {
    pub(super) fn text(&self) -> &str {
        match self {
            Self::Text(text) => text,
            _ => "",
        }
    }

    pub(super) fn list(&self) -> &[Self] {
        match self {
            Self::List(values) => values,
            _ => &[],
        }
    }
}

/// The socket of the system bus, given what `DBUS_SYSTEM_BUS_ADDRESS` says.
pub(super) fn system_socket(addresses: Option<&str>) -> Option<PathBuf> {
    let Some(addresses) = addresses.filter(|addresses| !addresses.is_empty()) else {
        return Some(SYSTEM_BUS.into());
    };
    let sockets = addresses
        .split(';')
        .filter_map(|address| address.strip_prefix("unix:"));
    let path = sockets
        .flat_map(|keys| keys.split(','))
        .find_map(|key| key.strip_prefix("path="))?;
    Some(
        percent_decode_str(path)
            .decode_utf8_lossy()
            .into_owned()
            .into(),
    )
}

/// A connection to a bus.
pub(super) struct Bus {
    stream: BufReader<Stream>,
    serial: u32,
}

impl Bus {
    /// Logs in as the user of this process.
    pub(super) async fn open(stream: Stream) -> io::Result<Self> {
        let mut stream = BufReader::new(stream);
        // The user's number in decimal digits, each of them in hexadecimal.
        let user = rustix::process::geteuid().as_raw().to_string();
        let user: String = user.chars().flat_map(|digit| ['3', digit]).collect();
        stream
            .write_all(format!("\0AUTH EXTERNAL {user}\r\n").as_bytes())
            .await?;
        let mut answer = String::new();
        (&mut stream).take(1024).read_line(&mut answer).await?;
        if !answer.starts_with("OK ") {
            return Err(io::Error::other("the bus refuses this user"));
        }
        stream.write_all(b"BEGIN\r\n").await?;
        let mut bus = Self { stream, serial: 0 };
        let name = "org.freedesktop.DBus";
        let greeted = bus
            .call(name, "/org/freedesktop/DBus", name, "Hello", &[])
            .await?;
        greeted.map_err(io::Error::other)?;
        Ok(bus)
    }

    /// The first result of a method, or the name of its error, after which the connection can still be used.
    pub(super) async fn call(
        &mut self,
        destination: &str,
        path: &str,
        interface: &str,
        member: &str,
        arguments: &[&str],
    ) -> io::Result<Result<Value, String>> {
        self.serial += 1;
        let fields = [
            (PATH, b'o', path),
            (INTERFACE, b's', interface),
            (MEMBER, b's', member),
            (DESTINATION, b's', destination),
        ];
        self.stream
            .write_all(&method_call(self.serial, &fields, arguments))
            .await?;
        loop {
            let message = self.receive().await?;
            let mut reader = Reader {
                message: &message,
                at: FIXED_BYTES - 4,
            };
            let header = reader.value(b"a(yv)", 0).ok_or_else(malformed)?;
            let field = |code: u8| {
                let mut fields = header.list().iter().map(Value::list);
                fields
                    .find(|field| field[0] == Value::Number(code.into()))
                    .map(|field| &field[1])
            };
            // The bus sends signals, too.
            if field(REPLY_SERIAL) != Some(&Value::Number(self.serial)) {
                continue;
            }
            if message[1] != METHOD_RETURN {
                return Ok(Err(field(ERROR_NAME).map_or("", Value::text).to_owned()));
            }
            reader.align(8);
            let signature = field(SIGNATURE).map_or("", Value::text);
            return reader
                .value(signature.as_bytes(), 0)
                .map(Ok)
                .ok_or_else(malformed);
        }
    }

    async fn receive(&mut self) -> io::Result<Vec<u8>> {
        let mut message = vec![0; FIXED_BYTES];
        self.stream.read_exact(&mut message).await?;
        let length = |at| {
            u64::from(
                Reader {
                    message: &message,
                    at,
                }
                .number()
                .unwrap_or_default(),
            )
        };
        let rest = length(FIXED_BYTES - 4).next_multiple_of(8) + length(4);
        if rest > MESSAGE_BYTES_MAX {
            return Err(malformed());
        }
        message.resize(FIXED_BYTES + rest as usize, 0);
        self.stream.read_exact(&mut message[FIXED_BYTES..]).await?;
        Ok(message)
    }
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a message cannot be read")
}

fn pad(bytes: &mut Vec<u8>, alignment: usize) {
    bytes.resize(bytes.len().next_multiple_of(alignment), 0);
}

fn push_string(bytes: &mut Vec<u8>, text: &str) {
    pad(bytes, 4);
    bytes.extend((text.len() as u32).to_le_bytes());
    bytes.extend(text.bytes().chain([0]));
}

fn method_call(serial: u32, fields: &[(u8, u8, &str)], arguments: &[&str]) -> Vec<u8> {
    let (mut header, mut body) = (Vec::new(), Vec::new());
    for (code, kind, text) in fields {
        header.extend([*code, 1, *kind, 0]);
        push_string(&mut header, text);
        pad(&mut header, 8);
    }
    header.extend([SIGNATURE, 1, b'g', 0, arguments.len() as u8]);
    for argument in arguments {
        header.push(b's');
        push_string(&mut body, argument);
    }
    header.push(0);
    message(METHOD_CALL, serial, header, &body)
}

fn message(kind: u8, serial: u32, mut fields: Vec<u8>, body: &[u8]) -> Vec<u8> {
    let numbers = [body.len() as u32, serial, fields.len() as u32].map(u32::to_le_bytes);
    pad(&mut fields, 8);
    [&[b'l', kind, 0, 1], numbers.as_flattened(), &fields, body].concat()
}

/// A place in a message, from whose start alignments count.
struct Reader<'a> {
    message: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    fn align(&mut self, alignment: usize) {
        self.at = self.at.next_multiple_of(alignment);
    }

    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let bytes = self.message.get(self.at..)?.get(..length)?;
        self.at += length;
        Some(bytes)
    }

    fn number(&mut self) -> Option<u32> {
        self.align(4);
        let bytes = *self.take(4)?.first_chunk()?;
        Some(match self.message[0] {
            b'B' => u32::from_be_bytes(bytes),
            _ => u32::from_le_bytes(bytes),
        })
    }

    fn text(&mut self, kind: u8) -> Option<String> {
        let length = match kind {
            b'g' => self.take(1)?[0].into(),
            _ => self.number()? as usize,
        };
        let text = String::from_utf8_lossy(self.take(length)?).into_owned();
        self.take(1).map(|_| text)
    }

    /// A value of the first type in a signature.
    fn value(&mut self, signature: &[u8], depth: usize) -> Option<Value> {
        let (kind, mut inner) = signature.split_first().filter(|_| depth < DEPTH_MAX)?;
        let mut values = Vec::new();
        match kind {
            b'y' => return Some(Value::Number(self.take(1)?[0].into())),
            b'b' | b'u' => return self.number().map(Value::Number),
            b's' | b'o' | b'g' => return self.text(*kind).map(Value::Text),
            b'v' => {
                let signature = self.text(b'g')?;
                return self.value(signature.as_bytes(), depth + 1);
            }
            b'a' => {
                let length = self.number()? as usize;
                self.align(if inner.first() == Some(&b'(') { 8 } else { 1 });
                let end = self.at.checked_add(length)?;
                while self.at < end {
                    values.push(self.value(inner, depth + 1)?);
                }
            }
            b'(' => {
                self.align(8);
                // A struct has at least one member, so an array of them comes to an end.
                while values.is_empty() || inner.first() != Some(&b')') {
                    // Behind a member of more than one letter this would lose its place.
                    inner.first().filter(|kind| !b"a(".contains(kind))?;
                    values.push(self.value(inner, depth + 1)?);
                    inner = &inner[1..];
                }
            }
            _ => return None,
        }
        Some(Value::List(values))
    }
}

#[cfg(test)]
pub(super) mod testing {
    //! What a bus sends.

    use super::*;

    /// The answer to a call; an error if it has no signature.
    pub(in crate::unix) fn reply(serial: u32, signature: &str, body: &[u8]) -> Vec<u8> {
        let mut fields = vec![REPLY_SERIAL, 1, b'u', 0];
        fields.extend(serial.to_le_bytes());
        fields.extend([SIGNATURE, 1, b'g', 0, signature.len() as u8]);
        fields.extend(signature.bytes().chain([0]));
        message(
            if signature.is_empty() {
                3
            } else {
                METHOD_RETURN
            },
            1,
            fields,
            body,
        )
    }

    /// Some bytes, and a string behind them.
    pub(in crate::unix) fn string(before: &[u8], text: &str) -> Vec<u8> {
        let mut bytes = before.to_vec();
        push_string(&mut bytes, text);
        bytes
    }

    /// An array of structs of strings, in which `#` stands for a number.
    pub(in crate::unix) fn structs(rows: &[&[&str]]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for row in rows {
            pad(&mut bytes, 8);
            for field in *row {
                pad(&mut bytes, 4);
                match *field {
                    "#" => bytes.extend(1000_u32.to_le_bytes()),
                    text => push_string(&mut bytes, text),
                }
            }
        }
        [&(bytes.len() as u64).to_le_bytes()[..], &bytes].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_environment_names_the_socket() {
        assert_eq!(system_socket(None), Some(SYSTEM_BUS.into()));
        let addresses = "tcp:host=a;unix:guid=1,path=/host/my%20bus";
        assert_eq!(system_socket(Some(addresses)), Some("/host/my bus".into()));
        assert_eq!(system_socket(Some("tcp:host=a")), None);
    }

    #[test]
    fn what_is_cut_short_or_has_no_end_is_no_value() {
        let read = |signature: &str, body: &[u8]| {
            let message = [b"B\0\0\0\0\0\0\0", body].concat();
            Reader {
                message: &message,
                at: 8,
            }
            .value(signature.as_bytes(), 0)
        };
        assert_eq!(read("u", &[0, 0, 1, 2]), Some(Value::Number(258)));
        assert_eq!(read("s", &[0, 0, 0, 9, b'a']), None);
        assert_eq!(read("a()", &[0, 0, 0, 8, 0, 0, 0, 0]), None);
        assert_eq!(read("v", &b"\x01v\0".repeat(100)), None);
    }
}

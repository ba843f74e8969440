//! TDS framing. Each message consists of packets with an eight-byte header.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

/// The default packet size.
const PACKET: usize = 4096;

const HEAD: usize = 8;

/// Maximum response size, enough for a hundred thousand rows.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Marks the last packet of a message.
const LAST: u8 = 1;

/// The message type.
#[derive(Clone, Copy, Debug)]
pub enum PacketKind {
    Batch = 0x01,
    Login = 0x10,
    Greeting = 0x12,
}

fn encode_header(kind: PacketKind, length: usize, is_last: bool, number: usize) -> [u8; HEAD] {
    let [high, low] = u16::try_from(HEAD + length)
        .unwrap_or(u16::MAX)
        .to_be_bytes();
    // Packet numbers wrap after 255.
    let [number, ..] = number.to_le_bytes();
    [kind as u8, u8::from(is_last), high, low, 0, 0, number, 0]
}

/// Sends a message.
///
/// # Errors
/// If the connection fails.
pub async fn send_message(
    stream: &mut (impl AsyncWrite + Unpin),
    kind: PacketKind,
    message: &[u8],
) -> io::Result<()> {
    let parts: Vec<&[u8]> = message.chunks(PACKET - HEAD).collect();
    let mut text = Vec::with_capacity(message.len() + parts.len() * HEAD);
    for (index, part) in parts.iter().enumerate() {
        text.extend(encode_header(
            kind,
            part.len(),
            index + 1 == parts.len(),
            index + 1,
        ));
        text.extend_from_slice(part);
    }
    stream.write_all(&text).await?;
    stream.flush().await
}

/// Reads a response.
///
/// # Errors
/// If the connection fails or the response is not valid TDS.
pub async fn receive_message(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut message = Vec::new();
    loop {
        let mut head = [0; HEAD];
        stream.read_exact(&mut head).await?;
        let length = usize::from(u16::from_be_bytes([head[2], head[3]]));
        let length = length
            .checked_sub(HEAD)
            .filter(|length| message.len() + length <= MAX_RESPONSE_BYTES);
        let Some(length) = length else {
            let reason = "the response is too large or not valid TDS";
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        };
        let begin = message.len();
        message.resize(begin + length, 0);
        stream.read_exact(&mut message[begin..]).await?;
        if head[1] & LAST != 0 {
            return Ok(message);
        }
    }
}

/// Returns the encryption option of a pre-login response.
pub fn parse_encryption(greeting: &[u8]) -> Option<u8> {
    let mut options = greeting.chunks(5);
    let offset = options.find_map(|option| match option {
        [1, high, low, ..] => Some(u16::from_be_bytes([*high, *low])),
        _ => None,
    });
    greeting.get(usize::from(offset?)).copied()
}

/// A stream that wraps the TLS handshake in TDS packets and passes data through afterwards.
pub struct TdsTlsStream<S> {
    inner: S,
    is_open: bool,
    /// The packet being sent.
    out: Vec<u8>,
    sent: usize,
    /// The header of the packet being read.
    head: Vec<u8>,
    left: usize,
}

impl<S: AsyncRead + Unpin> TdsTlsStream<S> {
    pub fn new(inner: S) -> Self {
        Self {
            inner,
            is_open: false,
            out: Vec::new(),
            sent: 0,
            head: Vec::new(),
            left: 0,
        }
    }

    /// Ends the handshake and switches to pass-through.
    pub fn open(&mut self) {
        self.is_open = true;
    }

    fn inner(&mut self) -> Pin<&mut S> {
        Pin::new(&mut self.inner)
    }

    /// Reads up to `bytes.len()` bytes.
    fn next(&mut self, context: &mut Context<'_>, bytes: &mut [u8]) -> Poll<io::Result<usize>> {
        let mut buffer = ReadBuf::new(bytes);
        ready!(self.inner().poll_read(context, &mut buffer))?;
        Poll::Ready(Ok(buffer.filled().len()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TdsTlsStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_open {
            return self.inner().poll_read(context, buffer);
        }

        while self.left == 0 {
            let mut bytes = [0; HEAD];
            let missing = HEAD - self.head.len();
            let read = ready!(self.next(context, &mut bytes[..missing]))?;
            if read == 0 {
                return Poll::Ready(Ok(()));
            }
            self.head.extend_from_slice(&bytes[..read]);
            if let [_, _, high, low, ..] = self.head[..]
                && self.head.len() == HEAD
            {
                let length = usize::from(u16::from_be_bytes([high, low]));
                self.left = length.saturating_sub(HEAD);
                self.head.clear();
            }
        }

        let mut bytes = [0; PACKET];
        let capacity = buffer.remaining().min(self.left).min(PACKET);
        let read = ready!(self.next(context, &mut bytes[..capacity]))?;
        self.left -= read;
        buffer.put_slice(&bytes[..read]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TdsTlsStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.is_open {
            return self.inner().poll_write(context, bytes);
        }
        if self.out.is_empty() {
            self.out = vec![0; HEAD];
        }
        let taken = bytes.len().min(PACKET - self.out.len());
        if taken == 0 {
            ready!(self.as_mut().poll_flush(context))?;
            return self.poll_write(context, bytes);
        }
        self.out.extend_from_slice(&bytes[..taken]);
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.sent == 0 && !self.out.is_empty() {
            let head = encode_header(PacketKind::Greeting, self.out.len() - HEAD, true, 1);
            self.out[..HEAD].copy_from_slice(&head);
        }
        while self.sent < self.out.len() {
            let out = std::mem::take(&mut self.out);
            let sent = self.sent;
            let written = self.inner().poll_write(context, &out[sent..]);
            self.out = out;
            match ready!(written)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.sent += written,
            }
        }
        self.out.clear();
        self.sent = 0;
        self.inner().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner().poll_shutdown(context)
    }
}

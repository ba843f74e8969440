//! Runs the `query_response` steps of a TCP or Unix socket probe.

use std::io;

use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

use super::{
    report::{self, ProbeGauge, ProbeReport},
    settings::{RegexPattern, SettingsError, null_as_default},
    tls::{TlsError, TlsSettings, encrypt},
};

pub(super) const FAILED_BY_REGEX: ProbeGauge = ProbeGauge::new(
    "probe_failed_due_to_regex",
    "Whether a regular expression check failed the probe.",
);
const FAILED_BY_BYTES: ProbeGauge = ProbeGauge::new(
    "probe_failed_due_to_bytes",
    "Whether an expect_bytes check failed the probe.",
);
const INFORMATION: ProbeGauge = ProbeGauge::new(
    "probe_expect_info",
    "Labels extracted from the matched response.",
);

/// Maximum line length, as in blackbox_exporter.
const LINE_BYTES: u64 = 64 << 10;

/// A step of `query_response` failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialogueError {
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("cannot send to the probe target: {0}")]
    Send(#[source] io::Error),
    #[error("cannot read a line from the probe target: {0}")]
    ReadLine(#[source] io::Error),
    #[error(
        "no line matched {expected:?} before the connection closed; the last line was \
                 {last:?}"
    )]
    NoMatch {
        expected: RegexPattern,
        last: String,
    },
    #[error("cannot read the expected bytes: {0}")]
    ReadBytes(#[source] io::Error),
    #[error("the response does not match expect_bytes")]
    BytesMismatch,
}

/// One step. Its parts run in the order expect, send, STARTTLS.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct QueryResponse {
    expect: Option<RegexPattern>,
    expect_bytes: String,
    #[serde(deserialize_with = "null_as_default")]
    labels: Vec<CaptureLabel>,
    pub(super) send: String,
    starttls: bool,
}

/// A label built from the captures of `expect`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct CaptureLabel {
    name: String,
    value: String,
}

impl QueryResponse {
    /// Rejects conflicting settings.
    pub(super) fn check(&self) -> Result<(), SettingsError> {
        if self.expect.is_some() && !self.expect_bytes.is_empty() {
            Err(SettingsError::Constraint(
                "expect and expect_bytes are mutually exclusive",
            ))
        } else {
            Ok(())
        }
    }
}

trait ReadWrite: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> ReadWrite for T {}

type Stream = BufReader<Box<dyn ReadWrite>>;

/// Runs the steps, after a TLS handshake if `is_secure` is set.
///
/// # Errors
/// Fails at the first step that does not succeed.
pub(super) async fn run_steps(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    is_secure: bool,
    steps: &[QueryResponse],
    tls: &TlsSettings,
    host: &str,
    report: &mut ProbeReport,
) -> Result<(), DialogueError> {
    let mut stream: Stream = BufReader::new(Box::new(stream));
    if is_secure {
        stream = start_tls(stream, tls, host, report).await?;
    }
    report.begin(report::ProbeStep::HttpResponse);

    for step in steps {
        let mut reply = step.send.clone().into_bytes();
        if let Some(expected) = &step.expect {
            let line = expect_line(&mut stream, expected, report).await?;
            if let Some(captures) = expected.regex().captures(&line) {
                reply.clear();
                captures.expand(step.send.as_bytes(), &mut reply);
                report_expect_info(&step.labels, &captures, report);
            }
        }
        if !step.expect_bytes.is_empty() {
            expect_bytes(&mut stream, step.expect_bytes.as_bytes(), report).await?;
        }
        if !reply.is_empty() {
            reply.push(b'\n');
            let sent = stream.get_mut().write_all(&reply).await;
            sent.map_err(DialogueError::Send)?;
            let flushed = stream.get_mut().flush().await;
            flushed.map_err(DialogueError::Send)?;
        }
        if step.starttls {
            stream = start_tls(stream, tls, host, report).await?;
        }
    }
    Ok(())
}

async fn start_tls(
    stream: Stream,
    tls: &TlsSettings,
    host: &str,
    report: &mut ProbeReport,
) -> Result<Stream, DialogueError> {
    let (stream, handshake) = encrypt(stream.into_inner(), tls, host, &[], report).await?;
    handshake.report(report);
    Ok(BufReader::new(Box::new(stream)))
}

/// Reads lines until one matches.
async fn expect_line<S: AsyncRead + Unpin>(
    stream: &mut BufReader<S>,
    expected: &RegexPattern,
    report: &mut ProbeReport,
) -> Result<Vec<u8>, DialogueError> {
    let mut last = Vec::new();
    loop {
        let line = read_line(stream).await;
        let line = line.map_err(DialogueError::ReadLine)?;
        let Some(line) = line else {
            report.set(&FAILED_BY_REGEX, 1.0);
            let last = String::from_utf8_lossy(&last);
            return Err(DialogueError::NoMatch {
                expected: expected.clone(),
                last: last.into_owned(),
            });
        };
        if expected.is_match(&line) {
            return Ok(line);
        }
        last = line;
    }
}

/// Reads a line without its terminator. Returns `None` at the end of the stream.
async fn read_line<S: AsyncRead + Unpin>(stream: &mut BufReader<S>) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    let mut limited = stream.take(LINE_BYTES);
    limited.read_until(b'\n', &mut line).await?;
    let is_whole = line.pop_if(|byte| *byte == b'\n').is_some();
    if !is_whole {
        if line.is_empty() {
            return Ok(None);
        }
        if line.len() as u64 == LINE_BYTES {
            let message = format!("line is longer than {LINE_BYTES} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
    }
    line.pop_if(|byte| *byte == b'\r');
    Ok(Some(line))
}

async fn expect_bytes<S: AsyncRead + Unpin>(
    stream: &mut BufReader<S>,
    expected: &[u8],
    report: &mut ProbeReport,
) -> Result<(), DialogueError> {
    report.set(&FAILED_BY_BYTES, 0.0);
    let mut captures = vec![0; expected.len()];
    let read = stream.read_exact(&mut captures).await;
    read.map_err(DialogueError::ReadBytes)?;
    if captures != expected {
        report.set(&FAILED_BY_BYTES, 1.0);
        return Err(DialogueError::BytesMismatch);
    }
    Ok(())
}

fn report_expect_info(
    labels: &[CaptureLabel],
    captures: &regex::bytes::Captures<'_>,
    report: &mut ProbeReport,
) {
    if labels.is_empty() {
        return;
    }
    let value = |label: &CaptureLabel| {
        let mut value = Vec::new();
        captures.expand(label.value.as_bytes(), &mut value);
        String::from_utf8_lossy(&value).into_owned()
    };
    let values: Vec<String> = labels.iter().map(value).collect();
    let pairs = labels.iter().zip(&values);
    let pairs: Vec<(&str, &str)> = pairs
        .map(|(label, value)| (&*label.name, &**value))
        .collect();
    report.set_with(&INFORMATION, &pairs, 1.0);
}

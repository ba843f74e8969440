//! `corten tap`: streams the data passing through a component of a running gateway.

use std::{
    io::{self, Write},
    process::ExitCode,
};

use http_body_util::BodyExt;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;

use super::{
    CommandError,
    admin::{AdminClient, block_on, escape_control},
    fail, write_streaming,
};
use crate::{admin::MARK, cli::TapOptions};

/// Characters to percent-encode in a URL path.
const UNSAFE: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'.')
    .remove(b'_')
    .remove(b'-');

/// Maximum size of a message without a delimiter.
const TEXT_BYTES_MAX: usize = 64 << 20;

/// Prints batches until interrupted or until `--count` is reached.
pub fn tap(options: &TapOptions) -> ExitCode {
    block_on(stream_batches(options)).map_or_else(fail, |()| ExitCode::SUCCESS)
}

async fn stream_batches(options: &TapOptions) -> Result<(), CommandError> {
    let id = utf8_percent_encode(&options.component, UNSAFE);
    let mut path = format!("/api/v0/web/debug/{id}?sampleProb={}", options.sample);
    for (name, value) in [
        ("selector", &options.selector),
        ("text", &options.text),
        ("tenant", &options.tenant),
    ] {
        if let Some(value) = value {
            path.push_str(&format!("&{name}={}", utf8_percent_encode(value, UNSAFE)));
        }
    }
    let mut body = AdminClient::new(&options.node)?.open(&path).await?;

    let mut texts = MessageSplitter::default();
    let mut remaining = options.count.unwrap_or(u64::MAX);
    let mut is_first = true;
    while let Some(frame) = body.frame().await {
        let frame =
            frame.map_err(|error| format!("lost the connection to the gateway: {error}"))?;
        let Ok(data) = frame.into_data() else {
            continue;
        };
        for text in texts.add(&data)? {
            if std::mem::take(&mut is_first) && text.is_empty() {
                let _ = writeln!(io::stderr(), "data is flowing, but nothing matches yet");
            }
            if text.is_empty() {
                continue;
            }
            let text = if options.json {
                format!(
                    "{}\n",
                    json!({ "component": options.component, "text": text })
                )
            } else {
                format!("{}\n", escape_control(text.trim_end()))
            };
            remaining -= 1;
            if !write_streaming(&text)? || remaining == 0 {
                return Ok(());
            }
        }
    }

    Err(format!(
        "the stream ended: the gateway stopped, {} was removed, or live debugging was disabled",
        options.component
    )
    .into())
}

/// Splits a byte stream into delimited messages.
#[derive(Default)]
struct MessageSplitter {
    buffer: Vec<u8>,
}

impl MessageSplitter {
    /// Appends bytes and returns the messages that they complete.
    fn add(&mut self, bytes: &[u8]) -> Result<Vec<String>, String> {
        let mark = MARK.as_bytes();
        // The delimiter may span two chunks.
        let mut from = self.buffer.len().saturating_sub(mark.len() - 1);
        self.buffer.extend_from_slice(bytes);

        let mut texts = Vec::new();
        let find = |buffer: &[u8], from: usize| {
            let found = buffer[from..].windows(mark.len());
            found.into_iter().position(|found| found == mark)
        };
        while let Some(at) = find(&self.buffer, from) {
            let text: Vec<u8> = self.buffer.drain(..from + at + mark.len()).collect();
            texts.push(String::from_utf8_lossy(&text[..text.len() - mark.len()]).into_owned());
            from = 0;
        }

        if self.buffer.len() > TEXT_BYTES_MAX {
            Err(
                "the response has no message delimiter; check that --server is a Corten admin \
                 server"
                    .to_owned(),
            )
        } else {
            Ok(texts)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_reassembled_for_any_chunk_size() {
        let whole = "one|;|t|;wo|;|\u{fc}|;|rest".as_bytes();
        for size in 1..=whole.len() {
            let mut texts = MessageSplitter::default();
            let found: Vec<String> = whole
                .chunks(size)
                .flat_map(|chunk| texts.add(chunk).unwrap())
                .collect();
            assert_eq!(found, ["one", "t|;wo", "\u{fc}"], "{size}");
        }
    }
}

//! The `otelcol.encoding.*` components, which decode logs for a receiver.

pub mod jsonlog;
pub mod text;

use protos::otlp::{
    common::v1::{AnyValue, any_value::Value},
    logs::v1::LogRecord,
};
use support::clock;

fn log_record(body: Option<Value>) -> LogRecord {
    LogRecord {
        observed_time_unix_nano: clock::log_time(),
        body: Some(AnyValue { value: body }),
        ..LogRecord::default()
    }
}

#[cfg(test)]
mod testing {
    use std::io;

    use otelcol_shared::{
        handler::{LogDecoder, RecordSink},
        text::json_value,
    };
    use protos::otlp::logs::v1::LogRecord;

    /// Collects bodies, and has 1 MiB for decoding each.
    #[derive(Default)]
    struct BodySink {
        bodies: Vec<serde_json::Value>,
        reserved: usize,
    }

    impl RecordSink for BodySink {
        fn reserve(&mut self, bytes: usize) -> io::Result<()> {
            self.reserved += bytes;
            if self.reserved > 1 << 20 {
                return Err(io::Error::other("too many bytes of memory"));
            }
            Ok(())
        }

        fn push(&mut self, record: &LogRecord) -> io::Result<()> {
            self.reserved = 0;
            self.bodies.push(json_value(record.body.as_ref()));
            Ok(())
        }
    }

    /// Returns the bodies of a document's records as a JSON array.
    pub(super) fn decode_bodies(
        decoder: &dyn LogDecoder,
        mut input: &[u8],
    ) -> Result<String, String> {
        let mut sink = BodySink::default();
        let result = decoder.decode(&mut input, &mut sink);
        result.map_err(|error| error.to_string())?;
        Ok(serde_json::Value::from(sink.bodies).to_string())
    }
}

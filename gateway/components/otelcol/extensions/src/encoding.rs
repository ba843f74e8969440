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
    use engine::batch::{BatchContext, MemoryBudget, WorkingMemory};
    use otelcol_shared::{handler::LogDecoder, text::json_value};
    use protos::otlp::{ExportLogsServiceRequest, Message};

    /// Returns the bodies of a document's records as a JSON array.
    pub(super) fn decode_bodies(decoder: &dyn LogDecoder, input: &[u8]) -> Result<String, String> {
        let mut memory = WorkingMemory::new(&MemoryBudget::new(8 << 20), &BatchContext::default());
        let request = decoder.decode(input, &mut memory);
        let request = request.map_err(|refusal| refusal.to_string())?;
        let request = ExportLogsServiceRequest::decode(&*request).unwrap();
        let records = request.resource_logs[0].scope_logs[0].log_records.iter();
        let bodies = records.map(|record| json_value(record.body.as_ref()));
        Ok(bodies.collect::<serde_json::Value>().to_string())
    }
}

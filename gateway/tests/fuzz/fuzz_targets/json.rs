//! Accepted JSON must become valid, canonical protobuf, and protobuf must become the JSON of its
//! decoded form.

#![no_main]

use libfuzzer_sys::fuzz_target;
use protos::otlp::{
    ExportLogsServiceRequest, ExportMetricsServiceRequest, ExportTraceServiceRequest, Message,
};
use protos::response::PartialSuccess;
use protos::status::Status;
use protos::{Budget, Signal, check, json};

/// Re-encodes a request with the generated types.
fn encoded_again(signal: Signal, body: &[u8]) -> Vec<u8> {
    const VALID: &str = "check accepted the body";
    match signal {
        Signal::Logs => ExportLogsServiceRequest::decode(body)
            .expect(VALID)
            .encode_to_vec(),
        Signal::Metrics => ExportMetricsServiceRequest::decode(body)
            .expect(VALID)
            .encode_to_vec(),
        Signal::Traces => ExportTraceServiceRequest::decode(body)
            .expect(VALID)
            .encode_to_vec(),
    }
}

fuzz_target!(|input: &[u8]| {
    for signal in Signal::ALL {
        if let Ok(body) = json::to_protobuf(signal, input, &Budget::default()) {
            check(signal, &body, &Budget::default()).expect("the output is valid");
            let text = json::from_protobuf(signal, &body).expect("it is valid");
            let again = json::to_protobuf(signal, text.as_bytes(), &Budget::default());
            let again = again.expect("the output parses back");
            // A duplicated message is merged when it is written as JSON.
            assert_eq!(json::from_protobuf(signal, &again).as_ref(), Ok(&text));
        }
        if let Ok(text) = json::from_protobuf(signal, input) {
            let again = encoded_again(signal, input);
            let decoded = json::from_protobuf(signal, &again).expect("it is valid");
            // The decoder treats negative zero as absent.
            assert!(
                text == decoded || text.contains("-0.0"),
                "{text}\n{decoded}"
            );
            let read = json::to_protobuf(signal, text.as_bytes(), &Budget::UNLIMITED);
            let read = read.expect("the output parses back");
            assert_eq!(json::from_protobuf(signal, &read).as_ref(), Ok(&text));
        }
        if let Ok(partial) = PartialSuccess::decode_json(signal, input) {
            let text = partial.encode_json(signal);
            assert_eq!(
                PartialSuccess::decode_json(signal, text.as_bytes()),
                Ok(partial)
            );
        }
    }
    if let Ok(status) = Status::decode_json(input) {
        let text = status.encode_json();
        let again = Status::decode_json(text.as_bytes()).expect("the output parses back");
        assert_eq!(again.encode_json(), text);
    }
});

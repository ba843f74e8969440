//! Properties of the `stanza` crate.

use protos::{Budget, Signal, write};
use stanza::{
    beats,
    syslog::{CiscoOptions, FrameDecoder, FramingConfig, SyslogMessage},
};

const NOW: u64 = 1_700_000_000_000_000_000;

const CISCO: CiscoOptions = CiscoOptions {
    message_counter: true,
    sequence_number: true,
    hostname: true,
};

const TCP: FramingConfig = FramingConfig {
    end: b'\n',
    is_raw: false,
    is_datagram: false,
    joins_lines: true,
    message_bytes_max: 200,
};

/// Every Beats event becomes one valid log record. Returns 1 if it was parsed, and 0 if stored as text.
pub fn check_beats(input: &[u8]) -> u64 {
    let parsed = beats::encode_record(input, NOW);
    let is_parsed = parsed.is_ok();
    let record = parsed
        .unwrap_or_else(|error| beats::encode_unparsed_record(input, &error.to_string(), NOW));

    // The field numbers of `log_records`, `scope_logs` and `resource_logs`.
    let request = [2, 2, 1].into_iter().fold(record, |inner, number| {
        let mut outer = Vec::new();
        write::bytes(&mut outer, number, &inner);
        outer
    });
    let checked = protos::check(Signal::Logs, &request, &Budget::UNLIMITED);
    assert_eq!(checked.expect("the output is valid OTLP").items, 1);
    u64::from(is_parsed)
}

/// Framing does not depend on how the bytes arrive, and every frame can be parsed. Returns the number of frames.
pub fn check_syslog(input: &[u8]) -> u64 {
    let mut frames = split_frames(
        input,
        usize::MAX,
        FramingConfig {
            is_datagram: true,
            ..TCP
        },
    );
    for is_raw in [false, true] {
        let framing = FramingConfig { is_raw, ..TCP };
        let stream_frames = split_frames(input, usize::MAX, framing);
        assert_eq!(split_frames(input, 1, framing), stream_frames);
        frames.extend(stream_frames);
    }

    for frame in &frames {
        check_message(&SyslogMessage::raw(frame));
        check_message(&SyslogMessage::read(frame, None));
        check_message(&SyslogMessage::read(frame, Some(CISCO)));
    }
    frames.len() as u64
}

fn split_frames(input: &[u8], read_size: usize, framing: FramingConfig) -> Vec<String> {
    let mut decoder = FrameDecoder::new(framing);
    let mut frames = Vec::new();
    for bytes in input.chunks(read_size).chain([&[][..]]) {
        decoder.buffer().extend_from_slice(bytes);
        while let Some(frame) = decoder.next(!bytes.is_empty()) {
            frames.push(String::from_utf8_lossy(frame).into_owned());
        }
        decoder.compact();
    }

    frames.extend(
        decoder
            .rest()
            .map(|frame| String::from_utf8_lossy(frame).into_owned()),
    );
    frames
}

fn check_message(message: &SyslogMessage<'_>) {
    if let Some(priority) = message.priority {
        assert!(!priority.facility().is_empty() && !priority.severity().is_empty());
    }

    let value_bytes: usize = message.data().map(|(_, _, value)| value.len()).sum();
    assert!(value_bytes <= message.data.len());

    // A time may be out of range, but resolving it must not overflow.
    let now = "2024-02-29T00:00:00Z".parse().ok();
    std::hint::black_box(message.time.and_then(|time| time.time(now)));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutation::check_mutated_seeds;

    #[test]
    fn mutated_streams_are_framed_and_parsed() {
        check_mutated_seeds("syslog", check_syslog);
    }

    #[test]
    fn mutated_beats_input_is_decoded_or_rejected() {
        check_mutated_seeds("beats", check_beats);
    }

    #[test]
    fn deeply_nested_beats_events_become_valid_otlp() {
        for depth in 1..=150 {
            for (open, close) in [(r#"{"a":"#, "}"), ("[", "]"), (r#"[{"a":"#, "}]")] {
                let event = format!(r#"{{"a":{}1{}}}"#, open.repeat(depth), close.repeat(depth));
                assert_eq!(check_beats(event.as_bytes()), 1, "{event}");
            }
        }
    }
}

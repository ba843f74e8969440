//! Properties of the `decoders` crate.

use std::{
    io,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use decoders::{
    dns, docker, gelf, heroku, http2, icmp,
    kafka::{
        self,
        relay::{PendingRequests, relay_requests, relay_responses},
    },
    loki_labels, lumberjack, memcached, nginx, ntp, pod_logs, pyroscope_query, resp, snmp, statsd,
    tds,
    tracestate::{self, TraceState, threshold::RejectionThreshold},
    zookeeper,
};
use gocompat::logfmt;
use hickory_resolver::proto::{rr::Record, serialize::binary::BinDecodable};
use tokio::{
    io::{AsyncRead, AsyncReadExt, BufReader, ReadBuf},
    sync::Semaphore,
};

const EVENT_BYTES_MAX: usize = 1 << 16;

/// Small enough that short inputs have frames to split.
const HTTP2_FRAME_SIZE: u32 = 16;

/// Returns one byte per read.
struct BytewiseReader<'a>(&'a [u8]);

impl AsyncRead for BytewiseReader<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        buffer.put_slice(self.0.split_off(..1).unwrap_or_default());
        Poll::Ready(Ok(()))
    }
}

fn expect_ready<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("the decoder waits although all input has arrived"),
    }
}

/// The lines and the error do not depend on how the bytes arrive.
pub fn check_docker(input: &[u8]) -> u64 {
    let decode = |has_terminal, read_size| {
        let mut decoder = docker::LogDecoder::new(has_terminal);
        let mut lines = Vec::new();
        for bytes in input.chunks(read_size) {
            decoder.push(bytes);
            while let Ok(Some(line)) = decoder.next_line() {
                lines.push(line);
            }
        }

        let error = decoder.next_line().err();
        lines.extend(decoder.rest());
        (lines, error, decoder.invalid_chunks)
    };

    let mut lines = 0;
    for has_terminal in [false, true] {
        let decoded = decode(has_terminal, usize::MAX);
        assert_eq!(decode(has_terminal, 7), decoded);
        lines += decoded.0.len() as u64;
    }
    lines
}

/// Unchunked packets are unchanged, and no packet is used or counted twice. In the input, each
/// packet follows its one-byte length.
pub fn check_gelf(mut input: &[u8]) -> u64 {
    let mut assembler = gelf::ChunkAssembler::default();
    let mut packets = 0;
    let mut messages = 0;
    let mut unused_bytes = 0;

    while let Some(&length) = input.split_off_first()
        && let Some(packet) = input.split_off(..usize::from(length))
    {
        packets += 1;
        unused_bytes += packet.len();

        let message = assembler.add(Bytes::copy_from_slice(packet));
        if !packet.starts_with(b"\x1e\x0f") {
            assert_eq!(message.as_deref(), Some(packet));
        }
        if let Some(message) = message {
            assert!(message.len() <= unused_bytes);
            unused_bytes -= message.len();
            messages += 1;
        }
    }

    assert!(messages + assembler.lost <= packets);
    messages
}

/// Every step advances, also past a malformed message, until the body is consumed.
pub fn check_heroku(mut input: &[u8]) -> u64 {
    let mut messages = 0;
    let mut previous_length = input.len();
    while let Some(message) = heroku::next_message(&mut input).transpose() {
        assert!(input.len() < previous_length);
        previous_length = input.len();
        messages += u64::from(message.is_ok());
    }

    assert!(input.is_empty());
    messages
}

/// Splitting frames preserves payloads and pings, and does not depend on how the bytes arrive.
pub fn check_http2(input: &[u8]) -> u64 {
    let track = |bytes: &[u8], read_size| {
        let mut tracker = http2::Http2FrameTracker::after(http2::PREFACE);
        let pings: u32 = bytes
            .chunks(read_size)
            .map(|chunk| tracker.count_pings(chunk))
            .sum();
        assert_eq!(tracker.last_stream >> 31, 0);
        (pings, tracker.last_stream, tracker.is_at_boundary())
    };
    assert_eq!(track(input, 1), track(input, usize::MAX));

    // With a permit, only an incomplete header is withheld.
    let unsplit = limit_frames(input, 1, 4096);
    assert!(input.starts_with(&unsplit) && input.len() - unsplit.len() < http2::HEADER);

    let split = limit_frames(input, 0, 4096);
    assert_eq!(limit_frames(BytewiseReader(input), 0, 4096), split);
    assert_eq!(limit_frames(input, 0, 5), split);

    let frames = parse_frames(&split);
    for (header, _) in &frames {
        if http2::length(*header) > http2::FRAME_MAX {
            // h2 closes the connection here.
            return 0;
        }
        assert!(http2::length(*header) <= HTTP2_FRAME_SIZE);
    }

    let sent_payload = parse_frames(input)
        .into_iter()
        .flat_map(|(_, payload)| payload);
    assert!(sent_payload.eq(frames.iter().flat_map(|(_, payload)| *payload)));
    assert_eq!(track(&split, usize::MAX), track(&unsplit, usize::MAX));
    frames.len() as u64
}

fn limit_frames(mut stream: impl AsyncRead + Unpin, permits: usize, read_size: usize) -> Vec<u8> {
    let permits = Arc::new(Semaphore::new(permits));
    let mut limiter = http2::LargeFrameLimiter::new(HTTP2_FRAME_SIZE, permits);
    let mut context = Context::from_waker(Waker::noop());
    let mut storage = vec![0; read_size];
    let mut output = Vec::new();

    loop {
        let mut buffer = ReadBuf::new(&mut storage);
        let result = limiter.poll_read_from(&mut stream, &mut context, &mut buffer);
        assert!(matches!(result, Poll::Ready(Ok(()))));
        if buffer.filled().is_empty() {
            return output;
        }
        output.extend_from_slice(buffer.filled());
    }
}

/// The last payload may be truncated.
fn parse_frames(connection: &[u8]) -> Vec<(http2::Header, &[u8])> {
    let mut remaining = connection.get(http2::PREFACE..).unwrap_or_default();
    let mut frames = Vec::new();
    while let Some((&header, rest)) = remaining.split_first_chunk() {
        let length = rest.len().min(http2::length(header) as usize);
        frames.push((header, &rest[..length]));
        remaining = &rest[length..];
    }
    frames
}

/// A rewritten response is valid and names only the tunnel. The first byte is the API version.
pub fn check_kafka(input: &[u8]) -> u64 {
    let Some((&version, body)) = input.split_first() else {
        return 0;
    };
    let expect_tunnel = |broker: &str| {
        assert_eq!(broker, "127.0.0.1:7");
        Ok(7)
    };

    let mut responses = 0;
    for key in [
        kafka::METADATA,
        kafka::FIND_COORDINATOR,
        kafka::API_VERSIONS,
    ] {
        if let Ok(rewritten) = kafka::rewrite_response(key, version.into(), body, &|_| Ok(7)) {
            let repeated = kafka::rewrite_response(key, version.into(), &rewritten, &expect_tunnel);
            assert_eq!(repeated.ok(), Some(rewritten));
            responses += 1;
        }
    }

    let partitions = kafka::read_assignment(input).unwrap_or_default();
    assert!(partitions.len() * size_of::<i32>() <= input.len());
    responses + partitions.len() as u64
}

/// Only the responses to pending requests change, and no frame depends on how the bytes arrive.
pub fn check_kafka_relay(input: &[u8]) -> u64 {
    let pending = PendingRequests::default();
    let mut requests = Vec::new();
    let result = expect_ready(relay_requests(
        BytewiseReader(input),
        &mut requests,
        &pending,
    ));
    assert!(result.is_err_and(|error| error.kind() == io::ErrorKind::UnexpectedEof));
    assert_eq!(
        split_kafka_frames(&requests, 8),
        split_kafka_frames(input, 8)
    );

    // The input serves as both directions, so that a request in it can select a response in it.
    let responses = relay_kafka_responses(input, &pending);
    assert_eq!(
        relay_kafka_responses(BytewiseReader(input), &pending),
        responses
    );

    let mut rewritten = 0;
    let mut expected = Vec::new();
    for frame in split_kafka_frames(input, 4) {
        let (correlation_id, body) = frame.split_first_chunk().expect("the frame has a header");
        let Some((key, version)) = pending.lock().remove(&i32::from_be_bytes(*correlation_id))
        else {
            expected.push(frame.to_vec());
            continue;
        };
        let Ok(body) = kafka::rewrite_response(key, version, body, &|_| Ok(7)) else {
            break;
        };
        expected.push([&correlation_id[..], &body].concat());
        rewritten += 1;
    }

    assert_eq!(split_kafka_frames(&responses, 4), expected);
    rewritten
}

fn relay_kafka_responses(broker: impl AsyncRead + Unpin, pending: &PendingRequests) -> Vec<u8> {
    let pending = PendingRequests::new(pending.lock().clone());
    let mut responses = Vec::new();
    // The relay always stops with an error, at a malformed response or at the end of the input.
    let _ = expect_ready(relay_responses(broker, &mut responses, &pending, &|_| {
        Ok(7)
    }));
    responses
}

/// Returns the leading frames that are complete and long enough for their header.
fn split_kafka_frames(mut stream: &[u8], header_bytes: usize) -> Vec<&[u8]> {
    let mut frames = Vec::new();
    while let Some((&prefix, rest)) = stream.split_first_chunk() {
        let length = u32::from_be_bytes(prefix) as usize;
        if !(header_bytes..=rest.len()).contains(&length) {
            break;
        }
        frames.push(&rest[..length]);
        stream = &rest[length..];
    }
    frames
}

/// The complete windows do not depend on how the bytes arrive.
pub fn check_lumberjack(input: &[u8]) -> u64 {
    let mut whole = lumberjack::FrameReader::new(input, EVENT_BYTES_MAX as u64);
    let mut bytewise = lumberjack::FrameReader::new(BytewiseReader(input), EVENT_BYTES_MAX as u64);

    let mut events = 0;
    loop {
        let window = expect_ready(read_window(&mut whole));
        assert_eq!(expect_ready(read_window(&mut bytewise)), window);
        match window {
            Some(window) => events += window.len() as u64,
            None => return events,
        }
    }
}

async fn read_window(
    frames: &mut lumberjack::FrameReader<impl AsyncRead + Unpin>,
) -> Option<Vec<(u32, Vec<u8>)>> {
    let mut events = Vec::new();
    for _ in 0..frames.window().await.ok()?? {
        let (sequence, length) = frames.event().await.ok()?;
        let mut event = (length <= EVENT_BYTES_MAX).then(|| vec![0; length])?;
        frames.read_exact(&mut event).await.ok()?;
        events.push((sequence, event));
    }

    frames.end_window().await.ok()?;
    Some(events)
}

/// Statistics survive a round trip, need their `END`, and do not depend on how the bytes arrive.
pub fn check_memcached(input: &[u8]) -> u64 {
    let decode = |bytes: &[u8], read_size| {
        let mut stream = BufReader::with_capacity(read_size, bytes);
        expect_ready(memcached::read_stats(&mut stream, "stats")).map_err(|error| error.to_string())
    };
    let decoded = decode(input, 4096);
    assert_eq!(decode(input, 1), decoded);
    let Ok(stats) = &decoded else {
        return 0;
    };

    let mut encoded = String::new();
    for (name, value) in stats {
        encoded.extend(["STAT ", name, " ", value, "\r\n"]);
    }
    assert!(decode(encoded.as_bytes(), 4096).is_err());

    encoded.push_str("END\r\n");
    assert_eq!(decode(encoded.as_bytes(), 4096), decoded);
    stats.len() as u64
}

/// The numbers survive a round trip, and a page with one more or one fewer is rejected.
pub fn check_nginx(input: &[u8]) -> u64 {
    let Some(numbers) = nginx::parse_status_page(input) else {
        return 0;
    };
    assert_eq!(nginx::parse_status_page(&[input, b" 1"].concat()), None);

    let mut page = String::from("Active connections:");
    for number in numbers {
        assert_eq!(nginx::parse_status_page(page.as_bytes()), None);
        page.extend([" ", &number.to_string()]);
    }
    assert_eq!(nginx::parse_status_page(page.as_bytes()), Some(numbers));
    1
}

/// Every line that is not empty becomes an entry or a message, however the bytes arrive.
pub fn check_pod_logs(input: &[u8]) -> u64 {
    let decode = |read_size| {
        let mut decoder = pod_logs::LineDecoder::default();
        let mut lines = Vec::new();
        for bytes in input.chunks(read_size) {
            decoder.push(bytes);
            lines.extend(std::iter::from_fn(|| decoder.next_line()));
        }
        lines.extend(decoder.rest());
        (lines, decoder.messages)
    };
    let decoded = decode(usize::MAX);
    assert_eq!(decode(1), decoded);

    let (lines, messages) = decoded;
    let expected = input
        .split(|byte| *byte == b'\n')
        .filter(|line| !matches!(line, [] | [b'\r']));
    assert_eq!(lines.len() + messages.len(), expected.count());
    lines.len() as u64
}

/// A reply needs exactly the bytes that it consumed, however they arrive.
pub fn check_resp(input: &[u8]) -> u64 {
    let read_bytewise =
        |bytes| expect_ready(resp::read_reply(&mut BufReader::new(BytewiseReader(bytes))));
    let mut rest = input;
    let reply = expect_ready(resp::read_reply(&mut rest));

    let length = input.len() - rest.len();
    assert_eq!(read_bytewise(&input[..length]), reply);
    assert!(read_bytewise(&input[..length.saturating_sub(1)]).is_err());
    u64::from(reply.is_ok())
}

/// In both dialects, accepted lines have valid names, and values that cannot corrupt a sum.
pub fn check_statsd(input: &[u8]) -> u64 {
    let lines = input.split(|byte| *byte == b'\n');
    lines
        .map(|line| check_receiver_line(line) + check_exporter_line(line))
        .sum()
}

fn check_receiver_line(line: &[u8]) -> u64 {
    let Ok((series, sample)) = statsd::receiver::parse_line(&String::from_utf8_lossy(line), true)
    else {
        return 0;
    };

    assert!(!series.name.is_empty() && !series.tags.contains_key(""));
    assert!(sample.value.is_finite());
    assert!(sample.rate > 0.0 && sample.rate <= 1.0);
    1
}

fn check_exporter_line(line: &[u8]) -> u64 {
    use statsd::exporter::{EventKind, ParseCounts, TagFormats, parse_line};

    let formats = TagFormats {
        dogstatsd: true,
        influxdb: true,
        librato: true,
        signalfx: true,
    };
    let mut counts = ParseCounts::default();
    let events = parse_line(line, formats, &mut counts);
    assert!(events.len() as f64 <= counts.samples);

    for event in &events {
        assert!(event.times > 0);
        assert!(event.kind == EventKind::Gauge || event.value.is_finite());
        for name in event.labels.keys() {
            assert!(!name.starts_with("__"));
            assert!(name.starts_with(|first: char| !first.is_ascii_digit()));
            assert!(
                name.bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
            );
        }
    }
    events.len() as u64
}

/// Every row has a value for each column.
pub fn check_tds(input: &[u8]) -> u64 {
    let response = tds::TdsResponse::read(input).unwrap_or_default();
    for row in &response.rows {
        assert_eq!(row.len(), response.columns.len());
    }
    response.rows.len() as u64
}

/// Both packet readers return the same message however the bytes arrive, and it survives a round trip.
pub fn check_tds_packets(input: &[u8]) -> u64 {
    use tds::packets::{PacketKind, parse_encryption, receive_message, send_message};

    let read_bytewise =
        |bytes: &[u8]| expect_ready(receive_message(&mut BytewiseReader(bytes))).ok();
    let mut rest = input;
    let message = expect_ready(receive_message(&mut rest)).ok();
    assert_eq!(read_bytewise(input), message);
    assert_eq!(
        read_tds_handshake(BytewiseReader(input)),
        read_tds_handshake(input)
    );
    let Some(message) = message.filter(|message| !message.is_empty()) else {
        return 0;
    };

    let length = input.len() - rest.len();
    assert_eq!(read_tds_handshake(&input[..length]), message);
    assert_eq!(read_bytewise(&input[..length - 1]), None);
    assert!(parse_encryption(&message).is_none_or(|option| message.contains(&option)));

    let mut encoded = Vec::new();
    expect_ready(send_message(&mut encoded, PacketKind::Batch, &message))
        .expect("writing to memory succeeds");
    assert_eq!(read_bytewise(&encoded), Some(message));
    1
}

fn read_tds_handshake(stream: impl AsyncRead + Unpin) -> Vec<u8> {
    let mut stream = tds::packets::TdsTlsStream::new(stream);
    let mut handshake = Vec::new();
    expect_ready(stream.read_to_end(&mut handshake)).expect("reading from memory succeeds");
    handshake
}

/// A truncated list of children is an error, and never a shorter list.
pub fn check_zookeeper(input: &[u8]) -> u64 {
    let read_children = |frame: &mut Bytes| {
        zookeeper::read_error_code(frame)?;
        zookeeper::read_strings(frame)
    };
    let frame = Bytes::copy_from_slice(input);
    let mut rest = frame.clone();
    let Ok(children) = read_children(&mut rest) else {
        return 0;
    };

    let length = frame.len() - rest.len();
    assert!(read_children(&mut frame.slice(..length - 1)).is_err());
    children.len() as u64
}

/// Every record that the DNS library accepts can be formatted.
pub fn check_dns(input: &[u8]) -> u64 {
    let Ok(record) = Record::from_bytes(input) else {
        return 0;
    };

    let line = dns::format_record(&record);
    let fields: Vec<_> = line.splitn(5, '\t').collect();
    assert_eq!(fields.len(), 5);
    assert_eq!(fields[1], record.ttl.to_string());
    1
}

/// An index reports the sub-identifiers that it consumed, and text is bounded by the input. The
/// first line is a display hint.
pub fn check_snmp(input: &[u8]) -> u64 {
    use snmp::ValueType::*;

    let Some(line_end) = input.iter().position(|byte| *byte == b'\n') else {
        return 0;
    };
    let hint = String::from_utf8_lossy(&input[..line_end.min(32)]);
    let octets = &input[line_end + 1..];
    let widen = |&byte: &u8| {
        if byte == u8::MAX {
            u32::MAX
        } else {
            byte.into()
        }
    };
    let index: Vec<u32> = octets.iter().map(widen).collect();

    for kind in [
        Number,
        PhysicalAddress,
        OctetString,
        DisplayString,
        Ipv4,
        Ipv6,
        ZonedIpv4,
        ZonedIpv6,
        Enum,
        InetAddress,
        InetAddressMissingSize,
        LldpPortId,
    ] {
        // One octet can request 255 repetitions of a digit and a separator.
        assert!(snmp::format_octets(octets, kind, &hint).len() <= 1100 * (octets.len() + 1));

        for (fixed_size, is_implied) in [(0, false), (0, true), (line_end, false)] {
            let encoding = snmp::IndexEncoding {
                fixed_size,
                is_implied,
                names: None,
            };
            let mut rest = &index[..];
            let (text, consumed) = snmp::parse_next(&mut rest, kind, encoding);
            assert!(consumed.starts_with(&index[..index.len() - rest.len()]));
            assert!(text.len() <= 512);
        }
    }

    assert_eq!(snmp::decode_ntp_time(octets).is_some(), octets.len() >= 8);
    assert!(snmp::decode_date(octets).is_none() || [8, 11].contains(&octets.len()));
    1
}

/// An NTP or ICMP reply is accepted only if it is complete and echoes the request.
pub fn check_probe_replies(input: &[u8]) -> u64 {
    let mut replies = 0;
    if let Some(response) = ntp::decode_response(input, 7) {
        assert!(response.leap <= 3 && response.transmitted != 0);
        assert!(ntp::decode_response(input, 8).is_none());
        assert!(ntp::decode_response(&input[..ntp::PACKET_BYTES - 1], 7).is_none());
        replies += 1;
    }

    for request_type in [icmp::ECHO_REQUEST_V4, icmp::ECHO_REQUEST_V6] {
        let request = [request_type, 0, 0, 0, 1, 2, 3, 4, 5];
        for is_raw in [false, true] {
            if icmp::is_echo_reply(&request, input, is_raw) {
                assert!(input.ends_with(&request[6..]));
                assert!(!icmp::is_echo_reply(
                    &request,
                    &input[..input.len() - 1],
                    is_raw
                ));
                replies += 1;
            }
        }
    }
    replies
}

/// A forwarded query has no name and one absolute time range, so parsing it later changes nothing.
pub fn check_pyroscope_query(input: &[u8]) -> u64 {
    const NOW: u64 = 1_700_000_000;

    let text = String::from_utf8_lossy(input);
    let query = pyroscope_query::parse_ingest(&text, NOW);
    assert!(query.rest.len() <= text.len() + "&from=1700000000&until=1700000000".len());
    for key in ["from=", "until="] {
        let parts = query.rest.split('&');
        let times: Vec<&str> = parts.filter_map(|part| part.strip_prefix(key)).collect();
        assert_eq!(times.len(), 1);
        assert!(!times[0].is_empty() && times[0].bytes().all(|byte| byte.is_ascii_digit()));
    }
    assert!(query.has_time || query.rest.contains("from=1700000000&"));

    let later = pyroscope_query::parse_ingest(&query.rest, NOW + 60);
    assert!(later.name.is_empty() && later.has_time);
    assert_eq!(later.rest, query.rest);
    u64::from(!query.name.is_empty())
}

/// Formatting a trace state preserves its sampling fields and never lengthens it. Both parsers
/// agree on valid input.
pub fn check_tracestate(input: &[u8]) -> u64 {
    let text = String::from_utf8_lossy(input);
    let sampling = |state: &TraceState<'_>| (state.threshold, state.randomness);

    let lenient = TraceState::parse_leniently(&text);
    let lenient_text = lenient.text();
    assert!(lenient_text.len() <= text.len());
    assert!(lenient_text.split(',').count() < 32);
    let copy = TraceState::parse_leniently(&lenient_text);
    assert_eq!(sampling(&copy), sampling(&lenient));
    assert_eq!(copy.text(), lenient_text);
    if let Some(threshold) = lenient.threshold {
        assert!(threshold.probability() > 0.0 && threshold.probability() <= 1.0);
    }

    let mut sampled = TraceState::parse_leniently(&text);
    sampled.threshold = RejectionThreshold::parse("123456789abcde");
    let sampled_text = sampled.text();
    let copy = TraceState::parse_leniently(&sampled_text);
    assert_eq!(sampling(&copy), sampling(&sampled));
    assert_eq!(tracestate::find_threshold(&sampled_text), sampled.threshold);
    if let Some(threshold) = tracestate::find_threshold(&text) {
        assert!(threshold < RejectionThreshold::NEVER);
    }

    if let Some(value) = tracestate::find_member(&text, "ot") {
        assert!(!value.is_empty() && text.contains(&format!("ot={value}")));
    }

    let Some(mut strict) = TraceState::parse(&text) else {
        return 0;
    };
    assert_eq!(sampling(&strict), sampling(&lenient));
    let strict_text = strict.text();
    // The lenient parser drops the last member if `ot` would not fit.
    assert!(strict_text.starts_with(&lenient_text));
    assert_eq!(
        list_vendor_members(&strict_text),
        list_vendor_members(&text)
    );
    let copy = TraceState::parse(&strict_text).expect("the output is valid");
    assert_eq!(sampling(&copy), sampling(&strict));
    assert_eq!(copy.text(), strict_text);

    strict.threshold = sampled.threshold;
    assert!(TraceState::parse(&strict.text()).is_some());
    1
}

fn list_vendor_members(state: &str) -> Vec<&str> {
    let members = state.split(',').map(str::trim);
    members
        .filter(|member| !member.is_empty() && !member.starts_with("ot="))
        .collect()
}

/// Accepted labels have no empty value, and are the same after they are quoted and parsed again.
pub fn check_loki_labels(input: &[u8]) -> u64 {
    let Ok(labels) = loki_labels::parse_labels(&String::from_utf8_lossy(input)) else {
        return 0;
    };

    let mut text = String::from("{");
    for (name, value) in &labels {
        assert!(!value.is_empty());
        loki_labels::quote(&mut text, name);
        text.push('=');
        loki_labels::quote(&mut text, value);
        text.push(',');
    }
    text.push('}');

    assert_eq!(loki_labels::parse_labels(&text).as_ref(), Ok(&labels));
    labels.len() as u64
}

/// No key is empty, and a pair that follows a valid line does not change the pairs of that line.
pub fn check_logfmt(input: &[u8]) -> u64 {
    let line = String::from_utf8_lossy(input);
    let Some(mut pairs) = logfmt::pairs(&line) else {
        return 0;
    };
    assert!(pairs.iter().all(|(key, _)| !key.is_empty()));
    let count = pairs.len() as u64;

    pairs.push(("last".to_owned(), "1".to_owned()));
    assert_eq!(logfmt::pairs(&format!("{line} last=1")), Some(pairs));
    count
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutation::check_mutated_seeds;

    #[test]
    fn mutated_docker_input_is_decoded_or_rejected() {
        check_mutated_seeds("docker", check_docker);
    }

    #[test]
    fn mutated_gelf_input_is_decoded_or_rejected() {
        check_mutated_seeds("gelf", check_gelf);
    }

    #[test]
    fn mutated_heroku_input_is_decoded_or_rejected() {
        check_mutated_seeds("heroku", check_heroku);
    }

    #[test]
    fn mutated_kafka_input_is_decoded_or_rejected() {
        check_mutated_seeds("kafka", check_kafka);
    }

    #[test]
    fn mutated_lumberjack_input_is_decoded_or_rejected() {
        check_mutated_seeds("lumberjack", check_lumberjack);
    }

    #[test]
    fn mutated_pod_logs_input_is_decoded_or_rejected() {
        check_mutated_seeds("pod_logs", check_pod_logs);
    }

    #[test]
    fn mutated_resp_input_is_decoded_or_rejected() {
        check_mutated_seeds("resp", check_resp);
    }

    #[test]
    fn mutated_statsd_input_is_decoded_or_rejected() {
        check_mutated_seeds("statsd", check_statsd);
    }

    #[test]
    fn mutated_tds_input_is_decoded_or_rejected() {
        check_mutated_seeds("tds", check_tds);
    }

    #[test]
    fn mutated_zookeeper_input_is_decoded_or_rejected() {
        check_mutated_seeds("zookeeper", check_zookeeper);
    }

    #[test]
    fn mutated_http2_input_is_decoded_or_rejected() {
        check_mutated_seeds("http2", check_http2);
    }

    #[test]
    fn mutated_memcached_input_is_decoded_or_rejected() {
        check_mutated_seeds("memcached", check_memcached);
    }

    #[test]
    fn mutated_tds_packets_input_is_decoded_or_rejected() {
        check_mutated_seeds("tds_packets", check_tds_packets);
    }

    #[test]
    fn mutated_dns_input_is_decoded_or_rejected() {
        check_mutated_seeds("dns", check_dns);
    }

    #[test]
    fn mutated_snmp_input_is_decoded_or_rejected() {
        check_mutated_seeds("snmp", check_snmp);
    }

    #[test]
    fn mutated_probe_replies_are_decoded_or_rejected() {
        check_mutated_seeds("probe_replies", check_probe_replies);
    }

    #[test]
    fn mutated_nginx_input_is_decoded_or_rejected() {
        check_mutated_seeds("nginx", check_nginx);
    }

    #[test]
    fn mutated_kafka_relay_input_is_decoded_or_rejected() {
        check_mutated_seeds("kafka_relay", check_kafka_relay);
    }

    #[test]
    fn mutated_pyroscope_query_input_is_decoded_or_rejected() {
        check_mutated_seeds("pyroscope_query", check_pyroscope_query);
    }

    #[test]
    fn mutated_tracestate_input_is_decoded_or_rejected() {
        check_mutated_seeds("tracestate", check_tracestate);
    }

    #[test]
    fn mutated_loki_labels_input_is_decoded_or_rejected() {
        check_mutated_seeds("loki_labels", check_loki_labels);
    }

    #[test]
    fn mutated_logfmt_input_is_decoded_or_rejected() {
        check_mutated_seeds("logfmt", check_logfmt);
    }
}

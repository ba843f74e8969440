//! Finds the stream that Loki names when it is over a limit.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use decoders::loki_labels::parse_labels;
use protos::{LogRecord, loki};

use super::loki_line::{LokiLine, NamedStream, is_added_by_loki};
use crate::delivery::{
    classify::loki::named_stream,
    payload_format::{PayloadFormat, origin_identity},
};

/// The origins in these requests that may be the stream that an error names.
pub(in crate::delivery) fn find_named_origins(
    format: PayloadFormat,
    message: &str,
    bodies: impl Iterator<Item = Bytes>,
) -> HashSet<u64> {
    let mut origins = HashSet::new();
    let Some((text, labels)) = named_stream(message) else {
        return origins;
    };
    let named = NamedStream::new(text);
    for body in bodies {
        if format == PayloadFormat::Loki {
            let streams = loki::streams(&body).map(loki::Stream::labels);
            let streams = streams.filter(|own| is_same_stream(own, &labels));
            origins.extend(streams.map(origin_identity));
            continue;
        }
        // By default, only resource attributes become labels, so any record stands for its resource.
        for resource in protos::resources(&body) {
            let mut lines = resource.scopes().flat_map(|scope| {
                let records = scope.entries().map(LogRecord::new);
                records.map(move |record| LokiLine::Otlp(resource, scope, record))
            });
            if lines.next().is_some_and(|line| line.may_be_in(&named)) {
                origins.insert(origin_identity(resource.identity()));
            }
        }
    }
    origins
}

fn is_same_stream(own: &[u8], named: &BTreeMap<String, String>) -> bool {
    parse_labels(&String::from_utf8_lossy(own)).is_ok_and(|mut own| {
        own.retain(|_, value| !value.is_empty());
        own.iter()
            .all(|(name, value)| named.get(name) == Some(value))
            && named
                .keys()
                .all(|name| own.contains_key(name) || is_added_by_loki(name))
    })
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, StatusCode};

    use super::*;
    use crate::{batch::Signal, delivery::classify};

    #[test]
    fn finds_a_stream_with_long_labels_and_those_that_loki_adds() {
        let long = format!(r#"app="a", path="stream {{\"}}{}""#, "x".repeat(600));
        let streams = [r#"{app="a"}"#.to_owned(), format!("{{{long}}}")];
        let mut writer = loki::Writer::default();
        for labels in &streams {
            writer.entry(1, "line", std::iter::empty());
            writer.end_stream(labels);
        }
        let body = Bytes::from(writer.finish().0);

        let limit = "maximum active stream limit exceeded when trying to create stream";
        let rate =
            "Per stream rate limit exceeded (limit: 3MB/sec) while attempting to ingest for stream";
        for (error, expected) in [
            (
                format!(r#"{limit} {{app="a", service_name="a"}}, reduce"#),
                Some(0),
            ),
            (
                format!(r#"{rate} '{{__stream_shard__="1", {long}}}' totaling 8KB"#),
                Some(1),
            ),
            (format!(r#"{limit} {{app="b"}}"#), None),
            ("Maximum active stream limit exceeded".to_owned(), None),
        ] {
            let status = StatusCode::TOO_MANY_REQUESTS;
            let verdict = classify::http(Signal::Logs, status, &HeaderMap::new(), error.as_bytes());
            let bodies = [body.clone()].into_iter();
            let found = find_named_origins(PayloadFormat::Loki, verdict.message(), bodies);
            let expected = expected.map(|index: usize| origin_identity(streams[index].as_bytes()));
            assert_eq!(found, HashSet::from_iter(expected), "{verdict:?}");
        }
    }
}

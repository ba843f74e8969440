//! Encodes spans as Jaeger and Zipkin read them from Kafka.

use bytes::Bytes;
use engine::{
    batch::WorkingMemory,
    delivery::{DeliveryVerdict, ExportRequest},
};
use protos::{Signal, otlp::trace::v1::Span};

use crate::{
    exporter::{jaeger, zipkin::span::ZipkinSpan},
    item::{ItemContext, OtlpItem, for_each_item},
    outcomes::not_translated,
    records::EncodeError,
};

/// The Collector's name for a resource without a service name.
const DEFAULT_SERVICE: &str = "OTLPResourceNoServiceName";

/// A span encoding other than OTLP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SpanEncoding {
    JaegerProto,
    ZipkinJson,
    ZipkinProto,
}

impl SpanEncoding {
    /// Returns the record values for an uncompressed request: one per span for Jaeger, and one list
    /// for Zipkin.
    pub(super) fn encode_request(
        self,
        request: &ExportRequest,
        memory: &mut WorkingMemory,
    ) -> Result<Vec<Bytes>, DeliveryVerdict> {
        let mut results = Vec::new();
        for_each_item(
            Signal::Traces,
            request,
            memory,
            &mut |context, item, memory| {
                if let OtlpItem::Span(span) = item {
                    results.push(self.encode_charged(span, context, memory));
                }
            },
        )
        .map_err(not_translated)?;
        let spans = results.into_iter().collect::<Result<Vec<_>, _>>()?;

        Ok(match self {
            Self::JaegerProto => spans.into_iter().map(Bytes::from).collect(),
            Self::ZipkinProto => vec![spans.concat().into()],
            Self::ZipkinJson => {
                let mut list = spans.join(&b',');
                list.insert(0, b'[');
                list.push(b']');
                vec![list.into()]
            }
        })
    }

    /// Each span repeats its resource, so the result can be much larger than the request.
    fn encode_charged(
        self,
        span: &Span,
        context: &ItemContext<'_>,
        memory: &mut WorkingMemory,
    ) -> Result<Vec<u8>, DeliveryVerdict> {
        let encoded = self
            .encode_span(span, context)
            .map_err(|error| DeliveryVerdict::rejected("invalid", error.to_string()))?;
        memory.reserve(2 * encoded.len()).map_err(not_translated)?;
        Ok(encoded)
    }

    fn encode_span(self, span: &Span, context: &ItemContext<'_>) -> Result<Vec<u8>, EncodeError> {
        let to_zipkin = || ZipkinSpan::new(span, context, DEFAULT_SERVICE);
        match self {
            Self::JaegerProto => jaeger::span::encode_span(span, context),
            Self::ZipkinJson => Ok(to_zipkin()?.to_json().to_string().into_bytes()),
            Self::ZipkinProto => Ok(to_zipkin()?.to_protobuf()),
        }
    }
}

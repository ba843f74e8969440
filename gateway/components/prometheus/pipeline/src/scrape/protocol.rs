//! Content negotiation for scrapes.

use http::HeaderValue;
use protos::prometheus::exposition::Format;

/// A response is in a format that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum HeaderError {
    #[error("unknown Content-Type {0:?}, and scrape_fallback_protocol is empty")]
    ContentType(String),
    #[error("unsupported Content-Encoding {0:?}: only gzip is accepted")]
    ContentEncoding(String),
}

/// An exposition format, as named in `scrape_protocols`.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScrapeProtocol {
    /// OpenMetrics 0.0.1.
    #[keyword("OpenMetricsText0.0.1")]
    OpenMetrics0,
    /// OpenMetrics 1.0.0.
    #[keyword("OpenMetricsText1.0.0")]
    OpenMetrics1,
    /// The Prometheus protobuf format.
    #[keyword("PrometheusProto")]
    Proto,
    /// The classic Prometheus text format.
    #[keyword("PrometheusText0.0.4")]
    Text0,
    /// The Prometheus text format with UTF-8 names.
    #[keyword("PrometheusText1.0.0")]
    Text1,
    /// Valid only as the fallback: a response with an unknown `Content-Type` fails the scrape.
    #[keyword("")]
    Unset,
}

impl ScrapeProtocol {
    /// The default protocols.
    pub(super) const DEFAULT: [Self; 4] = [
        Self::OpenMetrics1,
        Self::OpenMetrics0,
        Self::Text1,
        Self::Text0,
    ];

    /// The default protocols when native histograms are enabled.
    pub(super) const NATIVE: [Self; 5] = [
        Self::Proto,
        Self::OpenMetrics1,
        Self::OpenMetrics0,
        Self::Text1,
        Self::Text0,
    ];

    fn media_type(self) -> &'static str {
        match self {
            Self::OpenMetrics0 => "application/openmetrics-text;version=0.0.1",
            Self::OpenMetrics1 => "application/openmetrics-text;version=1.0.0",
            Self::Proto => {
                "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited"
            }
            Self::Text0 => "text/plain;version=0.0.4",
            Self::Text1 => "text/plain;version=1.0.0",
            Self::Unset => "*/*",
        }
    }

    fn format(self) -> Option<Format> {
        match self {
            Self::OpenMetrics0 | Self::OpenMetrics1 => Some(Format::OpenMetrics),
            Self::Proto => Some(Format::Protobuf),
            Self::Text0 | Self::Text1 => Some(Format::Text),
            Self::Unset => None,
        }
    }
}

/// Builds the `Accept` header for `protocols`, in order of preference, with the given name
/// escaping.
pub(super) fn accept_header(protocols: &[ScrapeProtocol], escaping: &str) -> HeaderValue {
    // Six weights cover all five protocols and the wildcard.
    let mut weight = ScrapeProtocol::NATIVE.len() + 1;
    let mut text = String::new();
    for protocol in protocols {
        text.push_str(protocol.media_type());
        if matches!(
            protocol,
            ScrapeProtocol::Text1 | ScrapeProtocol::OpenMetrics1
        ) {
            text.push_str(&format!(";escaping={escaping}"));
        }
        text.push_str(&format!(";q=0.{weight},"));
        weight -= 1;
    }
    text.push_str(&format!("*/*;q=0.{weight}"));
    HeaderValue::from_str(&text).unwrap_or(HeaderValue::from_static("*/*"))
}

/// Determines the format of a response from its `Content-Type`.
///
/// # Errors
/// Fails if the type is unknown and there is no fallback.
pub(super) fn response_format(
    content_type: &str,
    fallback: ScrapeProtocol,
) -> Result<Format, HeaderError> {
    let media_type = content_type.split(';').next().unwrap_or_default().trim();
    match media_type.to_ascii_lowercase().as_str() {
        "application/openmetrics-text" => Ok(Format::OpenMetrics),
        "application/vnd.google.protobuf" => Ok(Format::Protobuf),
        "text/plain" => Ok(Format::Text),
        _ => fallback
            .format()
            .ok_or_else(|| HeaderError::ContentType(content_type.to_owned())),
    }
}

/// Whether a `Content-Encoding` means gzip. Like Prometheus, this ignores the charsets and media
/// types that some exporters put there.
///
/// # Errors
/// Fails on any other compression, which was not requested.
pub(super) fn is_gzip(encoding: &str) -> Result<bool, HeaderError> {
    match encoding.trim().to_ascii_lowercase().as_str() {
        "gzip" | "x-gzip" => Ok(true),
        "br" | "compress" | "deflate" | "zstd" => {
            Err(HeaderError::ContentEncoding(encoding.to_owned()))
        }
        _ => Ok(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The header that Prometheus 3 sends for the same arguments.
    #[test]
    fn accept_header_is_ordered_by_preference() {
        let header = accept_header(&ScrapeProtocol::DEFAULT, "underscores");
        assert_eq!(
            header,
            "application/openmetrics-text;version=1.0.0;escaping=underscores;q=0.6,\
             application/openmetrics-text;version=0.0.1;q=0.5,\
             text/plain;version=1.0.0;escaping=underscores;q=0.4,text/plain;version=0.0.4;q=0.3,*/*;q=0.2"
        );
        assert!(
            accept_header(&ScrapeProtocol::NATIVE, "x")
                .to_str()
                .unwrap()
                .ends_with("*/*;q=0.1")
        );
    }

    #[test]
    fn format_follows_content_type_or_fallback() {
        for (content_type, expected) in [
            ("text/plain; version=0.0.4; charset=utf-8", Format::Text),
            (
                "application/openmetrics-text; version=1.0.0",
                Format::OpenMetrics,
            ),
            (
                "Application/vnd.google.protobuf; encoding=delimited",
                Format::Protobuf,
            ),
            ("", Format::Text),
            ("text/html", Format::Text),
        ] {
            assert_eq!(
                response_format(content_type, ScrapeProtocol::Text0),
                Ok(expected),
                "{content_type}"
            );
        }

        assert_eq!(
            response_format("", ScrapeProtocol::OpenMetrics1),
            Ok(Format::OpenMetrics)
        );
        assert_eq!(
            response_format("text/plain", ScrapeProtocol::Unset),
            Ok(Format::Text)
        );
        let error = response_format("text/html", ScrapeProtocol::Unset)
            .unwrap_err()
            .to_string();
        assert!(error.contains("\"text/html\""), "{error}");
    }

    #[test]
    fn non_compression_encodings_are_ignored() {
        for (encoding, expected) in [
            ("", Ok(false)),
            ("identity", Ok(false)),
            ("utf-8", Ok(false)),
            ("text/plain; version=0.0.4", Ok(false)),
            ("gzip", Ok(true)),
            ("GZIP", Ok(true)),
            ("zstd", Err(())),
        ] {
            assert_eq!(is_gzip(encoding).map_err(drop), expected, "{encoding}");
        }
    }
}

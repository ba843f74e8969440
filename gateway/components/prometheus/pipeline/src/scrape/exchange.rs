//! Performs one scrape request. The response is parsed as a stream and never buffered whole.

use std::io::Write;

use bytes::Bytes;
use engine::{
    batch::MemoryBudget,
    telemetry::{MetricsEndpoints, TIMEOUT_HEADER},
};
use flate2::write::MultiGzDecoder;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http_body_util::BodyExt;
use protos::prometheus::exposition::{Format, Options, Parser};
use support::{blocks::http_client::HttpClient, scrape::target::ResolvedTarget};

use super::{
    collect::ScrapeCollector,
    limits::{ExceededLimit, ScrapeError},
    memory::{ScrapeMemory, charge_state},
    protocol::{ScrapeProtocol, is_gzip, response_format},
    target::{SCRAPE_CLASSIC, SCRAPE_NATIVE, read_override},
};

/// Compressed bytes to inflate at a time before checking limits. They expand at most 1000-fold.
const INFLATE_BYTES: usize = 4096;

/// Chunk size for parsing an in-process exporter's output, because the parser copies its input.
const PIECE_BYTES: usize = 64 << 10;

/// Hard limit on the output of one scrape. Without it, an endless response would use memory until
/// the timeout.
const WRITTEN_BYTES_MAX: usize = 512 << 20;

/// The number of entries between two checks of the scrape's memory.
const ENTRIES_PER_CHECK: usize = 64;

/// Request settings shared by all targets of a job.
#[derive(Debug)]
pub(super) struct ScrapeClient {
    pub(super) client: HttpClient,
    pub(super) budget: MemoryBudget,
    pub(super) metrics_endpoints: MetricsEndpoints,
    pub(super) headers: HeaderMap,
    pub(super) fallback: ScrapeProtocol,
    pub(super) options: Options,
    /// Maximum response size. 0 means no limit.
    pub(super) body_bytes_max: u64,
}

impl ScrapeClient {
    /// Scrapes a target and feeds the response to `collector`.
    ///
    /// # Errors
    /// Fails if the request fails, or the response is invalid or exceeds a limit.
    pub(super) async fn scrape(
        &self,
        target: &ResolvedTarget,
        collector: &mut ScrapeCollector,
    ) -> Result<(), ScrapeError> {
        let mut headers = self.headers.clone();
        // Lets multi-target exporters time out before the scrape does.
        let seconds = target.timeout.as_secs_f64().to_string();
        if let Ok(value) = HeaderValue::from_str(&seconds) {
            headers.insert(TIMEOUT_HEADER, value);
        }
        if target.is_in_process() {
            return self.scrape_in_process(target, &headers, collector).await;
        }

        let response = self.client.get(&target.url, &headers).await;
        let response = response.map_err(|error| error.to_string())?;
        if response.status() != StatusCode::OK {
            return Err(format!("server returned HTTP status {}", response.status()).into());
        }

        let text = |name| {
            let value = response.headers().get(name);
            value
                .and_then(|value| value.to_str().ok())
                .unwrap_or_default()
        };
        let format = response_format(text(header::CONTENT_TYPE), self.fallback)?;
        let mut reader = ResponseReader {
            parser: self.create_parser(format, target, collector),
            bytes_max: self.body_bytes_max,
            memory: ScrapeMemory::new(&self.budget, collector.good_memory_size()),
        };
        let is_gzip = is_gzip(text(header::CONTENT_ENCODING))?;
        let mut inflater = is_gzip.then(|| MultiGzDecoder::new(Vec::new()));

        let mut body = response.into_body();
        while let Some(frame) = body.frame().await {
            let frame =
                frame.map_err(|error| format!("failed to read the response body: {error}"))?;
            if let Ok(data) = frame.into_data() {
                match &mut inflater {
                    None => reader.parse_chunk(&data, collector)?,
                    Some(inflater) => inflate_chunk(inflater, &data, &mut reader, collector)?,
                }
            }
        }

        if let Some(mut inflater) = inflater {
            inflater.try_finish().map_err(gzip_error)?;
            reader.parse_chunk(inflater.get_ref(), collector)?;
        }
        reader.parser.finish();
        reader.drain(collector)
    }
}

impl ScrapeClient {
    fn create_parser(
        &self,
        format: Format,
        target: &ResolvedTarget,
        collector: &mut ScrapeCollector,
    ) -> Parser {
        collector.converts_gauge_histograms = format == Format::Protobuf;
        let options = Options {
            native_histograms: read_override(target, SCRAPE_NATIVE)
                .unwrap_or(self.options.native_histograms),
            classic_histograms: read_override(target, SCRAPE_CLASSIC)
                .unwrap_or(self.options.classic_histograms),
            ..self.options
        };
        Parser::new(format, options)
    }

    /// Scrapes an in-process exporter.
    async fn scrape_in_process(
        &self,
        target: &ResolvedTarget,
        headers: &HeaderMap,
        collector: &mut ScrapeCollector,
    ) -> Result<(), ScrapeError> {
        let shown = self.metrics_endpoints.scrape(&target.url, headers);
        let exhibit = shown
            .ok_or_else(|| "no component serves metrics at this path".to_owned())?
            .await
            .map_err(|error| error.to_string())?;
        let mut reader = ResponseReader {
            parser: self.create_parser(
                response_format(exhibit.content_type, self.fallback)?,
                target,
                collector,
            ),
            bytes_max: self.body_bytes_max,
            memory: ScrapeMemory::new(&self.budget, collector.good_memory_size()),
        };
        for piece in exhibit.body.chunks(PIECE_BYTES) {
            reader.parse_chunk(piece, collector)?;
        }
        reader.parser.finish();
        reader.drain(collector)
    }
}

fn gzip_error(error: std::io::Error) -> ScrapeError {
    format!("invalid gzip in the response: {error}").into()
}

fn inflate_chunk(
    inflater: &mut MultiGzDecoder<Vec<u8>>,
    data: &Bytes,
    reader: &mut ResponseReader,
    collector: &mut ScrapeCollector,
) -> Result<(), ScrapeError> {
    for piece in data.chunks(INFLATE_BYTES) {
        inflater.write_all(piece).map_err(gzip_error)?;
        inflater.flush().map_err(gzip_error)?;
        reader.parse_chunk(inflater.get_ref(), collector)?;
        inflater.get_mut().clear();
    }
    Ok(())
}

/// Parses a response incrementally.
struct ResponseReader {
    parser: Parser,
    memory: ScrapeMemory,
    bytes_max: u64,
}

impl ResponseReader {
    fn parse_chunk(
        &mut self,
        plain: &[u8],
        collector: &mut ScrapeCollector,
    ) -> Result<(), ScrapeError> {
        let bytes = collector.count_bytes(plain.len());
        if self.bytes_max > 0 && bytes > self.bytes_max {
            let limit = self.bytes_max;
            return Err(ScrapeError::over(
                ExceededLimit::Body,
                format!("response is larger than body_size_limit = {limit}"),
            ));
        }
        if collector.written_bytes() > WRITTEN_BYTES_MAX {
            return Err(ScrapeError::over(
                ExceededLimit::Body,
                format!(
                    "scraped series exceed {WRITTEN_BYTES_MAX} bytes: set sample_limit or \
                     body_size_limit"
                ),
            ));
        }
        self.memory.add_response_bytes(plain.len());
        self.parser.feed(plain);
        self.drain(collector)
    }

    fn drain(&mut self, collector: &mut ScrapeCollector) -> Result<(), ScrapeError> {
        loop {
            self.memory.cover(collector.memory_size())?;
            charge_state(collector)?;
            for _ in 0..ENTRIES_PER_CHECK {
                let next = self.parser.next_expecting(collector.expected());
                let Some(entry) = next.map_err(|error| error.to_string())? else {
                    return Ok(());
                };
                collector.add_entry(&entry)?;
            }
        }
    }
}

//! Performs one scrape request. The response is parsed as a stream and never buffered whole.

use std::io::Write;

use engine::telemetry::{MetricsEndpoints, TIMEOUT_HEADER};
use flate2::write::MultiGzDecoder;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http_body_util::BodyExt;
use protos::prometheus::exposition::{Format, Options, Parser};
use support::{blocks::http_client::HttpClient, scrape::target::ResolvedTarget};
use tokio::{task::coop::consume_budget, time::Instant};

use super::{
    collect::ScrapeCollector,
    limits::{ExceededLimit, ScrapeError},
    protocol::{ScrapeProtocol, is_gzip, response_format},
    target::{SCRAPE_CLASSIC, SCRAPE_NATIVE, read_override},
};

/// The most input that the parser gets at a time, because it copies its input.
const PIECE_BYTES: usize = 16 << 10;

/// Hard limit on the output of one scrape. Without it, a short response that repeats long labels
/// could fill the WAL.
const WRITTEN_BYTES_MAX: usize = 640 << 20;

/// The number of entries between two checks of the scrape's memory.
const ENTRIES_PER_CHECK: usize = 64;

/// Request settings shared by all targets of a job.
#[derive(Debug)]
pub(super) struct ScrapeClient {
    pub(super) client: HttpClient,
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
        // The other half of the timeout is left for the response.
        let memory_deadline = Instant::now() + target.timeout / 2;
        let mut headers = self.headers.clone();
        // Lets multi-target exporters time out before the scrape does.
        let seconds = target.timeout.as_secs_f64().to_string();
        if let Ok(value) = HeaderValue::from_str(&seconds) {
            headers.insert(TIMEOUT_HEADER, value);
        }
        if target.is_in_process() {
            return self
                .scrape_in_process(target, &headers, memory_deadline, collector)
                .await;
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
            memory_deadline,
        };
        let is_gzip = is_gzip(text(header::CONTENT_ENCODING))?;
        let mut inflater = is_gzip.then(|| MultiGzDecoder::new(Vec::new()));

        let mut body = response.into_body();
        while let Some(frame) = body.frame().await {
            let frame =
                frame.map_err(|error| format!("failed to read the response body: {error}"))?;
            if let Ok(data) = frame.into_data() {
                match &mut inflater {
                    None => reader.parse_chunk(&data, collector).await?,
                    Some(inflater) => {
                        inflate_chunk(inflater, &data, &mut reader, collector).await?
                    }
                }
            }
        }

        if let Some(mut inflater) = inflater {
            inflater.try_finish().map_err(gzip_error)?;
            reader.parse_chunk(inflater.get_ref(), collector).await?;
        }
        reader.parser.finish();
        reader.drain(collector).await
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
        memory_deadline: Instant,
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
            memory_deadline,
        };
        reader.parse_chunk(&exhibit.body, collector).await?;
        reader.parser.finish();
        reader.drain(collector).await
    }
}

fn gzip_error(error: std::io::Error) -> ScrapeError {
    format!("invalid gzip in the response: {error}").into()
}

async fn inflate_chunk(
    inflater: &mut MultiGzDecoder<Vec<u8>>,
    mut data: &[u8],
    reader: &mut ResponseReader,
    collector: &mut ScrapeCollector,
) -> Result<(), ScrapeError> {
    while !data.is_empty() {
        // One write inflates at most the decoder's buffer of 32 KiB.
        match inflater.write(data).map_err(gzip_error)? {
            0 => return Err(gzip_error(std::io::ErrorKind::WriteZero.into())),
            consumed => data = &data[consumed..],
        }
        reader.parse_chunk(inflater.get_ref(), collector).await?;
        inflater.get_mut().clear();
    }
    Ok(())
}

/// Parses a response incrementally.
struct ResponseReader {
    parser: Parser,
    /// Until when the scrape waits if memory is short.
    memory_deadline: Instant,
    bytes_max: u64,
}

impl ResponseReader {
    async fn parse_chunk(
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
        for piece in plain.chunks(PIECE_BYTES) {
            self.parser.feed(piece);
            self.drain(collector).await?;
        }
        Ok(())
    }

    async fn drain(&mut self, collector: &mut ScrapeCollector) -> Result<(), ScrapeError> {
        loop {
            let has_more = self.parse_entries(collector)?;
            if collector.samples().encoded_size() > WRITTEN_BYTES_MAX {
                return Err(ScrapeError::over(
                    ExceededLimit::Body,
                    format!(
                        "scraped series exceed {WRITTEN_BYTES_MAX} bytes: set sample_limit or \
                         body_size_limit"
                    ),
                ));
            }
            let bytes = collector.memory_size();
            collector
                .memory
                .grow_to(bytes, self.memory_deadline)
                .await?;
            // A large response must not keep other tasks from running.
            consume_budget().await;
            if !has_more {
                return Ok(());
            }
        }
    }

    /// Processes a few entries, and returns whether the parser may have more.
    fn parse_entries(&mut self, collector: &mut ScrapeCollector) -> Result<bool, ScrapeError> {
        for _ in 0..ENTRIES_PER_CHECK {
            if !collector.add_next(&mut self.parser)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

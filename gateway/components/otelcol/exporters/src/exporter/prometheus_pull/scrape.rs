//! Negotiates the format of a scrape and encodes the response.

use std::io::{self, BufWriter, Write};

use bytes::Bytes;
use engine::{
    batch::{MemoryBudget, MemoryReservation},
    net::response::HttpResponse,
    telemetry::{CLASSIC, OPEN_METRICS},
};
use flate2::{Compression, write::GzEncoder};
use http::{
    HeaderMap, HeaderName, Response,
    header::{ACCEPT, ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE},
};
use http_body_util::Full;
use prost::Message;
use protos::prometheus::{NAME, exposition::Format, messages::client};

use super::{
    Arguments, message,
    names::{escape_name, is_legacy},
    store::{FamilySnapshot, FamilyType, SeriesPoint},
    text::TextEncoder,
};

const PROTOBUF: &str =
    "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited";

/// The field number of `MetricFamily.metric`.
const METRIC_FIELD: u32 = 4;

/// How to encode one scrape.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScrapeOptions {
    format: Format,
    utf8_names: bool,
    gzip: bool,
    timestamps: bool,
}

/// Returns the acceptable entries of a header, split at semicolons, in order of preference.
fn parse_preferences(headers: &HeaderMap, name: HeaderName) -> Vec<Vec<&str>> {
    let values = headers
        .get_all(name)
        .into_iter()
        .filter_map(|value| value.to_str().ok());
    let entries = values.flat_map(|value| value.split(','));
    let mut entries: Vec<Vec<&str>> = entries
        .map(|entry| entry.split(';').map(str::trim).collect())
        .collect();
    let quality = |entry: &[&str]| {
        entry
            .iter()
            .find_map(|part| part.strip_prefix("q=")?.parse::<f32>().ok())
            .unwrap_or(1.0)
    };
    entries.retain(|entry| quality(entry) > 0.0);
    entries.sort_by(|a, b| quality(b).total_cmp(&quality(a)));
    entries
}

impl ScrapeOptions {
    pub(super) fn negotiate(headers: &HeaderMap, arguments: &Arguments) -> Self {
        let chosen = parse_preferences(headers, ACCEPT)
            .into_iter()
            .find_map(|entry| {
                let format = match *entry.first()? {
                    "application/vnd.google.protobuf" if entry.contains(&"encoding=delimited") => {
                        Format::Protobuf
                    }
                    "application/openmetrics-text" if arguments.enable_open_metrics => {
                        Format::OpenMetrics
                    }
                    "text/plain" => Format::Text,
                    _ => return None,
                };
                Some((format, entry.contains(&"escaping=allow-utf-8")))
            });
        let (format, utf8_names) = chosen.unwrap_or((Format::Text, false));
        let gzip = parse_preferences(headers, ACCEPT_ENCODING)
            .iter()
            .any(|entry| entry.contains(&"gzip"));
        Self {
            format,
            utf8_names,
            gzip,
            timestamps: arguments.send_timestamps,
        }
    }

    /// Builds the response. Fails if it does not fit into the memory budget.
    pub(super) fn respond(
        self,
        families: &[FamilySnapshot],
        memory: &MemoryBudget,
    ) -> io::Result<HttpResponse> {
        let content_type = match self.format {
            Format::Text => CLASSIC,
            Format::OpenMetrics => OPEN_METRICS,
            Format::Protobuf => PROTOBUF,
        };
        let escaping = if self.utf8_names {
            "allow-utf-8"
        } else {
            "underscores"
        };
        let mut response = Response::builder()
            .header(CONTENT_TYPE, format!("{content_type}; escaping={escaping}"));
        let mut body = ReservedBuffer::new(memory);
        if self.gzip {
            response = response.header(CONTENT_ENCODING, "gzip");
            let mut encoder = GzEncoder::new(&mut body, Compression::fast());
            self.write(families, memory, &mut encoder)?;
            encoder.finish()?;
        } else {
            self.write(families, memory, &mut body)?;
        }
        response
            .body(Full::new(Bytes::from_owner(body)))
            .map_err(io::Error::other)
    }

    fn write(
        self,
        families: &[FamilySnapshot],
        memory: &MemoryBudget,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let mut out = BufWriter::new(out);
        let open_metrics = self.format == Format::OpenMetrics;
        for (info, series) in families {
            let name = if self.utf8_names {
                info.name.clone()
            } else {
                escape_name(&info.name, ":", "_")
            };

            let metrics = series.iter().map(|point| self.metric(info.kind, point));
            if self.format == Format::Protobuf {
                let header = client::MetricFamily {
                    name,
                    help: info.help.clone(),
                    kind: Some(info.kind as i32),
                    ..client::MetricFamily::default()
                };
                write_protobuf(&header, metrics, memory, &mut out)?;
            } else {
                let mut encoder = TextEncoder {
                    out: &mut out,
                    name: &name,
                    open_metrics,
                };
                encoder.header(info)?;
                for metric in metrics {
                    encoder.metric(&metric?)?;
                }
            }
        }

        if open_metrics {
            out.write_all(b"# EOF\n")?;
        }
        out.flush()
    }

    fn metric(self, kind: FamilyType, point: &SeriesPoint) -> io::Result<client::Metric> {
        let mut metric = message::encode_metric(kind, point).map_err(io::Error::other)?;
        if self.timestamps {
            metric.timestamp_ms = (point.view().time_unix_nano() / 1_000_000) as i64;
        }
        if !self.utf8_names && !metric.label.iter().all(|label| is_legacy(&label.name, "_")) {
            escape_labels(&mut metric.label);
        }
        Ok(metric)
    }
}

/// Escapes label names and joins those that then collide, which would fail the whole scrape.
fn escape_labels(labels: &mut Vec<client::LabelPair>) {
    for label in labels.iter_mut() {
        label.name = escape_name(&label.name, "", "_");
    }
    labels.retain(|label| label.name != NAME);
    labels.sort_by(|a, b| a.name.cmp(&b.name));
    labels.dedup_by(|next, first| {
        let collides = next.name == first.name;
        if collides {
            first.value.extend([";", next.value.as_str()]);
        }
        collides
    });
}

fn write_protobuf(
    header: &client::MetricFamily,
    metrics: impl Iterator<Item = io::Result<client::Metric>>,
    memory: &MemoryBudget,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut family = ReservedBuffer::new(memory);
    let mut field = Vec::new();
    family.write_all(&header.encode_to_vec())?;
    for metric in metrics {
        protos::write::bytes(&mut field, METRIC_FIELD, &metric?.encode_to_vec());
        family.write_all(&field)?;
        field.clear();
    }
    protos::write::number(&mut field, family.bytes.len() as u64);
    out.write_all(&field)?;
    out.write_all(&family.bytes)
}

/// A buffer that is charged to the memory budget until it is dropped.
struct ReservedBuffer {
    bytes: Vec<u8>,
    reservation: MemoryReservation,
}

impl ReservedBuffer {
    fn new(memory: &MemoryBudget) -> Self {
        Self {
            bytes: Vec::new(),
            reservation: memory.empty_reservation(None),
        }
    }
}

impl AsRef<[u8]> for ReservedBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Write for ReservedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.reservation
            .grow(bytes.len() as u64)
            .map_err(io::Error::other)?;
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

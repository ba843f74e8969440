//! Receives Graylog Extended Log Format (GELF) messages over UDP.
//!
//! GELF has no acknowledgements. Packets that arrive during a disk write wait in the kernel's
//! receive buffer, and are lost if it is full.
//!
//! ```alloy
//! loki.source.gelf "default" {
//!     listen_address = "0.0.0.0:12201"
//!     forward_to     = [loki.write.default.receiver]
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://loki:3100/loki/api/v1/push"
//!     }
//! }
//! ```

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use decoders::gelf::ChunkAssembler;
use engine::{
    batch::{Codec, Labels, LokiEntry, LokiPayload},
    graph::{self, ComponentContext, ComponentError, TenantRole},
    net::{ListenAddress, listener::has_port},
    relabel::RelabelRules,
};
use prometheus_client::metrics::counter::Counter;
use protos::lenient;
use serde_json::{Value as Json, value::RawValue};
use support::{ArgumentError, component_metrics::counter, time::log_time};
use tokio_util::sync::CancellationToken;

use super::{
    super::LogsReceiver,
    labeler::EntryLabeler,
    source_output::{AttachedState, Drops, PipelineRefused, SourceOutput},
};

/// Maximum UDP packet size.
const DATAGRAM_BYTES: usize = 1 << 16;

/// Maximum message size after decompression.
const MESSAGE_BYTES_MAX: u64 = 2 << 20;

/// Maximum number of entries per batch.
const BATCH_LINES: usize = 1000;

/// The size of its lines at which a batch is complete. A packet can expand a thousand times.
const BATCH_BYTES: usize = 1 << 20;

/// Syslog level names, indexed by level.
const LEVELS: [&str; 8] = [
    "emergency",
    "alert",
    "critical",
    "error",
    "warning",
    "notice",
    "informational",
    "debug",
];

/// Arguments of `loki.source.gelf`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Receivers to send log entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// UDP address to listen on, as `host:port`.
    #[attr(default = "0.0.0.0:12201")]
    listen_address: String,
    /// Relabeling rules to apply to each entry. They see `job`, which is the component ID, and
    /// `__gelf_message_level`, `__gelf_message_host`, `__gelf_message_version` and
    /// `__gelf_message_facility`.
    #[attr(default)]
    relabel_rules: RelabelRules,
    /// Whether to use the message's timestamp instead of the time of receipt.
    #[attr(default = false)]
    use_incoming_timestamp: bool,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if has_port(&self.listen_address) {
            Ok(())
        } else {
            let reason = format!("{:?} is not host:port", self.listen_address);
            Err(ArgumentError::new("listen_address", reason))
        }
    }
}

/// The `loki.source.gelf` component.
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self { arguments, ctx })
    }

    fn tenant_role(_arguments: &Arguments) -> TenantRole {
        TenantRole::AssignsDefault
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        vec![ListenAddress::Udp(self.arguments.listen_address.clone())]
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let address = ListenAddress::Udp(self.arguments.listen_address.clone());
        let socket = self.ctx.listen(&address).await?;
        let Some(socket) = socket.datagrams() else {
            return Err("listener is not a UDP socket".into());
        };

        let output = SourceOutput::new(&self.ctx, &self.arguments.forward_to)
            .for_default_tenant()
            .without_backpressure();
        let mut reader = GelfDecoder::new(&self);
        let mut chunks = ChunkAssembler::new(output.buffer_charge());
        let mut buffer = vec![0; DATAGRAM_BYTES];

        while !stop.is_cancelled() {
            tokio::select! {
                () = stop.cancelled() => {}
                ready = socket.readable() => ready.map_err(|error| error.to_string())?,
            }
            while reader.lines.len() < BATCH_LINES
                && reader.bytes < BATCH_BYTES
                && let Ok((length, _)) = socket.try_recv_from(&mut buffer)
            {
                if let Some(message) = chunks.add(Bytes::copy_from_slice(&buffer[..length])) {
                    reader.read(&message);
                }
            }

            output.refused("incomplete", std::mem::take(&mut chunks.lost));
            let (lines, drops) = reader.take();
            if lines.entries() > 0 || !drops.is_empty() {
                let attached = AttachedState {
                    drops,
                    ..AttachedState::default()
                };
                let forwarded = output.forward(lines, attached).await;
                forwarded.unwrap_or_else(PipelineRefused::skip);
            }
        }
        Ok(())
    }
}

/// Converts messages to entries.
struct GelfDecoder {
    labeler: EntryLabeler,
    keeps_time: bool,
    lines: Vec<(Arc<Labels>, LokiEntry)>,
    /// The length of `lines`, in bytes.
    bytes: usize,
    drops: Drops,
    entries: Counter,
    errors: Counter,
}

/// Parses the fields that become labels or the timestamp. Nested values are skipped, because they
/// take up to a hundred times their size when parsed.
fn standard_fields(message: &str) -> Option<Json> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_str(message).ok()?;
    let names = ["facility", "host", "level", "timestamp", "version"].into_iter();
    let scalars = names.filter_map(|name| {
        let value = fields
            .get(name)
            .filter(|value| !value.get().starts_with(['[', '{']))?;
        Some((name, serde_json::from_str::<Json>(value.get()).ok()?))
    });
    Some(scalars.collect())
}

impl GelfDecoder {
    fn new(component: &Component) -> Self {
        let Component { arguments, ctx } = component;
        let job = BTreeMap::from([("job".to_owned(), ctx.id().to_string())]);
        Self {
            labeler: EntryLabeler::new(job, arguments.relabel_rules.clone()),
            keeps_time: arguments.use_incoming_timestamp,
            lines: Vec::new(),
            bytes: 0,
            drops: Drops::new(),
            entries: counter(
                ctx,
                "loki_source_gelf_target_entries",
                "GELF messages received",
            ),
            errors: counter(
                ctx,
                "loki_source_gelf_target_parsing_errors",
                "GELF messages that are not valid JSON and were ingested as plain text",
            ),
        }
    }

    fn read(&mut self, message: &Bytes) {
        let codec = match message[..] {
            [0x1f, 0x8b, ..] => Codec::Gzip,
            [0x78, second, ..] if (0x7800 + u16::from(second)) % 31 == 0 => Codec::Deflate,
            _ => Codec::Identity,
        };
        let plain = match codec.decompress(message, MESSAGE_BYTES_MAX) {
            Ok(plain) => plain,
            Err(_) => {
                self.errors.inc();
                *self.drops.entry("malformed").or_default() += 1;
                return;
            }
        };

        let line = String::from_utf8_lossy(&plain);
        let line = line.trim_end_matches(['\0', '\n', '\r']);
        let json = standard_fields(&lenient::replace_lone_surrogates(line)).unwrap_or_default();
        self.errors.inc_by(u64::from(!json.is_object()));
        let text = |name: &str| json[name].as_str().unwrap_or_default();
        let level = json["level"]
            .as_u64()
            .and_then(|level| usize::try_from(level).ok());
        let level = level.and_then(|level| LEVELS.get(level)).copied();

        let set = self.labeler.begin();
        for (name, value) in [
            ("__gelf_message_level", level.unwrap_or_default()),
            ("__gelf_message_host", text("host")),
            ("__gelf_message_version", text("version")),
            ("__gelf_message_facility", text("facility")),
        ] {
            set.push(name, value);
        }
        let Some(labels) = self.labeler.finish() else {
            *self.drops.entry("relabel").or_default() += 1;
            return;
        };

        self.entries.inc();
        let time = json["timestamp"]
            .as_f64()
            .filter(|time| self.keeps_time && *time > 0.0);
        let time = time.and_then(|time| i64::try_from(lenient::float_timestamp(time)?).ok());
        let entry = LokiEntry {
            timestamp_nanoseconds: time.unwrap_or_else(log_time),
            line: line.to_owned(),
            metadata: Vec::new(),
        };
        self.bytes += line.len();
        self.lines.push((labels, entry));
    }

    fn take(&mut self) -> (LokiPayload, Drops) {
        self.bytes = 0;
        let lines = std::mem::take(&mut self.lines);
        (LokiPayload::gather(lines), std::mem::take(&mut self.drops))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use engine::{
        batch::MemoryBudget, graph::Component as _, services::Services, telemetry::LogHandle,
    };

    use super::*;

    #[test]
    fn messages_become_entries() {
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        let ctx = ComponentContext::alone("loki.source.gelf.x", services);
        let text = "forward_to = []\nuse_incoming_timestamp = true";
        let arguments = support::testing::decode(text).unwrap();
        let component = Component::build(arguments, ctx).unwrap();
        let mut reader = GelfDecoder::new(&component);
        let message =
            r#"{"version":"1.1","host":"web","short_message":"hi","timestamp":1.5,"level":3}"#;
        let mut zlib = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
        zlib.write_all(message.as_bytes()).unwrap();
        reader.read(&zlib.finish().unwrap().into());
        reader.read(&Bytes::from_static(b"no json\0"));
        reader.read(&Bytes::from_static(&[0x1f, 0x8b, 1]));
        let (loki, drops) = reader.take();
        let [stream] = loki.streams() else {
            panic!("{loki:?}");
        };
        assert_eq!(stream.labels.to_string(), r#"{job="loki.source.gelf.x"}"#);
        assert_eq!(stream.entries[0].timestamp_nanoseconds, 1_500_000_000);
        assert_eq!(stream.entries[0].line, message);
        assert_eq!(stream.entries[1].line, "no json");
        assert_eq!(drops, Drops::from([("malformed", 1)]));
    }
}

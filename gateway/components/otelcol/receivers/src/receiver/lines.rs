//! Converts log lines from TCP connections and UDP datagrams to OTLP log records.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use encoding_rs::Decoder;
use engine::{
    batch::Payload,
    graph::ComponentContext,
    net::{names_of, tls::ServerTlsHandle},
};
use otelcol_shared::OutputBlock;
use protos::Signal;
use stanza::{
    AttributeTemplates, EntrySplitter, LogEntry, LogsEncoder, Map, OperatorPipeline, Piece,
    PipelineState, SharedMap, SplitConfig,
    syslog::{FrameDecoder, FramingConfig},
};
use support::{
    clock,
    rate_limited_log::RateLimitedLog,
    socket_listener::{self, DatagramParser, LineProtocol, ListenerContext, StreamParser},
    source_output::{Drops, SourceOutput},
};
use tokio::time::{Instant, timeout};

use super::operators::{
    DECODED_RECORDS, DefaultScope, TextEncoding, finish_payload, log_failures, report_cut,
};

/// Effectively no idle timeout, because a log sender may be silent for days.
const IDLE_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// Timeout for the reverse DNS lookup of a sender, whose lines wait in the meantime.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum size of a datagram.
const DATAGRAM_BYTES: usize = 64 << 10;

/// How many datagrams are buffered while earlier ones are written to disk.
const WAITING_MAX: usize = 10_000;

/// How input is split, decoded and parsed.
pub(super) struct LineSettings {
    pub(super) split: SplitConfig,
    pub(super) text: TextEncoding,
    /// Whether each read is one entry.
    pub(super) is_whole: bool,
    /// The syslog framing, if the input is syslog.
    pub(super) framing: Option<FramingConfig>,
    pub(super) operators: OperatorPipeline,
    pub(super) attributes: AttributeTemplates,
    pub(super) scope: DefaultScope,
    /// Whether to add the `net.*` address attributes to records.
    pub(super) adds_attributes: bool,
    /// Whether those attributes include host names.
    pub(super) resolves_names: bool,
    /// Zero means no limit.
    pub(super) idle_timeout: Duration,
}

/// A listener for log lines.
pub(super) struct LineListener {
    settings: LineSettings,
    context: ListenerContext,
    component: Arc<str>,
    failures: RateLimitedLog,
    /// The value of the `net.transport` attribute.
    transport: &'static str,
}

impl LineListener {
    pub(super) fn new(
        ctx: &ComponentContext,
        output: &OutputBlock,
        encryption: ServerTlsHandle,
        settings: LineSettings,
        transport: &'static str,
    ) -> Self {
        let outputs = output.outputs(ctx);
        Self {
            settings,
            context: ListenerContext {
                encryption,
                memory: ctx.services().memory().clone(),
                output: SourceOutput::to(ctx, outputs.for_signal(Signal::Logs).clone())
                    .for_default_tenant()
                    .counted_in_batches(),
            },
            component: ctx.id().clone(),
            failures: RateLimitedLog::for_component(ctx),
            transport,
        }
    }

    /// For a UDP listener, whose senders cannot wait.
    pub(super) fn without_backpressure(mut self) -> Self {
        self.context.output = self.context.output.without_backpressure();
        self
    }

    /// Receives datagrams until `stop` is cancelled.
    pub(super) async fn receive(
        self: &Arc<Self>,
        socket: &engine::net::Listener,
        stop: &tokio_util::sync::CancellationToken,
    ) {
        let datagrams = DatagramLineReader {
            records: PendingRecords::new(self.clone(), SharedMap::default()),
            here: socket.local_address(),
            known: None,
        };
        socket_listener::receive(&**self, datagrams, socket, stop).await;
    }

    async fn attributes(&self, ends: [Option<SocketAddr>; 2]) -> SharedMap {
        let mut attributes = Map::new();
        if !self.settings.adds_attributes {
            return SharedMap::default();
        }
        attributes.insert("net.transport".to_owned(), self.transport.into());
        for (side, address) in ["peer", "host"].into_iter().zip(ends) {
            let Some(address) = address else {
                continue;
            };
            let mut set = |what: &str, value: String| {
                attributes.insert(format!("net.{side}.{what}"), value.into())
            };
            set("ip", address.ip().to_string());
            set("port", address.port().to_string());
            if self.settings.resolves_names {
                set("name", host_name(address.ip()).await);
            }
        }
        attributes.into()
    }
}

/// Returns the host name of an address, or the address if it has none.
async fn host_name(address: IpAddr) -> String {
    let names = timeout(LOOKUP_TIMEOUT, names_of(address)).await;
    let name = names.unwrap_or_default().into_iter().next();
    name.unwrap_or_else(|| address.to_string())
}

impl LineProtocol for LineListener {
    type Reader = LineConnection;

    fn context(&self) -> &ListenerContext {
        &self.context
    }

    async fn connection(self: &Arc<Self>, ends: [Option<SocketAddr>; 2]) -> LineConnection {
        let attributes = self.attributes(ends).await;
        LineConnection {
            bytes: ReceiveBuffer::new(&self.settings),
            records: PendingRecords::new(self.clone(), attributes),
        }
    }

    fn idle_timeout(&self) -> Duration {
        match self.settings.idle_timeout {
            Duration::ZERO => IDLE_TIMEOUT,
            timeout => timeout,
        }
    }
}

/// Received bytes that have not been split into entries yet.
enum ReceiveBuffer {
    Syslog(FrameDecoder),
    Text {
        buffer: Vec<u8>,
        decoder: Decoder,
        /// An incomplete line.
        rest: String,
        splitter: EntrySplitter,
    },
}

impl ReceiveBuffer {
    fn new(settings: &LineSettings) -> Self {
        match settings.framing {
            Some(framing) => Self::Syslog(FrameDecoder::new(framing)),
            None => Self::Text {
                buffer: Vec::new(),
                decoder: settings.text.charset.encoding.new_decoder(),
                rest: String::new(),
                splitter: EntrySplitter::default(),
            },
        }
    }

    fn buffer(&mut self) -> &mut Vec<u8> {
        match self {
            Self::Syslog(frames) => frames.buffer(),
            Self::Text { buffer, .. } => buffer,
        }
    }

    /// Returns the complete entries. At the end of the input, the remainder is an entry too.
    fn pieces(&mut self, settings: &LineSettings, has_more: bool, is_over: bool) -> Vec<String> {
        let (buffer, decoder, rest, splitter) = match self {
            Self::Syslog(frames) => {
                let mut pieces = Vec::new();
                let charset = &settings.text.charset;
                let text = |bytes: &[u8]| {
                    let read = charset.encoding.decode(bytes).0.into_owned();
                    charset.text(read)
                };
                while let Some(message) = frames.next(has_more) {
                    pieces.push(text(message));
                }
                if is_over && let Some(message) = frames.rest() {
                    pieces.push(text(message));
                }
                frames.compact();
                return pieces;
            }
            Self::Text {
                buffer,
                decoder,
                rest,
                splitter,
            } => (buffer, decoder, rest, splitter),
        };

        rest.reserve(
            decoder
                .max_utf8_buffer_length(buffer.len())
                .unwrap_or_default(),
        );
        let _ = decoder.decode_to_string(buffer, rest, is_over);
        *rest = settings.text.charset.text(std::mem::take(rest));
        buffer.clear();
        if settings.is_whole {
            return Some(std::mem::take(rest))
                .map(|text| text.trim().to_owned())
                .filter(|text| !text.is_empty())
                .into_iter()
                .collect();
        }

        let mut pieces: Vec<Piece> = Vec::new();
        let mut cut = |splitter: &mut EntrySplitter, is_all| {
            pieces.extend(std::iter::from_fn(|| {
                splitter.next(&settings.split, is_all)
            }));
        };
        let mut start = 0;
        while let Some(end) = rest[start..].find('\n') {
            splitter.push(&rest[start..start + end], 0);
            cut(splitter, false);
            start += end + 1;
        }
        rest.drain(..start);

        if is_over || rest.len() > settings.split.bytes_max {
            if !rest.is_empty() {
                splitter.push(&std::mem::take(rest), 0);
            }
            cut(splitter, is_over);
        }
        pieces.into_iter().map(|(text, _)| text).collect()
    }
}

/// Entries that have been read but not forwarded yet.
struct PendingRecords {
    listener: Arc<LineListener>,
    /// The attributes that all entries get.
    attributes: SharedMap,
    state: PipelineState,
    encoder: LogsEncoder,
}

impl PendingRecords {
    fn new(listener: Arc<LineListener>, attributes: SharedMap) -> Self {
        Self {
            listener,
            attributes,
            state: PipelineState::default(),
            encoder: LogsEncoder::default(),
        }
    }

    fn add(&mut self, pieces: Vec<String>) {
        for (observed, text) in clock::log_times(pieces.len()).zip(pieces) {
            let mut entry = LogEntry::new(text, observed.cast_signed(), (0, 0));
            entry.is_raw = self.listener.settings.text.is_bytes;
            entry.attributes.clone_from(&self.attributes);
            if let Err(error) = self.listener.settings.attributes.apply(&mut entry)
                && let Some(times) = self.listener.failures.count("attributes", Instant::now())
            {
                let component = &*self.listener.component;
                tracing::warn!(component, times, "failed to evaluate an attribute: {error}");
            }
            self.listener
                .settings
                .operators
                .process(entry, &mut self.state);

            if self.state.done() == DECODED_RECORDS {
                self.state
                    .drain_ready(u64::MAX, |entry| self.encoder.push(entry));
            }
        }
    }

    fn take(&mut self) -> (Payload, Drops) {
        let listener = &self.listener;
        listener.settings.operators.finish(&mut self.state);
        log_failures(&listener.failures, &listener.component, &mut self.state);
        let mut encoder = std::mem::take(&mut self.encoder);
        for entry in self.state.ready(u64::MAX).0 {
            encoder.push(&entry);
        }
        (
            finish_payload(encoder, &listener.settings.scope),
            self.state.take_dropped(),
        )
    }
}

/// Reads lines from one connection.
pub(super) struct LineConnection {
    bytes: ReceiveBuffer,
    records: PendingRecords,
}

impl StreamParser for LineConnection {
    fn buffer(&mut self) -> &mut Vec<u8> {
        self.bytes.buffer()
    }

    fn incomplete_bytes(&mut self) -> usize {
        match &mut self.bytes {
            ReceiveBuffer::Syslog(frames) => frames.buffer().len(),
            ReceiveBuffer::Text { rest, splitter, .. } => {
                rest.shrink_to(4 * rest.len());
                rest.len() + splitter.shrink()
            }
        }
    }

    fn may_go_on(&self) -> bool {
        matches!(&self.bytes, ReceiveBuffer::Syslog(frames) if frames.may_go_on())
    }

    fn read(&mut self, has_more: bool, is_over: bool) {
        let listener = &self.records.listener;
        let pieces = self.bytes.pieces(&listener.settings, has_more, is_over);
        match &mut self.bytes {
            ReceiveBuffer::Syslog(frames) => {
                if let Some(bytes_max) = frames.take_cut() {
                    listener.failures.cut_off(bytes_max, "max_log_size");
                }
            }
            ReceiveBuffer::Text { splitter, .. } => {
                if splitter.take_cut() {
                    report_cut(&listener.failures, &listener.settings.split);
                }
            }
        }
        self.records.add(pieces);
    }

    fn take(&mut self) -> (Payload, Drops) {
        self.records.take()
    }
}

/// Reads lines from datagrams.
struct DatagramLineReader {
    records: PendingRecords,
    here: Option<SocketAddr>,
    /// The last sender, cached because the next datagram usually has the same one.
    known: Option<SocketAddr>,
}

impl DatagramParser for DatagramLineReader {
    fn bytes_max(&self) -> usize {
        DATAGRAM_BYTES
    }

    fn waiting_max(&self) -> usize {
        WAITING_MAX
    }

    async fn read(&mut self, datagram: &[u8], from: SocketAddr) {
        let listener = self.records.listener.clone();
        if self.known != Some(from) {
            let peer = SocketAddr::new(from.ip().to_canonical(), from.port());
            self.records.attributes = listener.attributes([Some(peer), self.here]).await;
            self.known = Some(from);
        }
        let mut bytes = ReceiveBuffer::new(&listener.settings);
        bytes.buffer().extend_from_slice(datagram);
        self.records
            .add(bytes.pieces(&listener.settings, false, true));
    }

    fn len(&self) -> usize {
        self.records.encoder.records() + self.records.state.done()
    }

    fn take(&mut self) -> (Payload, Drops) {
        self.records.take()
    }
}

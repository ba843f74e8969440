//! Converts syslog messages to labeled entries.

use std::sync::Arc;

use engine::batch::{Labels, LokiEntry, LokiPayload, Payload};
use stanza::syslog::{FrameDecoder, SyslogMessage};
use support::time::log_time;

use super::{
    super::{labeler::EntryLabeler, source_output::Drops},
    ListenerBlock, ListenerState, SyslogFormat,
};

/// The sender of a message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SyslogPeer {
    pub(super) address: String,
    /// Comma-separated host names.
    pub(super) hostname: String,
}

/// Buffers the entries of one connection or UDP socket.
pub(super) struct SyslogReader {
    listener: Arc<ListenerState>,
    labeler: EntryLabeler,
    lines: Vec<(Arc<Labels>, LokiEntry)>,
    drops: Drops,
}

impl SyslogReader {
    pub(super) fn new(listener: Arc<ListenerState>) -> Self {
        let labels = listener.block.labels.clone();
        Self {
            labeler: EntryLabeler::new(labels, listener.rules.clone()),
            listener,
            lines: Vec::new(),
            drops: Drops::new(),
        }
    }

    /// Whether there are rules that could use the sender's labels.
    pub(super) fn needs_peer(&self) -> bool {
        self.labeler.has_rules()
    }

    /// Number of buffered entries.
    pub(super) fn len(&self) -> usize {
        self.lines.len()
    }

    /// The listener's arguments.
    pub(super) fn block(&self) -> &ListenerBlock {
        &self.listener.block
    }

    /// Parses all complete messages, and the remainder too if the input has ended.
    pub(super) fn read_all(
        &mut self,
        frames: &mut FrameDecoder,
        peer: &SyslogPeer,
        has_more: bool,
        is_over: bool,
    ) {
        while let Some(message) = frames.next(has_more) {
            if message.starts_with(b"<") {
                self.read(message, peer, false);
            } else {
                // The copy ends the borrow of `frames`.
                let message = message.to_vec();
                self.read(&message, peer, frames.is_octet_counted());
            }
        }
        if is_over && let Some(message) = frames.rest() {
            self.read(message, peer, false);
        }
        if let Some(bytes_max) = frames.take_cut() {
            self.cut_off(bytes_max);
        }
    }

    /// Logs that a message was truncated at `bytes_max`.
    pub(super) fn cut_off(&self, bytes_max: usize) {
        self.listener
            .failures
            .cut_off(bytes_max, "max_message_length");
    }

    /// Buffers one message. With `needs_header`, it is dropped if it has neither a priority nor a
    /// timestamp: octet counting frames only syslog messages (RFC 6587), never plain text.
    fn read(&mut self, bytes: &[u8], peer: &SyslogPeer, needs_header: bool) {
        let text = String::from_utf8_lossy(bytes);
        let text = text.trim_end_matches(['\r', '\n', '\0']);
        let block = &self.listener.block;
        let is_raw = block.syslog_format == SyslogFormat::Raw;
        let mut message = if is_raw {
            SyslogMessage::raw(text)
        } else {
            let cisco = block.rfc3164_cisco_components;
            SyslogMessage::read(text, cisco.map(|block| block.parts()))
        };

        if !is_raw && !message.is_known {
            self.listener.counts.errors.inc();
            if needs_header && message.priority.is_none() && message.time.is_none() {
                return self.dropped("malformed");
            }
            // Log at debug level only, so that senders cannot flood the log.
            tracing::debug!(
                peer = peer.address,
                "syslog message has an unknown format; ingesting it as plain text"
            );
        }

        if message.text.is_empty() {
            self.listener.counts.empty.inc();
            match (block.rfc5424_allow_empty_msg, message.data) {
                (true, _) => {}
                (_, "" | "-") => return self.dropped("empty"),
                // Some firewalls put all their content in the structured data.
                (_, data) => message.text = data,
            }
        }

        let Some(labels) = self.labels(&message, peer) else {
            return self.dropped("relabel");
        };

        let block = &self.listener.block;
        let knows_year = block.rfc3164_default_to_current_year;
        let time = message.time.filter(|_| block.use_incoming_timestamp);
        let time = time.and_then(|time| time.time(knows_year.then(jiff::Timestamp::now)));
        let entry = LokiEntry {
            timestamp_nanoseconds: time.unwrap_or_else(log_time),
            line: if block.use_rfc5424_message && block.syslog_format == SyslogFormat::Rfc5424 {
                text.to_owned()
            } else {
                message.text.to_owned()
            },
            metadata: Vec::new(),
        };
        self.lines.push((labels, entry));
    }

    fn dropped(&mut self, reason: &'static str) {
        *self.drops.entry(reason).or_default() += 1;
    }

    fn labels(&mut self, message: &SyslogMessage<'_>, peer: &SyslogPeer) -> Option<Arc<Labels>> {
        let has_rules = self.labeler.has_rules();
        let set = self.labeler.begin();
        if has_rules {
            let priority = message.priority;
            for (name, value) in [
                ("__syslog_connection_ip_address", peer.address.as_str()),
                ("__syslog_connection_hostname", &peer.hostname),
                (
                    "__syslog_message_severity",
                    priority.map_or("", |priority| priority.severity()),
                ),
                (
                    "__syslog_message_facility",
                    priority.map_or("", |priority| priority.facility()),
                ),
                ("__syslog_message_hostname", message.hostname),
                ("__syslog_message_app_name", message.app_name),
                ("__syslog_message_proc_id", message.proc_id),
                ("__syslog_message_msg_id", message.msg_id),
                ("__syslog_message_msg_counter", message.msg_counter),
                ("__syslog_message_sequence", message.sequence),
            ] {
                set.push(name, value);
            }

            if self.listener.block.label_structured_data {
                for (id, name, value) in message.data() {
                    let id = id.replace('@', "_");
                    set.push(&format!("__syslog_message_sd_{id}_{name}"), &value);
                }
            }
        }
        self.labeler.finish()
    }

    /// Removes and returns the buffered entries and the drop counts.
    pub(super) fn take(&mut self) -> (Payload, Drops) {
        let lines = std::mem::take(&mut self.lines);
        (
            LokiPayload::gather(lines).into(),
            std::mem::take(&mut self.drops),
        )
    }
}

//! Converts the receivers that read log lines from files, sockets and the journal.

use crate::{
    otelcol::transport::{SERVER_TLS, set_extension_handler},
    table::{
        FieldMapping, also, any, block, blocks, boolean, bytes, custom, duration, ignored, map,
        moved, number, text, texts, unsupported,
    },
};

pub(super) const FILELOG: &[FieldMapping] = &[
    texts("include"),
    texts("exclude"),
    duration("exclude_older_than"),
    block(
        "ordering_criteria",
        &[
            text("regex"),
            number("top_n").default("1"),
            blocks(
                "sort_by",
                &[
                    text("sort_type"),
                    text("regex_key"),
                    boolean("ascending"),
                    text("layout"),
                    text("location"),
                ],
            ),
            text("group_by"),
        ],
    ),
    duration("poll_interval").default("200ms"),
    number("max_concurrent_files").default("1024"),
    number("max_batches"),
    text("start_at").default("end"),
    bytes("fingerprint_size").default("1KiB"),
    bytes("max_log_size").default("1MiB"),
    text("max_log_size_behavior").default("split"),
    ignored("initial_buffer_size", "buffers grow as needed"),
    ignored(
        "skip_unmodified_files",
        "it only tunes the Collector's polling",
    ),
    ignored("polls_to_archive", "positions are stored in the WAL"),
    moved("on_truncate", "a truncated file is read from its beginning"),
    duration("force_flush_period").default("500ms"),
    boolean("delete_after_read"),
    boolean("include_file_record_number"),
    boolean("include_file_record_offset"),
    text("compression"),
    boolean("acquire_fs_lock"),
    boolean("file_cache_advise"),
    also(SPLIT),
    block("header", &[text("pattern"), any("metadata_operators")]),
    boolean("include_file_name").default("true"),
    boolean("include_file_path"),
    boolean("include_file_name_resolved"),
    boolean("include_file_path_resolved"),
    boolean("include_file_owner_name"),
    boolean("include_file_owner_group_name"),
    boolean("include_file_permissions"),
    also(ENTRIES),
    RETRY,
    custom("storage", |converter, receiver, body| {
        set_extension_handler(converter, receiver.get("storage"), "storage", body);
    }),
];

pub(super) const JOURNALD: &[FieldMapping] = &[
    text("directory"),
    texts("files"),
    text("start_at").default("end"),
    texts("units"),
    texts("identifiers"),
    any("matches"),
    text("priority").default("info"),
    text("grep"),
    boolean("dmesg"),
    boolean("all").required(),
    text("namespace"),
    boolean("merge"),
    boolean("convert_message_bytes"),
    boolean("convert_to_semantic_conventions"),
    boolean("include_log_record_original"),
    also(ENTRIES),
    custom("journalctl_path", |converter, receiver, _| {
        converter.require(
            receiver,
            "journalctl_path",
            "journalctl",
            "add its directory to `PATH`",
        );
    }),
    moved(
        "storage",
        "the cursor is stored in the WAL, and is not imported",
    ),
    ignored(
        "retry_on_failure",
        "entries stay in the journal until they are accepted",
    ),
    unsupported("root_path", "set `directory` to the host's journal"),
];

pub(super) const TCPLOG: &[FieldMapping] = &[also(TCP), also(ENTRIES), RETRY];

pub(super) const SYSLOG: &[FieldMapping] = &[
    text("protocol").default("rfc5424"),
    text("location").default("UTC"),
    boolean("enable_octet_counting"),
    boolean("join_continuation_lines").default("true"),
    number("max_octets"),
    boolean("allow_skip_pri_header"),
    text("non_transparent_framing_trailer"),
    text("on_error").default("send"),
    block("tcp", TCP),
    block(
        "udp",
        &[
            text("listen_address"),
            boolean("one_log_per_packet"),
            boolean("add_attributes"),
            boolean("resolve_names").default("true"),
            also(SPLIT),
            block(
                "async",
                &[
                    number("readers"),
                    number("processors"),
                    number("max_queue_length"),
                ],
            ),
        ],
    ),
    also(ENTRIES),
    RETRY,
];

const TCP: &[FieldMapping] = &[
    text("listen_address"),
    bytes("max_log_size").default("1MiB"),
    number("max_connections"),
    duration("connection_idle_timeout"),
    block("tls", SERVER_TLS),
    boolean("add_attributes"),
    boolean("one_log_per_packet"),
    also(SPLIT),
];

/// The settings for decoding and splitting lines.
const SPLIT: &[FieldMapping] = &[
    text("encoding").default("utf-8"),
    block(
        "multiline",
        &[
            text("line_start_pattern"),
            text("line_end_pattern"),
            boolean("omit_pattern"),
        ],
    ),
    boolean("preserve_leading_whitespaces"),
    boolean("preserve_trailing_whitespaces"),
];

const ENTRIES: &[FieldMapping] = &[
    map("attributes"),
    map("resource"),
    any("operators"),
    text("scope_name"),
    text("scope_version"),
];

const RETRY: FieldMapping = block(
    "retry_on_failure",
    &[
        boolean("enabled"),
        duration("initial_interval").default("1s"),
        duration("max_interval").default("30s"),
        duration("max_elapsed_time").default("5m"),
    ],
);

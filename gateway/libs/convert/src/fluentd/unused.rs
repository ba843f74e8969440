//! Accepts parameters that a plugin does not have. Fluentd only warns about them.

use super::directive::Directive;

/// The older parameters that stand for a `<parse>` or `<extract>` section, and those of all parsers.
const PARSER: &str = "delimiter* estimate_current_event expression format* ignorecase json_parser keep_time_key keys label_delimiter localtime message_format message_key multiline null_* parser_* rfc5424_time_format support_colonless_ident tag_key time* types* unmatched_lines utc with_priority";

/// The older parameters that stand for a `<format>` or `<inject>` section, and those of all outputs.
const OUTPUT: &str = "add_newline delimiter fields force_quotes include_tag_key include_time_key json_parser keys label_delimiter localtime message_key output_* tag_key time* utc";

const LISTENER: &str = "body_size_limit chunk_size_limit decompression_size_limit emit_unmatched_lines frame_type include_source_host message_length_limit priority_key remove_newline skip_invalid_event source_*";

const ELASTICSEARCH: &str = "api_key application_name client_* cloud_* content_type custom* data_stream_* deflector_alias emit_error_* enable_ilm flatten_* id_key ignore_exceptions ilm_* include_index_in_url index_* parent_key remove_keys* retry_tag rollover_index routing_key selector_class_name ssl_m* suppress_doc_wrap target_* time_k* time_p* unrecoverable_* write_operation";

/// Visits a converted directive and its sections.
pub(super) fn accept_unknown_parameters(directive: &Directive) {
    if let Some(keys) = list_effective_keys(directive) {
        directive.ignore_unread_except(
            &format!("@* {}", keys.join(" ")),
            "it has no effect on the events in Fluentd either",
        );
    }
    directive
        .children
        .iter()
        .for_each(accept_unknown_parameters);
}

/// Returns the keys that can affect events although the converter did not read them, or `None` if
/// they are not all known.
fn list_effective_keys(directive: &Directive) -> Option<&'static [&'static str]> {
    let name = directive.name.as_str();
    if matches!(name, "" | "label") {
        return Some(&[]);
    }
    if !matches!(name, "source" | "filter" | "match" | "store" | "parse") {
        return None;
    }

    match (name, directive.plugin()) {
        ("source", "forward") => Some(&[LISTENER]),
        ("source", "syslog" | "tcp" | "udp") => Some(&[LISTENER, PARSER]),
        ("source", "http") => Some(&[
            PARSER,
            "add_* cors_* decompression_size_limit respond_* use_204_response",
        ]),
        ("source", "tail") => Some(&[PARSER, "glob_policy max_line_size path_timezone"]),
        ("parse", "apache" | "apache2" | "json" | "nginx" | "none" | "regexp") => Some(&[PARSER]),
        ("filter", "parser") => Some(&[PARSER]),
        ("filter", "record_transformer") => Some(&["keep_keys renew_time_key"]),
        (_, "copy" | "null" | "relabel") => Some(&[]),
        (_, "elasticsearch" | "opensearch") => Some(&[ELASTICSEARCH]),
        (_, "file") => Some(&[OUTPUT, "symlink_*"]),
        (_, "http") => Some(&["allowed_hosts headers_from_placeholders tls_*"]),
        _ => None,
    }
}

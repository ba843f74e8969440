//! Converts Fluent Bit configurations with the event model of the Fluentd converter: the record is
//! the body of a log record, and the tag is an attribute. Metrics and traces have no tag at run
//! time, so they are routed during the conversion.

mod elasticsearch;
mod filters;
mod grafana_loki;
mod http;
mod inputs;
mod kafka;
mod kubernetes;
mod kubernetes_events;
mod loki;
mod metrics;
mod modify;
mod multiline;
mod otlp;
mod outputs;
mod parsers;
mod reader;
mod settings;
mod stock_parsers;
mod tags;
mod tail;
mod throttle;

use self::settings::plugin_name;
use crate::{
    body::{BlockBody, block_label, quote},
    fluentd::{ComponentList, directive::Directive, includes::IncludedFiles},
    report::{ConversionReport, DiagnosticLevel},
    yaml::SyntaxError,
};

/// Limits the copies of the filters that `rewrite_tag` needs.
const REWRITES_MAX: usize = 4;

/// An input or output.
struct LabelledPlugin<'a> {
    /// The label of its components, to which their queues and offsets belong.
    label: String,
    settings: &'a Directive,
    /// The position among the inputs or the outputs.
    index: usize,
}

/// Converts a configuration.
pub(crate) fn convert(
    text: &str,
    read_files: crate::ReadFiles<'_>,
) -> Result<(ConversionReport, BlockBody), SyntaxError> {
    let mut files = IncludedFiles::new(text, read_files);
    let root =
        reader::read(text, &mut files).map_err(|error| files.locate(error.line, error.message))?;
    let plugins = root.sections(&["input", "filter", "output"]);
    for plugin in &plugins {
        plugin.ignore("alias match tag", "");
        plugin.ignore("log_level log_suppress_interval retry_limit buffer_* emitter_* mem_buf_limit net.* storage.* thread* workers tls.debug", "accepted data is queued in the WAL until it is delivered");
    }
    for section in root.sections(&["storage"]) {
        section.skip(
            DiagnosticLevel::Warning,
            "`[STORAGE]` is ignored: Fluent Bit has no such section",
        );
    }

    let mut body = convert_service(&root);
    body.append(convert_pipeline(&root));

    for plugin in plugins {
        plugin.report_unread(
            DiagnosticLevel::Info,
            "positions and data are stored in the WAL",
            |key, _| key.starts_with("db") || key.starts_with("buffer"),
        );
        plugin.report_unread(
            DiagnosticLevel::Inexact,
            "it is unknown here, and its value is empty or turns it off",
            |_, value| matches!(value, "" | "0" | "0s" | "false"),
        );
    }
    for parser in root
        .children
        .iter()
        .filter(|section| section.name.ends_with("parser"))
    {
        parser.allow_unused();
    }

    let mut report = ConversionReport::default();
    root.collect_diagnostics(&mut report);
    Ok((files.locate_all(report), body))
}

fn convert_pipeline(root: &Directive) -> BlockBody {
    let inputs = label_plugins(root, "input");
    let outputs = label_plugins(root, "output");
    let log_tags = tags::of_log_inputs(&inputs);

    let mut components = ComponentList::default();
    let mut exporters = Vec::new();
    for output in &outputs {
        let exporter = outputs::convert(root, output.settings, &output.label, &mut components);
        exporters.extend(exporter);
    }

    // The graph cannot have a cycle, so each rewrite of a tag leads to another copy of the filters.
    let filters = filters::select_reachable(root, &log_tags);
    let mut next = filters::add_all(root, &filters, &exporters, None, &mut components);
    let mut rewriters = filters.clone();
    rewriters.retain(|filter| plugin_name(filter) == "rewrite_tag");
    rewriters.truncate(REWRITES_MAX);
    for rewriter in &rewriters {
        rewriter.report(
            DiagnosticLevel::Warning,
            &format!(
                "the number of rewrites of a record's tag is limited to {}",
                rewriters.len()
            ),
        );
        next = filters::add_all(root, &filters, &exporters, Some(&next), &mut components);
    }

    let mut router = metrics::SignalRouter::new(&outputs);
    for input in &inputs {
        if metrics::is_input(input.settings) {
            metrics::convert_input(input, &mut router, &mut components);
        } else {
            inputs::convert(root, input, next.clone(), &mut router, &mut components);
        }
    }

    let mut body = components.into_body();
    body.append(router.into_body());
    body
}

/// Labels each plugin with its alias or name, plus a number if that is not unique.
fn label_plugins<'a>(root: &'a Directive, kind: &str) -> Vec<LabelledPlugin<'a>> {
    let mut labelled: Vec<LabelledPlugin<'a>> = Vec::new();
    for (index, settings) in root.sections(&[kind]).into_iter().enumerate() {
        let name = plugin_name(settings);
        let mut label = block_label(settings.text("alias").unwrap_or(&name));
        if labelled.iter().any(|other| other.label == label) {
            let earlier = labelled
                .iter()
                .filter(|other| plugin_name(other.settings) == name)
                .count();
            label = format!("{label}_{}", earlier + 1);
            settings.report(DiagnosticLevel::Warning, "`corten convert` numbers this component by its order; to keep its queue or offsets when you convert again, use the same `--output` or set `alias`");
        }
        labelled.push(LabelledPlugin {
            label,
            settings,
            index,
        });
    }

    if labelled.is_empty() {
        root.report(DiagnosticLevel::Inexact, &format!("the file has no {kind}"));
    }
    labelled
}

/// Returns the `logging` block, if the file sets a level.
fn convert_service(root: &Directive) -> BlockBody {
    let mut level = None;
    for service in root.sections(&["service"]) {
        level = service.constant("log_level").or(level);
        service.ignore("flush grace daemon dns.* log_file http_* health_check hc_* hot_reload* scheduler.* storage.* coro_stack_size plugins_file json.convert_nan_to_null", "it configures the Fluent Bit process");
        service.ignore_unread_except(
            "streams_file json.* multiline_*",
            "it does not affect the records",
        );
        if service
            .text("http_server")
            .is_some_and(|value| crate::scalar::parse_boolean(value) != Some(false))
        {
            service.report(DiagnosticLevel::Warning, "the port of `http_server` is not opened; point probes and scrapes at `--server.http.listen-addr`");
        }
    }

    let mut logging = BlockBody::default();
    match level.unwrap_or_default().to_lowercase().as_str() {
        "error" => logging.set("level", quote("error")),
        "warn" | "warning" => logging.set("level", quote("warn")),
        "debug" | "trace" => logging.set("level", quote("debug")),
        _ => {}
    }
    let mut body = BlockBody::default();
    body.block("logging", logging);
    body.without_empty_blocks()
}

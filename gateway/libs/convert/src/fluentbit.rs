//! Converts Fluent Bit pipelines with the event model of the Fluentd converter: the record is the
//! body of a log record, and the tag is an attribute.

mod elasticsearch;
mod filters;
mod grafana_loki;
mod http;
mod inputs;
mod kafka;
mod kubernetes;
mod loki;
mod modify;
mod multiline;
mod outputs;
mod parsers;
mod reader;
mod settings;
mod stock_parsers;
mod tail;

use self::settings::plugin_name;
use crate::{
    body::BlockBody,
    fluentd::{ComponentList, directive::Directive, includes::IncludedFiles},
    report::{ConversionReport, DiagnosticLevel},
    yaml::SyntaxError,
};

/// Limits the copies of the filters that `rewrite_tag` needs.
const REWRITES_MAX: usize = 4;

/// Converts a configuration.
pub(crate) fn convert(
    text: &str,
    read_files: crate::ReadFiles<'_>,
) -> Result<(ConversionReport, BlockBody), SyntaxError> {
    let mut files = IncludedFiles::new(text, read_files);
    let root =
        reader::read(text, &mut files).map_err(|error| files.locate(error.line, error.message))?;
    for plugin in root.sections(&["input", "filter", "output"]) {
        plugin.ignore("alias", "");
        plugin.ignore("log_level log_suppress_interval retry_limit buffer_* emitter_* mem_buf_limit net.* storage.* thread* workers tls.debug", "accepted data is queued in the WAL until it is delivered");
    }
    check_service(&root);
    for section in root.sections(&["storage"]) {
        section.skip(
            DiagnosticLevel::Warning,
            "`[STORAGE]` is ignored: Fluent Bit has no such section",
        );
    }

    let mut components = ComponentList::default();
    let mut exporters = Vec::new();
    for (label, output) in label_plugins(&root, "output") {
        exporters.extend(outputs::convert(output, &label, &mut components));
    }

    // The graph cannot have a cycle, so each rewrite of a tag leads to another copy of the filters.
    let mut next = filters::add_all(&root, &exporters, None, &mut components);
    let mut rewriters = root.sections(&["filter"]);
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
        next = filters::add_all(&root, &exporters, Some(&next), &mut components);
    }

    for (index, (label, input)) in label_plugins(&root, "input").into_iter().enumerate() {
        inputs::convert(&root, input, index, &label, next.clone(), &mut components);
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
    Ok((files.locate_all(report), components.into_body()))
}

/// Assigns the labels of the line converter, so that queues and offsets carry over between the two.
fn label_plugins<'a>(root: &'a Directive, kind: &str) -> Vec<(String, &'a Directive)> {
    let mut labelled: Vec<(String, &Directive)> = Vec::new();
    for plugin in root.sections(&[kind]) {
        let name = plugin_name(plugin);
        let mut label = crate::body::block_label(plugin.constant("alias").unwrap_or(&name));
        if labelled.iter().any(|(taken, _)| *taken == label) {
            let earlier = labelled
                .iter()
                .filter(|(_, other)| plugin_name(other) == name)
                .count();
            label = format!("{label}_{}", earlier + 1);
            plugin.report(DiagnosticLevel::Warning, "`corten convert` numbers this component by its order; to keep its queue or offsets when you convert again, use the same `--output` or set `alias`");
        }
        labelled.push((label, plugin));
    }

    if labelled.is_empty() {
        root.report(DiagnosticLevel::Error, &format!("the file has no {kind}"));
    }
    labelled
}

fn check_service(root: &Directive) {
    for service in root.sections(&["service"]) {
        service.ignore("flush grace daemon dns.* log_* http_* health_check hc_* hot_reload* scheduler.* storage.* coro_stack_size plugins_file", "it configures the Fluent Bit process");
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
}

//! "Try a change": runs an edited block on data that recently passed through the component. Nothing
//! is saved or sent.

use std::{collections::BTreeMap, num::NonZeroU64, time::Duration};

use axum::{
    body::Bytes,
    extract::{Path, Query},
    response::Response,
};
use serde::Deserialize;
use syntax::{Secret, SourceFile, Value, ast::Statement, status::statements_to_json};
use tokio::{
    sync::broadcast::error::RecvError,
    time::{Instant, timeout_at},
};
use ui::{BlockDiagnostic, Completion, Completions, TrialOutput, TrialPage};
use url::form_urlencoded;

use super::{PageRequest, trial_files};
use crate::{
    admin::{
        details, redact,
        trial::{TrialRequest, TrialResult, run_trial},
    },
    app::App,
    graph::{Engine, NodeView},
    lsp::{CompletionCandidate, candidates},
};

/// The default and maximum time to wait for data, in seconds.
const WAIT: u64 = 2;
const WAIT_MAX: u64 = 60;

/// Maximum number of items captured.
const ITEMS: u64 = 20;

/// The placeholder for secrets.
const HIDDEN: &str = "(secret)";

/// The reference that the placeholder is in a block, where it is not quoted.
const HIDDEN_REFERENCE: [&str; 1] = ["secret"];

/// The length of the stand-in for a hidden key. HMAC-SHA512 requires the longest.
const KEY_BYTES: usize = 64;

/// Maximum nesting depth of values that are inlined into a block.
const DEPTH_MAX: usize = 16;

/// Maximum number of targets of a list that are inlined into a block.
const TARGETS_MAX: usize = 200;

#[derive(Deserialize)]
pub(super) struct TrialParameters {
    /// How long to wait for data, in seconds.
    wait: Option<u64>,
}

/// Shows the running block and the next data that the component receives.
pub(super) async fn page(
    request: PageRequest,
    Path(id): Path<String>,
    Query(wanted): Query<TrialParameters>,
) -> Response {
    let Some((view, block)) = trial_block(&request.app, &id).await else {
        return request.missing("No component with this ID supports trying a change.");
    };
    let seconds = wanted.wait.unwrap_or(WAIT).min(WAIT_MAX);
    let captured = capture_input(&request.app, &id, Duration::from_secs(seconds)).await;
    let is_allowed = captured.is_some();
    let (input, tenant) = captured.unwrap_or_default();
    let trial = TrialPage {
        component: view.id.to_string(),
        module: view.module_id().to_owned(),
        block,
        input,
        tenant,
        is_allowed,
        ..TrialPage::default()
    };
    request.respond(trial.render(&request.frame))
}

/// Shows the output of the edited block next to that of the running one.
pub(super) async fn run(request: PageRequest, Path(id): Path<String>, form: Bytes) -> Response {
    let Some((view, before)) = trial_block(&request.app, &id).await else {
        return request.missing("No component with this ID supports trying a change.");
    };

    let mut fields: BTreeMap<String, String> = form_urlencoded::parse(&form).into_owned().collect();
    // Browsers submit forms with CRLF line endings.
    let mut field = |name: &str| {
        fields
            .remove(name)
            .unwrap_or_default()
            .replace("\r\n", "\n")
    };
    let after = field("block");
    let mut input = field("input");
    let mut tenant = field("tenant");
    let is_checked_only = !field("check").is_empty();
    let mut failure = "";
    if !field("capture").is_empty() {
        let captured = capture_input(&request.app, &id, Duration::from_secs(WAIT_MAX)).await;
        match captured.filter(|(lines, _)| !lines.is_empty()) {
            Some(captured) => (input, tenant) = captured,
            None => failure = "The component received no data within a minute.",
        }
    } else if !is_checked_only && input.trim().is_empty() {
        failure = "The block was only validated, because the input is empty.";
    }

    let mut trial = TrialPage {
        component: view.id.to_string(),
        module: view.module_id().to_owned(),
        is_allowed: request.app.services().live_debugging().is_allowed(),
        failure: failure.to_owned(),
        ..TrialPage::default()
    };
    let engine = request.app.graph_of(&id);
    let (inlined_before, _) = inline_references(engine, &id, &before).await;
    let (inlined_after, warnings) = inline_references(engine, &id, &after).await;
    trial.faults.extend(warnings);
    trial.faults.extend(warn_about_placeholder(&inlined_after));
    let task = TrialRequest {
        component: view.local_id().to_owned(),
        before: pad_hidden_keys(&inlined_before, &view.name),
        after: pad_hidden_keys(&inlined_after, &view.name),
        input: if is_checked_only {
            Vec::new()
        } else {
            input
                .lines()
                .filter(|line| !line.trim().is_empty())
                .map(str::to_owned)
                .collect()
        },
        tenant: tenant.trim().to_owned(),
    };

    let allowed = check_single_block(&after, view.local_id());
    let result = match allowed.and_then(|()| trial_files::check(&task.before, &task.after)) {
        Err(diagnostic) => {
            trial.faults.push(diagnostic);
            Ok(TrialResult::default())
        }
        Ok(()) => {
            let environment = trial_environment(engine, &id, &[&before, &after]).await;
            run_trial(&task, environment).await
        }
    };

    match result {
        Ok(result) => {
            let faults = result.found.into_iter().map(|found| BlockDiagnostic {
                line: found.line,
                is_error: found.is_error,
                message: redact::text(&found.message).into_owned(),
            });
            trial.faults.extend(faults);
            trial.outcome = result
                .before
                .zip(result.after)
                .map(|(before, after)| TrialOutput {
                    before: redact_outcome(before),
                    after: redact_outcome(after),
                });
        }
        Err(error) => trial.failure = format!("The trial did not run: {error}."),
    }

    trial.block = after;
    trial.input = input;
    trial.tenant = tenant;
    request.respond(trial.render(&request.frame))
}

/// Returns completions at the cursor position in the edited block.
pub(super) async fn complete(
    request: PageRequest,
    Path(id): Path<String>,
    form: Bytes,
) -> Response {
    let fields: BTreeMap<String, String> = form_urlencoded::parse(&form).into_owned().collect();
    let field = |name: &str| fields.get(name).map(String::as_str).unwrap_or_default();
    let siblings = request.app.graph_of(&id).sibling_blocks(&id).await;
    let siblings = siblings.into_iter().map(|block| block.text).collect();
    let found = candidates(field("before"), field("behind"), siblings);
    // Between words, completions are only shown for values or on request.
    let is_wanted = found.replaces.0 > 0 || found.is_value || !field("asked").is_empty();
    let all = found.all.into_iter().filter(|_| is_wanted);
    let offered = Completions {
        replaces: found.replaces,
        all: all.map(to_completion).collect(),
    };
    request.respond(offered.render())
}

fn to_completion(candidate: CompletionCandidate) -> Completion {
    Completion {
        label: candidate.label,
        detail: candidate.detail,
        about: candidate.documentation,
        text: candidate.text,
    }
}

fn redact_outcome(outcome: Result<Vec<String>, String>) -> Result<Vec<String>, String> {
    // No secret enters a trial, and hiding a part of an item would also hide what a rule did to it.
    outcome.map_err(|error| redact::text(&error).into_owned())
}

/// Returns a component that supports trials, with its block formatted and redacted.
async fn trial_block(app: &App, id: &str) -> Option<(NodeView, String)> {
    let engine = app.graph_of(id);
    let views = engine.view().await;
    let view = views.into_iter().find(|view| *view.id == *id)?;
    let block = engine
        .block(id)
        .await
        .filter(|_| App::can_be_tried(&view.name))?;
    let text = syntax::print(&syntax::parse(&SourceFile::new("block", block.text)).0);
    let text = App::copyable_source(&view.name, &text);
    Some((view, text))
}

/// Captures the next data that a component receives, with its tenant. Returns `None` if live
/// debugging is disabled.
async fn capture_input(app: &App, id: &str, wait: Duration) -> Option<(String, String)> {
    if !app.services().live_debugging().is_allowed() {
        return None;
    }
    let mut tap = app.port(id).await?.tap();
    let end = Instant::now() + wait;
    let items_max = NonZeroU64::new(ITEMS)?;
    loop {
        let batch = match timeout_at(end, tap.recv()).await {
            Ok(Ok(batch)) => batch,
            Ok(Err(RecvError::Lagged(_))) => continue,
            Ok(Err(RecvError::Closed)) | Err(_) => return Some(Default::default()),
        };
        let tenant = batch.context.tenant.to_string();
        let written = move || App::written(&batch, items_max);
        let lines = engine::task::run_blocking(written).await.ok()?;
        if !lines.is_empty() {
            return Some((lines.join("\n"), tenant));
        }
    }
}

/// Checks that `text` contains exactly one block, that of the component `id`.
fn check_single_block(text: &str, id: &str) -> Result<(), BlockDiagnostic> {
    let source = SourceFile::new("block", text);
    let (file, found) = syntax::parse(&source);
    if found.has_errors() {
        // The trial reports syntax errors together with all other diagnostics.
        return Ok(());
    }
    let is_component =
        |statement: &Statement| matches!(statement, Statement::Block(block) if block.id() == id);
    match file
        .body
        .statements
        .iter()
        .find(|statement| !is_component(statement))
    {
        None if file.body.statements.len() == 1 => Ok(()),
        other => {
            let line = other.map_or(1, |other| source.line_of(other.span().start));
            Err(BlockDiagnostic {
                line,
                is_error: true,
                message: format!("only {id} can be changed here, and it must appear exactly once"),
            })
        }
    }
}

/// Replaces the references in a block with their values, and keeps line numbers. Unresolved
/// references stay, and are reported as errors later. Also returns a warning for each truncated list.
async fn inline_references(
    engine: &Engine,
    id: &str,
    block: &str,
) -> (String, Vec<BlockDiagnostic>) {
    let source = SourceFile::new("block", block);
    let (file, _) = syntax::parse(&source);
    let mut written = block.to_owned();
    let mut warnings = Vec::new();
    for reference in syntax::references(&file.body).into_iter().rev() {
        let names: Vec<&str> = reference
            .parts
            .iter()
            .map(|part| part.text.as_str())
            .collect();
        let resolved = if names == HIDDEN_REFERENCE {
            Some((Value::Secret(Secret::default()), names.len()))
        } else {
            engine.resolve(id, &names).await
        };
        let Some((mut value, count)) = resolved else {
            continue;
        };
        for name in &names[count..] {
            let fields = value.as_object();
            let field = fields.and_then(|fields| fields.get(name).cloned());
            value = field.unwrap_or(Value::Unknown);
        }
        if details::truncate_targets(&mut value, TARGETS_MAX) > 0 {
            warnings.push(BlockDiagnostic {
                line: source.line_of(reference.span.start),
                is_error: false,
                message: format!(
                    "the trial uses only the first {TARGETS_MAX} targets of this list"
                ),
            });
        }
        if let Some(text) = format_literal(&value, 0) {
            let span = reference.span.start as usize..reference.span.end as usize;
            written.replace_range(span, &text);
        }
    }
    (written, warnings)
}

/// Replaces the hidden values of secret arguments with a stand-in that is long enough for a key.
fn pad_hidden_keys(block: &str, component_type: &str) -> String {
    let secrets = App::secrets(component_type);
    let stand_in = format!("\"{HIDDEN:-<KEY_BYTES$}\"");
    let (file, _) = syntax::parse(&SourceFile::new("block", block));
    let attributes = file.body.blocks().flat_map(|block| block.body.attributes());
    let keys = attributes.filter(|attribute| secrets.contains(&attribute.name.text.as_str()));
    let spans: Vec<_> = keys.map(|attribute| attribute.value.span()).collect();

    let mut padded = block.to_owned();
    for span in spans.into_iter().rev() {
        let range = span.start as usize..span.end as usize;
        let value = block.get(range.clone()).unwrap_or_default();
        if value.contains(HIDDEN) || value.contains("env(") {
            padded.replace_range(range, &stand_in);
        }
    }
    padded
}

/// A rule with a placeholder matches other data than the running one, so the result can be wrong.
fn warn_about_placeholder(block: &str) -> Option<BlockDiagnostic> {
    let index = block.lines().position(|line| line.contains(HIDDEN))?;
    Some(BlockDiagnostic {
        line: index as u32 + 1,
        is_error: false,
        message: format!(
            "the trial uses {HIDDEN} in place of a hidden value, so its result can differ from that of \
             the running component"
        ),
    })
}

/// Formats a value as a literal with secrets hidden. Returns `None` if it has no literal form.
fn format_literal(value: &Value, depth: usize) -> Option<String> {
    let text = |text: &str| Value::from(text).to_string();
    if depth > DEPTH_MAX {
        return None;
    }

    match value {
        Value::Secret(_) => Some(text(HIDDEN)),
        Value::OptionalSecret(secret) if secret.is_secret => Some(text(HIDDEN)),
        Value::OptionalSecret(secret) => Some(text(&redact::text(secret.expose()))),
        Value::String(found) => Some(text(&redact::text(found))),
        Value::Null | Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Array(values) => {
            let values = values.iter().map(|value| format_literal(value, depth + 1));
            Some(format!(
                "[{}]",
                values.collect::<Option<Vec<_>>>()?.join(", ")
            ))
        }
        Value::Object(fields) => {
            let fields = fields.iter().map(|(name, value)| {
                let value = if details::is_credential_name(name) {
                    text(HIDDEN)
                } else {
                    format_literal(value, depth + 1)?
                };
                Some(format!("{} = {value}", text(name)))
            });
            Some(format!(
                "{{{}}}",
                fields.collect::<Option<Vec<_>>>()?.join(", ")
            ))
        }
        Value::Capsule(capsule) => match App::sink(capsule.type_name()) {
            Some(sink) => Some(sink.to_owned()),
            None => format_literal(&Value::Object(capsule.to_object()?), depth + 1),
        },
        Value::Function(_) | Value::Unknown => None,
    }
}

/// Returns the environment variables that the blocks read. A variable only has its real value if
/// the component's page already shows that value.
async fn trial_environment(engine: &Engine, id: &str, blocks: &[&str]) -> BTreeMap<String, String> {
    let arguments = engine.detail(id).await.map(|mut detail| {
        details::truncate_and_redact(&mut detail, TARGETS_MAX);
        statements_to_json(&detail.arguments)
    });
    let arguments = arguments.unwrap_or_default().to_string();
    let is_shown = |value: &String| {
        let written = serde_json::Value::from(value.as_str()).to_string();
        arguments.contains(written.trim_matches('"'))
    };
    let mut environment = BTreeMap::new();
    for block in blocks {
        let (file, _) = syntax::parse(&SourceFile::new("block", *block));
        for (_, name) in syntax::variables(&file.body) {
            let value = std::env::var(&name).ok().filter(is_shown);
            environment.insert(name, value.unwrap_or_else(|| HIDDEN.to_owned()));
        }
    }
    environment
}

//! The `beats_processors` operator, which runs a list of Filebeat processors.

use ottl::Compile;
use regex::Regex;
use serde_json::json;

use super::{
    DEPTH_MAX, Event, FileMetadata, METADATA, TIMESTAMP, condition, convert, deny_unknown, dissect,
    elements, event::JsonMerge, fields, finish_entry, metadata, required_text, time,
};
use crate::{
    SettingError, Value, build::string_list, pipeline::OperatorKind, settings::OperatorSettings,
};

/// The fields that `drop_fields` and `include_fields` never remove.
const MANDATORY: [&str; 3] = [TIMESTAMP, METADATA, "type"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ProcessorOutcome {
    Done,
    /// Ends a `then` or `else` list. The top-level list continues.
    Failed,
    Dropped,
}

pub(super) type Processor =
    Box<dyn Fn(&mut Event, Option<&FileMetadata>) -> ProcessorOutcome + Send + Sync>;

/// One step of `rename`, `copy_fields` or `replace`, which returns why it failed.
type FieldStep = Box<dyn Fn(&mut Event) -> Result<(), &'static str> + Send + Sync>;

pub(crate) fn build(
    settings: &OperatorSettings<'_>,
    compile: Compile,
) -> Result<OperatorKind, SettingError> {
    let processors = build_processors(settings.value("processors"), compile)?;
    Ok(OperatorKind::Retain(Box::new(move |entry| {
        let Value::Object(event) = &mut entry.body else {
            return true;
        };
        let metadata = entry.metadata.as_deref();
        let is_retained = processors
            .iter()
            .all(|run| run(event, metadata) != ProcessorOutcome::Dropped);
        finish_entry(entry);
        is_retained
    })))
}

/// Creates a processor from a function that returns whether it succeeded.
pub(super) fn edit(change: impl Fn(&mut Event) -> bool + Send + Sync + 'static) -> Processor {
    Box::new(move |event, _| {
        if change(event) {
            ProcessorOutcome::Done
        } else {
            ProcessorOutcome::Failed
        }
    })
}

fn build_processors(
    config: Option<&Value>,
    compile: Compile,
) -> Result<Vec<Processor>, SettingError> {
    elements(config)
        .iter()
        .map(|config| build_processor(config, compile))
        .collect()
}

fn build_processor(config: &Value, compile: Compile) -> Result<Processor, SettingError> {
    let mut settings = OperatorSettings::new(config)?;
    let (test, then, otherwise) = if let Some(test) = settings.value("if") {
        (
            Some(test),
            build_processors(settings.value("then"), compile)?,
            build_processors(settings.value("else"), compile)?,
        )
    } else {
        let entries: Vec<_> = settings.entries().collect();
        let [(name, config)] = entries[..] else {
            return Err(SettingError::invalid(
                "a processor must have exactly one key; check its indentation",
            ));
        };
        settings = OperatorSettings::new(config)?;
        let action = build_action(name, &settings, compile).map_err(|error| error.within(name))?;
        (settings.value("when"), vec![action], Vec::new())
    };
    deny_unknown(&settings)?;
    let test = condition::build(test, compile)?;
    Ok(Box::new(move |event, metadata| {
        let branch = if test(event) { &then } else { &otherwise };
        let mut outcomes = branch.iter().map(|run| run(event, metadata));
        outcomes
            .find(|outcome| *outcome != ProcessorOutcome::Done)
            .unwrap_or(ProcessorOutcome::Done)
    }))
}

fn build_action(
    name: &str,
    settings: &OperatorSettings<'_>,
    compile: Compile,
) -> Result<Processor, SettingError> {
    let map = |name: &str| {
        OperatorSettings::required(name, settings.value(name).and_then(Value::as_object))
    };
    match name {
        "add_agent_metadata" => Ok(metadata::agent()),
        "add_autodiscover_metadata" => Ok(metadata::autodiscover()),
        "add_cloud_metadata" => metadata::cloud(settings),
        "add_docker_metadata" => metadata::docker(settings),
        "add_host_metadata" => metadata::host(settings),
        "add_kubernetes_metadata" => metadata::kubernetes(settings),
        "add_fields" => {
            let target = settings.text("target")?.unwrap_or("fields");
            Ok(add_fields(
                target,
                map("fields")?.clone(),
                settings.flag("overwrite_keys", true)?,
            ))
        }
        "add_labels" => add_labels(map("labels")?),
        "add_locale" => add_locale(settings),
        "add_tags" => {
            let tags: Vec<Value> = elements(settings.value("tags"))
                .iter()
                .map(to_string)
                .collect();
            let target = settings.text("target")?.filter(|target| !target.is_empty());
            let target = target.unwrap_or("tags").to_owned();
            Ok(edit(move |event| {
                fields::append(event, &target, &tags);
                true
            }))
        }
        "convert" => convert::build(settings),
        "copy_fields" => all_or_none(settings, "from", &|step| build_transfer(step, false)),
        "decode_json_fields" => decode_json_fields(settings),
        "dissect" => dissect::build(settings),
        "drop_event" => Ok(Box::new(|_, _| ProcessorOutcome::Dropped)),
        "drop_fields" => drop_fields(settings, compile),
        "include_fields" => include_fields(settings),
        "rename" => all_or_none(settings, "from", &|step| build_transfer(step, true)),
        "replace" => all_or_none(settings, "field", &|step| build_replace(step, compile)),
        "timestamp" => time::build(settings),
        _ => Err(SettingError::invalid(
            "unsupported processor; use an ingest pipeline or otelcol.processor.transform",
        )),
    }
}

fn to_string(value: &Value) -> Value {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
        .into()
}

fn add_fields(target: &str, mut added: Event, overwrites: bool) -> Processor {
    if !target.is_empty() {
        added = Event::from_iter([(target.to_owned(), added.into())]);
    }
    edit(move |event| {
        fields::merge(event, added.clone(), overwrites);
        true
    })
}

fn add_labels(labels: &Event) -> Result<Processor, SettingError> {
    let labels = fields::flatten(labels);
    if labels.iter().any(|(_, value)| value.is_array()) {
        return Err(SettingError::invalid("lists in 'labels' are not supported"));
    }
    let labels = labels
        .into_iter()
        .map(|(name, value)| (name, to_string(value)));
    Ok(add_fields("labels", labels.collect(), true))
}

fn add_locale(settings: &OperatorSettings<'_>) -> Result<Processor, SettingError> {
    let format = match settings.text("format")? {
        None | Some("offset") => "%:z",
        Some("abbreviation") => "%Z",
        Some(_) => {
            return Err(SettingError::invalid(
                "'format' must be 'offset' or 'abbreviation'",
            ));
        }
    };
    Ok(edit(move |event| {
        let zone = jiff::Zoned::now().strftime(format).to_string();
        fields::put(event, "event.timezone", zone.into())
    }))
}

fn drop_fields(
    settings: &OperatorSettings<'_>,
    compile: Compile,
) -> Result<Processor, SettingError> {
    let mut paths = Vec::new();
    let mut patterns = Vec::new();
    for path in settings.strings("fields")? {
        match path
            .strip_prefix('/')
            .and_then(|rest| rest.strip_suffix('/'))
        {
            Some(pattern) => patterns.push(compile(pattern)?),
            None if MANDATORY.contains(&path) => {}
            None => paths.push(path.to_owned()),
        }
    }
    let ignores_missing = settings.flag("ignore_missing", false)?;
    Ok(edit(move |event| {
        let removed = paths
            .iter()
            .filter_map(|path| fields::remove(event, path))
            .count();
        for pattern in &patterns {
            drop_matching(event, "", pattern);
        }
        ignores_missing || removed == paths.len()
    }))
}

fn drop_matching(map: &mut Event, prefix: &str, pattern: &Regex) {
    map.retain(|key, value| {
        let path = format!("{prefix}{key}");
        if path == TIMESTAMP || path == METADATA {
            return true;
        }
        if let Value::Object(inner) = value {
            drop_matching(inner, &format!("{path}."), pattern);
        }
        !pattern.is_match(&path)
    });
}

fn include_fields(settings: &OperatorSettings<'_>) -> Result<Processor, SettingError> {
    let mut paths = string_list(settings, "fields")?;
    paths.extend(MANDATORY.map(str::to_owned));
    Ok(edit(move |event| {
        let all = std::mem::take(event);
        for path in &paths {
            if let Some(value) = fields::get(&all, path) {
                fields::put(event, path, value.clone());
            }
        }
        true
    }))
}

/// Runs a step for each element of `fields`. With `fail_on_error`, a failure undoes all of them.
fn all_or_none(
    settings: &OperatorSettings<'_>,
    source: &str,
    build: &dyn Fn(&OperatorSettings<'_>) -> Result<FieldStep, SettingError>,
) -> Result<Processor, SettingError> {
    let mut steps = Vec::new();
    for step in elements(settings.value("fields")) {
        let step = OperatorSettings::new(step)?;
        steps.push((required_text(&step, source)?, build(&step)?));
        deny_unknown(&step)?;
    }

    let ignores_missing = settings.flag("ignore_missing", false)?;
    let fails = settings.flag("fail_on_error", true)?;

    Ok(edit(move |event| {
        let mut original = fails.then(|| event.clone());
        for (path, step) in &steps {
            if ignores_missing && fields::get(event, path).is_none() {
                continue;
            }
            if let Err(cause) = step(event)
                && let Some(original) = original.take()
            {
                *event = original;
                fields::put(
                    event,
                    "error.message",
                    format!("failed to process {path}: {cause}").into(),
                );
                return false;
            }
        }
        true
    }))
}

fn build_transfer(step: &OperatorSettings<'_>, removes: bool) -> Result<FieldStep, SettingError> {
    let from = required_text(step, "from")?;
    let to = required_text(step, "to")?;
    Ok(Box::new(move |event| {
        if fields::get(event, &to).is_some() {
            return Err("the target field already exists");
        }
        let value = if removes {
            fields::remove(event, &from)
        } else {
            fields::get(event, &from).cloned()
        };
        let is_set = fields::put(event, &to, value.ok_or("the field is missing")?);
        is_set
            .then_some(())
            .ok_or("a parent of the target field is not a map")
    }))
}

fn build_replace(step: &OperatorSettings<'_>, compile: Compile) -> Result<FieldStep, SettingError> {
    let path = required_text(step, "field")?;
    let replacement = required_text(step, "replacement")?;
    let pattern = compile(&required_text(step, "pattern")?)?;
    Ok(Box::new(move |event| {
        let text = fields::get(event, &path).and_then(Value::as_str);
        let text = text.ok_or("the field is missing or not a string")?;
        let replaced = pattern.replace_all(text, replacement.as_str()).into_owned();
        fields::put(event, &path, replaced.into());
        Ok(())
    }))
}

fn decode_json_fields(settings: &OperatorSettings<'_>) -> Result<Processor, SettingError> {
    let paths = string_list(settings, "fields")?;
    let merge = JsonMerge::new(settings)?;
    let target = settings.text("target")?.map(str::to_owned);
    let depth = settings.count("max_depth", 1)?.min(DEPTH_MAX);
    let decodes_lists = settings.flag("process_array", false)?;

    Ok(edit(move |event| {
        let mut succeeded = true;
        for path in &paths {
            let Some(text) = fields::get(event, path).and_then(Value::as_str) else {
                continue;
            };
            succeeded &= match (
                decode_nested(text, depth, decodes_lists),
                target.as_ref().unwrap_or(path).as_str(),
            ) {
                (Err(error), _) => {
                    let message = format!("parsing input as JSON: {error}");
                    let error =
                        json!({ "message": message, "data": text, "field": path, "type": "json" });
                    merge.set_error(event, error);
                    false
                }
                (Ok(Value::Object(object)), "") => {
                    merge.add_to_root(event, object);
                    true
                }
                (Ok(_), "") => false,
                (Ok(mut value), target) => {
                    if let Value::Object(object) = &mut value {
                        merge.expand(event, object);
                    }
                    fields::put(event, target, value)
                }
            };
        }
        succeeded
    }))
}

/// Decodes JSON, and the JSON documents in its direct string values down to `depth`.
fn decode_nested(text: &str, depth: usize, decodes_lists: bool) -> serde_json::Result<Value> {
    let mut value = crate::parse_json(text)?;
    let decode = |inner: &mut Value| {
        let text = inner
            .as_str()
            .filter(|text| text.trim_start().starts_with(['{', '[']));
        if let Some(Ok(decoded)) = text.map(|text| decode_nested(text, depth - 1, decodes_lists)) {
            *inner = decoded;
        }
    };
    match &mut value {
        Value::Object(map) if depth > 1 => map.values_mut().for_each(decode),
        Value::Array(list) if depth > 1 && decodes_lists => list.iter_mut().for_each(decode),
        _ => {}
    }
    Ok(value)
}

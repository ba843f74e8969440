//! Keeps the labels of converted components when their source file is edited.
//!
//! Queues and file offsets belong to a component ID, but converters number the blocks that have no
//! name. A file in the storage directory therefore records what each label stood for, and a
//! component gets the label that its backend or files had before. Without that file, the generated
//! labels apply, as they did for data from earlier versions.

mod identity;

use std::{
    cmp::Reverse,
    fs,
    io::{self, Write},
    path::Path,
};

use ::convert::Format;
use clap::ValueEnum;
use syntax::SourceFile;

use self::identity::ComponentIdentity;
use super::CommandError;
use crate::cli::SourceFormat;

const FILE_NAME: &str = "converted-labels.json";

/// Starts the comment that enables the history for a file in Alloy syntax. The format follows.
const MARKER: &str = "// corten:converted-from ";

/// Marks a result that has no history of its own, so that `corten run` keeps one.
pub(super) fn add_marker(format: SourceFormat, text: String) -> String {
    match format
        .to_possible_value()
        .filter(|_| has_unstable_labels(&format.into()))
    {
        Some(name) => format!(
            "{MARKER}{}\n// With the line above, components keep their queues and offsets if their labels change.\n\n{text}",
            name.get_name()
        ),
        None => text,
    }
}

fn find_marker(file: &SourceFile) -> Option<Format> {
    let name = file
        .text()
        .lines()
        .find_map(|line| line.trim_start_matches('\u{feff}').strip_prefix(MARKER))?;
    SourceFormat::from_str(name.trim(), true)
        .ok()
        .map(Format::from)
}

/// Relabels the components of a converted file, and records their labels in `storage`.
pub(super) fn keep_labels(
    format: Option<Format>,
    storage: &Path,
    files: Vec<SourceFile>,
) -> Result<Vec<SourceFile>, CommandError> {
    let format = format.or_else(|| files.iter().find_map(find_marker));
    let Some(format) = format.filter(has_unstable_labels) else {
        return Ok(files);
    };
    // The load fails, and blocks that did not parse must not be recorded as removed.
    if files.iter().any(|file| syntax::parse(file).1.has_errors()) {
        return Ok(files);
    }

    let path = storage.join(FILE_NAME);
    let previous = load_history(&path)?;
    let (files, history) = restore_labels(format, &files, &previous);
    if history != previous
        && let Err(error) = write_history(&path, &history)
    {
        let message = format!("cannot write {}: {error}", path.display());
        if !previous.is_empty() {
            return Err(message.into());
        }
        // A node that is upgraded with a full disk must start in order to deliver its backlog.
        tracing::error!("{message}; reload before you edit the configuration");
    }
    Ok(files)
}

/// Gives the result of `corten convert` the labels of the file `output` that it replaces. From the
/// second conversion on, the history is a file beside that one.
pub(super) fn keep_output_labels(
    format: Format,
    output: &Path,
    text: &str,
) -> Result<String, CommandError> {
    let path = output.with_added_extension("labels.json");
    let mut previous = load_history(&path)?;
    if previous.is_empty() && output.is_file() {
        let replaced = fs::read(output)
            .map_err(|error| format!("cannot read {}: {error}", output.display()))?;
        (_, previous) = restore_labels(format, &[SourceFile::from_bytes("", &replaced)], &[]);
    }
    if previous.is_empty() || !has_unstable_labels(&format) {
        return Ok(text.to_owned());
    }

    let (files, history) = restore_labels(format, &[SourceFile::new("", text)], &previous);
    if history != previous {
        write_history(&path, &history)
            .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    }
    Ok(files.iter().map(SourceFile::text).collect())
}

/// Vector names all components, and Prometheus' endpoints find their queues by URL.
fn has_unstable_labels(format: &Format) -> bool {
    !matches!(format, Format::Prometheus | Format::Vector)
}

fn load_history(path: &Path) -> Result<Vec<ComponentIdentity>, String> {
    read_history(path).map_err(|error| {
        format!(
            "cannot read {}: {error}; restore it, or delete it to use the generated labels",
            path.display()
        )
    })
}

fn read_history(path: &Path) -> io::Result<Vec<ComponentIdentity>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        content => Ok(serde_json::from_slice(&content?)?),
    }
}

fn write_history(path: &Path, history: &[ComponentIdentity]) -> io::Result<()> {
    let directory = std::path::absolute(path)?.with_file_name("");
    let mut file = tempfile::NamedTempFile::new_in(&directory)?;
    file.write_all(&serde_json::to_vec(history)?)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    fs::File::open(directory)?.sync_all()
}

/// Returns the relabelled files and the new history.
fn restore_labels(
    format: Format,
    files: &[SourceFile],
    previous: &[ComponentIdentity],
) -> (Vec<SourceFile>, Vec<ComponentIdentity>) {
    let (names, mut history): (Vec<_>, Vec<_>) = files
        .iter()
        .flat_map(|file| identify_components(format, file))
        .unzip();
    let removed = assign_labels(&mut history, previous);

    let mut replacements = Vec::new();
    for (name, component) in names.iter().zip(&history) {
        let ComponentIdentity {
            generated_label,
            label,
            ..
        } = component;
        if generated_label == label {
            continue;
        }
        tracing::info!(
            "{name}.{generated_label} runs as {name}.{label}, so that each component keeps its own queue and offsets"
        );

        for (before, after) in [
            (" \"", "\""),
            (".", ".input"),
            (".", ".receiver"),
            (".", "\""),
        ] {
            replacements.push((
                format!("{name}{before}{generated_label}{after}"),
                format!("{name}{before}{label}{after}"),
            ));
        }
    }

    history.extend(removed);
    let files = files
        .iter()
        .map(|file| replace_all(file, &replacements))
        .collect();
    (files, history)
}

/// Returns the name and identity of each component whose label may change.
fn identify_components(format: Format, file: &SourceFile) -> Vec<(String, ComponentIdentity)> {
    let (tree, _) = syntax::parse(file);
    let mut components = Vec::new();
    for block in tree.body.blocks() {
        let name = block.name.dotted();
        // The Collector's exporters have names, but a receiver is labelled after its first pipeline.
        if (format != Format::Otelcol || name.starts_with("otelcol.receiver."))
            && let Some(identity) = ComponentIdentity::new(block, &tree.body, file.text())
        {
            components.push((name, identity));
        }
    }
    components
}

/// Applies the replacements at once, because two components can swap their labels.
fn replace_all(file: &SourceFile, replacements: &[(String, String)]) -> SourceFile {
    let mut edits = Vec::new();
    for (old, new) in replacements {
        let matches = file.text().match_indices(old.as_str());
        edits.extend(matches.map(|(start, _)| (start, start + old.len(), new)));
    }
    edits.sort();
    edits.dedup_by_key(|(start, ..)| *start);

    let mut text = file.text().to_owned();
    for (start, end, replacement) in edits.into_iter().rev() {
        text.replace_range(start..end, replacement);
    }
    SourceFile::new(file.name(), text)
}

/// Pairs the most similar components first. Returns the previous ones that are left, whose labels
/// stay reserved because they may have a backlog.
fn assign_labels(
    current: &mut [ComponentIdentity],
    previous: &[ComponentIdentity],
) -> Vec<ComponentIdentity> {
    let mut pairs = Vec::new();
    for (new, component) in current.iter().enumerate() {
        for (old, candidate) in previous.iter().enumerate() {
            pairs.extend(
                component
                    .similarity(candidate)
                    .map(|score| (Reverse(score), new, old)),
            );
        }
    }
    pairs.sort();

    let mut unpaired: Vec<_> = previous.iter().map(Some).collect();
    for (_, new, old) in pairs {
        if current[new].label.is_empty()
            && let Some(predecessor) = unpaired[old].take()
        {
            current[new].label.clone_from(&predecessor.label);
        }
    }

    while let Some(index) = current
        .iter()
        .position(|component| component.label.is_empty())
    {
        let ComponentIdentity {
            kind,
            generated_label,
            ..
        } = &current[index];
        let mut label = generated_label.clone();
        let mut number = 1;
        while previous
            .iter()
            .chain(current.iter())
            .any(|other| other.kind == *kind && other.label == label)
        {
            number += 1;
            label = format!("{generated_label}_{number}");
        }
        current[index].label = label;
    }
    unpaired
        .into_iter()
        .flatten()
        .map(ComponentIdentity::to_removed)
        .collect()
}

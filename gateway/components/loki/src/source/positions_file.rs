//! Imports positions from a Promtail or Alloy positions file.
//!
//! ```yaml
//! positions:
//!   /var/log/a.log: "123"          # Promtail
//!   ? /a/path/with/more/than/128/letters
//!   : "123"
//!   ? path: /var/log/a.log         # Alloy
//!     labels: '{job="a"}'
//!   : "123"
//! ```

use std::{collections::HashMap, io::ErrorKind, path::Path};

use engine::graph::{ComponentContext, ComponentError};
use saphyr_parser::{Event, Parser};

/// Prefix of positions that are not file offsets.
const CURSOR: &str = "cursor-";

/// An entry of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PositionEntry {
    /// A path or a cursor name.
    pub(super) name: String,
    /// The target's labels, such as `{job="a"}`. Only Alloy writes them.
    pub(super) labels: String,
    pub(super) value: String,
}

/// Reads the component's positions file from Alloy, if `--storage.path` is Alloy's storage
/// directory.
///
/// # Errors
/// Fails if the file exists but cannot be read.
pub(super) async fn of_alloy(ctx: &ComponentContext) -> Result<Vec<PositionEntry>, ComponentError> {
    let Some(storage) = ctx.services().storage() else {
        return Ok(Vec::new());
    };
    let path = storage.join(&**ctx.id()).join("positions.yml");
    let entries = read_file(&path).await?;
    if !entries.is_empty() {
        let component = ctx.id();
        let path = path.display();
        tracing::info!(%component, "targets without a saved position resume from Alloy's positions in {path}");
    }
    Ok(entries)
}

/// Like [`of_alloy`], but returns only the cursors, keyed by name without the prefix.
///
/// # Errors
/// Fails if the file exists but cannot be read.
pub(super) async fn cursors_of_alloy(
    ctx: &ComponentContext,
) -> Result<HashMap<String, String>, ComponentError> {
    Ok(cursors_by_name(of_alloy(ctx).await?))
}

/// Returns the cursors by name.
pub(super) fn cursors_by_name(entries: Vec<PositionEntry>) -> HashMap<String, String> {
    let cursors = entries.into_iter().filter_map(|entry| {
        let name = entry.name.strip_prefix(CURSOR)?;
        Some((name.to_owned(), entry.value))
    });
    cursors.collect()
}

/// Reads the positions file that the configuration specifies.
///
/// # Errors
/// Fails if the file exists but cannot be read.
pub(super) async fn read_named_file(
    ctx: &ComponentContext,
    path: &str,
) -> Result<Vec<PositionEntry>, ComponentError> {
    if path.is_empty() {
        return Ok(Vec::new());
    }
    let entries = read_file(path.as_ref()).await?;
    if !entries.is_empty() {
        let component = ctx.id();
        tracing::info!(%component, "targets without a saved position resume from the positions in {path}");
    }
    Ok(entries)
}

/// Reads a positions file. A missing file has no positions.
///
/// # Errors
/// Fails if the file exists but cannot be read.
async fn read_file(path: &Path) -> Result<Vec<PositionEntry>, ComponentError> {
    match tokio::fs::read(path).await {
        Ok(text) => {
            let (text, ..) = encoding_rs::UTF_8.decode(&text);
            let entries = parse_entries(&text);
            if is_corrupt(&text) {
                let count = entries.len();
                let path = path.display();
                tracing::warn!(
                    "{path} is corrupt after its first {count} positions; the remaining \
                     targets are read from the beginning"
                );
            }
            Ok(entries)
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(format!("cannot read {}: {error}", path.display()).into()),
    }
}

/// Whether the file is invalid YAML, for example truncated or zeroed by a crash.
fn is_corrupt(text: &str) -> bool {
    let mut parser = Parser::new_from_str(text);
    loop {
        match parser.next_event() {
            Some(Ok((Event::StreamEnd, _))) | None => return false,
            Some(Ok(_)) => {}
            Some(Err(_)) => return true,
        }
    }
}

/// Parses a positions file. For a truncated file, returns the entries before the cut.
pub(super) fn parse_entries(text: &str) -> Vec<PositionEntry> {
    let mut parser = Parser::new_from_str(text);
    let mut next = move || Some(parser.next_event()?.ok()?.0);
    let mut entries = Vec::new();

    // Skip to the `positions` key.
    while let Some(event) = next() {
        if matches!(&event, Event::Scalar(name, ..) if name == "positions") {
            break;
        }
    }
    if !matches!(next(), Some(Event::MappingStart(..))) {
        return entries;
    }

    loop {
        let mut entry = PositionEntry::default();
        match next() {
            Some(Event::Scalar(name, ..)) => entry.name = name.into_owned(),
            Some(Event::MappingStart(..)) => {
                while let Some(Event::Scalar(key, ..)) = next() {
                    let Some(Event::Scalar(value, ..)) = next() else {
                        return entries;
                    };
                    match &*key {
                        "path" => entry.name = value.into_owned(),
                        "labels" => entry.labels = value.into_owned(),
                        _ => {}
                    }
                }
            }
            _ => return entries,
        }
        let Some(Event::Scalar(value, ..)) = next() else {
            return entries;
        };
        entry.value = value.into_owned();
        entries.push(entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_all_yaml_forms_that_go_writes() {
        let long = format!("/var/log/pods/{}/0.log", "a".repeat(130));
        let text = format!(
            "positions:\n  /var/log/a.log: \"123\"\n  '/var/log/b: c.log': \"9\"\n  \
             \"/var/log/\\u00fc.log\": \"7\"\n  ? {long}\n  : \"12\"\n  \
             /var/log/with space.log: 5\n  \
             ? path: /var/log/d.log\n    labels: '{{job=\"a\"}}'\n  : \"3\"\n  \
             ? \"/var/log/folded \\\n    name.log\"\n  : \"4\"\n  \
             cursor-journal: s=1;i=2\n  /var/log/cut-off.lo"
        );

        let found = parse_entries(&text);
        let found: Vec<(&str, &str, &str)> = found
            .iter()
            .map(|entry| (&*entry.name, &*entry.labels, &*entry.value))
            .collect();
        assert_eq!(
            found,
            [
                ("/var/log/a.log", "", "123"),
                ("/var/log/b: c.log", "", "9"),
                ("/var/log/ü.log", "", "7"),
                (&*long, "", "12"),
                ("/var/log/with space.log", "", "5"),
                ("/var/log/d.log", "{job=\"a\"}", "3"),
                ("/var/log/folded name.log", "", "4"),
                ("cursor-journal", "", "s=1;i=2"),
            ]
        );

        assert!(is_corrupt(&text));
        assert!(is_corrupt("\0\0\0"));
        for text in ["", "positions: {}\n", "positions:\n  /a: \"1\"\n"] {
            assert!(!is_corrupt(text), "{text}");
        }
        assert_eq!(parse_entries(""), []);
        assert_eq!(parse_entries("positions: {}"), []);
    }
}

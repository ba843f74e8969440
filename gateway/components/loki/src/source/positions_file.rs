//! Positions that Promtail or Alloy have left in a file.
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

use engine::graph::ComponentContext;
use saphyr_parser::{Event, Parser};

/// What the name of a position begins with that is not one in a file.
const CURSOR: &str = "cursor-";

/// A position as it was written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Entry {
    /// A path, or the name of a cursor.
    pub(super) name: String,
    /// The labels of the target, where Alloy has written it: `{job="a"}`.
    pub(super) labels: String,
    pub(super) value: String,
}

/// Positions that Alloy has left of a component, if `--storage.path` is the folder that it had.
///
/// # Errors
/// If they are there and cannot be read.
pub(super) async fn of_alloy(ctx: &ComponentContext) -> Result<Vec<Entry>, String> {
    let Some(storage) = ctx.services().storage() else {
        return Ok(Vec::new());
    };
    let path = storage.join(&**ctx.id()).join("positions.yml");
    let entries = read_file(&path).await?;
    if !entries.is_empty() {
        let (component, path) = (ctx.id(), path.display());
        tracing::info!(%component, "what was not read here before goes on where Alloy ended, by {path}");
    }
    Ok(entries)
}

/// Those of them that are not in a file: their names without what all begin with, and what they are.
///
/// # Errors
/// If they are there and cannot be read.
pub(super) async fn cursors_of_alloy(
    ctx: &ComponentContext,
) -> Result<HashMap<String, String>, String> {
    Ok(cursors(of_alloy(ctx).await?))
}

/// Positions that are not in a file, by their names.
pub(super) fn cursors(entries: Vec<Entry>) -> HashMap<String, String> {
    let cursors = entries.into_iter().filter_map(|entry| {
        let name = entry.name.strip_prefix(CURSOR)?;
        Some((name.to_owned(), entry.value))
    });
    cursors.collect()
}

/// Those in a file that the configuration names, for what was not read here before.
///
/// # Errors
/// If it is there and cannot be read.
pub(super) async fn named(ctx: &ComponentContext, path: &str) -> Result<Vec<Entry>, String> {
    if path.is_empty() {
        return Ok(Vec::new());
    }
    let entries = read_file(path.as_ref()).await?;
    if !entries.is_empty() {
        let component = ctx.id();
        tracing::info!(%component, "what was not read here before goes on by the positions in {path}");
    }
    Ok(entries)
}

/// The positions in a file; none if there is no such file.
///
/// # Errors
/// If it is there and cannot be read.
async fn read_file(path: &Path) -> Result<Vec<Entry>, String> {
    match tokio::fs::read(path).await {
        Ok(text) => {
            let text = String::from_utf8_lossy(&text);
            let entries = read(&text);
            if is_damaged(&text) {
                let (count, path) = (entries.len(), path.display());
                tracing::warn!(
                    "{path} is damaged: what it has behind its first {count} positions is read from its beginning"
                );
            }
            Ok(entries)
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(format!("cannot read {}: {error}", path.display())),
    }
}

/// Whether a file is not what Promtail or Alloy write, as after a crash, when it may be cut off or zeros.
fn is_damaged(text: &str) -> bool {
    let mut parser = Parser::new_from_str(text.strip_prefix('\u{feff}').unwrap_or(text));
    loop {
        match parser.next_event() {
            Some(Ok((Event::StreamEnd, _))) | None => return false,
            Some(Ok(_)) => {}
            Some(Err(_)) => return true,
        }
    }
}

/// All positions of a file. One that was cut off in a crash has those before that.
pub(super) fn read(text: &str) -> Vec<Entry> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut parser = Parser::new_from_str(text);
    let mut next = move || Some(parser.next_event()?.ok()?.0);
    let mut entries = Vec::new();
    // The list is in the mapping of the file.
    while let Some(event) = next() {
        if matches!(&event, Event::Scalar(name, ..) if name == "positions") {
            break;
        }
    }
    if !matches!(next(), Some(Event::MappingStart(..))) {
        return entries;
    }
    loop {
        let mut entry = Entry::default();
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
    fn positions_are_read_in_all_forms_in_which_go_writes_them() {
        let long = format!("/var/log/pods/{}/0.log", "a".repeat(130));
        let text = format!(
            "positions:\n  /var/log/a.log: \"123\"\n  '/var/log/b: c.log': \"9\"\n  \
             \"/var/log/\\u00fc.log\": \"7\"\n  ? {long}\n  : \"12\"\n  \
             /var/log/with space.log: 5\n  \
             ? path: /var/log/d.log\n    labels: '{{job=\"a\"}}'\n  : \"3\"\n  \
             ? \"/var/log/folded \\\n    name.log\"\n  : \"4\"\n  \
             cursor-journal: s=1;i=2\n  /var/log/cut-off.lo"
        );
        let found = read(&text);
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
        assert!(is_damaged(&text));
        assert!(is_damaged("\0\0\0"));
        for text in ["", "positions: {}\n", "positions:\n  /a: \"1\"\n"] {
            assert!(!is_damaged(text), "{text}");
        }
        assert_eq!(read(""), []);
        assert_eq!(read("positions: {}"), []);
    }
}

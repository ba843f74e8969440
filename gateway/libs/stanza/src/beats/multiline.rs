//! The `beats_multiline` operator. Unlike `recombine`, it truncates long events, and its timeout
//! starts at the latest line.

use std::time::Duration;

use ottl::Compile;
use regex::Regex;

use super::{Event, deny_unknown, required_text};
use crate::{LogEntry, SettingError, Value, pipeline::OperatorKind, settings::OperatorSettings};

/// The attribute that `beats_event` turns into the field of the same name.
pub(super) const FLAGS: &str = "log.flags";

/// Ends an event whose pattern never matches, because the reader holds an offset for each line.
const LINES_READ_MAX: usize = 100_000;

pub(crate) struct MultilineOperator {
    /// Matches the lines that continue an event, or that are continued if `is_before`.
    pattern: Regex,
    is_negated: bool,
    is_before: bool,
    last_line: Option<Regex>,
    separator: &'static str,
    lines_max: usize,
    bytes_max: usize,
    timeout: Duration,
    /// For lines that are JSON objects, the key whose values are joined.
    json_key: Option<String>,
}

/// An event that more lines may follow.
#[derive(Debug)]
pub(crate) struct PartialEvent {
    entry: LogEntry,
    text: String,
    /// The latest line that was a JSON object, and the key of its text.
    object: Option<(Event, String)>,
    lines_read: usize,
    is_joined: bool,
    is_truncated: bool,
    /// In Unix nanoseconds.
    pub(crate) deadline: i64,
}

pub(crate) fn build(
    operator: &OperatorSettings<'_>,
    compile: Compile,
) -> Result<OperatorKind, SettingError> {
    let settings = OperatorSettings::required("multiline", operator.inside("multiline")?)?;
    let position = settings.text("match")?;
    if settings.text("type")?.is_some_and(|kind| kind != "pattern")
        || !matches!(position, Some("after" | "before"))
    {
        return Err(SettingError::invalid(
            "'type' must be 'pattern', and 'match' must be 'after' or 'before'",
        ));
    }

    let skips_newline = settings.flag("skip_newline", false)?;
    let multiline = MultilineOperator {
        pattern: compile(&required_text(&settings, "pattern")?)?,
        is_negated: settings.flag("negate", false)?,
        is_before: position == Some("before"),
        last_line: settings.text("flush_pattern")?.map(compile).transpose()?,
        separator: if skips_newline { "" } else { "\n" },
        lines_max: settings.count("max_lines", 500)?,
        bytes_max: operator.count("max_bytes", 10 << 20)?,
        timeout: match settings.value("timeout").and_then(Value::as_u64) {
            Some(seconds) => Duration::from_secs(seconds),
            None => settings.duration("timeout", Duration::from_secs(5))?,
        },
        json_key: operator.text("json_key")?.map(str::to_owned),
    };
    deny_unknown(&settings)?;
    Ok(OperatorKind::Multiline(multiline))
}

impl MultilineOperator {
    /// Adds a line to `partial`, and returns the event that this completes.
    pub(crate) fn add(
        &self,
        partial: &mut Option<PartialEvent>,
        mut entry: LogEntry,
    ) -> Option<LogEntry> {
        let Value::String(line) = &mut entry.body else {
            return Some(entry);
        };
        let (line, object) = self.decode(std::mem::take(line));

        let continues = self.pattern.is_match(&line) != self.is_negated;
        let is_last = partial.is_some()
            && self
                .last_line
                .as_ref()
                .is_some_and(|last| last.is_match(&line));
        let previous = partial.take_if(|_| !(self.is_before || continues || is_last));
        let observed = entry.observed;
        let number = entry.lines.1;

        let event = partial.get_or_insert_with(|| PartialEvent {
            entry,
            text: String::new(),
            object: None,
            lines_read: 0,
            is_joined: false,
            is_truncated: false,
            deadline: i64::MAX,
        });
        event.entry.lines.1 = number;
        event.object = object.or(event.object.take());
        if let Ok(timeout @ 1..) = i64::try_from(self.timeout.as_nanos()) {
            event.deadline = observed.saturating_add(timeout);
        }
        self.append(event, &line);

        let ends = is_last || (self.is_before && !continues) || event.lines_read >= LINES_READ_MAX;
        let complete = if ends { partial.take() } else { previous };
        complete.map(PartialEvent::finish)
    }

    fn decode(&self, line: String) -> (String, Option<(Event, String)>) {
        if let Some(key) = &self.json_key
            && let Ok(Value::Object(object)) = crate::parse_json(&line)
        {
            let text = object.get(key).and_then(Value::as_str);
            let text = text
                .unwrap_or_default()
                .trim_end_matches(['\r', '\n'])
                .to_owned();
            return (text, Some((object, key.clone())));
        }
        (line, None)
    }

    fn append(&self, event: &mut PartialEvent, line: &str) {
        let separator = if event.text.is_empty() {
            ""
        } else {
            self.separator
        };
        let space = self
            .bytes_max
            .saturating_sub(event.text.len() + separator.len());
        let mut appended = "";
        if space > 0 && (self.lines_max == 0 || event.lines_read < self.lines_max) {
            appended = &line[..line.floor_char_boundary(space)];
            event.text.extend([separator, appended]);
            event.is_joined = event.lines_read > 0;
        }
        event.is_truncated |= appended.len() < line.len();
        event.lines_read += 1;
    }
}

impl PartialEvent {
    pub(crate) fn first_line(&self) -> u64 {
        self.entry.lines.0
    }

    pub(crate) fn finish(self) -> LogEntry {
        let mut entry = self.entry;
        entry.body = match self.object {
            Some((mut object, key)) => {
                if !self.text.is_empty() {
                    object.insert(key, self.text.into());
                }
                Value::Object(object).to_string().into()
            }
            None => self.text.into(),
        };
        let flags = [
            self.is_truncated.then_some("truncated"),
            self.is_joined.then_some("multiline"),
        ];
        let flags: Vec<_> = flags.into_iter().flatten().collect();
        if !flags.is_empty() {
            entry.set_attribute(FLAGS, flags);
        }
        entry
    }
}

//! The attributes that summarize a redaction.

use protos::{AttributeValue, edit::AttributeList};

/// The level of detail of the summary.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SummaryLevel {
    /// No summary.
    #[keyword("")]
    None,
    /// No summary.
    #[keyword("silent")]
    Silent,
    /// The number of affected attributes.
    #[keyword("info")]
    Info,
    /// The number and the keys of affected attributes.
    #[keyword("debug")]
    Debug,
}

/// The names of the attributes for a list of keys and its count.
type Names = (Option<&'static str>, &'static str);

/// The summary attributes for redacted attributes.
pub(super) const ATTRIBUTES: [Names; 4] = [
    (Some("redaction.redacted.keys"), "redaction.redacted.count"),
    (Some("redaction.masked.keys"), "redaction.masked.count"),
    (Some("redaction.allowed.keys"), "redaction.allowed.count"),
    (None, "redaction.ignored.count"),
];

/// The summary attributes for a redacted log body.
pub(super) const BODY: [Names; 4] = [
    (
        Some("redaction.body.redacted.keys"),
        "redaction.body.redacted.count",
    ),
    (
        Some("redaction.body.masked.keys"),
        "redaction.body.masked.count",
    ),
    (
        Some("redaction.body.allowed.keys"),
        "redaction.body.allowed.count",
    ),
    (None, "redaction.body.ignored.count"),
];

/// The keys that were removed, masked, allowed by value, and ignored.
#[derive(Debug)]
pub(super) struct RedactionReport {
    summary: SummaryLevel,
    pub(super) removed: RedactedKeys,
    pub(super) masked: RedactedKeys,
    pub(super) allowed: RedactedKeys,
    pub(super) ignored: RedactedKeys,
}

#[derive(Debug, Default)]
pub(super) struct RedactedKeys {
    count: i64,
    /// `None` unless the summary lists keys.
    names: Option<Vec<String>>,
}

impl RedactedKeys {
    pub(super) fn record(&mut self, key: &str) {
        self.count += 1;
        if let Some(names) = &mut self.names {
            names.push(key.to_owned());
        }
    }
}

impl RedactionReport {
    pub(super) fn nothing(summary: SummaryLevel) -> Self {
        let keys = || RedactedKeys {
            count: 0,
            names: (summary == SummaryLevel::Debug).then(Vec::new),
        };
        Self {
            summary,
            removed: keys(),
            masked: keys(),
            allowed: keys(),
            ignored: keys(),
        }
    }

    /// Returns the path of an element of an array or map, or an empty string if the summary lists
    /// no keys.
    pub(super) fn element_path(&self, parent: &str, key: Option<&str>, index: usize) -> String {
        let separator = if parent.is_empty() { "" } else { "." };
        match key {
            _ if self.summary != SummaryLevel::Debug => String::new(),
            Some(key) => format!("{parent}{separator}{key}"),
            None => format!("{parent}{separator}[{index}]"),
        }
    }

    /// Writes the summary, adding to that of any earlier processor.
    pub(super) fn write_summary(self, list: &mut AttributeList<'_>, names: [Names; 4]) {
        if matches!(self.summary, SummaryLevel::None | SummaryLevel::Silent) {
            return;
        }
        let all = [self.removed, self.masked, self.allowed, self.ignored];
        for ((list_attribute, count_attribute), keys) in names.into_iter().zip(all) {
            if keys.count == 0 {
                continue;
            }
            if let (Some(attribute), Some(mut names)) = (list_attribute, keys.names) {
                if let Some(AttributeValue::Text(before)) = list.get(attribute).map(|it| it.view())
                {
                    let before = before.split(',').filter(|name| !name.is_empty());
                    names.extend(before.map(str::to_owned));
                }
                names.sort_unstable();
                list.set(attribute, names.join(",").as_str().into());
            }
            let before = match list.get(count_attribute).map(|it| it.view()) {
                Some(AttributeValue::Int(before)) => before,
                _ => 0,
            };
            list.set(count_attribute, before.saturating_add(keys.count).into());
        }
    }
}

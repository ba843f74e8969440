//! Validates and applies one relabeling rule.

use std::fmt::{self, Write};

use md5::{Digest, Md5};
use protos::prometheus::LabelSet;

use super::{
    RelabelScratch,
    labels::{EditableLabels, as_text},
    pattern::RelabelPattern,
    template::ReplacementTemplate,
};

/// The action of a relabeling rule.
#[derive(syntax::Keyword, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RelabelAction {
    /// Sets `target_label` to `replacement` if `regex` matches the source labels.
    #[default]
    #[keyword("replace")]
    Replace,
    /// Keeps the item only if `regex` matches the source labels.
    #[keyword("keep")]
    Keep,
    /// Drops the item if `regex` matches the source labels.
    #[keyword("drop")]
    Drop,
    /// Keeps the item only if the source labels equal `target_label`.
    #[keyword("keepequal")]
    KeepEqual,
    /// Drops the item if the source labels equal `target_label`.
    #[keyword("dropequal")]
    DropEqual,
    /// Drops the item if the source labels are a comma-separated list that contains the value of
    /// `target_label`. Prometheus has no such action, and a regular expression cannot replace it.
    #[keyword("droplisted")]
    DropListed,
    /// Sets `target_label` to the hash of the source labels modulo `modulus`.
    #[keyword("hashmod")]
    HashMod,
    /// Copies labels whose names match `regex` to the names given by `replacement`.
    #[keyword("labelmap")]
    LabelMap,
    /// Removes labels whose names match `regex`.
    #[keyword("labeldrop")]
    LabelDrop,
    /// Removes labels whose names do not match `regex`.
    #[keyword("labelkeep")]
    LabelKeep,
    /// Sets `target_label` to the source labels in lower case.
    #[keyword("lowercase")]
    Lowercase,
    /// Sets `target_label` to the source labels in upper case.
    #[keyword("uppercase")]
    Uppercase,
}

/// The settings of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleSettings {
    /// The action to perform.
    pub action: RelabelAction,
    /// The labels whose values are joined and matched.
    pub source_labels: Vec<String>,
    /// The separator between the joined values.
    pub separator: String,
    /// The regular expression to match against the joined values or the label names.
    pub regex: String,
    /// The modulus for `hashmod`.
    pub modulus: u64,
    /// The label to set or compare.
    pub target_label: String,
    /// The value to write, which may refer to capture groups.
    pub replacement: String,
}

/// The default separator.
pub(super) const SEPARATOR: &str = ";";

/// The default replacement.
pub(super) const REPLACEMENT: &str = "$1";

impl Default for RuleSettings {
    fn default() -> Self {
        Self {
            action: RelabelAction::default(),
            source_labels: Vec::new(),
            separator: SEPARATOR.to_owned(),
            regex: RelabelPattern::DEFAULT.to_owned(),
            modulus: 0,
            target_label: String::new(),
            replacement: REPLACEMENT.to_owned(),
        }
    }
}

/// An invalid argument of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleError {
    /// The argument's name.
    pub argument: &'static str,
    /// The problem and how to fix it.
    pub message: String,
}

impl fmt::Display for RuleError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.argument, self.message)
    }
}

impl std::error::Error for RuleError {}

/// A compiled rule.
#[derive(Clone, Debug, PartialEq)]
pub struct RelabelRule {
    settings: RuleSettings,
    pattern: RelabelPattern,
    target: ReplacementTemplate,
    replacement: ReplacementTemplate,
}

impl RelabelAction {
    fn is_equality(self) -> bool {
        matches!(self, Self::KeepEqual | Self::DropEqual | Self::DropListed)
    }

    fn needs_target(self) -> bool {
        use RelabelAction::{HashMod, Lowercase, Replace, Uppercase};
        self.is_equality() || matches!(self, HashMod | Lowercase | Replace | Uppercase)
    }
}

impl RelabelRule {
    /// Compiles a rule.
    ///
    /// # Errors
    ///
    /// If an argument is missing, invalid or has no effect for the action.
    pub fn new(settings: RuleSettings) -> Result<Self, RuleError> {
        check_settings(&settings)?;
        let pattern = RelabelPattern::new(&settings.regex);
        let pattern = pattern.map_err(|error| RuleError {
            argument: "regex",
            message: error.to_string(),
        })?;
        Ok(Self {
            target: ReplacementTemplate::new(&settings.target_label, &pattern),
            replacement: ReplacementTemplate::new(&settings.replacement, &pattern),
            pattern,
            settings,
        })
    }

    pub(crate) fn settings(&self) -> &RuleSettings {
        &self.settings
    }

    /// Applies the rule, and returns whether to keep the label set.
    pub fn apply(&self, labels: &mut LabelSet, scratch: &mut RelabelScratch) -> bool {
        self.apply_to(labels, scratch)
    }

    #[inline]
    pub(super) fn apply_to(
        &self,
        labels: &mut impl EditableLabels,
        scratch: &mut RelabelScratch,
    ) -> bool {
        let RelabelScratch { joined, search, .. } = scratch;
        let pattern = &self.pattern;
        let target = &self.settings.target_label;
        match self.settings.action {
            RelabelAction::Keep => return pattern.matches(self.input(labels, joined), search),
            RelabelAction::Drop => return !pattern.matches(self.input(labels, joined), search),
            RelabelAction::KeepEqual => return labels.value(target) == self.input(labels, joined),
            RelabelAction::DropEqual => return labels.value(target) != self.input(labels, joined),
            RelabelAction::DropListed => {
                return !list_contains(self.input(labels, joined), labels.value(target));
            }
            RelabelAction::Replace => self.replace(labels, scratch),
            RelabelAction::LabelMap => self.map(labels, scratch),
            RelabelAction::LabelDrop => labels.retain_names(|name| !pattern.matches(name, search)),
            RelabelAction::LabelKeep => labels.retain_names(|name| pattern.matches(name, search)),
            RelabelAction::HashMod => self.convert(labels, scratch, |input, out| {
                // Writing to a String cannot fail.
                let _ = write!(out, "{}", md5_suffix(input) % self.settings.modulus);
            }),
            RelabelAction::Lowercase => self.convert(labels, scratch, |input, out| {
                out.extend(input.chars().map(simple_lowercase));
            }),
            RelabelAction::Uppercase => self.convert(labels, scratch, |input, out| {
                out.extend(input.chars().map(simple_uppercase));
            }),
        }
        true
    }

    /// The values of the source labels, joined.
    #[inline]
    fn input<'a>(&self, labels: &'a impl EditableLabels, joined: &'a mut Vec<u8>) -> &'a [u8] {
        if let [name] = self.settings.source_labels.as_slice() {
            return labels.value(name);
        }
        joined.clear();
        for (index, name) in self.settings.source_labels.iter().enumerate() {
            if index > 0 {
                joined.extend_from_slice(self.settings.separator.as_bytes());
            }
            joined.extend_from_slice(labels.value(name));
        }
        joined
    }

    /// Sets the target label to a function of the source labels.
    fn convert(
        &self,
        labels: &mut impl EditableLabels,
        scratch: &mut RelabelScratch,
        function: impl FnOnce(&str, &mut String),
    ) {
        let RelabelScratch {
            joined, converted, ..
        } = scratch;
        converted.clear();
        function(as_text(self.input(labels, joined)), converted);
        labels.set_value(self.settings.target_label.as_bytes(), converted.as_bytes());
    }

    fn replace(&self, labels: &mut impl EditableLabels, scratch: &mut RelabelScratch) {
        let search = &mut scratch.search;
        let input = self.input(labels, &mut scratch.joined);
        if !self.pattern.captures(input, search) {
            return;
        }
        let name = self.target.expand(search, input, &mut scratch.name);
        let value = self.replacement.expand(search, input, &mut scratch.value);
        if !name.is_empty() {
            labels.set_value(name, value);
        }
    }

    /// Implements `labelmap`. All names are matched before any label is overwritten.
    fn map(&self, labels: &mut impl EditableLabels, scratch: &mut RelabelScratch) {
        let search = &mut scratch.search;
        let mut copies = Vec::new();
        for (name, value) in labels.sorted() {
            if self.pattern.captures(name, search) {
                let name = self.replacement.expand(search, name, &mut scratch.name);
                if !name.is_empty() {
                    copies.push((name.to_vec(), value.to_vec()));
                }
            }
        }
        labels.set_values(&copies);
    }
}

/// The last eight bytes of the MD5 digest, as in Prometheus.
fn md5_suffix(value: &str) -> u64 {
    let digest = Md5::digest(value.as_bytes());
    digest[8..]
        .iter()
        .fold(0, |hash, byte| hash << 8 | u64::from(*byte))
}

/// Lowercases one character to exactly one character, as Go does.
fn simple_lowercase(letter: char) -> char {
    match letter {
        'İ' => 'i',
        letter => single_character(letter.to_lowercase(), letter),
    }
}

/// Uppercases one character to exactly one character. Greek letters with an iota subscript need the
/// simple mapping, because the full mapping expands them.
fn simple_uppercase(letter: char) -> char {
    let offset = match letter {
        '\u{1f80}'..='\u{1f87}' | '\u{1f90}'..='\u{1f97}' | '\u{1fa0}'..='\u{1fa7}' => 8,
        '\u{1fb3}' | '\u{1fc3}' | '\u{1ff3}' => 9,
        _ => return single_character(letter.to_uppercase(), letter),
    };
    char::from_u32(letter as u32 + offset).unwrap_or(letter)
}

fn single_character(mut letters: impl Iterator<Item = char>, unchanged: char) -> char {
    match (letters.next(), letters.next()) {
        (Some(letter), None) => letter,
        _ => unchanged,
    }
}

/// Whether a comma-separated list has this element. A missing label is in no list.
fn list_contains(list: &[u8], value: &[u8]) -> bool {
    let mut elements = list.split(|byte| *byte == b',');
    !value.is_empty() && elements.any(|element| element.trim_ascii() == value)
}

/// Validates a rule as Alloy does.
fn check_settings(settings: &RuleSettings) -> Result<(), RuleError> {
    let invalid = |argument, message: String| Err(RuleError { argument, message });
    let action = settings.action;
    let action_name = action.as_str();
    let has_pattern = settings.regex != RelabelPattern::DEFAULT;
    let has_replacement = settings.replacement != REPLACEMENT;

    if action == RelabelAction::HashMod && settings.modulus == 0 {
        return invalid("modulus", format!("must be above 0 for {action_name}"));
    }
    if action.needs_target() && settings.target_label.is_empty() {
        return invalid("target_label", format!("is required for {action_name}"));
    }

    let has_group = |text: &str| text.contains('$');
    if action == RelabelAction::Replace && has_group(&settings.target_label) {
        check_template("target_label", &settings.target_label)?;
    }
    if action == RelabelAction::LabelMap {
        check_template("replacement", &settings.replacement)?;
    }

    let changes_case = matches!(action, RelabelAction::Lowercase | RelabelAction::Uppercase);
    if (changes_case || action.is_equality()) && has_replacement {
        return invalid(
            "replacement",
            format!("is not allowed for {action_name}; remove it"),
        );
    }

    let filters_names = matches!(action, RelabelAction::LabelDrop | RelabelAction::LabelKeep);
    let others: &[(&'static str, bool)] = &[
        (
            "source_labels",
            filters_names && !settings.source_labels.is_empty(),
        ),
        (
            "target_label",
            filters_names && !settings.target_label.is_empty(),
        ),
        ("regex", action.is_equality() && has_pattern),
        ("modulus", settings.modulus != 0),
        ("separator", settings.separator != SEPARATOR),
        ("replacement", has_replacement),
    ];
    let given = others.iter().find(|(_, is_given)| *is_given);
    match given {
        Some((argument, _)) if filters_names => invalid(
            argument,
            format!("is not allowed for {action_name}, which accepts only regex"),
        ),
        Some((argument, _)) if action.is_equality() => invalid(
            argument,
            format!(
                "is not allowed for {action_name}, which accepts only source_labels and target_label"
            ),
        ),
        _ => Ok(()),
    }
}

/// Validates a label name template. Names may be any UTF-8, but whitespace or a malformed group
/// reference is a typing error.
fn check_template(argument: &'static str, template: &str) -> Result<(), RuleError> {
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    let bytes = template.as_bytes();
    let mut index = 0;
    let mut is_valid = !bytes.is_empty() && !bytes[0].is_ascii_digit();
    while is_valid && index < bytes.len() {
        if bytes[index] != b'$' {
            is_valid = !bytes[index].is_ascii_whitespace();
            index += 1;
            continue;
        }

        let is_braced = bytes.get(index + 1) == Some(&b'{');
        let start = index + 1 + usize::from(is_braced);
        let length = bytes[start.min(bytes.len())..]
            .iter()
            .take_while(|byte| is_word(**byte))
            .count();
        index = start + length + usize::from(is_braced);
        is_valid = length > 0 && (!is_braced || bytes.get(index - 1) == Some(&b'}'));
    }

    if is_valid {
        Ok(())
    } else {
        Err(RuleError {
            argument,
            message: format!(
                "is {template:?}, which cannot produce a valid label name; remove whitespace, \
                 and write groups like $1 or ${{1}}"
            ),
        })
    }
}

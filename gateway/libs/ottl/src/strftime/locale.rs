//! Localized names of months, weekdays and AM/PM, from the Unicode Common Locale Data Repository.

use std::{collections::HashMap, sync::LazyLock};

use super::FormatPart;
use crate::error::LocaleError;

/// The names of one locale: tab-separated columns of pipe-separated names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Locale(&'static str);

static LOCALES: LazyLock<HashMap<&str, Locale>> = LazyLock::new(|| {
    let rows = include_str!("../../data/locales.txt").lines();
    let rows = rows.filter_map(|row| row.split_once('\t'));
    rows.flat_map(|(tags, names)| tags.split(' ').map(|tag| (tag, Locale(names))))
        .collect()
});

impl Locale {
    /// Looks up a language tag such as `de` or `de-AT`. A region without its own names falls back
    /// to its language.
    ///
    /// # Errors
    /// Fails if the language is unknown.
    pub(crate) fn new(tag: &str) -> Result<Self, LocaleError> {
        // Fast path: this runs for each item, and the tag almost always matches exactly.
        if let Some(found) = LOCALES.get(tag) {
            return Ok(*found);
        }
        let tag = tag.replace('_', "-");
        let mut wanted = &*tag;
        loop {
            if let Some(found) = LOCALES.get(wanted) {
                return Ok(*found);
            }
            let Some((language, _)) = wanted.rsplit_once('-') else {
                return Err(LocaleError(tag));
            };
            wanted = language;
        }
    }

    /// Returns the index and length of the name that `text` starts with. Returns `Some(None)` if
    /// `part` is not localized, and `None` if no name matches.
    pub(super) fn find(self, part: FormatPart, text: &str) -> Option<Option<(usize, usize)>> {
        let column = match part {
            FormatPart::MonthName { is_short } => usize::from(is_short),
            FormatPart::DayName { is_short } => 2 + usize::from(is_short),
            FormatPart::Noon { .. } => 4,
            _ => return Some(None),
        };
        let names = self.0.split('\t').nth(column)?.split('|').enumerate();
        let matching = names.filter(|(_, name)| {
            let begin = text.get(..name.len());
            begin.is_some_and(|begin| begin.to_lowercase() == name.to_lowercase())
        });
        // One name can be a prefix of another.
        let longest = matching.max_by_key(|(_, name)| name.len())?;
        Some(Some((longest.0, longest.1.len())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_locale_has_all_names() {
        assert!(LOCALES.len() > 500);
        for (tag, Locale(names)) in LOCALES.iter() {
            let counts: Vec<usize> = names
                .split('\t')
                .map(|names| names.split('|').count())
                .collect();
            assert_eq!(counts, [12, 12, 7, 7, 2], "{tag}");
        }
    }

    #[test]
    fn regions_fall_back_to_their_language() {
        assert_eq!(Locale::new("de-DE"), Locale::new("de"));
        assert_ne!(Locale::new("de-AT"), Locale::new("de"));
        assert_eq!(Locale::new("pt_BR"), Locale::new("pt"));
        assert!(Locale::new("xx").is_err());
    }
}

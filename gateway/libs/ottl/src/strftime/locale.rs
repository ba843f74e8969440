//! The names that months, days and halves of a day have in the languages of the Unicode Common Locale Data
//! Repository.

use std::{collections::HashMap, sync::LazyLock};

use super::Part;

/// A locale's names: columns with a tab between them, and in each of them names with a bar between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Locale(&'static str);

static LOCALES: LazyLock<HashMap<&str, Locale>> = LazyLock::new(|| {
    let rows = include_str!("../../data/locales.txt").lines();
    let rows = rows.filter_map(|row| row.split_once('\t'));
    rows.flat_map(|(tags, names)| tags.split(' ').map(|tag| (tag, Locale(names))))
        .collect()
});

impl Locale {
    /// That of a tag such as `de` or `de-AT`. A region without names of its own has those of its language.
    ///
    /// # Errors
    /// When the language is unknown.
    pub(crate) fn new(tag: &str) -> Result<Self, String> {
        // Asked for each item, and nearly always there as it is written.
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
                return Err(format!(
                    "unsupported locale '{tag}', value must be a supported BCP 47 language tag"
                ));
            };
            wanted = language;
        }
    }

    /// The place and length of the name that `text` begins with, if `part` is one that locales have names
    /// for. None if the text does not fit.
    pub(super) fn find(self, part: Part, text: &str) -> Option<Option<(usize, usize)>> {
        let column = match part {
            Part::MonthName { is_short } => usize::from(is_short),
            Part::DayName { is_short } => 2 + usize::from(is_short),
            Part::Noon { .. } => 4,
            _ => return Some(None),
        };
        let names = self.0.split('\t').nth(column)?.split('|').enumerate();
        let fitting = names.filter(|(_, name)| {
            let begin = text.get(..name.len());
            begin.is_some_and(|begin| begin.to_lowercase() == name.to_lowercase())
        });
        // One can be the beginning of another.
        let longest = fitting.max_by_key(|(_, name)| name.len())?;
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
    fn regions_have_the_names_of_their_language() {
        assert_eq!(Locale::new("de-DE"), Locale::new("de"));
        assert_ne!(Locale::new("de-AT"), Locale::new("de"));
        assert_eq!(Locale::new("pt_BR"), Locale::new("pt"));
        assert!(Locale::new("xx").is_err());
    }
}

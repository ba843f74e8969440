//! Splits a long list into pages.

use maud::{Markup, html};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use crate::units;

/// The part of a list that a page shows.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Pagination {
    /// The number of earlier pages.
    index: usize,
    size: usize,
    total: usize,
}

impl Pagination {
    /// Selects a page, counted from 1. A list can shrink, so a page after the last shows the last.
    pub fn new(page: Option<usize>, size: usize, total: usize) -> Self {
        let last = total.saturating_sub(1) / size.max(1);
        Self {
            index: page.unwrap_or(1).saturating_sub(1).min(last),
            size,
            total,
        }
    }

    /// Returns the entries of the whole list that are on this page.
    pub fn select<T>(self, all: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
        all.into_iter().skip(self.index * self.size).take(self.size)
    }

    /// Renders the position and the links, if there are several pages. The links set the query
    /// `parameter`, and keep the `others` that are not empty.
    pub(crate) fn links(self, noun: &str, parameter: &str, others: &[(&str, &str)]) -> Markup {
        let kept = others.iter().filter(|(_, value)| !value.is_empty());
        let kept = Vec::from_iter(kept.map(|(name, value)| {
            format!("{name}={}&", utf8_percent_encode(value, NON_ALPHANUMERIC))
        }))
        .concat();
        let link = |page: usize| format!("?{kept}{parameter}={page}");
        let first = self.index * self.size;
        let end = self.total.min(first + self.size);
        let [from, to, total] = [first + 1, end, self.total].map(|it| units::whole(it as u64));
        html! {
            @if self.total > self.size {
                p.note.pages {
                    span { (from) " to " (to) " of " (total) " " (noun) }
                    @if first > 0 { " " a.button rel="prev" href=(link(self.index)) { "Previous" } }
                    @if end < self.total { " " a.button rel="next" href=(link(self.index + 2)) { "Next" } }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_entry_is_on_one_page() {
        for total in 0..12_usize {
            let pages = 1..=total.div_ceil(5);
            let all = pages.flat_map(|page| Pagination::new(Some(page), 5, total).select(0..total));
            assert_eq!(Vec::from_iter(all), Vec::from_iter(0..total));
        }
        let shown = |page| Vec::from_iter(Pagination::new(Some(page), 5, 7).select(0..7));
        assert_eq!(shown(usize::MAX), [5, 6]);
        assert_eq!(shown(0), shown(1));
    }

    #[test]
    fn links_keep_the_search() {
        let links = |page, total| {
            let pages = Pagination::new(Some(page), 5, total);
            let others = [("q", "a&b"), ("node", "")];
            pages.links("rows", "page", &others).into_string()
        };
        for expected in [
            "6 to 10 of 11 rows",
            "rel=\"prev\" href=\"?q=a%26b&amp;page=1\"",
            "rel=\"next\" href=\"?q=a%26b&amp;page=3\"",
        ] {
            assert!(links(2, 11).contains(expected), "{}", links(2, 11));
        }
        assert!(!links(1, 11).contains("Previous") && !links(3, 11).contains("Next"));
        assert_eq!(links(1, 5), "");
    }
}

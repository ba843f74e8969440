//! A line-based diff.

use std::time::Duration;

use similar::{ChangeTag, TextDiff};

/// A line of the diff.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiffLine<'t> {
    Both(&'t str),
    Old(&'t str),
    New(&'t str),
}

/// Time after which the diff is approximated. Finding the shortest one can take quadratic time.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the diff of two texts.
pub(super) fn lines<'t>(old: &'t str, new: &'t str) -> Vec<DiffLine<'t>> {
    let old: Vec<&str> = old.lines().collect();
    let new: Vec<&str> = new.lines().collect();
    let diff = TextDiff::configure()
        .timeout(TIMEOUT)
        .diff_slices(&old, &new);
    let changes = diff.ops().iter().flat_map(|op| op.iter_changes(&old, &new));
    changes
        .map(|change| match change.tag() {
            ChangeTag::Equal => DiffLine::Both(change.value()),
            ChangeTag::Delete => DiffLine::Old(change.value()),
            ChangeTag::Insert => DiffLine::New(change.value()),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn format_diff(old: &str, new: &str) -> String {
        lines(old, new)
            .into_iter()
            .map(|line| match line {
                DiffLine::Both(text) => format!(" {text}"),
                DiffLine::Old(text) => format!("-{text}"),
                DiffLine::New(text) => format!("+{text}"),
            })
            .collect()
    }

    #[test]
    fn finds_shortest_diff() {
        for (old, new, expected) in [
            ("", "", ""),
            ("a\nb", "a\nb", " a b"),
            ("a\nb\nc", "a\nc", " a-b c"),
            ("a\nc", "a\nb\nc", " a+b c"),
            ("a\nb\nc", "a\nx\nc", " a-b+x c"),
            ("k\n1\nk\n2\nend", "k\n2\nend", " k-1-k 2 end"),
            ("", "a\nb", "+a+b"),
            ("a\nb", "", "-a-b"),
        ] {
            assert_eq!(format_diff(old, new), expected, "{old:?} {new:?}");
        }
    }

    proptest! {
        #[test]
        fn diff_contains_both_inputs(
            old in proptest::collection::vec("[a-c]", 0..60),
            new in proptest::collection::vec("[a-c]", 0..60),
        ) {
            let old = old.join("\n");
            let new = new.join("\n");
            let mut left = Vec::new();
            let mut right = Vec::new();
            for line in lines(&old, &new) {
                match line {
                    DiffLine::Both(text) => {
                        left.push(text);
                        right.push(text);
                    }
                    DiffLine::Old(text) => left.push(text),
                    DiffLine::New(text) => right.push(text),
                }
            }
            prop_assert_eq!(left, old.lines().collect::<Vec<_>>());
            prop_assert_eq!(right, new.lines().collect::<Vec<_>>());
        }
    }
}

//! A line-based diff.

/// A line of the diff.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiffLine<'t> {
    Both(&'t str),
    Old(&'t str),
    New(&'t str),
}

/// Number of matching lines that end a hunk. The diff restarts after each hunk, so the cost of many
/// small hunks is linear.
const HUNK_GAP_LINES: usize = 16;

/// Maximum number of edits in a hunk. Beyond it, the rest of the text is reported as replaced.
const EDITS_MAX: usize = 1000;

/// Returns the diff of two texts.
pub(super) fn lines<'t>(old: &'t str, new: &'t str) -> Vec<DiffLine<'t>> {
    let (old, new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    let (mut old, mut new) = (&*old, &*new);
    let mut found = Vec::with_capacity(old.len().max(new.len()));
    loop {
        let same = old.iter().zip(new).take_while(|(old, new)| old == new);
        let count = same.count();
        found.extend(old[..count].iter().copied().map(DiffLine::Both));
        (old, new) = (&old[count..], &new[count..]);
        if old.is_empty() && new.is_empty() {
            return found;
        }
        let (removed, added) = first_hunk(old, new, &mut found);
        (old, new) = (&old[removed..], &new[added..]);
    }
}

/// Appends the shortest edit script for the first hunk, using Myers' algorithm. Returns the number
/// of old and new lines consumed.
fn first_hunk<'t>(
    old: &[&'t str],
    new: &[&'t str],
    found: &mut Vec<DiffLine<'t>>,
) -> (usize, usize) {
    // For each edit count, the furthest position in the old text that each diagonal reaches.
    let mut rounds: Vec<Vec<usize>> = Vec::new();
    for edits in 0..=EDITS_MAX {
        let mut round = vec![0; 2 * edits + 1];
        for index in (0..round.len()).step_by(2) {
            let mut x = match rounds.last() {
                None => 0,
                Some(before) => step(before, index).0,
            };
            // Diagonal 0 is the one with `edits` insertions and no deletions.
            let mut y = x + edits - index;
            let start = x;
            while x < old.len() && y < new.len() && old[x] == new[y] {
                (x, y) = (x + 1, y + 1);
            }
            round[index] = x;
            let is_over = x >= old.len() && y >= new.len() || x - start >= HUNK_GAP_LINES;
            if is_over {
                backtrack(old, new, &rounds, (x, y), found);
                return (x, y);
            }
        }
        rounds.push(round);
    }
    found.extend(old.iter().copied().map(DiffLine::Old));
    found.extend(new.iter().copied().map(DiffLine::New));
    (old.len(), new.len())
}

/// Returns the position at which one more edit enters a diagonal, and whether that edit is a
/// deletion.
fn step(before: &[usize], index: usize) -> (usize, bool) {
    // Each round is one diagonal wider on both sides, so the left neighbour is at index - 2.
    let removing = index.checked_sub(2).and_then(|left| before.get(left));
    let adding = before.get(index);
    match (removing, adding) {
        (Some(removing), Some(adding)) if removing < adding => (*adding, false),
        (Some(removing), _) => (removing + 1, true),
        (None, adding) => (adding.copied().unwrap_or_default(), false),
    }
}

/// Backtracks from an end point and appends the lines of that path in order.
fn backtrack<'t>(
    old: &[&'t str],
    new: &[&'t str],
    rounds: &[Vec<usize>],
    (mut x, mut y): (usize, usize),
    found: &mut Vec<DiffLine<'t>>,
) {
    let first = found.len();
    for (edits, before) in rounds.iter().enumerate().rev() {
        let edits = edits + 1;
        let (entered, is_removed) = step(before, x + edits - y);
        while x > entered {
            (x, y) = (x - 1, y - 1);
            found.push(DiffLine::Both(old[x]));
        }
        if is_removed {
            x -= 1;
            found.push(DiffLine::Old(old[x]));
        } else {
            y -= 1;
            found.push(DiffLine::New(new[y]));
        }
    }
    found.extend(old[..x].iter().rev().copied().map(DiffLine::Both));
    found[first..].reverse();
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn shown(old: &str, new: &str) -> String {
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
            assert_eq!(shown(old, new), expected, "{old:?} {new:?}");
        }
    }

    proptest! {
        #[test]
        fn diff_contains_both_inputs(
            old in proptest::collection::vec("[a-c]", 0..60),
            new in proptest::collection::vec("[a-c]", 0..60),
        ) {
            let (old, new) = (old.join("\n"), new.join("\n"));
            let (mut left, mut right) = (Vec::new(), Vec::new());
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

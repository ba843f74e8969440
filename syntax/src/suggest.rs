//! "Did you mean" suggestions for unknown names.

/// Maximum length of a name that gets a suggestion, in characters. It bounds the cost of the edit
/// distance.
const NAME_CHARS_MAX: usize = 100;

/// Returns a note that suggests the most similar known name, if one is close enough.
pub fn did_you_mean<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let nearest = nearest(name, known)?;
    Some(format!("help: did you mean {nearest:?}?"))
}

/// Returns the most similar known name, if at most a third of the characters differ.
pub(crate) fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let length = name.chars().count();
    let reach = (length / 3).max(1);
    let near = known
        .into_iter()
        .filter(|other| length <= NAME_CHARS_MAX && other.chars().count().abs_diff(length) <= reach)
        .map(|other| (distance(name, other), other));
    let near = near.filter(|(distance, other)| *distance <= reach && *distance < other.len());
    near.min().map(|(_, other)| other)
}

/// Returns the edit distance, counting insertions, deletions, substitutions and adjacent
/// transpositions.
fn distance(a: &str, b: &str) -> usize {
    let (a, b): (Vec<char>, Vec<char>) = (a.chars().collect(), b.chars().collect());
    let mut before: Vec<usize> = Vec::new();
    let mut last: Vec<usize> = (0..=b.len()).collect();
    for i in 0..a.len() {
        let mut row = vec![i + 1];
        for j in 0..b.len() {
            let mut cost = (last[j] + usize::from(a[i] != b[j]))
                .min(last[j + 1] + 1)
                .min(row[j] + 1);
            if i > 0 && j > 0 && a[i] == b[j - 1] && a[i - 1] == b[j] {
                cost = cost.min(before[j - 1] + 1);
            }
            row.push(cost);
        }
        before = std::mem::replace(&mut last, row);
    }
    last[b.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_only_similar_names() {
        let known = ["endpoint", "headers", "timeout", "tls"];
        let table = [
            ("endpiont", Some("endpoint")),
            ("header", Some("headers")),
            ("time_out", Some("timeout")),
            ("tsl", Some("tls")),
            ("compression", None),
            ("x", None),
        ];
        for (name, expected) in table {
            assert_eq!(nearest(name, known), expected, "{name}");
        }
        let long = "x".repeat(1_000_000);
        assert_eq!(nearest(&long, [&long[1..]]), None);
    }
}

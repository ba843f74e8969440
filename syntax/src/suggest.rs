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
        .map(|other| (strsim::osa_distance(name, other), other));
    let near = near.filter(|(distance, other)| *distance <= reach && *distance < other.len());
    near.min().map(|(_, other)| other)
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

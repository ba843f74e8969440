//! Loki's text format for stream labels: `{job="a", pod="b"}`.

pub use decoders::loki_labels::{LabelTokenizer, quote};
use decoders::loki_labels::{LabelsError, parse_labels};
use engine::batch::Labels;

/// Prefix of internal labels, which are not sent to Loki.
pub const INTERNAL: &str = "__";

/// The label that holds a stream's tenant, as in Alloy.
pub const TENANT: &str = engine::batch::TENANT_LABEL;

/// Formats the labels that are sent to Loki. Invalid characters in names are replaced with `_`,
/// because Loki would reject the whole request.
pub fn write(labels: &Labels) -> String {
    let mut text = String::from("{");
    let mut changed: Vec<String> = Vec::new();
    let shown = labels
        .iter()
        .filter(|(name, _)| !name.starts_with(INTERNAL));
    for (mut name, value) in shown {
        let new;
        if !is_name(name) {
            new = sanitize(name);
            // Loki also rejects duplicate names.
            if labels.get(&new).is_some() || changed.contains(&new) {
                continue;
            }
            changed.push(new.clone());
            name = &new;
        }
        if text.len() > 1 {
            text.push_str(", ");
        }
        text.push_str(name);
        text.push('=');
        quote(&mut text, value);
    }
    text.push('}');
    text
}

/// Whether `name` is a valid Loki label name.
pub fn is_name(name: &str) -> bool {
    let mut bytes = name.bytes();
    let is_first = |byte: u8| byte.is_ascii_alphabetic() || byte == b'_';
    bytes.next().is_some_and(is_first) && bytes.all(|byte| is_first(byte) || byte.is_ascii_digit())
}

/// Replaces the characters that are invalid in a label name with underscores.
pub fn sanitize(name: &str) -> String {
    if name.is_empty() {
        return "_".to_owned();
    }
    let good = |(at, letter): (usize, char)| {
        let is_good =
            letter.is_ascii_alphabetic() || letter == '_' || (letter.is_ascii_digit() && at > 0);
        if is_good { letter } else { '_' }
    };
    name.char_indices().map(good).collect()
}

/// Parses labels. A name before the braces becomes the `__name__` label, as in a query.
///
/// # Errors
/// Fails with the reason and byte offset of a syntax error.
pub fn read(text: &str) -> Result<Labels, LabelsError> {
    Ok(parse_labels(text)?.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_round_trip() {
        let labels: Labels = [("job", "a"), ("odd", "\"\\\n\t\u{1}ä\u{7f}"), ("z", "`'")]
            .into_iter()
            .collect();
        let text = write(&labels);
        assert_eq!(text, r#"{job="a", odd="\"\\\n\t\x01ä\x7f", z="`'"}"#);
        assert_eq!(read(&text).unwrap(), labels);
    }

    #[test]
    fn internal_labels_are_not_written() {
        let labels: Labels = [("__tenant_id__", "a"), ("_one", "b")]
            .into_iter()
            .collect();
        assert_eq!(write(&labels), r#"{_one="b"}"#);
        assert_eq!(write(&Labels::default()), "{}");
    }

    #[test]
    fn sanitizes_invalid_names() {
        let names = [
            "service.name",
            "service_name",
            "1st",
            "trace.id",
            "trace/id",
        ];
        let labels: Labels = names.into_iter().map(|name| (name, name)).collect();
        let expected = r#"{_st="1st", service_name="service_name", trace_id="trace.id"}"#;
        assert_eq!(write(&labels), expected);
    }

    #[test]
    fn parses_query_syntax() {
        for (text, expected) in [
            ("{}", &[][..]),
            (" { a = 'b' , } ", &[("a", "b")]),
            ("{a=`\\n`}", &[("a", "\\n")]),
            (
                r#"{"a.b"="c",d="\u00e4\x41\101"}"#,
                &[("a.b", "c"), ("d", "äAA")],
            ),
            (r#"up{a="b"}"#, &[("__name__", "up"), ("a", "b")]),
            (r#"{a=""}"#, &[]),
        ] {
            let expected: Labels = expected.iter().copied().collect();
            assert_eq!(read(text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn rejects_invalid_labels() {
        for (text, reason) in [
            ("", "expected {"),
            ("{a}", "expected ="),
            (r#"{a="b"#, "no closing quote"),
            (r#"{a="b" c="d"}"#, "expected }"),
            (r#"{a="b",a="c"}"#, "duplicate label"),
            (r#"{a="\q"}"#, "invalid escape"),
            (r#"{a="\x4"}"#, "digits"),
            (r#"{a="\x+4"}"#, "digits"),
            (r#"{a="b"} x"#, "unexpected text"),
            (r#"{1="b"}"#, "label name"),
            ("{a=1}", "quoted value"),
        ] {
            let error = read(text).unwrap_err().to_string();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}

//! Compiles the log format templates of `formats.txt` to grok patterns.
//!
//! A definition is `NAME = template`; an indented line continues it after a space. With `NAME (tab-separated) =`, spaces stand
//! for tabs. `$name = text` defines an abbreviation, and `[prefix]` the prefix of field names that start with a dot. Text in a
//! template matches literally, except for:
//!
//! | Notation | Meaning |
//! |---|---|
//! | `{field:kind}` | A field. The kind is a pattern name or one of [`KINDS`]. |
//! | `{field:kind-}` | The same, or `-` for a missing value. |
//! | `{:kind}`, `{NAME}` | A value that is not extracted. |
//! | `(?` `?)` | An optional part. |
//! | `(:` `:)`, `\|\|` | A group, and the separator of alternatives. |
//! | `~`, `...` | Optional whitespace; any text. |
//! | `{{`, `}}`, `\t` | Literal braces; a tab. |

/// Kinds of values: the name in a template, the grok pattern, and the type suffix.
const KINDS: [(&str, &str, &str); 11] = [
    ("", "NOTSPACE", ""),
    ("word", "WORD", ""),
    ("text", "DATA", ""),
    ("rest", "GREEDYDATA", ""),
    ("cell", "BRO_DATA", ""),
    ("int", "INT", ":int"),
    ("digits", "INT", ""),
    ("float", "NUMBER", ":float"),
    ("number", "NUMBER", ""),
    ("ip", "IP", ""),
    ("host", "IPORHOST", ""),
];

/// Kinds that have no grok pattern, and their regular expressions. They are never extracted.
const FILLERS: [(&str, &str); 7] = [
    ("start", "^"),
    ("boundary", r"\b"),
    ("character", "."),
    ("capitals", "[A-Z]{2}"),
    ("gap", r"\W*"),
    ("password", "[^@]*"),
    ("words", r"(?:\b\w+\b\s*)*"),
];

const OPERATORS: [(&str, &str); 10] = [
    ("{{", r"\{"),
    ("}}", r"\}"),
    ("(?", "(?:"),
    ("?)", ")?"),
    ("(:", "(?:"),
    (":)", ")"),
    ("||", "|"),
    ("~", r"\s*"),
    ("...", ".*?"),
    (r"\t", r"\t"),
];

/// Returns the name and grok pattern of each definition in `source`.
pub(super) fn compile(source: &str) -> Vec<(String, String)> {
    let source = source.replace("\n    ", " ");
    let mut abbreviations: Vec<(&str, String)> = Vec::new();
    let mut prefix = "";
    let mut patterns = Vec::new();

    for line in source.lines().filter(|line| !line.starts_with('#')) {
        let Some((name, template)) = line.split_once(" = ") else {
            prefix = line
                .strip_prefix('[')
                .map_or(prefix, |name| name.trim_end_matches(']'));
            continue;
        };
        let mut template = template.to_owned();
        for (abbreviation, text) in &abbreviations {
            template = template.replace(abbreviation, text);
        }
        if name.starts_with('$') {
            abbreviations.push((name, template));
            // Longest first, so that `$src` does not replace the start of `$src_user`.
            abbreviations.sort_by_key(|(name, _)| std::cmp::Reverse(name.len()));
        } else if let Some(name) = name.strip_suffix(" (tab-separated)") {
            patterns.push((
                name.to_owned(),
                compile_pattern(&template.replace(' ', r"\t"), prefix),
            ));
        } else {
            patterns.push((name.to_owned(), compile_pattern(&template, prefix)));
        }
    }
    patterns
}

fn compile_pattern(mut template: &str, prefix: &str) -> String {
    let mut out = String::new();
    while let Some(character) = template.chars().next() {
        if let Some((sign, regex)) = OPERATORS
            .iter()
            .find(|(sign, _)| template.starts_with(sign))
        {
            out.push_str(regex);
            template = &template[sign.len()..];
        } else if let Some((field, rest)) = template
            .strip_prefix('{')
            .and_then(|rest| rest.split_once('}'))
        {
            out.push_str(&compile_reference(field, prefix));
            template = rest;
        } else {
            if r"\.+*?()|[]^$".contains(character) {
                out.push('\\');
            }
            out.push(character);
            template = &template[character.len_utf8()..];
        }
    }
    out
}

/// Compiles the text between a pair of braces.
fn compile_reference(field: &str, prefix: &str) -> String {
    if let Some(field) = field.strip_suffix('-') {
        return format!("(?:-|{})", compile_reference(field, prefix));
    }
    let (name, kind) = match field.split_once(':') {
        Some(parts) => parts,
        None if field.starts_with(char::is_uppercase) => ("", field),
        None => (field, ""),
    };
    if let Some((_, regex)) = FILLERS.iter().find(|(known, _)| *known == kind) {
        return (*regex).to_owned();
    }
    let known = KINDS.iter().find(|(known, ..)| *known == kind);
    let (pattern, suffix) = known.map_or((kind, ""), |(_, pattern, suffix)| (pattern, suffix));
    match name.chars().next() {
        None => format!("%{{{pattern}}}"),
        Some('.') => format!("%{{{pattern}:{prefix}{name}{suffix}}}"),
        Some(_) => format!("%{{{pattern}:{name}{suffix}}}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_compile_to_grok_patterns() {
        let source = "# comment\n[app]\n$id = {.id:int-}\nA = [$id](? {user}?)\n    (:a||{B}:)~\nC (tab-separated) = {:word} x";
        let expected = [
            (
                "A",
                r"\[(?:-|%{INT:app.id:int})\](?: %{NOTSPACE:user})? (?:a|%{B})\s*",
            ),
            ("C", r"%{WORD}\tx"),
        ];
        assert_eq!(
            compile(source),
            expected.map(|(name, pattern)| (name.to_owned(), pattern.to_owned()))
        );
    }
}

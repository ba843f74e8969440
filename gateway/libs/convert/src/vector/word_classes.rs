//! Rewrites `\w` and `\b`, which follow Unicode in Vector, but only ASCII in Go.

use regex::Regex;

/// The members of Unicode's `\w`. It ends with a class, so that a dash after it starts no range.
const WORD: &str = r"\x{200C}\x{200D}Ⓐ-ⓩ🄰-🅉🅐-🅩🅰-🆉\pL\pM\p{Nd}\p{Nl}\p{Pc}";

/// Returns a Go pattern that matches the same strings. What has no equivalent stays unchanged.
pub(super) fn to_unicode(pattern: &str) -> String {
    let pattern = replace_boundaries(pattern).unwrap_or_else(|| pattern.to_owned());
    let mut rewritten = String::new();
    let mut depth = 0_usize;
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            '[' => depth += 1,
            ']' => depth = depth.saturating_sub(1),
            '\\' => {
                match characters.next() {
                    Some('w') if depth > 0 => rewritten.push_str(WORD),
                    Some('w') => rewritten.extend(["[", WORD, "]"]),
                    Some('W') if depth == 0 => rewritten.extend(["[^", WORD, "]"]),
                    other => rewritten.extend([character].into_iter().chain(other)),
                }
                continue;
            }
            _ => {}
        }
        rewritten.push(character);
    }
    rewritten
}

/// Replaces the boundaries around a pattern that starts and ends with a word character, such as
/// `\b(warn|error)\b`. The match gets longer, which a condition does not notice.
fn replace_boundaries(pattern: &str) -> Option<String> {
    const EDGE: &str = r"(?:[[:word:]]|\\[wd])(?:\+|\{[1-9][0-9,]*\})?";
    const ESCAPE: &str = r"\\[[:punct:]wWdDsS]";
    let middle = format!(r"(?:[^|()\\?*+{{]|{ESCAPE})(?:[^|()\\]|{ESCAPE})*");
    let word = format!("{EDGE}(?:(?:{middle})?{EDGE})?");
    let shape = format!(r"^(\(\?i\))?(\\b)?({word}|\((?:\?:)?{word}(?:\|{word})*\))(\\b)?$");

    let parts = Regex::new(&shape).ok()?.captures(pattern)?;
    let flags = parts.get(1).map_or("", |flags| flags.as_str());
    let before = parts.get(2).map_or("", |_| r"(?:^|\W)");
    let after = parts.get(4).map_or("", |_| r"(?:\W|$)");
    Some([flags, before, parts.get(3)?.as_str(), after].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rewritten_patterns_match_as_in_vector() {
        for pattern in [
            r"^\w+$",
            r"^[\w-]+\W",
            r"\bé|a\w",
            r"\ba\b",
            r"(?i)\b(warn|a-1|\d{2})\b",
            r"a\b",
            r"\ba?\b",
        ] {
            let rewritten = to_unicode(pattern);
            if rewritten.contains(r"\b") {
                assert!([r"\bé|a\w", r"\ba?\b"].contains(&pattern), "{pattern}");
                continue;
            }
            let vector = Regex::new(pattern).unwrap();
            let corten = gocompat::regexp::search(&rewritten).unwrap();
            for text in [
                "a", "éa", "aé", "é a.", "WARN", "warné", "a-1 ", "ⓐ²", "123", "12",
            ] {
                let expected = vector.is_match(text);
                assert_eq!(corten.is_match(text), expected, "{pattern} on {text}");
            }
        }
    }
}

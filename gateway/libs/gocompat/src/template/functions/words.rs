//! Case conversion, word wrapping and path functions.

use super::check_size;
use crate::go_text::{lower, upper};
use crate::template::TemplateError;

/// Uppercases the first letter of each word.
pub(super) fn title(from: &str) -> String {
    let mut is_start = true;
    let each = from.chars().map(|letter| {
        let changed = if is_start { upper(letter) } else { letter };
        is_start = !letter.is_alphanumeric() && letter != '_' && letter != '\'';
        changed
    });
    each.collect()
}

/// Lowercases the first letter of each word.
pub(super) fn untitle(from: &str) -> String {
    let mut is_start = true;
    let each = from.chars().map(|letter| {
        let changed = if is_start { lower(letter) } else { letter };
        is_start = letter.is_whitespace();
        changed
    });
    each.collect()
}

pub(super) fn swap_case(from: &str) -> String {
    let each = from.chars().map(|letter| {
        if letter.is_lowercase() {
            upper(letter)
        } else {
            lower(letter)
        }
    });
    each.collect()
}

/// The first letter of each word.
pub(super) fn initials(from: &str) -> String {
    let words = from.split_whitespace();
    words.filter_map(|word| word.chars().next()).collect()
}

/// The character class of a word.
#[derive(Clone, Copy, Debug, PartialEq)]
enum CharacterClass {
    /// Whitespace, underscores and hyphens.
    Connector,
    Punctuation,
    Number,
    /// Letters starting with an uppercase one.
    Capital,
    Letters,
    /// Caseless letters and symbols.
    Other,
}

fn classify_character(letter: char) -> CharacterClass {
    match letter {
        '-' | '_' => CharacterClass::Connector,
        letter if letter.is_whitespace() => CharacterClass::Connector,
        letter if letter.is_numeric() => CharacterClass::Number,
        letter if letter.is_uppercase() => CharacterClass::Capital,
        letter if letter.is_lowercase() => CharacterClass::Letters,
        letter if letter.is_ascii_punctuation() && !"$+<=>^`|~".contains(letter) => {
            CharacterClass::Punctuation
        }
        _ => CharacterClass::Other,
    }
}

/// Splits into words: `HTTPServer2` becomes `HTTP`, `Server` and `2`.
fn split_words(from: &str) -> Vec<(CharacterClass, &str)> {
    let mut words = Vec::new();
    let mut rest = from;
    while let Some(first) = rest.chars().next() {
        let first = classify_character(first);
        let mut kinds = rest
            .char_indices()
            .map(|(at, letter)| (at, classify_character(letter)));
        let capitals = rest
            .chars()
            .take_while(|letter| classify_character(*letter) == CharacterClass::Capital);
        let capitals: Vec<usize> = capitals.map(char::len_utf8).collect();

        let end = match capitals.as_slice() {
            // The last of several uppercase letters starts the following word.
            [before @ .., last] if !before.is_empty() => {
                let end: usize = capitals.iter().sum();
                let next = rest[end..].chars().next().map(classify_character);
                if next == Some(CharacterClass::Letters) {
                    end - last
                } else {
                    end
                }
            }
            [_] => {
                let small = kinds
                    .skip(1)
                    .find(|(_, kind)| *kind != CharacterClass::Letters);
                small.map_or(rest.len(), |(at, _)| at)
            }
            _ => kinds
                .find(|(_, kind)| *kind != first)
                .map_or(rest.len(), |(at, _)| at),
        };

        words.push((first, &rest[..end]));
        rest = &rest[end..];
    }
    words
}

/// Converts to lowercase words joined by `connector`, as in `http_server`. A number joins the
/// previous word unless lowercase letters follow: `bld4_floor_3rd`.
pub(super) fn join_words(from: &str, connector: char) -> String {
    let words = split_words(from);
    let mut out = String::with_capacity(from.len() + 4);
    let mut in_number = false;
    for (at, (kind, word)) in words.iter().enumerate() {
        match kind {
            CharacterClass::Connector => out.extend(word.chars().map(|_| connector)),
            CharacterClass::Capital => out.push_str(&word.to_lowercase()),
            _ => out.push_str(word),
        }

        let Some((next, _)) = words.get(at + 1) else {
            break;
        };
        in_number =
            *kind == CharacterClass::Number || (in_number && *kind == CharacterClass::Letters);
        let is_apart = |kind: CharacterClass| {
            matches!(
                kind,
                CharacterClass::Connector | CharacterClass::Punctuation
            )
        };
        let connects = match next {
            _ if is_apart(*kind) || is_apart(*next) => false,
            CharacterClass::Letters | CharacterClass::Number if in_number => false,
            CharacterClass::Number => {
                matches!(words.get(at + 2), Some((CharacterClass::Letters, _)))
            }
            _ => true,
        };
        if connects {
            out.push(connector);
        }
    }
    out
}

/// Converts to `PascalCase`.
pub(super) fn camel_case(from: &str) -> String {
    let start = from.len()
        - from
            .trim_start_matches(|letter| classify_character(letter) == CharacterClass::Connector)
            .len();
    let mut out = from[..start].to_owned();
    let mut before = None;
    for letter in from[start..].chars() {
        let is_connector = classify_character(letter) == CharacterClass::Connector;
        match before {
            Some(connector) if is_connector => out.push(connector),
            None if !is_connector && out.len() > start => out.push(letter),
            _ if !is_connector => out.push(upper(letter)),
            _ => {}
        }
        before = is_connector.then_some(letter);
    }
    out.extend(before);
    out
}

/// Wraps at spaces into lines of at most `width` bytes. Longer words are split if `cuts` is set.
///
/// # Errors
/// Fails if the result would be too large.
pub(super) fn wrap(
    from: &str,
    width: usize,
    end: &str,
    cuts: bool,
) -> Result<String, TemplateError> {
    let width = width.max(1);
    let end = if end.is_empty() { "\n" } else { end };
    check_size(
        from.len()
            .saturating_add((from.len() / width).saturating_mul(end.len())),
    )?;

    let mut out = String::with_capacity(from.len());
    let mut rest = from;
    while rest.len() > width {
        if let Some(behind) = rest.strip_prefix(' ') {
            rest = behind;
            continue;
        }
        let room = rest.floor_char_boundary(width + 1);
        let blank = rest[..room].rfind(' ');
        let blank = blank.or_else(|| rest.find(' ').filter(|_| !cuts));
        let (line, behind) = match blank {
            Some(at) => (&rest[..at], &rest[at + 1..]),
            None if cuts => rest.split_at(rest.floor_char_boundary(width).max(first_length(rest))),
            None => break,
        };

        out.push_str(line);
        out.push_str(end);
        rest = behind;
    }
    Ok(out + rest)
}

fn first_length(text: &str) -> usize {
    text.chars().next().map_or(0, char::len_utf8)
}

/// Expands `$NAME` and `${NAME}` from the environment.
pub(super) fn with_variables(from: &str) -> String {
    let mut out = String::with_capacity(from.len());
    let mut rest = from;
    while let Some((before, behind)) = rest.split_once('$') {
        out.push_str(before);
        let (name, behind) = match behind
            .strip_prefix('{')
            .and_then(|inner| inner.split_once('}'))
        {
            Some(found) => found,
            None => {
                let is_part = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
                let end = behind
                    .find(|letter| !is_part(letter))
                    .unwrap_or(behind.len());
                behind.split_at(end)
            }
        };
        match name {
            "" => out.push('$'),
            name => out.push_str(&std::env::var(name).unwrap_or_default()),
        }
        rest = behind;
    }
    out + rest
}

/// Go's `path.Base`.
pub(super) fn base(path: &str) -> String {
    let trimmed = path.trim_end_matches('/');
    match (path, trimmed) {
        ("", _) => ".".to_owned(),
        (_, "") => "/".to_owned(),
        (_, path) => path.rsplit('/').next().unwrap_or(path).to_owned(),
    }
}

/// Go's `path.Dir`.
pub(super) fn parent_directory(path: &str) -> String {
    clean(path.rfind('/').map_or("", |end| &path[..=end]))
}

/// Go's `path.Clean`.
pub(super) fn clean(path: &str) -> String {
    let is_whole = path.starts_with('/');
    let mut steps: Vec<&str> = Vec::new();
    for step in path.split('/') {
        match (step, steps.last()) {
            ("" | ".", _) => {}
            ("..", Some(last)) if *last != ".." => drop(steps.pop()),
            ("..", None) if is_whole => {}
            (step, _) => steps.push(step),
        }
    }
    match (is_whole, steps.join("/")) {
        (true, steps) => format!("/{steps}"),
        (false, steps) if steps.is_empty() => ".".to_owned(),
        (false, steps) => steps,
    }
}

/// Go's `path.Ext`.
pub(super) fn extension(path: &str) -> String {
    let last = path.rsplit('/').next().unwrap_or(path);
    last.rfind('.')
        .map_or("", |point| &last[point..])
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_case_like_sprig() {
        for (from, expected) in [
            ("HTTPServer", "http_server"),
            ("_camelCase", "_camel_case"),
            ("NoHTTPS", "no_https"),
            ("Wi_thF", "wi_th_f"),
            ("HELLO____WORLD", "hello____world"),
            ("http2xx", "http_2xx"),
            ("HTTP2XX", "http2_xx"),
            ("HTTP-20xStatus", "http_20x_status"),
            ("Duration2m3s", "duration_2m3s"),
            ("Bld4Floor3rd", "bld4_floor_3rd"),
            ("a1b2c3d", "a_1b2c3d"),
            ("A//B%%2c", "a//b%%2c"),
            ("  sentence case  ", "__sentence_case__"),
            ("abc_123_def", "abc_123_def"),
            ("", ""),
        ] {
            assert_eq!(join_words(from, '_'), expected, "{from}");
        }

        for (from, expected) in [
            ("http_server", "HttpServer"),
            ("_camel_case", "_CamelCase"),
            ("_complex__case_", "_Complex_Case_"),
            (" complex -case ", " Complex Case "),
            ("GOLANG_IS_GREAT", "GOLANGISGREAT"),
            ("a", "A"),
        ] {
            assert_eq!(camel_case(from), expected, "{from}");
        }
    }

    #[test]
    fn wraps_at_spaces() {
        let text = "Lorem ipsum dolor";
        assert_eq!(wrap(text, 5, "\n", false).unwrap(), "Lorem\nipsum\ndolor");
        assert_eq!(
            wrap("a verylongword b", 5, "\n", false).unwrap(),
            "a\nverylongword\nb"
        );
        assert_eq!(
            wrap("verylongword", 5, "|", true).unwrap(),
            "veryl|ongwo|rd"
        );
        assert!(wrap(&"a".repeat(1 << 11), 1, &"b".repeat(1 << 10), true).is_err());
    }

    #[test]
    fn path_functions_match_go() {
        for (path, base_of, folder_of, cleaned) in [
            ("", ".", ".", "."),
            ("/", "/", "/", "/"),
            ("/a/b.log/", "b.log", "/a/b.log", "/a/b.log"),
            ("a/./../b//c", "c", "b", "b/c"),
            ("../../x", "x", "../..", "../../x"),
            ("/../x", "x", "/", "/x"),
        ] {
            assert_eq!(
                (
                    base(path).as_str(),
                    parent_directory(path).as_str(),
                    clean(path).as_str()
                ),
                (base_of, folder_of, cleaned),
                "{path}"
            );
        }
        assert_eq!(
            (extension("/a.b/c.tar.gz"), extension("a.b/c")),
            (".gz".to_owned(), String::new())
        );
    }
}

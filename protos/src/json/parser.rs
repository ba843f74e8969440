//! A pull parser for JSON.
//!
//! Strings without escapes are borrowed from the input. Skipped values are not materialised.

use std::borrow::Cow;

use super::error::{JsonError, Problem};

/// Maximum nesting depth of skipped values, the same as for known fields.
const SKIP_LEVELS: u32 = 100;

#[derive(Clone)]
pub(crate) struct JsonParser<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> JsonParser<'a> {
    pub(crate) fn new(json: &'a [u8]) -> Result<Self, JsonError> {
        let text = simdutf8::compat::from_utf8(json)
            .map_err(|error| JsonError::new(error.valid_up_to(), Problem::Utf8))?;
        Ok(Self { text, at: 0 })
    }

    pub(super) fn offset(&self) -> usize {
        self.at
    }

    /// Returns the next byte after any whitespace.
    #[inline(always)]
    pub(crate) fn peek(&mut self) -> Option<u8> {
        loop {
            let byte = *self.text.as_bytes().get(self.at)?;
            if byte > b' ' || !matches!(byte, b' ' | b'\n' | b'\r' | b'\t') {
                return Some(byte);
            }
            self.at += 1;
        }
    }

    /// Consumes `token` if it is next.
    #[inline(always)]
    pub(super) fn take_token(&mut self, token: &str) -> Option<()> {
        self.peek();
        let is_next = self.text.as_bytes()[self.at..].starts_with(token.as_bytes());
        is_next.then(|| self.at += token.len())
    }

    /// Consumes an integer if it is at most `max` and consists of up to 19 digits, with or without quotes.
    #[inline]
    pub(super) fn take_plain_integer(&mut self, max: i128) -> Option<u64> {
        let is_quoted = self.peek()? == b'"';
        let rest = &self.text.as_bytes()[self.at + usize::from(is_quoted)..];

        let mut value = 0u64;
        let mut length = 0;
        while let Some(digits) = rest[length..]
            .first_chunk()
            .copied()
            .and_then(parse_eight_digits)
        {
            value = value.wrapping_mul(100_000_000).wrapping_add(digits);
            length += 8;
        }
        while let Some(digit @ b'0'..=b'9') = rest.get(length).copied() {
            value = value.wrapping_mul(10).wrapping_add(u64::from(digit & 0xf));
            length += 1;
        }

        let is_complete = match rest.get(length)? {
            b'"' => is_quoted,
            b'.' | b'e' | b'E' => false,
            _ => !is_quoted,
        };
        let is_plain = length == 1 || (2..=19).contains(&length) && rest[0] != b'0';
        if !is_complete || !is_plain || i128::from(value) > max {
            return None;
        }
        self.at += length + 2 * usize::from(is_quoted);
        Some(value)
    }

    /// Consumes the expected byte.
    #[inline]
    pub(super) fn expect(&mut self, byte: u8, name: &'static str) -> Result<(), JsonError> {
        if self.peek() != Some(byte) {
            return Err(self.error(Problem::Syntax(name)));
        }
        self.at += 1;
        Ok(())
    }

    /// Consumes the `{` or `[` that opens an object or array.
    #[inline]
    pub(crate) fn open(&mut self, byte: u8, name: &'static str) -> Result<(), JsonError> {
        if self.peek() != Some(byte) {
            return Err(self.error(Problem::Type(name)));
        }
        self.at += 1;
        Ok(())
    }

    /// Returns the next key of an object, or `None` at its end. `first` is true for the first call.
    #[inline(always)]
    pub(crate) fn key(&mut self, first: bool) -> Result<Option<Cow<'a, str>>, JsonError> {
        if !self.more(b'}', first, "a comma or the end of the object")? {
            return Ok(None);
        }
        if self.peek() != Some(b'"') {
            return Err(self.error(Problem::Syntax("a name")));
        }
        let key = self.string()?;
        self.expect(b':', "a colon")?;
        Ok(Some(key))
    }

    /// Returns whether an array has another element. `first` is true for the first call.
    #[inline]
    pub(crate) fn element(&mut self, first: bool) -> Result<bool, JsonError> {
        self.more(b']', first, "a comma or the end of the array")
    }

    #[inline]
    fn more(&mut self, end: u8, first: bool, name: &'static str) -> Result<bool, JsonError> {
        match self.peek() {
            Some(byte) if byte == end => {
                self.at += 1;
                Ok(false)
            }
            _ if first => Ok(true),
            _ => self.expect(b',', name).map(|()| true),
        }
    }

    /// Consumes `null` if it is next.
    #[inline]
    pub(crate) fn null(&mut self) -> Result<bool, JsonError> {
        if self.peek() != Some(b'n') {
            return Ok(false);
        }
        self.word("null").map(|()| true)
    }

    /// Consumes `true` or `false` if it is next.
    pub(crate) fn bool(&mut self) -> Result<Option<bool>, JsonError> {
        match self.peek() {
            Some(b't') => self.word("true").map(|()| Some(true)),
            Some(b'f') => self.word("false").map(|()| Some(false)),
            _ => Ok(None),
        }
    }

    fn word(&mut self, word: &'static str) -> Result<(), JsonError> {
        if !self.text[self.at..].starts_with(word) {
            return Err(self.error(Problem::Syntax("a value")));
        }
        self.at += word.len();
        Ok(())
    }

    /// Consumes a number and returns its text.
    pub(crate) fn number(&mut self) -> Result<&'a str, JsonError> {
        self.peek();
        let start = self.at;
        let len = number_len(&self.text.as_bytes()[start..])
            .ok_or_else(|| self.error(Problem::Syntax("a value")))?;
        self.at += len;
        Ok(&self.text[start..self.at])
    }

    /// Consumes a string.
    #[inline(always)]
    pub(crate) fn string(&mut self) -> Result<Cow<'a, str>, JsonError> {
        self.expect(b'"', "a string")?;
        let start = self.at;
        let plain = self.plain();
        if self.text.as_bytes().get(self.at) == Some(&b'"') {
            self.at += 1;
            return Ok(Cow::Borrowed(plain));
        }
        self.at = start;
        self.escaped().map(Cow::Owned)
    }

    /// Consumes a string and appends its unescaped content to `out`.
    #[inline(always)]
    pub(super) fn append_string(&mut self, out: &mut Vec<u8>) -> Result<(), JsonError> {
        self.expect(b'"', "a string")?;

        // A copy of constant size needs no function call.
        if let Some(window) = self.text.as_bytes()[self.at..].first_chunk::<32>() {
            let length = plain_len(window);
            if window.get(length) == Some(&b'"') {
                let end = out.len() + length;
                out.extend_from_slice(window);
                out.truncate(end);
                self.at += length + 1;
                return Ok(());
            }
        }
        self.append_unescaped(out)
    }

    #[inline(never)]
    fn append_unescaped(&mut self, out: &mut Vec<u8>) -> Result<(), JsonError> {
        self.unescape(|part| out.extend_from_slice(part.as_bytes()))
    }

    /// Consumes characters up to the next quote, escape or control character.
    #[inline(always)]
    fn plain(&mut self) -> &'a str {
        let start = self.at;
        self.at += plain_len(&self.text.as_bytes()[start..]);
        &self.text[start..self.at]
    }

    #[inline(never)]
    fn escaped(&mut self) -> Result<String, JsonError> {
        let mut string = String::new();
        self.unescape(|part| string.push_str(part))?;
        Ok(string)
    }

    /// Consumes the rest of a string, and passes its content to `append` in parts.
    #[inline]
    fn unescape(&mut self, mut append: impl FnMut(&str)) -> Result<(), JsonError> {
        loop {
            append(self.plain());
            match self.text.as_bytes().get(self.at) {
                Some(b'"') => {
                    self.at += 1;
                    return Ok(());
                }
                Some(b'\\') => append(self.escape()?.encode_utf8(&mut [0; 4])),
                _ => return Err(self.error(Problem::Syntax("the end of the string"))),
            }
        }
    }

    #[inline]
    fn escape(&mut self) -> Result<char, JsonError> {
        let start = self.at;
        let error = || JsonError::new(start, Problem::Syntax("an escape sequence"));
        let letter = self.text.as_bytes().get(self.at + 1).copied();
        let char = match letter {
            Some(byte @ (b'"' | b'\\' | b'/')) => char::from(byte),
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            Some(b'u') => return self.unicode().ok_or_else(error),
            _ => return Err(error()),
        };
        self.at += 2;
        Ok(char)
    }

    /// Consumes `\uXXXX` or a surrogate pair. A lone surrogate, which JavaScript produces when
    /// truncating strings, becomes U+FFFD.
    fn unicode(&mut self) -> Option<char> {
        let first = self.code_unit()?;
        let behind = self.at;
        if (0xd800..0xdc00).contains(&first) {
            if let Some(second @ 0xdc00..0xe000) = self.code_unit() {
                return char::from_u32(0x10000 + ((first - 0xd800) << 10) + (second - 0xdc00));
            }
            self.at = behind;
        }
        Some(char::from_u32(first).unwrap_or(char::REPLACEMENT_CHARACTER))
    }

    fn code_unit(&mut self) -> Option<u32> {
        let escape = self.text.as_bytes().get(self.at..self.at + 6)?;
        let digits = escape.strip_prefix(b"\\u")?;
        let unit = digits.iter().try_fold(0, |unit, &digit| {
            Some(unit << 4 | char::from(digit).to_digit(16)?)
        })?;
        self.at += 6;
        Some(unit)
    }

    /// Skips any value.
    pub(crate) fn skip(&mut self) -> Result<(), JsonError> {
        self.skip_within(SKIP_LEVELS)
    }

    fn skip_within(&mut self, levels: u32) -> Result<(), JsonError> {
        let open = self.peek();
        if matches!(open, Some(b'{' | b'[')) && levels == 0 {
            return Err(self.error(Problem::Depth(SKIP_LEVELS)));
        }
        match open {
            Some(b'{') => {
                self.at += 1;
                let mut first = true;
                while self.key(first)?.is_some() {
                    self.skip_within(levels - 1)?;
                    first = false;
                }
            }
            Some(b'[') => {
                self.at += 1;
                let mut first = true;
                while self.element(first)? {
                    self.skip_within(levels - 1)?;
                    first = false;
                }
            }
            Some(b'"') => {
                self.string()?;
            }
            Some(b't' | b'f') => {
                self.bool()?;
            }
            Some(b'n') => {
                self.null()?;
            }
            _ => {
                self.number()?;
            }
        }
        Ok(())
    }

    /// Checks that the input has ended.
    pub(crate) fn end(&mut self) -> Result<(), JsonError> {
        match self.peek() {
            None => Ok(()),
            Some(_) => Err(self.error(Problem::Syntax("the end"))),
        }
    }

    pub(crate) fn error(&self, problem: Problem) -> JsonError {
        JsonError::new(self.at, problem)
    }
}

/// Parses eight decimal digits as one word. Returns `None` if any byte is not a digit.
#[inline(always)]
fn parse_eight_digits(bytes: [u8; 8]) -> Option<u64> {
    let digits = u64::from_le_bytes(bytes) ^ 0x3030_3030_3030_3030;
    if (digits | digits.wrapping_add(0x0606_0606_0606_0606)) & 0xf0f0_f0f0_f0f0_f0f0 != 0 {
        return None;
    }

    let pairs = (digits * 10 + (digits >> 8)) & 0x00ff_00ff_00ff_00ff;
    let quads = (pairs * 100 + (pairs >> 16)) & 0x0000_ffff_0000_ffff;
    Some((quads * 10_000 + (quads >> 32)) & 0xffff_ffff)
}

fn is_special(byte: &u8) -> bool {
    matches!(byte, b'"' | b'\\' | 0..0x20)
}

/// Number of bytes before the first quote, backslash or control character. Tests eight bytes at once.
#[inline(always)]
fn plain_len(text: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 0xff;
    // A borrow can also mark later bytes, but the first mark is exact.
    let mark_below = |word: u64, limit: u64| word.wrapping_sub(ONES * limit) & !word & (ONES << 7);

    let mut rest = text;
    while let Some((word, tail)) = rest.split_first_chunk::<8>() {
        let word = u64::from_le_bytes(*word);
        let marks = mark_below(word, 0x20)
            | mark_below(word ^ (ONES * u64::from(b'"')), 1)
            | mark_below(word ^ (ONES * u64::from(b'\\')), 1);
        if marks != 0 {
            return text.len() - rest.len() + marks.trailing_zeros() as usize / 8;
        }
        rest = tail;
    }
    text.len() - rest.len() + rest.iter().position(is_special).unwrap_or(rest.len())
}

/// Length of the JSON number at the start of `text`.
pub(super) fn number_len(text: &[u8]) -> Option<usize> {
    let digits = |at: usize| {
        let rest = text.get(at..).unwrap_or_default();
        rest.iter().take_while(|byte| byte.is_ascii_digit()).count()
    };
    let mut at = usize::from(text.first() == Some(&b'-'));
    match digits(at) {
        0 => return None,
        len if len > 1 && text[at] == b'0' => return None,
        len => at += len,
    }
    if text.get(at) == Some(&b'.') {
        match digits(at + 1) {
            0 => return None,
            len => at += 1 + len,
        }
    }
    if matches!(text.get(at), Some(b'e' | b'E')) {
        let sign = usize::from(matches!(text.get(at + 1), Some(b'+' | b'-')));
        match digits(at + 1 + sign) {
            0 => return None,
            len => at += 1 + sign + len,
        }
    }
    Some(at)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn eight_digits_equal_the_standard_parser(text in "[0-9]{8}|[/-:]{8}|[0-9]{6}é|9{8}") {
            let bytes = *text.as_bytes().first_chunk().unwrap();
            prop_assert_eq!(parse_eight_digits(bytes), text.parse::<u64>().ok());
        }

        #[test]
        fn word_scan_equals_byte_scan(text in prop::collection::vec(any::<u8>(), 0..40)) {
            let expected = text.iter().position(is_special).unwrap_or(text.len());
            prop_assert_eq!(plain_len(&text), expected);
        }
    }

    fn string(json: &str) -> Result<String, JsonError> {
        let mut parser = JsonParser::new(json.as_bytes())?;
        let string = parser.string()?.into_owned();
        parser.end().map(|()| string)
    }

    #[test]
    fn escapes_are_read() {
        for (json, expected) in [
            (r#""""#, ""),
            (r#" "plain é" "#, "plain é"),
            (r#""a\"\\\/\b\f\n\r\t""#, "a\"\\/\u{8}\u{c}\n\r\t"),
            (r#""\u00e9\uD83E\udd80\u0000""#, "é🦀\0"),
            (r#""a\ud83d""#, "a\u{fffd}"),
            (
                r#""\ud83d\u0041\udc00\ud83d\n""#,
                "\u{fffd}A\u{fffd}\u{fffd}\n",
            ),
        ] {
            assert_eq!(string(json).as_deref(), Ok(expected), "{json}");
        }
    }

    #[test]
    fn malformed_strings_are_rejected() {
        for json in [
            "",
            "\"",
            "\"a",
            "\"\\\"",
            "\"\\x\"",
            "\"\\u12\"",
            "\"\\u12g4\"",
            "\"\\ud800\\u12\"",
            "\"a\nb\"",
            "\"\\u+123\"",
            "\"\\ué12\"",
            "\"a\" b",
        ] {
            assert!(string(json).is_err(), "{json}");
        }
        assert!(JsonParser::new(b"\"\xff\"").is_err());
    }

    #[test]
    fn numbers_follow_the_grammar() {
        for (text, len) in [
            ("0", 1),
            ("-0", 2),
            ("10", 2),
            ("1.5", 3),
            ("1e5", 3),
            ("-1.50E+10,", 9),
            ("12]", 2),
        ] {
            assert_eq!(number_len(text.as_bytes()), Some(len), "{text}");
        }
        for text in ["", "-", "01", "-01", "1.", ".5", "1e", "1e+", "+1", "NaN"] {
            assert_eq!(number_len(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn any_value_can_be_skipped() {
        for json in [
            r#"{"a":[1,{"b":null},[]],"c":{}}"#,
            "[]",
            "true",
            "-1e3",
            r#" "x" "#,
        ] {
            let mut parser = JsonParser::new(json.as_bytes()).unwrap();
            parser.skip().unwrap();
            parser.end().unwrap();
        }
        for json in [
            "",
            "[1 2]",
            "[1,]",
            "{\"a\" 1}",
            "{a:1}",
            "{\"a\":1,}",
            "nul",
            "tru",
            "[",
            "{",
        ] {
            let mut parser = JsonParser::new(json.as_bytes()).unwrap();
            assert!(parser.skip().is_err(), "{json}");
        }
        let deep = "[".repeat(100_000);
        let error = JsonParser::new(deep.as_bytes())
            .unwrap()
            .skip()
            .unwrap_err();
        assert_eq!(error.problem(), Problem::Depth(SKIP_LEVELS));
    }
}

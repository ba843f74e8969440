//! Splits a message into words and variable parts.

/// The rest of a longer message is ignored, which bounds the time per line.
const MESSAGE_BYTES_MAX: usize = 2048;

const ESCAPE: char = '\x1b';

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageToken<'a> {
    Word(&'a str),
    /// One character of a script that is written without spaces, which counts as a word.
    Character(&'a str),
    /// A number, ID, path, address or value.
    Variable,
}

pub(super) struct MessageTokens<'a> {
    message: &'a str,
    position: usize,
    /// Whether the message consists of fields, whose values are then all that tells lines apart.
    is_record: bool,
    /// Whether the previous token announces a status code.
    expects_status: bool,
}

impl<'a> MessageTokens<'a> {
    pub(super) fn new(message: &'a str, is_record: bool) -> Self {
        Self {
            message: &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)],
            position: 0,
            is_record,
            expects_status: false,
        }
    }

    /// The end of the word that starts at the current position.
    fn word_end(&self) -> usize {
        let bytes = self.message.as_bytes();
        // In a time, or in an IPv6 or MAC address, but not in `core:error`.
        let joins_digits = |at: usize| {
            let mut group = bytes[self.position..at].iter().rev().take(4);
            (bytes[at - 1].is_ascii_digit()
                || group.all(|byte| byte.is_ascii_hexdigit() || *byte == b':'))
                && bytes.get(at + 1).is_some_and(u8::is_ascii_hexdigit)
        };
        let rest = self.message[self.position..].char_indices();
        rest.map(|(offset, character)| (self.position + offset, character))
            .find(|&(at, character)| {
                !(is_in_word(character) || character == ':' && joins_digits(at))
            })
            .map_or(self.message.len(), |(at, _)| at)
    }

    /// Whether the word is the value in `user=alice`, or stands alone in quotes.
    fn is_value(&self, start: usize, end: usize) -> bool {
        let bytes = self.message.as_bytes();
        match bytes[..start].last() {
            Some(b'=') => true,
            Some(quote @ (b'"' | b'\'' | b'`')) => bytes.get(end) == Some(quote),
            _ => false,
        }
    }

    fn read_word(&mut self) -> Option<MessageToken<'a>> {
        let (start, end) = (self.position, self.word_end());
        self.position = end;
        let text = &self.message[start..end];
        let word = text.trim_matches(['.', '-', '_']);
        if word.is_empty() {
            return None;
        }

        let follows_status = std::mem::replace(&mut self.expects_status, announces_status(word));
        let is_status = follows_status && word.parse::<u16>().is_ok();
        // The name of a type, such as `AmazonS3Exception`, can contain a digit.
        let is_type = word.ends_with("Exception") || word.ends_with("Error");
        let varies = word.contains(|part: char| {
            part.is_numeric() && !is_type || matches!(part, '/' | '\\' | '@')
        }) || !self.is_record && self.is_value(start, end);
        Some(if is_status || !varies {
            MessageToken::Word(word)
        } else {
            MessageToken::Variable
        })
    }
}

impl<'a> Iterator for MessageTokens<'a> {
    type Item = MessageToken<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let rest = &self.message[self.position..];
            let first = rest.chars().next()?;
            if is_in_word(first) {
                match self.read_word() {
                    Some(token) => return Some(token),
                    None => continue,
                }
            }

            self.position += match first {
                // A colour code ends with a letter.
                ESCAPE => rest
                    .find(|last: char| last.is_ascii_alphabetic())
                    .map_or(rest.len(), |last| last + 1),
                _ => first.len_utf8(),
            };
            if is_unspaced(first) {
                return Some(if first.is_numeric() {
                    MessageToken::Variable
                } else {
                    MessageToken::Character(&rest[..first.len_utf8()])
                });
            }
        }
    }
}

fn announces_status(word: &str) -> bool {
    let names = [
        "status",
        "code",
        "status_code",
        "statuscode",
        "http",
        "eventid",
    ];
    word.starts_with("HTTP/") || names.iter().any(|name| word.eq_ignore_ascii_case(name))
}

fn is_in_word(character: char) -> bool {
    match character {
        '.' | '-' | '_' | '/' | '\\' | '@' | '%' | '+' => true,
        _ if character.is_ascii() => character.is_ascii_alphanumeric(),
        // Combining accents, and the signs of Indic scripts.
        '\u{300}'..='\u{36f}' | '\u{900}'..='\u{dff}' => true,
        _ => character.is_alphanumeric() && !is_unspaced(character),
    }
}

/// Korean has spaces, but attaches particles to names and numbers.
fn is_unspaced(character: char) -> bool {
    matches!(character,
        // Thai, Lao, Tibetan and Myanmar, then Khmer.
        '\u{e00}'..='\u{109f}' | '\u{1780}'..='\u{17ff}'
        // Kana, Han and Hangul.
        | '\u{3040}'..='\u{30ff}' | '\u{ff66}'..='\u{ff9f}'
        | '\u{3400}'..='\u{9fff}' | '\u{f900}'..='\u{faff}' | '\u{20000}'..='\u{3ffff}'
        | '\u{ac00}'..='\u{d7af}'
    )
}

//! Hides passwords that URL syntax does not delimit: in an address without a scheme, or with an
//! unescaped `/`, `?` or `#`. Errors and metric labels repeat such addresses.

use std::{borrow::Cow, ops::Range};

use super::{HIDDEN, urls::is_word_end};

const AUTHORITY_ENDS: [char; 3] = ['/', '?', '#'];

pub(super) fn hide_irregular_passwords(text: &str) -> Cow<'_, str> {
    if !text.contains('@') {
        return Cow::Borrowed(text);
    }

    let mut redacted = String::new();
    for word in text.split_inclusive(is_word_end) {
        match find_password(word) {
            Some(range) => redacted.extend([&word[..range.start], HIDDEN, &word[range.end..]]),
            None => redacted.push_str(word),
        }
    }
    Cow::Owned(redacted)
}

fn find_password(word: &str) -> Option<Range<usize>> {
    let scheme_end = word.find("://").map(|colon| colon + 3);
    let address = &word[scheme_end.unwrap_or(0)..];
    let authority = address.split(AUTHORITY_ENDS).next()?;
    let (user, port) = authority.split_once(':')?;
    let (password, location) = address[user.len() + 1..].rsplit_once('@')?;

    // The colon belongs to a port or an IPv6 address, or the `@` belongs to another URL.
    if port.parse::<u16>().is_ok() || user.contains('[') || password.contains("://") {
        return None;
    }
    let is_irregular = match scheme_end {
        Some(_) => !authority.contains('@'),
        None => has_port_or_path(location),
    };
    let end = word.len() - location.len() - 1;
    (is_irregular && !password.is_empty()).then_some(end - password.len()..end)
}

/// Distinguishes a server's address from an email domain or an image digest.
fn has_port_or_path(location: &str) -> bool {
    let is_host_character = |ch: char| ch.is_ascii_alphanumeric() || "-._".contains(ch);
    let after_host = location.trim_start_matches(is_host_character);
    match after_host.strip_prefix(':') {
        Some(rest) => {
            let port = rest.split(|ch: char| !ch.is_ascii_alphanumeric()).next();
            port.is_some_and(|port| port.parse::<u16>().is_ok())
        }
        None => after_host.starts_with('/'),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{HIDDEN, text};

    #[test]
    fn irregular_passwords_are_hidden() {
        for (template, password) in [
            ("https://123:*@host/push", "ab/cd=="),
            ("cannot use \"http://me:*@host\": é", "a#b?c"),
            ("http://me:*@host", "/é"),
            ("me:*@loki/push", "p4ss"),
            ("proxy_url = \"me:*@proxy:3128\"", "1234"),
            ("me@example.com:*@proxy:3128: timeout", "p@ss"),
        ] {
            let expected = template.replace('*', HIDDEN);
            assert_eq!(text(&template.replace('*', password)), expected);
            assert_eq!(text(&expected), expected);
        }
    }

    #[test]
    fn other_uses_of_the_at_sign_are_unchanged() {
        for unchanged in [
            "http://host:9009/a@b/c?d@e",
            "host:9009/a@b/c",
            "http://[::1]:80/a@b",
            "http://a:1,ssh://git@b/c",
            "me@http://host:3100/push",
            "ssh://git@host:team/repository@main",
            "git@host:team/repository",
            "mailto:me@example.com",
            "nginx:1.27@sha256:0123abcd",
            "npm:@scope/package",
            "(.+):(.+)@(.+)/path",
        ] {
            assert_eq!(text(unchanged), unchanged);
        }
    }
}

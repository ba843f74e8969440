//! Parses the body of a Heroku HTTPS drain request.

use std::time::{SystemTime, UNIX_EPOCH};

/// A drain message: length-prefixed syslog without structured data.
#[derive(Debug, PartialEq, Eq)]
pub struct DrainMessage<'m> {
    pub time: Option<i64>,
    pub host: &'m str,
    pub app: &'m str,
    pub process: &'m str,
    pub id: &'m str,
    pub text: &'m [u8],
}

/// Parses the next message and advances `rest`, also past a malformed one.
pub fn next_message<'m>(rest: &mut &'m [u8]) -> Result<Option<DrainMessage<'m>>, String> {
    *rest = rest.trim_ascii_start();
    if rest.is_empty() {
        return Ok(None);
    }

    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let length = std::str::from_utf8(&rest[..digits]).ok();
    let length: Option<usize> = length.and_then(|length| length.parse().ok());
    let length = length.filter(|_| rest.get(digits) == Some(&b' '));
    let message = length.and_then(|length| rest[digits + 1..].split_at_checked(length));
    let Some((message, remainder)) = message else {
        // Heroku ends each message with a newline, so the next one probably starts there.
        let end = rest.iter().position(|byte| *byte == b'\n');
        *rest = &rest[end.unwrap_or(rest.len())..];
        return Err("message does not start with its length".to_owned());
    };
    *rest = remainder;

    let mut fields = message.splitn(7, |byte| *byte == b' ');
    let mut field = || {
        let field = fields.next()?;
        std::str::from_utf8(field).ok()
    };
    let _ = field();
    let time = field();
    let host = field();
    let app = field();
    let process = field();
    let id = field();
    let text = fields.next().ok_or("message has too few fields")?;
    let time = time.and_then(|time| time.parse::<jiff::Timestamp>().ok());
    let time = time.map(SystemTime::from);
    let time = time.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    Ok(Some(DrainMessage {
        time: time.and_then(|time| i64::try_from(time.as_nanos()).ok()),
        host: host.unwrap_or_default(),
        app: app.unwrap_or_default(),
        process: process.unwrap_or_default(),
        id: id.unwrap_or_default(),
        text: text.strip_suffix(b"\n").unwrap_or(text),
    }))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn with_length_prefix(message: &str) -> String {
        format!("{} {message}", message.len())
    }

    #[test]
    fn parses_length_prefixed_messages() {
        let one =
            with_length_prefix("<190>1 2022-06-13T14:52:23.621815+00:00 host app web.1 - GET  /\n");
        let two =
            with_length_prefix("<158>1 2022-06-13T14:52:24+00:00 host heroku router - at=info");
        let both = one + &two;
        let mut rest = both.as_bytes();
        let message = next_message(&mut rest).unwrap().unwrap();
        let expected = DrainMessage {
            time: Some(1_655_131_943_621_815_000),
            host: "host",
            app: "app",
            process: "web.1",
            id: "-",
            text: b"GET  /",
        };
        assert_eq!(message, expected);
        let message = next_message(&mut rest).unwrap().unwrap();
        assert_eq!((message.process, message.text), ("router", &b"at=info"[..]));
        assert_eq!(next_message(&mut rest), Ok(None));
    }

    #[test]
    fn invalid_messages_are_rejected() {
        for bad in [
            "a",
            "5",
            "99 <1>1",
            "3 <1>",
            "99999999999999999999999 a",
            "0 ",
        ] {
            assert!(next_message(&mut bad.as_bytes()).is_err(), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn parsing_advances_or_fails(
            message in "(<190>1 2024-03-05T14:07:09Z )?[-aä0-9<> \n]{0,30}",
            garbage in "[0-9]{0,22} ?.{0,8}",
        ) {
            let body = with_length_prefix(&message) + &garbage;
            let mut rest = body.as_bytes();
            let mut previous_length = rest.len();
            while let Ok(Some(_)) = next_message(&mut rest) {
                prop_assert!(rest.len() < previous_length);
                previous_length = rest.len();
            }
        }
    }
}

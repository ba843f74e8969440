//! Checks that an exception or a status gives the same pattern wherever a logger puts it.

use std::borrow::Cow;

use serde_json::{Value, json};

use crate::{
    LogLevel,
    pattern::{LinePattern, ParsedLine},
};

const MESSAGE: &str = "request failed";

fn pattern(line: &str, attributes: &Value) -> (LogLevel, String, u64) {
    let attributes: Vec<(&str, Cow<'_, str>)> = (attributes.as_object().unwrap().iter())
        .map(|(key, value)| {
            let text = value
                .as_str()
                .map_or_else(|| Cow::Owned(value.to_string()), Cow::Borrowed);
            (key.as_str(), text)
        })
        .collect();
    let mut parsed = ParsedLine::new(line);
    parsed.add_attributes(&attributes);
    let mut text = String::new();
    let pattern = LinePattern::new(&parsed, &mut text);
    (pattern.level, text, pattern.hash)
}

/// Checks `fields` as attributes and in a JSON line.
#[track_caller]
fn assert_same_pattern(fields: &Value, expected: &(LogLevel, String, u64)) {
    assert_eq!(&pattern(MESSAGE, fields), expected, "attributes {fields}");
    let mut line = fields.clone();
    line["msg"] = MESSAGE.into();
    assert_eq!(&pattern(&line.to_string(), &json!({})), expected, "{line}");
}

#[test]
fn exception_has_one_pattern_in_all_encodings() {
    let (name, message) = ("java.io.IOException", "disk 7 is full");
    let stack = format!("{name}: {message}\n\tat a.B.c(B.java:1)\n\tat a.B.d(B.java:2)");
    let expected = pattern(&format!("{MESSAGE}\n{stack}"), &json!({}));
    assert_eq!(
        expected.1,
        "request failed java.io.IOException disk * is full"
    );

    for fields in [
        json!({"exception.type": name, "exception.message": message}),
        json!({"exception.stacktrace": stack, "exception.message": message, "exception.type": name}),
        json!({"exception_type": name, "exception_message": message, "exception_stacktrace": stack}),
        json!({"exception": {"type": name, "message": message}}),
        json!({"exception": json!({"type": name, "message": message}).to_string()}),
        json!({"exception": [{"exc_type": name, "exc_value": message}]}),
        json!({"exception": stack}),
        json!({"error": format!("{name}: {message}")}),
        json!({"error": {"kind": name, "stack": stack}}),
        json!({"err": {"type": name, "message": message, "stack": stack}}),
        json!({"errorType": name, "errorMessage": message}),
        json!({"stack_trace": stack, "user": "ann"}),
        json!({"stack": stack.lines().collect::<Vec<_>>()}),
    ] {
        assert_same_pattern(&fields, &expected);
    }
}

#[test]
fn nested_cause_equals_a_printed_one() {
    let text =
        "Outer: a\n\tat x(X.java:1)\nCaused by: Middle: b\nCaused by: Inner: c\n\t... 2 more";
    let expected = pattern(&format!("{MESSAGE}\n{text}"), &json!({}));
    let cause =
        json!({"name": "Middle", "message": "b", "cause": {"name": "Inner", "message": "c"}});
    let fields = json!({"thrown": {"name": "Outer", "message": "a", "cause": cause}});
    assert_same_pattern(&fields, &expected);
}

#[test]
fn status_has_one_pattern_in_all_encodings() {
    let expected = pattern(r#"{"msg":"request failed","status":503}"#, &json!({}));
    assert_eq!(expected.0, LogLevel::Error);
    for fields in [
        json!({"status": "503"}),
        json!({"status": {"code": 503}}),
        json!({"status.code": 503}),
        json!({"http.response.status_code": 503}),
        json!({"http_response_status_code": "503"}),
        json!({"http": {"response": {"status_code": 503}}}),
        json!({"res": {"statusCode": 503}}),
        json!({"res.statusCode": 503}),
        json!({"err": {"status": 503}}),
    ] {
        assert_same_pattern(&fields, &expected);
    }
}

#[test]
fn frames_are_skipped_and_both_ends_of_a_chain_are_read() {
    for (stack, words) in [
        (
            "a.Outer: wrapped\n\tat a.B.c(B.java:1)\n\tSuppressed: a.Close: late\n\t\tat a.B.e(B.java:3)\n\
             Caused by: a.Middle: again\n\t... 9 more\nCaused by: a.AmazonS3Exception: denied\n\
             \t... 22 common frames omitted\nuser ann",
            "a.Outer wrapped a.AmazonS3Exception denied",
        ),
        (
            "Traceback (most recent call last):\n  File \"a.py\", line 1, in get\n    return rates[name]\n\
             \x20          ~~~~~^^^^^^\nKeyError: 'eur'\n\nTraceback (most recent call last):\n\
             \x20 File \"a.py\", line 3, in post\n    raise Refused()\nshop.Refused: no rate\n",
            "KeyError * shop.Refused no rate",
        ),
        (
            "TypeError: fetch failed\n    at get (/app/a.js:1:2) {\n  [cause]: SocketError: closed\n\
             \x20     at read (node:net:3:4)\n}",
            "TypeError fetch failed SocketError closed",
        ),
        (
            "Shop.Outer: wrapped\r\n ---> System.IO.IOException: full\r\n   at Shop.Save()\r\n\
             \x20  --- End of inner exception stack trace ---\r\n   at Shop.Run()",
            "Shop.Outer wrapped System.IO.IOException full",
        ),
        (
            "closed channel\n\ngoroutine 7 [running]:\nmain.send(...)\n\t/app/a.go:1\nmain.main()\n\t/app/a.go:9 +0x1d",
            "closed channel",
        ),
        (
            "PDOException: gone\nStack trace:\n#0 /app/a.php(1): query()\n#1 {main}",
            "PDOException gone",
        ),
        (
            "no method (NoMethodError)\n\tfrom app/a.rb:1:in `get'\n\tfrom app/b.rb:2:in `post'",
            "no method NoMethodError",
        ),
    ] {
        let expected = pattern(&format!("{MESSAGE}\n{stack}"), &json!({}));
        assert_eq!(expected.1, format!("{MESSAGE} {words}"));
        assert_same_pattern(&json!({"exception.stacktrace": stack}), &expected);
    }
}

#[test]
fn long_message_does_not_hide_the_last_cause() {
    let words = "word ".repeat(1000);
    let frames = "\n\tat a.B.c(B.java:1)".repeat(500);
    let hash = |cause: &str| {
        let line = format!("{words}\nOuter: {words}{frames}\nCaused by: {cause}{frames}");
        pattern(&line, &json!({})).2
    };
    assert_ne!(hash("a.Timeout"), hash("a.Deadlock"));
}

//! JSON encoding that matches Go's `encoding/json`.

use serde_json::Value as Json;
pub use syntax::go::push_json_string as push_text;

/// Encodes JSON like Go: whole floats have no fraction, and HTML characters are escaped.
pub fn write(json: &Json) -> String {
    let mut out = String::new();
    write_to(&mut out, json);
    out
}

fn write_to(out: &mut String, json: &Json) {
    match json {
        Json::Number(number) if !number.is_f64() => out.push_str(&number.to_string()),
        Json::Number(number) => {
            let number = number.as_f64().unwrap_or_default();
            let size = number.abs();
            if size != 0.0 && !(1e-6..1e21).contains(&size) {
                // Go always writes the exponent's sign, and no leading zeros.
                let text = format!("{number:e}");
                out.push_str(&if text.contains("e-") {
                    text
                } else {
                    text.replace('e', "e+")
                });
            } else {
                out.push_str(&number.to_string());
            }
        }
        Json::Array(items) => {
            out.push('[');
            for (at, item) in items.iter().enumerate() {
                out.push_str(if at > 0 { "," } else { "" });
                write_to(out, item);
            }
            out.push(']');
        }
        Json::Object(members) => {
            let mut names: Vec<&String> = members.keys().collect();
            names.sort();

            out.push('{');
            for (at, name) in names.into_iter().enumerate() {
                out.push_str(if at > 0 { "," } else { "" });
                push_text(out, name);
                out.push(':');
                write_to(out, &members[name]);
            }
            out.push('}');
        }
        Json::String(string) => push_text(out, string),
        other => out.push_str(&other.to_string()),
    }
}

/// Encodes a JSON string like Go.
pub fn text(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    push_text(&mut out, text);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_matches_go() {
        for (json, expected) in [
            (
                r#"{"b": 1.0, "a": [1e21, 1e-7, -0.5, 12345678901234567]}"#,
                r#"{"a":[1e+21,1e-7,-0.5,12345678901234567],"b":1}"#,
            ),
            (r#""<a & b>\u2028""#, r#""\u003ca \u0026 b\u003e\u2028""#),
            ("[null, true, {}, []]", "[null,true,{},[]]"),
        ] {
            let parsed: Json = serde_json::from_str(json).unwrap();
            assert_eq!(write(&parsed), expected);
        }
    }

    #[test]
    fn strings_match_serde_json_except_for_html_characters() {
        for character in ('\0'..='\u{3000}').chain([char::MAX]) {
            let string = format!("{character}é{character}{character}a");
            let mut expected = Json::from(string.as_str()).to_string();
            if "<>&\u{2028}\u{2029}".contains(character) {
                expected = expected.replace(character, &format!("\\u{:04x}", u32::from(character)));
            }
            assert_eq!(text(&string), expected);
        }
    }
}

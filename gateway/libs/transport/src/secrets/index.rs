//! Finds secrets in a text with one hash lookup per byte, however many there are. Unlike an
//! Aho-Corasick automaton, the index needs no rebuild when a token is issued.

use std::{borrow::Cow, ops::Range};

use base64::{
    Engine,
    engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD},
};
use hashbrown::HashMap;

use super::{CHARACTERS_MIN, HIDDEN, names, unescape};

/// How many layers of escapes are removed, as for a URL in a parameter or JSON in a JSON string.
const ESCAPE_DEPTH: usize = 2;

/// The last bytes of a form, regardless of letter case. Tokens of one issuer start alike, but end
/// differently.
type FormKey = u64;

#[derive(Default)]
pub(super) struct SecretIndex {
    forms: HashMap<FormKey, Vec<SecretForm>>,
}

/// A string that reveals a secret.
#[derive(PartialEq, Eq)]
struct SecretForm {
    bytes: Box<[u8]>,
    is_base64: bool,
}

impl SecretForm {
    /// Ignores letter case, because some backends normalize a credential before they quote it.
    fn is_suffix_of(&self, text: &[u8]) -> bool {
        let start = text.len().checked_sub(self.bytes.len());
        start.is_some_and(|start| text[start..].eq_ignore_ascii_case(&self.bytes))
    }
}

impl SecretIndex {
    pub(super) fn insert(&mut self, secret: &str) {
        for (key, form) in forms_of(secret) {
            let forms = self.forms.entry(key);
            forms.or_insert_with(|| Vec::with_capacity(1)).push(form);
        }
    }

    pub(super) fn remove(&mut self, secret: &str) {
        for (key, form) in forms_of(secret) {
            let Some(forms) = self.forms.get_mut(&key) else {
                continue;
            };
            // Another secret may have the same form, so only one copy is removed.
            if let Some(index) = forms.iter().position(|known| *known == form) {
                forms.swap_remove(index);
            }
            if forms.is_empty() {
                self.forms.remove(&key);
            }
        }
    }

    pub(super) fn hide<'a>(&self, text: &'a str) -> Cow<'a, str> {
        if self.forms.is_empty() {
            return Cow::Borrowed(text);
        }
        let mut found = self.find(text.as_bytes(), ESCAPE_DEPTH);
        if found.is_empty() {
            return Cow::Borrowed(text);
        }

        found.sort_unstable_by_key(|range| range.start);
        let mut hidden = String::new();
        let mut copied = 0;
        for range in found {
            // Secrets that overlap share one placeholder.
            if range.start >= copied {
                hidden.push_str(&text[copied..range.start]);
                hidden.push_str(HIDDEN);
            }
            copied = copied.max(range.end);
        }
        Cow::Owned(hidden + &text[copied..])
    }

    /// Encoders disagree on which characters to escape, so the text is unescaped instead of
    /// indexing each variant of a secret.
    fn find(&self, text: &[u8], depth: usize) -> Vec<Range<usize>> {
        let mut found = self.find_unescaped(text);
        if depth > 0 {
            for unescaped in unescape::variants(text) {
                let ranges = self.find(&unescaped.bytes, depth - 1).into_iter();
                found.extend(ranges.map(|range| unescaped.original_range(range)));
            }
        }
        found
    }

    fn find_unescaped(&self, text: &[u8]) -> Vec<Range<usize>> {
        let mut found = Vec::new();
        // The end of the last base64 string that was found.
        let mut covered = 0;
        for end in CHARACTERS_MIN..=text.len() {
            let head = &text[..end];
            let Some(forms) = form_key(head).and_then(|key| self.forms.get(&key)) else {
                continue;
            };
            for form in forms.iter().filter(|form| form.is_suffix_of(head)) {
                let range = end - form.bytes.len()..end;
                if !form.is_base64 {
                    found.extend((!names::is_name(text, &range, &form.bytes)).then_some(range));
                } else if end > covered {
                    let whole = extend_base64(text, range);
                    covered = whole.end;
                    found.push(whole);
                }
            }
        }
        found
    }
}

fn form_key(text: &[u8]) -> Option<FormKey> {
    // The two cases of an ASCII letter differ only in this bit.
    const CASE_BITS: u64 = u64::from_le_bytes([0x20; CHARACTERS_MIN]);
    Some(u64::from_le_bytes(*text.last_chunk()?) | CASE_BITS)
}

fn forms_of(secret: &str) -> impl Iterator<Item = (FormKey, SecretForm)> {
    let mut forms = vec![
        (secret.to_owned(), false),
        // HTML forms and Go's query strings encode a space like this.
        (secret.replace(' ', "+"), false),
    ];
    if !secret.is_ascii() {
        forms.extend([
            (secret.to_lowercase(), false),
            (secret.to_uppercase(), false),
        ]);
    }
    // The secret may be encoded together with other text, such as a user name, so it can start at
    // any byte of a base64 group. The characters that depend on that text are omitted.
    for offset in 0..3_usize {
        let shifted = [&[0_u8; 2][..offset], secret.as_bytes()].concat();
        let own = (offset * 8).div_ceil(6)..shifted.len() * 8 / 6;
        for alphabet in [&STANDARD_NO_PAD, &URL_SAFE_NO_PAD] {
            forms.push((alphabet.encode(&shifted)[own.clone()].to_owned(), true));
        }
    }
    forms.dedup();

    forms.into_iter().filter_map(|(text, is_base64)| {
        let bytes: Box<[u8]> = text.into_bytes().into();
        let key = form_key(&bytes)?;
        Some((key, SecretForm { bytes, is_base64 }))
    })
}

/// Extends a match to the whole base64 string, because adjacent characters have bits of the secret.
fn extend_base64(text: &[u8], range: Range<usize>) -> Range<usize> {
    let is_digit = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+/-_".contains(byte);
    let before = text[..range.start]
        .iter()
        .rev()
        .take_while(is_digit)
        .count();
    let end = range.end + text[range.end..].iter().take_while(is_digit).count();
    let padding = text[end..].iter().take_while(|byte| **byte == b'=').count();
    range.start - before..end + padding
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::{STANDARD, URL_SAFE};

    use super::*;

    const SECRET: &str = "p@ss \"wö/rd\"+<7>?~😀";

    fn index_of(secrets: &[&str]) -> SecretIndex {
        let mut index = SecretIndex::default();
        secrets.iter().for_each(|secret| index.insert(secret));
        index
    }

    #[test]
    fn escaped_forms_are_hidden() {
        let index = index_of(&[SECRET]);
        for form in [
            SECRET,
            "p%40ss%20%22w%C3%B6%2Frd%22%2B%3C7%3E%3F~%F0%9F%98%80",
            "p%40ss+%22w%c3%b6/rd%22%2b%3c7%3e%3f%7e😀",
            "p%2540ss%2520%2522wö%252Frd%2522%252B<7>?~😀",
            r#"p@ss \"w\u00f6\/rd\"+\u003c7\u003e?~\ud83d\ude00"#,
            r#"p@ss \\\"wö/rd\\\"+<7>?~😀"#,
            r#"p@ss \"w\u{f6}/rd\"+<7>?~\xf0\x9f\x98\x80"#,
            "p@ss &quot;wö&#x2F;rd&#34;&#43;&lt;7&gt;?~😀",
        ] {
            let message = format!("é 5%25 \\n &amp; {form}, é %");
            assert_eq!(index.hide(&message), "é 5%25 \\n &amp; (secret), é %");
        }
    }

    #[test]
    fn base64_is_hidden_at_every_offset() {
        let index = index_of(&[SECRET]);
        for (before, after) in [("", ""), ("a:", ""), ("me:", ":"), ("you:", "\n\n")] {
            for alphabet in [&STANDARD, &URL_SAFE] {
                let encoded = alphabet.encode(format!("{before}{SECRET}{after}"));
                let message = format!("bad Basic {encoded}.");
                assert_eq!(index.hide(&message), "bad Basic (secret).");
            }
        }
    }

    #[test]
    fn other_letter_cases_are_hidden() {
        for secret in [SECRET, "Xk29fLq0Zr"] {
            let index = index_of(&[secret]);
            for form in [secret.to_lowercase(), secret.to_uppercase()] {
                assert_eq!(index.hide(&format!("bad {form}.")), "bad (secret).");
            }
        }
    }

    #[test]
    fn hexadecimal_is_hidden() {
        let index = index_of(&[SECRET]);
        let digits: Vec<String> = SECRET.bytes().map(|byte| format!("{byte:02x}")).collect();
        for separator in ["", " ", ":", "-"] {
            let form = digits.join(separator);
            for template in ["*", "bad * failed", "é 0x*", "id*", "00*f"] {
                for form in [form.clone(), form.to_uppercase()] {
                    let message = template.replace('*', &form);
                    assert_eq!(index.hide(&message), template.replace('*', HIDDEN));
                }
            }
        }
        let trace = "trace 91d6039a01f57163ec02db197e5481ff";
        assert!(matches!(index.hide(trace), Cow::Borrowed(_)));
    }

    #[test]
    fn overlapping_secrets_leave_no_rest() {
        let index = index_of(&["Abcd1234Efgh", "1234Efgh5678", "bcd1234E"]);
        assert_eq!(index.hide("Abcd1234Efgh5678!"), "(secret)!");
    }

    #[test]
    fn other_text_is_not_copied() {
        let index = index_of(&[SECRET]);
        for text in [
            "",
            "p@ss \"wö/rd\"",
            "100% of \\u12 &#xffffffff; \\u{d800} \\ud83d%f",
        ] {
            assert!(matches!(index.hide(text), Cow::Borrowed(_)), "{text}");
        }
    }

    #[test]
    fn removal_keeps_forms_that_another_secret_has() {
        let mut index = index_of(&["Ab1 Cd2 Ef3", "Ab1+Cd2+Ef3"]);
        index.remove("Ab1 Cd2 Ef3");
        assert_eq!(
            index.hide("Ab1 Cd2 Ef3, Ab1+Cd2+Ef3"),
            "Ab1 Cd2 Ef3, (secret)"
        );
        index.remove("Ab1+Cd2+Ef3");
        assert!(index.forms.is_empty());
    }

    #[test]
    fn names_that_contain_a_secret_are_kept() {
        let index = index_of(&["prometheus", "Xk29fLq0Zr"]);
        for name in [
            "failed to build prometheus.scrape.a",
            "loki.write.prometheus: timeout",
            "prometheus_build_info and kube-prometheus",
            "http://prometheus:9090 or /etc/prometheus or prometheus://a",
            "prometheus = 1, prometheus=2",
            "PROMETHEUS_URL is not set",
            "module.a/loki.write.Xk29fLq0Zr is unhealthy",
        ] {
            assert_eq!(index.hide(name), name);
        }
        for (template, secret) in [
            ("wrong password *.", "prometheus"),
            ("me/*@host", "prometheus"),
            ("me%3A*%40host and a\\n*", "prometheus"),
            ("x*x, key_*, a.*", "Xk29fLq0Zr"),
        ] {
            let message = template.replace('*', secret);
            assert_eq!(index.hide(&message), template.replace('*', HIDDEN));
        }
    }
}

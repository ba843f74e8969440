//! Properties of the `collectors` crate.

use std::sync::LazyLock;

use collectors::{apache, mongodb::wire, redis, squid};
use futures::FutureExt;
use mongodb::bson::RawDocument;
use protos::prometheus::exposition::{Entry, Exposition, Format, Options, Parser};

/// An empty header, followed by the document `{done: true}`.
const COMPLETED_LOGIN: &[u8] =
    b"\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x0c\0\0\0\x08done\0\x01\0";

/// Any status page of Apache, Redis or Squid results in a valid exposition. Returns the number of
/// samples that an empty page does not have.
pub fn check_status_pages(input: &[u8]) -> u64 {
    static EMPTY_PAGE_SAMPLES: LazyLock<u64> = LazyLock::new(|| count_samples(b""));
    count_samples(input).saturating_sub(*EMPTY_PAGE_SAMPLES)
}

fn count_samples(input: &[u8]) -> u64 {
    let page = String::from_utf8_lossy(input);
    let mut exposition = Exposition::new();
    apache::write(Some(&page), &mut exposition);
    redis::write_info(&page, &mut exposition);
    squid::write_reports(&page, &page, &page, &mut exposition);

    let text = exposition.finish();
    let mut parser = Parser::new(Format::Text, Options::default());
    parser.feed(text.as_bytes());
    parser.finish();

    let mut samples = 0;
    while let Some(entry) = parser
        .next()
        .unwrap_or_else(|error| panic!("{error}:\n{text}"))
    {
        samples += u64::from(matches!(entry, Entry::Sample(_)));
    }
    samples
}

/// Editing a MongoDB response changes no field but `maxWireVersion` and `done`. Returns the number of
/// edited responses.
pub fn check_mongodb(mut input: &[u8]) -> u64 {
    let mut edited_responses = 0;
    while let Ok(Some(original)) = wire::read_message(&mut input)
        .now_or_never()
        .expect("all input has arrived")
    {
        let mut edited = original.clone();
        wire::raise_wire_version(&mut edited);
        if wire::needs_empty_exchange(&edited) {
            wire::copy_login_result(COMPLETED_LOGIN, &mut edited);
            assert!(!wire::needs_empty_exchange(&edited));
        }

        assert_eq!(edited[..wire::BODY_OFFSET], original[..wire::BODY_OFFSET]);
        assert_eq!(list_other_fields(&edited), list_other_fields(&original));
        edited_responses += u64::from(edited != original);
    }
    edited_responses
}

/// Returns the name and the bytes of each top-level field that the relay must not edit.
fn list_other_fields(message: &[u8]) -> Vec<(&str, &[u8])> {
    let Ok(body) = RawDocument::from_bytes(&message[wire::BODY_OFFSET..]) else {
        return Vec::new();
    };

    let mut rest = &body.as_bytes()[size_of::<i32>()..];
    let mut fields = Vec::new();
    for element in body.iter_elements().map_while(Result::ok) {
        let name = element.key().as_str();
        let (bytes, after) = rest.split_at(name.len() + 2 + element.size());
        if !matches!(name, "maxWireVersion" | "done") {
            fields.push((name, bytes));
        }
        rest = after;
    }
    fields
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutation::check_mutated_seeds;

    #[test]
    fn mutated_status_pages_result_in_valid_expositions() {
        check_mutated_seeds("status_pages", check_status_pages);
    }

    #[test]
    fn mutated_mongodb_responses_keep_their_other_fields() {
        check_mutated_seeds("mongodb", check_mongodb);
    }
}

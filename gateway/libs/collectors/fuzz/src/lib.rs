//! Properties that hold for every input. The fuzz target and the property test share them.

use std::sync::LazyLock;

use collectors::{apache, redis, squid};
use protos::prometheus::exposition::{Entry, Exposition, Format, Options, Parser};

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

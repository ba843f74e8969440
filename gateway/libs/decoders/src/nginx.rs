//! The `stub_status` page of nginx.

/// The numbers on the page, in order.
pub const FIELDS: [&str; 7] = [
    "active", "accepts", "handled", "requests", "reading", "writing", "waiting",
];

/// Returns the values of [`FIELDS`], or `None` for any other page.
pub fn parse_status_page(body: &[u8]) -> Option<[u64; FIELDS.len()]> {
    let page = String::from_utf8_lossy(body);
    let words = page.strip_prefix("Active connections:")?.split_whitespace();
    let numbers: Vec<u64> = words.filter_map(|word| word.parse().ok()).collect();
    numbers.try_into().ok()
}

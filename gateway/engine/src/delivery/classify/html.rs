//! Recognizes the web pages that proxies return in place of a backend's response.

use http::HeaderMap;

use super::content_type;

/// How much of a body is searched for HTML tags.
const PAGE_BYTES: usize = 4096;

/// Whether a response is a web page, such as a login page that returns 200 for every request. The
/// content type alone is no evidence, because web frameworks set it by default.
pub(super) fn is_page(headers: &HeaderMap, body: &[u8]) -> bool {
    let start = &body[..body.len().min(PAGE_BYTES)].to_ascii_lowercase();
    let has = |tag: &[u8]| start.windows(tag.len()).any(|found| found == tag);
    content_type(headers).starts_with("text/html") && (has(b"<html") || has(b"<!doctype"))
}

/// The title of a page, or else its text, on one line.
pub fn page_text(body: &[u8]) -> String {
    let page = String::from_utf8_lossy(&body[..body.len().min(PAGE_BYTES)]);
    let mut words = Vec::new();
    for element in page.split('<').skip(1) {
        let Some((tag, text)) = element.split_once('>') else {
            continue;
        };
        let name = tag.split_whitespace().next().unwrap_or_default();
        match name.to_ascii_lowercase().as_str() {
            "title" if !text.trim().is_empty() => {
                words = text.split_whitespace().collect();
                break;
            }
            "script" | "style" => {}
            _ => words.extend(text.split_whitespace()),
        }
    }
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_is_reduced_to_its_title_or_text() {
        for (page, text) in [
            ("<html><TITLE>Sign\n in</TITLE><p>Name", "Sign in"),
            (
                "<html><style>p {}</style><h1>503</h1>\nNo server is available.</html>",
                "503 No server is available.",
            ),
            ("<html><title></title>Blocked<a href=", "Blocked"),
        ] {
            assert_eq!(page_text(page.as_bytes()), text);
        }
    }
}

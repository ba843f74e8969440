//! Checks that formatting any valid file produces a valid file with the same tokens and comments in
//! the same order.

#![no_main]

use libfuzzer_sys::fuzz_target;
use syntax::{SourceFile, TokenKind, lex, parse, print};

/// Returns the tokens and comments that formatting must preserve. Commas, terminators, empty labels
/// and the quotes of keys are excluded.
fn significant_tokens(source: &SourceFile) -> (Vec<&str>, Vec<String>) {
    let (lexed, _) = lex(source);
    let layout = [TokenKind::Comma, TokenKind::Terminator, TokenKind::End];
    let significant = lexed
        .tokens
        .iter()
        .filter(|token| !layout.contains(&token.kind));
    let significant: Vec<_> = significant.collect();
    let word = |at: usize| {
        let text = source.slice(significant[at].span);
        let next = significant.get(at + 1).map(|next| next.kind);
        match (significant[at].kind, next) {
            (TokenKind::String, Some(TokenKind::Assign)) => Some(&text[1..text.len() - 1]),
            (TokenKind::String, Some(TokenKind::LeftCurly)) if text.len() == 2 => None,
            _ => Some(text),
        }
    };
    let words = (0..significant.len()).filter_map(word).collect();
    let comments = lexed.comments.iter().flat_map(|group| &group.comments);
    (
        words,
        comments.map(|comment| comment.text.clone()).collect(),
    )
}

fuzz_target!(|bytes: &[u8]| {
    let source = SourceFile::from_bytes("fuzz", bytes);
    let (file, diagnostics) = parse(&source);
    if diagnostics.has_errors() {
        return;
    }
    let printed = SourceFile::new("printed", print(&file));
    let (again, diagnostics) = parse(&printed);
    let text = printed.text();
    assert!(
        !diagnostics.has_errors(),
        "{text}\n{}",
        diagnostics.render()
    );
    assert_eq!(
        significant_tokens(&source),
        significant_tokens(&printed),
        "{text}"
    );
    let twice = SourceFile::new("twice", print(&again));
    assert_eq!(
        significant_tokens(&printed),
        significant_tokens(&twice),
        "{}",
        twice.text()
    );
});

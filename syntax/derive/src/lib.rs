//! Derive macros for decoding configuration blocks into structs.
//!
//! The generated code only lists the fields. Decoding and all messages live in `syntax::decode`,
//! which keeps the output of `cargo expand` short.

mod arguments;
mod attributes;
mod block_enum;
mod exports;
mod keyword;

use proc_macro::TokenStream;
use syn::{DeriveInput, parse_macro_input};

/// Derives decoding of a block into a struct. Each field has one of these attributes:
///
/// - `#[attr]`, `#[attr(name = "type", default = "10s")]`: an attribute. `Option<T>` makes it
///   optional. A default is a configuration literal or any Rust expression. `file` marks the value
///   as a file path.
/// - `#[block]`, `#[block(name = "rule", default, min = 1)]`: a nested block. `Option<T>` makes it
///   optional, `Vec<T>` makes it repeatable, and `default` treats a missing block as empty.
/// - `#[label]`: the block's label, as a `String`.
/// - `#[squash]`: inlines the fields of another arguments struct.
/// - `#[stages(prefix = "stage")]`: collects blocks with different names into one list, in source
///   order.
///
/// `#[arguments(validate = Self::check)]` on the struct names a function that validates the decoded
/// struct.
#[proc_macro_derive(Arguments, attributes(arguments, attr, block, label, squash, stages))]
pub fn arguments(input: TokenStream) -> TokenStream {
    finish(arguments::derive(&parse_macro_input!(input as DeriveInput)))
}

/// Derives decoding of a string into a unit-only enum. A variant matches `#[keyword("gzip")]` or
/// its name in snake case. `#[keyword(any_case)]` on the enum makes matching case-insensitive.
#[proc_macro_derive(Keyword, attributes(keyword))]
pub fn keyword(input: TokenStream) -> TokenStream {
    finish(keyword::derive(&parse_macro_input!(input as DeriveInput)))
}

/// Derives decoding of differently named blocks into one enum: `#[block("json")] Json(Json)`.
#[proc_macro_derive(BlockEnum, attributes(block))]
pub fn block_enum(input: TokenStream) -> TokenStream {
    finish(block_enum::derive(&parse_macro_input!(
        input as DeriveInput
    )))
}

/// Derives conversion of a struct to a component's exports. Each field must be an `#[attr]`.
#[proc_macro_derive(Exports, attributes(attr))]
pub fn exports(input: TokenStream) -> TokenStream {
    finish(exports::derive(&parse_macro_input!(input as DeriveInput)))
}

fn finish(result: syn::Result<proc_macro2::TokenStream>) -> TokenStream {
    result
        .unwrap_or_else(|error| error.to_compile_error())
        .into()
}

//! `#[derive(Keyword)]`

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Data, DeriveInput, Fields, LitStr, Token, punctuated::Punctuated};

pub(crate) fn derive(input: &DeriveInput) -> syn::Result<TokenStream> {
    let Data::Enum(data) = &input.data else {
        return Err(syn::Error::new_spanned(
            input,
            "this derive supports only enums",
        ));
    };
    let ident = &input.ident;
    let visibility = &input.vis;
    let word = if any_case(input)? {
        quote! { text.to_lowercase().as_str() }
    } else {
        quote! { text.as_str() }
    };
    let mut variants = Vec::new();
    let mut words = Vec::new();
    let mut arms = Vec::new();
    for variant in &data.variants {
        if !matches!(variant.fields, Fields::Unit) {
            return Err(syn::Error::new_spanned(
                variant,
                "keyword variants cannot have fields",
            ));
        }
        let mut names = Vec::new();
        for attribute in variant
            .attrs
            .iter()
            .filter(|found| found.path().is_ident("keyword"))
        {
            let list = Punctuated::<LitStr, Token![,]>::parse_terminated;
            names.extend(attribute.parse_args_with(list)?.iter().map(LitStr::value));
        }
        if names.is_empty() {
            names.push(snake_case(&variant.ident.to_string()));
        }
        let variant = &variant.ident;
        variants.push(variant);
        words.push(names[0].clone());
        arms.push(quote! { #(#names)|* => ::std::result::Result::Ok(Self::#variant) });
    }
    Ok(quote! {
        impl #ident {
            /// Returns the keyword as it is written in a configuration.
            #visibility const fn as_str(&self) -> &'static str {
                match self {
                    #(Self::#variants => #words),*
                }
            }
        }

        impl ::syntax::FromValue for #ident {
            fn from_value(
                value: &::syntax::Value,
            ) -> ::std::result::Result<Self, ::syntax::ValueError> {
                let text = <::std::string::String as ::syntax::FromValue>::from_value(value)?;
                match #word {
                    #(#arms,)*
                    _ => ::std::result::Result::Err(::syntax::ValueError::not_one_of(
                        &text,
                        <Self as ::syntax::FromValue>::keywords(),
                    )),
                }
            }

            fn type_name() -> ::std::string::String {
                "string".to_owned()
            }

            fn keywords() -> &'static [&'static str] {
                &[#(#words),*]
            }
        }

        impl ::syntax::ToValue for #ident {
            fn to_value(&self) -> ::syntax::Value {
                ::syntax::Value::from(self.as_str())
            }
        }
    })
}

/// Whether the enum has `#[keyword(any_case)]`, which makes matching case-insensitive.
fn any_case(input: &DeriveInput) -> syn::Result<bool> {
    let mut found = false;
    for attribute in &input.attrs {
        if attribute.path().is_ident("keyword") {
            attribute.parse_nested_meta(|meta| {
                if meta.path.is_ident("any_case") {
                    found = true;
                    Ok(())
                } else {
                    Err(meta.error("expected `any_case`"))
                }
            })?;
        }
    }
    Ok(found)
}

/// Converts `TwoWords` to `two_words`.
pub(crate) fn snake_case(name: &str) -> String {
    let mut out = String::new();
    for (index, ch) in name.chars().enumerate() {
        if ch.is_uppercase() && index > 0 {
            out.push('_');
        }
        out.extend(ch.to_lowercase());
    }
    out
}

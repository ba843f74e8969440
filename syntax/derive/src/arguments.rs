//! `#[derive(Arguments)]`

use proc_macro2::TokenStream;
use quote::quote;
use syn::{DeriveInput, Expr, Lit, Type, UnOp};

use crate::attributes::{self, Default, FieldKind, NamedField, inner};

pub(crate) fn derive(input: &DeriveInput) -> syn::Result<TokenStream> {
    let fields = attributes::fields(input)?;
    let ident = &input.ident;
    let doc = attributes::doc(&input.attrs);
    let (impl_generics, type_generics, where_clause) = input.generics.split_for_impl();
    let idents: Vec<_> = fields.iter().map(|named| &named.field.ident).collect();
    let descriptions = fields
        .iter()
        .map(describe_field)
        .collect::<syn::Result<Vec<_>>>()?;
    let decoders = fields.iter().map(decode).collect::<syn::Result<Vec<_>>>()?;
    let StructChecks { validate, warnings } = parse_checks(input)?;
    let validate = validate.map(|function| {
        quote! { fields.validate((#function)(&arguments))?; }
    });
    let warnings = warnings.map(|function| {
        quote! { fields.warn((#function)(&arguments)); }
    });
    Ok(quote! {
        impl #impl_generics ::syntax::Arguments for #ident #type_generics #where_clause {
            fn schema() -> &'static ::syntax::Schema {
                static SCHEMA: ::std::sync::LazyLock<::syntax::Schema> =
                    ::std::sync::LazyLock::new(|| {
                        let fields = ::std::vec::Vec::new();
                        #(let mut fields = fields; #descriptions)*
                        ::syntax::Schema { doc: #doc, fields }
                    });
                &SCHEMA
            }

            fn from_fields(
                fields: &mut ::syntax::decode::Fields<'_, '_>,
            ) -> ::std::option::Option<Self> {
                // Avoid an unused-variable warning for a struct without fields.
                let _ = &fields;
                #(let #idents = #decoders;)*
                let arguments = Self { #(#idents: #idents?),* };
                #validate
                #warnings
                ::std::option::Option::Some(arguments)
            }
        }
    })
}

/// The functions that check the decoded struct as a whole.
#[derive(Default)]
struct StructChecks {
    /// `#[arguments(validate = ...)]`: returns errors.
    validate: Option<Expr>,
    /// `#[arguments(warnings = ...)]`: returns warnings about values that are accepted but not
    /// honoured.
    warnings: Option<Expr>,
}

fn parse_checks(input: &DeriveInput) -> syn::Result<StructChecks> {
    let mut checks = StructChecks::default();
    let attributes = input.attrs.iter();
    for attribute in attributes.filter(|attribute| attribute.path().is_ident("arguments")) {
        attribute.parse_nested_meta(|meta| {
            let function = if meta.path.is_ident("validate") {
                &mut checks.validate
            } else if meta.path.is_ident("warnings") {
                &mut checks.warnings
            } else {
                return Err(meta.error("expected `validate` or `warnings`"));
            };
            *function = Some(meta.value()?.parse()?);
            Ok(())
        })?;
    }
    Ok(checks)
}

/// Generates the statement that adds a field to the schema.
fn describe_field(named: &NamedField<'_>) -> syn::Result<TokenStream> {
    let NamedField {
        field,
        name,
        kind,
        unused,
        doc,
    } = named;
    let ty = &field.ty;
    let unused = match unused {
        None => quote! { ::std::option::Option::None },
        Some(why) => quote! { ::std::option::Option::Some(#why) },
    };

    Ok(match kind {
        FieldKind::Attribute { default, file } => {
            let required = default.is_none() && inner(ty, "Option").is_none();
            let text = match default {
                None => quote! { ::std::option::Option::None },
                Some(default) => {
                    let shown = shown(default, ty)?;
                    quote! { ::std::option::Option::Some(#shown.to_string()) }
                }
            };
            quote! {
                fields.push(::syntax::Field {
                    names_file: #file,
                    unused: #unused,
                    ..::syntax::Field::attribute::<#ty>(#name, #doc, #required, #text)
                });
            }
        }
        FieldKind::Block { default, min } => {
            let optional = inner(ty, "Option");
            let list = inner(ty, "Vec");
            let repeated = list.is_some();
            let min = if repeated {
                *min
            } else {
                usize::from(!default && optional.is_none())
            };
            let block = optional.or(list).unwrap_or(ty);
            quote! {
                fields.push(::syntax::Field {
                    unused: #unused,
                    ..::syntax::Field::block::<#block>(#name, #doc, #repeated, #min)
                });
            }
        }
        FieldKind::Label => quote! { fields.push(::syntax::Field::label(#name, #doc)); },
        FieldKind::Squash => quote! {
            fields.extend(<#ty as ::syntax::Arguments>::schema().fields.iter().cloned());
        },
        FieldKind::Stages { prefix } => {
            let stage = list_element(named)?;
            quote! { fields.extend(::syntax::Field::stages::<#stage>(#name, #prefix)); }
        }
    })
}

/// Generates the expression that decodes a field into an `Option` of its type.
fn decode(named: &NamedField<'_>) -> syn::Result<TokenStream> {
    let NamedField {
        field,
        name,
        kind,
        unused,
        ..
    } = named;
    let ty = &field.ty;
    let optional = inner(ty, "Option");
    let list = inner(ty, "Vec");

    let decoded = match kind {
        FieldKind::Attribute { default, file } => {
            let decoded = match default {
                None if optional.is_some() => quote! { fields.optional(#name) },
                None => quote! { fields.required(#name) },
                Some(default) => {
                    let value = value(default, ty)?;
                    quote! { fields.or_else(#name, || #value) }
                }
            };
            let noted = file.then(|| quote! { fields.names_file(#name); });
            quote! {{ #noted #decoded }}
        }
        FieldKind::Block { min, .. } if list.is_some() => quote! { fields.blocks(#name, #min) },
        FieldKind::Block { .. } if optional.is_some() => quote! { fields.optional_block(#name) },
        FieldKind::Block { default: true, .. } => quote! { fields.block_or_empty(#name) },
        FieldKind::Block { .. } => quote! { fields.block(#name) },
        FieldKind::Label => quote! { fields.label() },
        FieldKind::Squash => quote! { <#ty as ::syntax::Arguments>::from_fields(fields) },
        FieldKind::Stages { prefix } => {
            let stage = list_element(named)?;
            quote! { fields.stages::<#stage>(#prefix) }
        }
    };

    Ok(match (unused, kind) {
        (None, _) => decoded,
        // Setting an ignored attribute to its default does not warn.
        (
            Some(why),
            FieldKind::Attribute {
                default: Some(default),
                ..
            },
        ) => {
            let value = value(default, ty)?;
            quote! {{
                let decoded: ::std::option::Option<#ty> = #decoded;
                if decoded.as_ref().is_some_and(|given| *given != #value) {
                    fields.unused(#name, #why);
                }
                decoded
            }}
        }
        (Some(why), _) => quote! {{ fields.unused(#name, #why); #decoded }},
    })
}

fn list_element<'a>(named: &NamedField<'a>) -> syn::Result<&'a Type> {
    let invalid = || syn::Error::new_spanned(&named.field.ty, "a #[stages] field must be a Vec");
    inner(&named.field.ty, "Vec").ok_or_else(invalid)
}

/// Generates the default as a value of the field's type.
fn value(default: &Default, ty: &Type) -> syn::Result<TokenStream> {
    Ok(match default {
        Default::OfType => quote! { <#ty as ::std::default::Default>::default() },
        Default::Value(expr) => match literal_value(expr)? {
            Some(value) => quote! { ::syntax::decode::default_of::<#ty>(#value) },
            None => quote! { #expr },
        },
    })
}

/// Generates the default as a configuration value, for the reference.
fn shown(default: &Default, ty: &Type) -> syn::Result<TokenStream> {
    if let Default::Value(expr) = default
        && let Some(value) = literal_value(expr)?
    {
        return Ok(value);
    }
    let value = value(default, ty)?;
    Ok(quote! { ::syntax::ToValue::to_value(&{ let value: #ty = #value; value }) })
}

/// Converts a literal or an array of literals to a configuration value. Returns `None` for other
/// expressions.
fn literal_value(expr: &Expr) -> syn::Result<Option<TokenStream>> {
    Ok(match expr {
        Expr::Lit(expr) => match &expr.lit {
            Lit::Str(text) => Some(quote! { ::syntax::Value::from(#text) }),
            Lit::Bool(value) => Some(quote! { ::syntax::Value::from(#value) }),
            Lit::Int(number) => Some(quote! { ::syntax::Value::from(#number as i64) }),
            Lit::Float(number) => Some(quote! { ::syntax::Value::from(#number as f64) }),
            other => {
                return Err(syn::Error::new_spanned(
                    other,
                    "expected a string, boolean or number",
                ));
            }
        },
        Expr::Unary(unary) if matches!(unary.op, UnOp::Neg(_)) => match &*unary.expr {
            Expr::Lit(inner) => match &inner.lit {
                Lit::Int(number) => Some(quote! { ::syntax::Value::from(-(#number as i64)) }),
                Lit::Float(number) => Some(quote! { ::syntax::Value::from(-(#number as f64)) }),
                _ => None,
            },
            _ => None,
        },
        Expr::Array(array) => {
            let elements = array
                .elems
                .iter()
                .map(literal_value)
                .collect::<syn::Result<Vec<_>>>()?;
            let elements: Option<Vec<_>> = elements.into_iter().collect();
            elements.map(|elements| quote! { ::syntax::Value::array([#(#elements),*]) })
        }
        _ => None,
    })
}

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
    // A `?` on each field would repeat the code that drops all other fields.
    let decode_all = (!fields.is_empty()).then(|| {
        quote! {
            let (#(::std::option::Option::Some(#idents),)*) = (#(#decoders,)*) else {
                return ::std::option::Option::None;
            };
        }
    });

    Ok(quote! {
        impl #impl_generics ::syntax::Arguments for #ident #type_generics #where_clause {
            fn schema() -> &'static ::syntax::Schema {
                static FIELDS: &[::syntax::field_spec::FieldSpec] = &[#(#descriptions),*];
                static SCHEMA: ::std::sync::LazyLock<::syntax::Schema> =
                    ::std::sync::LazyLock::new(|| ::syntax::field_spec::build_schema(#doc, FIELDS));
                &SCHEMA
            }

            #[cold]
            fn from_fields(
                fields: &mut ::syntax::decode::Fields<'_, '_>,
            ) -> ::std::option::Option<Self> {
                // Avoid an unused-variable warning for a struct without fields.
                let _ = &fields;
                #decode_all
                let arguments = Self { #(#idents),* };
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

/// Generates the constant that describes a field.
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

    let kind = match kind {
        FieldKind::Attribute { default, file } => {
            let default = describe_default(default.as_ref(), ty)?;
            quote! {
                Attribute {
                    build: ::syntax::Field::attribute::<#ty>,
                    default: ::syntax::field_spec::DefaultSpec::#default,
                    names_file: #file,
                }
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
                Block {
                    schema: <#block as ::syntax::Arguments>::schema,
                    repeated: #repeated,
                    min: #min,
                }
            }
        }
        FieldKind::Label => quote! { Label },
        FieldKind::Squash => quote! { Squash(<#ty as ::syntax::Arguments>::schema) },
        FieldKind::Stages { prefix } => {
            let stage = list_element(named)?;
            quote! { Stages { build: ::syntax::Field::stages::<#stage>, prefix: #prefix } }
        }
    };

    Ok(quote! {
        ::syntax::field_spec::FieldSpec::new(
            #name,
            #doc,
            #unused,
            ::syntax::field_spec::KindSpec::#kind,
        )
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
                Some(Default::OfType) => {
                    quote! { fields.or_else(#name, <#ty as ::std::default::Default>::default) }
                }
                Some(Default::Value(expr)) => match literal_value(expr)? {
                    Some(literal) => quote! { fields.or_literal::<#ty>(#name, &#literal) },
                    None => quote! { fields.or_else(#name, || #expr) },
                },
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
            Some(value) => {
                quote! { ::syntax::decode::default_of::<#ty>(::syntax::ToValue::to_value(&#value)) }
            }
            None => quote! { #expr },
        },
    })
}

/// Generates a variant of `DefaultSpec`.
fn describe_default(default: Option<&Default>, ty: &Type) -> syn::Result<TokenStream> {
    Ok(match default {
        None if inner(ty, "Option").is_some() => quote! { Optional },
        None => quote! { Required },
        Some(Default::OfType) => quote! { Computed(::syntax::field_spec::type_default::<#ty>) },
        Some(Default::Value(expr)) => match literal_value(expr)? {
            Some(literal) => quote! { Literal(#literal) },
            None => {
                quote! { Computed(|| ::syntax::ToValue::to_value(&{ let value: #ty = #expr; value })) }
            }
        },
    })
}

/// Converts a literal or an array of literals to a `LiteralDefault`. Returns `None` for other
/// expressions.
fn literal_value(expr: &Expr) -> syn::Result<Option<TokenStream>> {
    let literal = quote! { ::syntax::field_spec::LiteralDefault };

    Ok(match expr {
        Expr::Lit(expr) => match &expr.lit {
            Lit::Str(text) => Some(quote! { #literal::String(#text) }),
            Lit::Bool(value) => Some(quote! { #literal::Bool(#value) }),
            Lit::Int(number) => Some(quote! { #literal::Int(#number as i64) }),
            Lit::Float(number) => Some(quote! { #literal::Float(#number as f64) }),
            other => {
                return Err(syn::Error::new_spanned(
                    other,
                    "expected a string, boolean or number",
                ));
            }
        },
        Expr::Unary(unary) if matches!(unary.op, UnOp::Neg(_)) => match &*unary.expr {
            Expr::Lit(inner) => match &inner.lit {
                Lit::Int(number) => Some(quote! { #literal::Int(-(#number as i64)) }),
                Lit::Float(number) => Some(quote! { #literal::Float(-(#number as f64)) }),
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
            elements.map(|elements| quote! { #literal::Array(&[#(#elements),*]) })
        }
        _ => None,
    })
}

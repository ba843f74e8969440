//! Parses the helper attributes on struct fields.

use syn::{
    Attribute, Data, DeriveInput, Expr, Field, Fields, Lit, LitInt, LitStr, Meta, Token, Type,
};

/// The role of a struct field.
pub(crate) enum FieldKind {
    Attribute {
        default: Option<Default>,
        /// Whether the value is a file path.
        file: bool,
    },
    Block {
        default: bool,
        min: usize,
    },
    Label,
    Squash,
    Stages {
        prefix: String,
    },
}

/// The default of an attribute.
pub(crate) enum Default {
    /// `default`: uses the type's `Default`.
    OfType,
    /// `default = ...`
    Value(Expr),
}

/// A field with its parsed attributes.
pub(crate) struct NamedField<'a> {
    pub(crate) field: &'a Field,
    pub(crate) name: String,
    pub(crate) kind: FieldKind,
    /// If the field is ignored, the reason.
    pub(crate) unused: Option<String>,
    pub(crate) doc: String,
}

/// Parses the fields of a struct.
pub(crate) fn fields(input: &DeriveInput) -> syn::Result<Vec<NamedField<'_>>> {
    match &input.data {
        Data::Struct(data) => match &data.fields {
            Fields::Named(fields) => fields.named.iter().map(parse_field).collect(),
            Fields::Unit => Ok(Vec::new()),
            Fields::Unnamed(_) => Err(syn::Error::new_spanned(input, "expected named fields")),
        },
        _ => Err(syn::Error::new_spanned(
            input,
            "this derive supports only structs",
        )),
    }
}

fn parse_field(field: &Field) -> syn::Result<NamedField<'_>> {
    let ident = field
        .ident
        .as_ref()
        .map(ToString::to_string)
        .unwrap_or_default();
    let mut name = ident.strip_prefix("r#").unwrap_or(&ident).to_owned();
    let mut kind = None;
    let mut unused = None;

    for attribute in &field.attrs {
        let path = attribute.path();
        let found = if path.is_ident("attr") {
            parse_attr(attribute, &mut name, &mut unused)?
        } else if path.is_ident("block") {
            parse_block(attribute, &mut name, &mut unused)?
        } else if path.is_ident("label") {
            FieldKind::Label
        } else if path.is_ident("squash") {
            FieldKind::Squash
        } else if path.is_ident("stages") {
            parse_stages(attribute)?
        } else {
            continue;
        };
        if kind.replace(found).is_some() {
            return Err(syn::Error::new_spanned(
                attribute,
                "a field can have only one of #[attr], #[block], #[label], #[squash] and \
                 #[stages]",
            ));
        }
    }

    let wanted = "the field needs #[attr], #[block], #[label], #[squash] or #[stages]";
    let kind = kind.ok_or_else(|| syn::Error::new_spanned(field, wanted))?;
    Ok(NamedField {
        field,
        name,
        kind,
        unused,
        doc: doc(&field.attrs),
    })
}

fn parse_attr(
    attribute: &Attribute,
    name: &mut String,
    unused: &mut Option<String>,
) -> syn::Result<FieldKind> {
    let mut default = None;
    let mut file = false;
    parse_nested(attribute, |meta| {
        if meta.path.is_ident("file") {
            file = true;
        } else if meta.path.is_ident("name") {
            *name = meta.value()?.parse::<LitStr>()?.value();
        } else if meta.path.is_ident("unused") {
            *unused = Some(meta.value()?.parse::<LitStr>()?.value());
        } else if meta.path.is_ident("default") {
            default = Some(if meta.input.peek(Token![=]) {
                Default::Value(meta.value()?.parse()?)
            } else {
                Default::OfType
            });
        } else {
            return Err(meta.error("expected `name`, `default`, `unused` or `file`"));
        }
        Ok(())
    })?;
    Ok(FieldKind::Attribute { default, file })
}

fn parse_block(
    attribute: &Attribute,
    name: &mut String,
    unused: &mut Option<String>,
) -> syn::Result<FieldKind> {
    let mut default = false;
    let mut min = 0;
    parse_nested(attribute, |meta| {
        if meta.path.is_ident("name") {
            *name = meta.value()?.parse::<LitStr>()?.value();
        } else if meta.path.is_ident("unused") {
            *unused = Some(meta.value()?.parse::<LitStr>()?.value());
        } else if meta.path.is_ident("default") {
            default = true;
        } else if meta.path.is_ident("min") {
            min = meta.value()?.parse::<LitInt>()?.base10_parse()?;
        } else {
            return Err(meta.error("expected `name`, `default`, `unused` or `min`"));
        }
        Ok(())
    })?;
    Ok(FieldKind::Block { default, min })
}

fn parse_stages(attribute: &Attribute) -> syn::Result<FieldKind> {
    let mut prefix = String::new();
    parse_nested(attribute, |meta| {
        if !meta.path.is_ident("prefix") {
            return Err(meta.error("expected `prefix`"));
        }
        prefix = meta.value()?.parse::<LitStr>()?.value();
        Ok(())
    })?;
    Ok(FieldKind::Stages { prefix })
}

fn parse_nested(
    attribute: &Attribute,
    parse: impl FnMut(syn::meta::ParseNestedMeta<'_>) -> syn::Result<()>,
) -> syn::Result<()> {
    match &attribute.meta {
        Meta::Path(_) => Ok(()),
        _ => attribute.parse_nested_meta(parse),
    }
}

/// Returns the doc comment as one string, keeping its line breaks.
pub(crate) fn doc(attributes: &[Attribute]) -> String {
    let mut lines = Vec::new();
    for attribute in attributes {
        if let Meta::NameValue(meta) = &attribute.meta
            && meta.path.is_ident("doc")
            && let Expr::Lit(literal) = &meta.value
            && let Lit::Str(text) = &literal.lit
        {
            let text = text.value();
            lines.push(text.strip_prefix(' ').unwrap_or(&text).to_owned());
        }
    }
    lines.join("\n").trim().to_owned()
}

/// The `T` of `Option<T>` or `Vec<T>`.
pub(crate) fn inner<'a>(ty: &'a Type, wrapper: &str) -> Option<&'a Type> {
    let Type::Path(path) = ty else {
        return None;
    };
    let last = path
        .path
        .segments
        .last()
        .filter(|segment| segment.ident == wrapper)?;
    let syn::PathArguments::AngleBracketed(arguments) = &last.arguments else {
        return None;
    };
    arguments.args.iter().find_map(|argument| match argument {
        syn::GenericArgument::Type(ty) => Some(ty),
        _ => None,
    })
}

//! Lists the public items of a crate from its source, by the paths under which users import them.
//!
//! Types are compared as they are spelled. Items that macros generate and auto traits are not
//! listed. `cargo-semver-checks` covers those, but must compile each released version.

use std::{collections::BTreeMap, fs, path::Path};

use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};
use quote::ToTokens;
use syn::{
    Attribute, Fields, FnArg, ImplItem, Item, ItemImpl, Signature, TraitItem, Type, UseTree,
    Visibility,
};

use super::surface::{PublicSurface, STRUCT_LITERAL};

type ModulePath = Vec<String>;

/// One name in a `use` item. Both names are `*` for a glob.
struct ImportedName {
    from: ModulePath,
    original: String,
    name: String,
    is_public: bool,
}

#[derive(Default)]
struct ModuleSource {
    items: Vec<Item>,
    imports: Vec<ImportedName>,
}

#[derive(Default)]
struct CrateSource(BTreeMap<ModulePath, ModuleSource>);

pub(super) fn list_items(directory: &Path) -> PublicSurface {
    let mut source = CrateSource::default();
    source.load_module(
        directory,
        Vec::new(),
        parse_items(&directory.join("lib.rs")),
    );

    let mut surface = PublicSurface::default();
    source.list_module(&mut surface, "crate", &[], &source.find_impls());
    surface
}

impl CrateSource {
    fn load_module(&mut self, directory: &Path, path: ModulePath, items: Vec<Item>) {
        let mut module = ModuleSource::default();
        for item in items {
            match &item {
                Item::Mod(child) if has_attribute(&child.attrs, "cfg(test)") => continue,
                Item::Mod(child) => {
                    let name = child.ident.to_string();
                    let directory = directory.join(&name);
                    let file = directory.with_extension("rs");
                    let items = match &child.content {
                        Some((_, items)) => items.clone(),
                        None => parse_items(&file),
                    };
                    self.load_module(&directory, [&path[..], &[name]].concat(), items);
                }
                Item::Use(import) => {
                    module.add_imports(&import.tree, path.clone(), is_public(&import.vis))
                }
                _ => {}
            }
            module.items.push(item);
        }
        self.0.insert(path, module);
    }

    /// The public definitions of a name, each with its module. Other crates have none.
    fn resolve_name(&self, module: &[String], name: &str) -> Vec<(&ModulePath, &Item)> {
        let Some((path, source)) = self.0.get_key_value(module) else {
            return Vec::new();
        };
        let defined = source
            .items
            .iter()
            .filter(|item| public_name(item).is_some_and(|own| own == name));
        let mut definitions: Vec<_> = defined.map(|item| (path, item)).collect();

        for import in &source.imports {
            if import.name == name && import.from != module {
                definitions.extend(self.resolve_name(&import.from, &import.original));
            }
        }
        definitions
    }

    /// Each `impl` block of a public type, with the definition of that type.
    fn find_impls(&self) -> Vec<(&Item, &ItemImpl)> {
        let mut impls = Vec::new();
        for (path, module) in &self.0 {
            for item in &module.items {
                if let Item::Impl(block) = item
                    && let Type::Path(target) = &*block.self_ty
                    && !has_attribute(&block.attrs, "cfg(test)")
                {
                    let mut segments = target
                        .path
                        .segments
                        .iter()
                        .map(|segment| segment.ident.to_string());
                    let name = segments.next_back().unwrap();
                    let definitions =
                        self.resolve_name(&segments.fold(path.clone(), enter_module), &name);
                    impls.extend(definitions.into_iter().map(|(_, item)| (item, block)));
                }
            }
        }
        impls
    }

    fn list_module(
        &self,
        surface: &mut PublicSurface,
        prefix: &str,
        module: &[String],
        impls: &[(&Item, &ItemImpl)],
    ) {
        let source = &self.0[module];
        let mut names: Vec<_> = source
            .items
            .iter()
            .filter_map(public_name)
            .map(ToString::to_string)
            .collect();
        for import in source.imports.iter().filter(|import| import.is_public) {
            if import.name == "*" {
                self.list_module(surface, prefix, &import.from, impls);
            } else {
                names.push(import.name.clone());
            }
        }

        for name in names {
            let subject = format!("{prefix}::{name}");
            surface.offer(&subject, "pub");
            for (parent, item) in self.resolve_name(module, &name) {
                if let Item::Mod(child) = item {
                    self.list_module(
                        surface,
                        &subject,
                        &enter_module(parent.clone(), child.ident.to_string()),
                        impls,
                    );
                }
                list_definition(surface, &subject, item);
                for (_, block) in impls
                    .iter()
                    .filter(|(target, _)| std::ptr::eq(*target, item))
                {
                    list_impl(surface, &subject, block);
                }
            }
        }
    }
}

impl ModuleSource {
    fn add_imports(&mut self, tree: &UseTree, from: ModulePath, is_public: bool) {
        let (original, name) = match tree {
            UseTree::Path(path) => {
                return self.add_imports(
                    &path.tree,
                    enter_module(from, path.ident.to_string()),
                    is_public,
                );
            }
            UseTree::Group(group) => {
                for tree in &group.items {
                    self.add_imports(tree, from.clone(), is_public);
                }
                return;
            }
            UseTree::Name(leaf) => (leaf.ident.to_string(), leaf.ident.to_string()),
            UseTree::Rename(leaf) => (leaf.ident.to_string(), leaf.rename.to_string()),
            UseTree::Glob(_) => ("*".to_owned(), "*".to_owned()),
        };
        self.imports.push(ImportedName {
            from,
            original,
            name,
            is_public,
        });
    }
}

fn list_definition(surface: &mut PublicSurface, subject: &str, item: &Item) {
    match item {
        Item::Const(item) => surface.offer(subject, spell(&item.ty)),
        Item::Static(item) => surface.offer(subject, spell(&item.ty)),
        Item::Type(item) => surface.offer(subject, spell(&item.ty)),
        Item::Fn(item) => surface.offer(subject, spell_signature(&item.sig)),
        Item::Struct(item) => {
            list_derives(surface, subject, &item.attrs);
            let is_exhaustive = !has_attribute(&item.attrs, "non_exhaustive")
                && item.fields.iter().all(|field| is_public(&field.vis));
            if is_exhaustive {
                surface.offer(subject, STRUCT_LITERAL);
            }
            for (field, member) in item.fields.iter().zip(item.fields.members()) {
                if is_public(&field.vis) {
                    surface.offer(subject, format!("{}:{}", spell(&member), spell(&field.ty)));
                }
                if is_exhaustive {
                    surface.demand(subject, spell(&member));
                }
            }
        }
        Item::Enum(item) => {
            list_derives(surface, subject, &item.attrs);
            for variant in &item.variants {
                surface.offer(
                    subject,
                    format!("{}({})", variant.ident, spell_fields(&variant.fields)),
                );
                if has_attribute(&item.attrs, "non_exhaustive") {
                    surface.demand(subject, "a wildcard arm");
                } else {
                    surface.demand(subject, &variant.ident);
                }
            }
        }
        Item::Trait(item) => {
            for bound in &item.supertraits {
                surface.demand(subject, spell(bound));
            }
            for member in &item.items {
                let (fact, has_default) = match member {
                    TraitItem::Fn(member) => {
                        (spell_signature(&member.sig), member.default.is_some())
                    }
                    TraitItem::Const(member) => (spell(&member.ident), member.default.is_some()),
                    TraitItem::Type(member) => (spell(&member.ident), false),
                    _ => continue,
                };
                surface.offer(subject, &fact);
                if !has_default {
                    surface.demand(subject, fact);
                }
            }
        }
        _ => {}
    }
}

fn list_impl(surface: &mut PublicSurface, subject: &str, block: &ItemImpl) {
    if let Some((_, path, _)) = &block.trait_ {
        surface.offer(subject, format!("impl {}", spell(&path.segments.last())));
    }
    for member in &block.items {
        let (name, fact) = match member {
            ImplItem::Fn(member) if is_public(&member.vis) => {
                (&member.sig.ident, spell_signature(&member.sig))
            }
            ImplItem::Const(member) if is_public(&member.vis) => (&member.ident, spell(&member.ty)),
            _ => continue,
        };
        surface.offer(&format!("{subject}::{name}"), fact);
    }
}

fn list_derives(surface: &mut PublicSurface, subject: &str, attributes: &[Attribute]) {
    for attribute in attributes
        .iter()
        .filter(|attribute| attribute.path().is_ident("derive"))
    {
        attribute
            .parse_nested_meta(|derived| {
                surface.offer(
                    subject,
                    format!("impl {}", spell(&derived.path.segments.last())),
                );
                Ok(())
            })
            .unwrap();
    }
}

fn parse_items(file: &Path) -> Vec<Item> {
    let tokens = fs::read_to_string(file).unwrap().parse().unwrap();
    syn::parse2::<syn::File>(remove_function_bodies(tokens))
        .unwrap()
        .items
}

/// Bodies are not part of the interface, and syn rejects some patterns that rustc accepts.
fn remove_function_bodies(tokens: TokenStream) -> TokenStream {
    let mut is_in_signature = false;
    tokens
        .into_iter()
        .map(|token| {
            match &token {
                TokenTree::Ident(word) if word == "fn" => is_in_signature = true,
                TokenTree::Punct(mark) if mark.as_char() == ';' => is_in_signature = false,
                TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => {
                    let content = if std::mem::take(&mut is_in_signature) {
                        TokenStream::new()
                    } else {
                        remove_function_bodies(group.stream())
                    };
                    return Group::new(Delimiter::Brace, content).into();
                }
                _ => {}
            }
            token
        })
        .collect()
}

fn enter_module(mut path: ModulePath, segment: String) -> ModulePath {
    match segment.as_str() {
        "crate" => path.clear(),
        "super" => drop(path.pop()),
        "self" => {}
        _ => path.push(segment),
    }
    path
}

fn public_name(item: &Item) -> Option<&syn::Ident> {
    let (visibility, name) = match item {
        Item::Const(item) => (&item.vis, &item.ident),
        Item::Enum(item) => (&item.vis, &item.ident),
        Item::Fn(item) => (&item.vis, &item.sig.ident),
        Item::Mod(item) => (&item.vis, &item.ident),
        Item::Static(item) => (&item.vis, &item.ident),
        Item::Struct(item) => (&item.vis, &item.ident),
        Item::Trait(item) => (&item.vis, &item.ident),
        Item::Type(item) => (&item.vis, &item.ident),
        _ => return None,
    };
    is_public(visibility).then_some(name)
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

fn has_attribute(attributes: &[Attribute], text: &str) -> bool {
    attributes
        .iter()
        .any(|attribute| spell(&attribute.meta) == text)
}

/// Omits the names of parameters, which callers do not depend on.
fn spell_signature(signature: &Signature) -> String {
    let parameters: Vec<_> = signature
        .inputs
        .iter()
        .map(|input| match input {
            FnArg::Receiver(receiver) => spell(&receiver.ty),
            FnArg::Typed(parameter) => spell(&parameter.ty),
        })
        .collect();
    format!(
        "{}fn {}{}({}){}{}",
        signature.asyncness.map_or("", |_| "async "),
        signature.ident,
        spell(&signature.generics),
        parameters.join(","),
        spell(&signature.output),
        spell(&signature.generics.where_clause)
    )
}

fn spell_fields(fields: &Fields) -> String {
    let fields: Vec<_> = fields
        .members()
        .zip(fields)
        .map(|(member, field)| format!("{}:{}", spell(&member), spell(&field.ty)))
        .collect();
    fields.join(",")
}

/// Prints tokens with spaces only between words.
fn spell(tokens: &impl ToTokens) -> String {
    let mut text = String::new();
    for token in tokens.to_token_stream().to_string().split_whitespace() {
        if text.ends_with(char::is_alphanumeric) && token.starts_with(char::is_alphanumeric) {
            text.push(' ');
        }
        text += token;
    }
    text
}

#[test]
fn only_breaking_changes_are_reported() {
    let list = |source: &str| {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("lib.rs"), source).unwrap();
        list_items(directory.path())
    };
    let source = "mod inner { pub struct S { pub a: u8 } impl S { pub fn f(x: u8) {} } }
        pub use inner::S; pub enum E { A } pub trait T { }";

    for (old, new, is_breaking) in [
        ("inner", "moved", false),
        ("x: u8", "y: u8", false),
        ("T { }", "T { fn g() {} }", false),
        ("T { }", "T { fn g(); }", true),
        ("x: u8", "x: u16", true),
        ("pub fn", "fn", true),
        ("pub use", "use", true),
        ("a: u8", "a: u8, pub b: u8", true),
        ("a: u8", "a: u8, b: u8", true),
        ("{ A }", "{ A, B }", true),
        ("pub enum", "pub struct N { pub a: u8 } pub enum", true),
    ] {
        let breaks = list(&source.replace(old, new)).find_breaks(&list(source));
        assert_eq!(!breaks.is_empty(), is_breaking, "{new}: {breaks:?}");
    }
}

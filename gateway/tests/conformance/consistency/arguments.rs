//! Checks that no argument or keyword is accepted and then ignored without a warning.
//!
//! The compiler's dead code lint cannot find these, because the derived `PartialEq` reads every
//! field. This test instead looks for a use of each name in the code that can access it. Keywords,
//! struct patterns, and fields of `self` or of a parameter are matched together with their type. In
//! other expressions the type is unknown, so a field of the same name can hide an unread one.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use syn::{
    Attribute, Expr, Member, Token, Visibility,
    punctuated::Punctuated,
    visit::{self, Visit},
};

/// Names that need not be read, as `FILE TYPE` or `FILE TYPE.MEMBER`. `FILE` is the end of a path.
const EXEMPT: &[&str] = &[
    // The whole block is an error or a warning.
    "blocks/server_tls.rs WindowsCertificateFilter",
    "blocks/server_tls.rs WindowsClientFilter",
    "blocks/server_tls.rs WindowsServerFilter",
    "http_server/unused.rs GrpcServer",
    "http_server/unused.rs Http2Block",
    "loadbalancing/resolver.rs AwsCloudMap",
    "receiver/operators.rs RetryOnFailure",
    "receiver/syslog.rs AsyncBlock",
    "src/blocks.rs KerberosBlock",
    "src/tls.rs TpmBlock",
    "storage/file.rs CompactionBlock",
    // Each argument in the block is an error or a warning.
    "blocks/tls.rs ClientTlsBlock.tpm",
    "loadbalancing/resolver.rs ResolverBlock.aws_cloud_map",
    "processor/matching.rs MatchBlock.regexp",
    "receiver/kafka.rs Arguments.error_backoff",
    "receiver/kafka.rs Arguments.message_marking",
    "splunkhec/arguments.rs SplunkBlock.heartbeat",
    "splunkhec/arguments.rs SplunkBlock.telemetry",
    "src/tls.rs ServerTlsBlock.tpm",
    // Every value but the default is a warning.
    "debug_metrics.rs DetailLevel",
    ".debug_metrics",
    // The value is read as a number.
    "processor/span.rs SpanStatusCode",
    "tail_sampling/arguments.rs SpanStatusCode",
    // The value is read as a string.
    "prometheus/conversion.rs LegacyAttribute",
    // It is the remaining case after the others are tested for.
    "redaction/summary.rs SummaryLevel.Info",
    // It only describes the block.
    "process/matcher.rs MatchStage.pipeline_name",
];

/// The crates whose blocks other crates read.
const SHARED: [&str; 6] = [
    "cloud/src",
    "engine/src",
    "kafka_support/src",
    "kubernetes/src",
    "shared/src",
    "support/src",
];

/// An argument or a keyword.
struct Declaration {
    owner: String,
    name: String,
    is_private: bool,
    /// The other variant of an enum with two, since testing for one also handles the other.
    complement: Option<String>,
}

/// The declarations and uses in one file, outside its tests.
#[derive(Default)]
struct SourceIndex {
    declared: Vec<Declaration>,
    /// Uses as `TYPE.MEMBER`, or as `MEMBER` if the type is unknown.
    used: BTreeSet<String>,
    /// The types of `self` and the parameters at the position being visited.
    variables: BTreeMap<String, String>,
    /// The original names of the types that `use` renames.
    aliases: BTreeMap<String, String>,
}

impl SourceIndex {
    fn record(&mut self, owner: Option<String>, member: &syn::Ident) {
        let owner = match owner.as_deref() {
            Some("Self") => self.variables.get("self").cloned(),
            Some(name) if self.aliases.contains_key(name) => self.aliases.get(name).cloned(),
            _ => owner,
        };
        self.used.insert(match owner {
            Some(owner) => format!("{owner}.{member}"),
            None => member.to_string(),
        });
    }
}

/// Returns the name of a type, unless it is generic and so may dereference to another type.
fn type_name(kind: &syn::Type) -> Option<String> {
    match kind {
        syn::Type::Reference(reference) => type_name(&reference.elem),
        syn::Type::Path(kind) => {
            let last = kind.path.segments.last()?;
            last.arguments.is_none().then(|| last.ident.to_string())
        }
        _ => None,
    }
}

/// Returns the identifiers in a token string, without the contents of string literals.
fn list_identifiers(tokens: &str) -> Vec<String> {
    let tokens = tokens.replace("\\\\", "").replace("\\\"", "");
    let code = tokens.split('"').step_by(2);
    code.flat_map(|code| code.split(|it: char| !it.is_alphanumeric() && it != '_'))
        .map(str::to_owned)
        .collect()
}

/// Whether there is an attribute `#[name(.., word, ..)]`.
fn has_attribute(attributes: &[Attribute], name: &str, word: &str) -> bool {
    let lists = attributes
        .iter()
        .filter_map(|attribute| attribute.meta.require_list().ok());
    lists.filter(|list| list.path.is_ident(name)).any(|list| {
        list_identifiers(&list.tokens.to_string())
            .iter()
            .any(|it| it == word)
    })
}

impl<'a> Visit<'a> for SourceIndex {
    fn visit_item_mod(&mut self, item: &'a syn::ItemMod) {
        if !has_attribute(&item.attrs, "cfg", "test") {
            visit::visit_item_mod(self, item);
        }
    }

    fn visit_item_struct(&mut self, item: &'a syn::ItemStruct) {
        if !has_attribute(&item.attrs, "derive", "Arguments") {
            return;
        }
        for field in &item.fields {
            let must_be_read = |kind: &str| {
                field.attrs.iter().any(|it| it.path().is_ident(kind))
                    && !has_attribute(&field.attrs, kind, "unused")
            };
            if must_be_read("attr") || must_be_read("block") {
                self.declared.push(Declaration {
                    owner: item.ident.to_string(),
                    name: field.ident.as_ref().unwrap().to_string(),
                    is_private: field.vis == Visibility::Inherited,
                    complement: None,
                });
            }
        }
    }

    fn visit_item_enum(&mut self, item: &'a syn::ItemEnum) {
        if !has_attribute(&item.attrs, "derive", "Keyword") {
            return;
        }
        let names: Vec<_> = item
            .variants
            .iter()
            .map(|it| it.ident.to_string())
            .collect();
        for (index, name) in names.iter().enumerate() {
            self.declared.push(Declaration {
                owner: item.ident.to_string(),
                name: name.clone(),
                is_private: item.vis == Visibility::Inherited,
                complement: (names.len() == 2).then(|| names[1 - index].clone()),
            });
        }
    }

    fn visit_field_value(&mut self, field: &'a syn::FieldValue) {
        // Initialising a field does not read it.
        self.visit_expr(&field.expr);
    }

    fn visit_item_impl(&mut self, item: &'a syn::ItemImpl) {
        let outer = std::mem::take(&mut self.variables);
        self.variables
            .extend(type_name(&item.self_ty).map(|name| ("self".to_owned(), name)));
        visit::visit_item_impl(self, item);
        self.variables = outer;
    }

    fn visit_use_rename(&mut self, alias: &'a syn::UseRename) {
        self.aliases
            .insert(alias.rename.to_string(), alias.ident.to_string());
    }

    fn visit_pat_ident(&mut self, binding: &'a syn::PatIdent) {
        self.variables.remove(&binding.ident.to_string());
        visit::visit_pat_ident(self, binding);
    }

    fn visit_fn_arg(&mut self, parameter: &'a syn::FnArg) {
        visit::visit_fn_arg(self, parameter);
        if let syn::FnArg::Typed(typed) = parameter
            && let syn::Pat::Ident(binding) = &*typed.pat
            && let Some(name) = type_name(&typed.ty)
        {
            self.variables.insert(binding.ident.to_string(), name);
        }
    }

    fn visit_expr_field(&mut self, access: &'a syn::ExprField) {
        let variable = match &*access.base {
            Expr::Path(base) => base.path.get_ident(),
            _ => None,
        };
        let owner = variable
            .and_then(|it| self.variables.get(&it.to_string()))
            .cloned();
        if let Member::Named(name) = &access.member {
            self.record(owner, name);
        }
        self.visit_expr(&access.base);
    }

    fn visit_pat_struct(&mut self, pattern: &'a syn::PatStruct) {
        for field in &pattern.fields {
            if let Member::Named(name) = &field.member
                && !matches!(*field.pat, syn::Pat::Wild(_))
            {
                self.record(
                    pattern.path.segments.last().map(|it| it.ident.to_string()),
                    name,
                );
            }
        }
        visit::visit_pat_struct(self, pattern);
    }

    fn visit_path(&mut self, path: &'a syn::Path) {
        for (owner, member) in path.segments.iter().zip(path.segments.iter().skip(1)) {
            if member.ident.to_string().starts_with(char::is_uppercase) {
                self.record(Some(owner.ident.to_string()), &member.ident);
            }
        }
    }

    fn visit_macro(&mut self, call: &'a syn::Macro) {
        if call.path.is_ident("matches") {
            let (value, pattern, guard) = call.parse_body_with(matches_arguments).unwrap();
            self.visit_expr(&value);
            self.visit_pat(&pattern);
            if let Some(guard) = &guard {
                self.visit_expr(guard);
            }
            return;
        }
        match call.parse_body_with(Punctuated::<Expr, Token![,]>::parse_terminated) {
            Ok(arguments) => arguments.iter().for_each(|it| self.visit_expr(it)),
            Err(_) => self.used.extend(list_identifiers(&call.tokens.to_string())),
        }
    }
}

/// Parses the value, pattern and guard of `matches!`.
fn matches_arguments(
    input: syn::parse::ParseStream<'_>,
) -> syn::Result<(Expr, syn::Pat, Option<Expr>)> {
    let value = input.parse()?;
    input.parse::<Token![,]>()?;
    let pattern = syn::Pat::parse_multi_with_leading_vert(input)?;
    let guard = input
        .parse::<Option<Token![if]>>()?
        .map(|_| input.parse())
        .transpose()?;
    input.parse::<Option<Token![,]>>()?;
    Ok((value, pattern, guard))
}

fn index_source(source: &str) -> SourceIndex {
    let mut index = SourceIndex::default();
    index.visit_file(&syn::parse_file(source).unwrap());
    index
}

fn index_directory(directory: &Path, files: &mut Vec<(PathBuf, SourceIndex)>) {
    for path in fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        if path.file_stem().is_some_and(|stem| stem == "tests") {
            continue;
        }
        if path.is_dir() {
            index_directory(&path, files);
        } else if path.extension().is_some_and(|it| it == "rs") {
            let index = index_source(&fs::read_to_string(&path).unwrap());
            files.push((path, index));
        }
    }
}

/// Returns the path, without an extension, below which a declaration in `file` can be used.
fn visibility_scope(file: &Path, is_private: bool) -> PathBuf {
    let source = file.ancestors().find(|it| it.ends_with("src")).unwrap();
    if is_private {
        file.with_extension("")
    } else if SHARED.iter().any(|shared| source.ends_with(shared)) {
        PathBuf::new()
    } else {
        source.to_owned()
    }
}

fn find_unread(files: &[(PathBuf, SourceIndex)]) -> Vec<String> {
    let mut unread = Vec::new();
    for (file, index) in files {
        for Declaration {
            owner,
            name,
            is_private,
            complement,
        } in &index.declared
        {
            let scope = visibility_scope(file, *is_private);
            let is_used = |name: &String| {
                let typed = format!("{owner}.{name}");
                files.iter().any(|(path, other)| {
                    (other.used.contains(name) || other.used.contains(&typed))
                        && path.with_extension("").starts_with(&scope)
                })
            };
            let owner = format!("{} {owner}", file.display());
            let member = format!("{owner}.{name}");
            let is_exempt = EXEMPT
                .iter()
                .any(|it| owner.ends_with(it) || member.ends_with(it));
            if !(is_exempt || is_used(name) || complement.iter().any(is_used)) {
                unread.push(member);
            }
        }
    }
    unread
}

#[test]
fn every_argument_and_keyword_is_read() {
    let mut files = Vec::new();
    for directory in ["components", "engine/src"] {
        index_directory(
            &Path::new(env!("CARGO_MANIFEST_DIR")).join(directory),
            &mut files,
        );
    }
    let declared: usize = files.iter().map(|(_, index)| index.declared.len()).sum();
    assert!(
        declared > 1000,
        "found only {declared} arguments and keywords"
    );
    let unread = find_unread(&files);
    assert!(
        unread.is_empty(),
        "implement these, or add `unused = \"REASON\"` to their #[attr]: {unread:#?}"
    );
}

#[test]
fn unread_arguments_and_keywords_are_detected() {
    let source = r#"
        #[derive(syntax::Arguments)]
        struct Block {
            #[attr] mode: Mode,
            #[attr] forgotten: u8,
            #[attr(unused = "reason")] declared: u8,
        }
        #[derive(syntax::Keyword)]
        enum Mode { Fast, Slow, Ignored }
        fn run(block: Block) -> Other {
            println!("forgotten {}", matches!(block.mode, Mode::Fast | Mode::Slow));
            Other { forgotten: 1 }
        }
        impl Other {
            fn read(&self, other: &Other, Self { forgotten }: Self) -> bool {
                self.forgotten == other.forgotten && matches!(level, Level::Ignored if true)
            }
        }
        #[cfg(test)]
        mod tests { fn read(block: Block) -> u8 { block.forgotten } }
    "#;
    let sibling = "fn read(other: Other) -> u8 { other.forgotten }";

    let files = [
        ("src/a.rs".into(), index_source(source)),
        ("src/b.rs".into(), index_source(sibling)),
    ];
    assert_eq!(
        find_unread(&files),
        ["src/a.rs Block.forgotten", "src/a.rs Mode.Ignored"]
    );
}

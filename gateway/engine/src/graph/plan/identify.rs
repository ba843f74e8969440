//! Determines a block's kind from its name and scope.

use std::{collections::HashMap, sync::Arc};

use syntax::{Diagnostic, Diagnostics, did_you_mean};

use super::{BlockKind, PlanSettings};
use crate::graph::{
    Definition, Stability,
    definition::LabelRequirement,
    module::{
        CatalogueLookup, CustomComponentCatalogue, DeclareBlock, LocatedBlock, ModuleScope,
        ScopeKind,
    },
};

const FOREACH_STABILITY: Stability = Stability::Experimental;

/// Builds a scope's catalogue, and marks the blocks that are declarations.
pub(super) fn build_catalogue<'a>(
    module_scope: &ModuleScope<'a>,
    blocks: &[LocatedBlock],
    settings: &PlanSettings,
    diagnostics: &mut Diagnostics,
) -> (Vec<bool>, CustomComponentCatalogue<'a>) {
    let mut declares = HashMap::new();
    let mut namespaces: HashMap<String, &LocatedBlock> = HashMap::new();
    let mut is_declaration = Vec::with_capacity(blocks.len());

    for located in blocks {
        let name = located.block.name.dotted();
        let label = located.block.label.as_ref().map(|label| label.text.clone());
        let mut declared = false;
        if let Some(label) = label {
            if name == "declare" && label != "declare" {
                let declare = Arc::new(DeclareBlock::new(located, diagnostics));
                // A duplicate is reported elsewhere.
                declares.entry(label).or_insert(declare);
                declared = true;
            } else if is_import(&name, settings) {
                match namespaces.get(&label) {
                    // A duplicate block is reported elsewhere.
                    Some(first) if first.block.name.dotted() != name => {
                        let line = first.source.line_of(first.block.span.start);
                        let message = format!("namespace {label:?} is already imported");
                        let note = format!("note: at {}:{line}", first.source.name());
                        let error =
                            Diagnostic::error(&located.source, located.block.header(), message);
                        diagnostics.push(error.with_note(note));
                    }
                    _ => drop(namespaces.insert(label, located)),
                }
            }
        }
        is_declaration.push(declared);
    }

    let catalogue = CustomComponentCatalogue::new(module_scope, declares, namespaces.into_keys());
    (is_declaration, catalogue)
}

/// Whether a block is an import, including one that only Alloy supports, whose content is then
/// unknown.
fn is_import(name: &str, settings: &PlanSettings) -> bool {
    match find_definition(name, settings) {
        Some(definition) => definition.is_import(),
        None => name.starts_with("import.") && settings.registry.known(name).is_some(),
    }
}

fn find_definition(name: &str, settings: &PlanSettings) -> Option<&'static Definition> {
    settings.registry.definition(name)
}

/// Determines a block's kind.
pub(super) fn block_kind(
    module_scope: &ModuleScope<'_>,
    catalogue: &CustomComponentCatalogue<'_>,
    located: &LocatedBlock,
    settings: &PlanSettings,
) -> Result<BlockKind, Diagnostic> {
    let block = &located.block;
    let name = block.name.dotted();
    let refuse = |message: String| Err(Diagnostic::error(&located.source, block.header(), message));
    let unlabelled = || refuse(format!("{name} block must have a label"));
    let definition = find_definition(&name, settings);
    let is_import = definition.is_some_and(Definition::is_import);

    if let ScopeKind::Imported { remote } = module_scope.kind {
        if !is_import && name != "declare" {
            return refuse(format!(
                "only declare and import blocks are allowed at the top level of a module, not {name}"
            ));
        }
        if remote && name == "import.file" {
            let reason = "import.file cannot be used in a module that comes from a web server";
            return refuse(reason.to_owned());
        }
    }

    match name.as_str() {
        "declare" if block.label.is_none() => return unlabelled(),
        "declare" => return refuse("a custom component cannot be named declare".to_owned()),
        "argument" | "export" if module_scope.kind != ScopeKind::Custom => {
            return refuse(format!(
                "{name} blocks are only allowed inside a declare block"
            ));
        }
        "argument" | "export" | "foreach" if block.label.is_none() => return unlabelled(),
        "argument" => return Ok(BlockKind::Argument(module_scope.given.clone())),
        "export" => return Ok(BlockKind::Export),
        "foreach" => {
            check_stability("block", &name, FOREACH_STABILITY, located, settings)?;
            return Ok(BlockKind::Foreach);
        }
        _ => {}
    }

    let is_block = definition.is_some_and(|definition| definition.label == LabelRequirement::None);
    if !is_block && !is_import && catalogue.has(&block.name.parts[0].text) {
        return identify_custom(catalogue, located);
    }

    let Some(definition) = definition else {
        let (message, note) = settings.registry.explain(&name);
        let error = Diagnostic::error(&located.source, block.header(), message);
        return Err(note.into_iter().fold(error, Diagnostic::with_note));
    };
    check_stability("component", &name, definition.stability, located, settings)?;
    for attribute in block.body.attributes() {
        let name = attribute.name.text.as_str();
        if definition.preview_arguments.contains(&name) {
            check_stability(
                "argument",
                name,
                Stability::PublicPreview,
                located,
                settings,
            )?;
        }
    }
    for nested in block.body.blocks() {
        let name = nested.name.dotted();
        if definition.preview_blocks.contains(&name.as_str()) {
            let nested = LocatedBlock {
                source: located.source.clone(),
                block: Arc::new(nested.clone()),
            };
            check_stability("block", &name, Stability::PublicPreview, &nested, settings)?;
        }
    }

    match (&block.label, definition.label) {
        (None, LabelRequirement::Required) if is_import => unlabelled(),
        (None, LabelRequirement::Required) => {
            refuse(format!("component {name:?} must have a label"))
        }
        (Some(_), LabelRequirement::None) => {
            refuse(format!("block {name:?} does not take a label"))
        }
        (None, LabelRequirement::None) if module_scope.kind != ScopeKind::Root => {
            let container = match module_scope.kind {
                ScopeKind::Template => "a foreach",
                ScopeKind::Isolated => "a remote configuration",
                _ => "a module",
            };
            refuse(format!("block {name:?} is not allowed in {container}"))
        }
        _ if is_import => Ok(BlockKind::Import(definition)),
        _ => Ok(BlockKind::Component(definition)),
    }
}

/// An instance of a custom component.
fn identify_custom(
    catalogue: &CustomComponentCatalogue<'_>,
    located: &LocatedBlock,
) -> Result<BlockKind, Diagnostic> {
    let block = &located.block;
    let name = located.block.name.dotted();
    if block.label.is_none() {
        let message = format!("component {name:?} must have a label");
        return Err(Diagnostic::error(&located.source, block.header(), message));
    }
    // Imported components are known only after the import is evaluated, and are checked then.
    if block.name.parts.len() == 1
        && let CatalogueLookup::Missing(declared_names) = catalogue.find(&block.name)
    {
        return Err(undefined(located, &declared_names));
    }
    Ok(BlockKind::Instance(Vec::new()))
}

/// The error for an undeclared custom component.
pub(in crate::graph) fn undefined(located: &LocatedBlock, declared_names: &[String]) -> Diagnostic {
    let name = located.block.name.dotted();
    let message = format!("cannot find the definition of component name {name:?}");
    let error = Diagnostic::error(&located.source, located.block.header(), message);

    let (namespace, component) = match name.split_once('.') {
        Some((namespace, component)) => (format!("module {namespace:?}"), component),
        None => ("this configuration".to_owned(), name.as_str()),
    };
    let note = did_you_mean(component, declared_names.iter().map(String::as_str));
    let note = note.unwrap_or_else(|| match declared_names {
        [] => format!("note: {namespace} declares nothing"),
        declared_names => format!("note: {namespace} declares {}", declared_names.join(", ")),
    });
    error.with_note(note)
}

/// Checks a stability level against `--stability.level`.
fn check_stability(
    noun: &str,
    name: &str,
    stability: Stability,
    located: &LocatedBlock,
    settings: &PlanSettings,
) -> Result<(), Diagnostic> {
    if stability >= settings.stability {
        return Ok(());
    }

    let level = stability.as_str();
    let allowed = settings.stability.as_str();
    let message = format!(
        "{noun} {name:?} is at stability level {level:?}, which is below the minimum allowed \
         stability level {allowed:?}"
    );
    let error = Diagnostic::error(&located.source, located.block.header(), message);
    Err(error.with_note(format!("use --stability.level={level} to enable it")))
}

//! Evaluates imports and the custom components that their modules declare.

use std::sync::Arc;

use syntax::{Diagnostic, Diagnostics, Object, Severity, Value};

use super::{DEPTH_MAX, GraphBuilder, MODULE_PATH, PreparedNode, RuntimeEnvironment};
use crate::graph::{
    Definition,
    definition::{ErasedArguments, Open},
    import::ModuleContent,
    module::{CustomComponentCatalogue, ModuleScope, ScopeKind, blocks},
    plan::PlannedNode,
};

/// Maximum depth of nested imports. It also catches a module that imports itself.
const IMPORT_DEPTH_MAX: usize = 16;

/// Maximum number of imported files. More suggests that the wrong directory was imported.
const FILES_MAX: usize = 256;

impl GraphBuilder<'_> {
    /// Evaluates an import and, if it is available, its module.
    pub(super) fn import(
        &mut self,
        node: PlannedNode,
        definition: &'static Definition,
        space: &ModuleScope<'_>,
        catalogue: &mut CustomComponentCatalogue<'_>,
    ) {
        let (Some(read), Some(open)) = (definition.read, definition.open) else {
            return;
        };
        let scope = self.scope(&node);
        let library = &self.rules.library;
        let evaluated = node.evaluate(definition, &scope, library, &mut self.diagnostics);
        if self.live.is_none() && node.lacks_files(&evaluated.files, &mut self.diagnostics) {
            return;
        }
        let Some(arguments) = evaluated.arguments else {
            return;
        };
        if space.imports >= IMPORT_DEPTH_MAX || space.depth >= DEPTH_MAX {
            return self.diagnostics.push(node.error(format!(
                "more than {IMPORT_DEPTH_MAX} modules import each other; check for an import cycle"
            )));
        }
        let known = node.clone();
        let test_mode = self.live.and_then(|live| live.test_mode);
        let given = test_mode.and_then(|it| it.modules.get(&*node.id));
        let module = match self.live {
            _ if given.is_some() => given.cloned(),
            Some(live) => self.content(live, node, open, arguments),
            None => match read(&*arguments, &known.id) {
                Some(Ok(module)) => Some(module),
                Some(Err(reason)) => {
                    self.report_fetch_error(&known, &reason);
                    None
                }
                None => None,
            },
        };
        if let Some(module) = module
            && let Some(inside) = self.module(&known, &module, space)
        {
            let inside = Arc::new(inside);
            catalogue.import(known.label(), inside.clone());
            if self.live.is_none() {
                self.modules.push((known.id, inside));
            }
        }
    }

    /// Returns an import's module, from the running instance if its arguments are unchanged, or
    /// else from a completed fetch.
    fn content(
        &mut self,
        live: RuntimeEnvironment<'_>,
        node: PlannedNode,
        open: Open,
        arguments: Box<dyn ErasedArguments>,
    ) -> Option<ModuleContent> {
        let present = live.running.get(&node.id);
        if let Some(present) = present.filter(|present| present.would_be(&node, &*arguments)) {
            let waiting = live.waiting.filter(|id| **id == node.id);
            let content = waiting.and(present.candidate.clone());
            let module = ModuleContent::of(content.as_ref().unwrap_or(&present.exports));
            self.prepared.push(PreparedNode::Kept(node, content));
            return module;
        }
        if !live.may_fetch(&node.name()) {
            let why = format!(
                "tests do not fetch modules; provide it with modules = {{\"{}\" = \
                 \"module.alloy\"}}",
                node.id
            );
            self.report_fetch_error(&node, &why.into());
            return None;
        }
        let exports = self.fetched(live, node, open, arguments)?;
        ModuleContent::of(&exports)
    }

    /// Evaluates a module and returns its declarations.
    fn module(
        &mut self,
        node: &PlannedNode,
        module: &ModuleContent,
        space: &ModuleScope<'_>,
    ) -> Option<CustomComponentCatalogue<'static>> {
        self.files += module.files.len();
        if self.files > FILES_MAX {
            let message = format!("more than {FILES_MAX} files are imported");
            self.diagnostics.push(node.error(message));
            return None;
        }
        let before = std::mem::take(&mut self.diagnostics);
        let mut located = Vec::new();
        for source in &module.files {
            let (file, errors) = syntax::parse(source);
            self.diagnostics.extend(errors);
            located.extend(blocks(source, file.body, &mut self.diagnostics));
        }
        let inherited = || space.variables.get(MODULE_PATH).cloned();
        let path = module.path.as_deref().map(Value::from).or_else(inherited);
        let variables = path.map(|path| (MODULE_PATH.to_owned(), path));
        let inside = ModuleScope {
            id: node.id.clone(),
            kind: ScopeKind::Imported {
                remote: module.remote,
            },
            variables: variables.into_iter().collect::<Object>(),
            outer: None,
            catalogue: None,
            given: None,
            values: None,
            measured: space.measured,
            depth: space.depth + 1,
            imports: space.imports + 1,
        };
        let catalogue = self.space(&inside, &located);
        let found = std::mem::replace(&mut self.diagnostics, before);
        if module.secret {
            self.diagnostics.extend(hidden(node, &found));
        } else {
            self.diagnostics.extend(found);
        }
        Some(catalogue)
    }

    /// Validates imported custom components that have no instances. Their errors are only warnings,
    /// because they never run.
    pub(super) fn check_modules(&mut self) {
        let errors = std::mem::take(&mut self.diagnostics);
        let mut at = 0;
        // Validation may add further modules.
        while let Some((id, module)) = self.modules.get(at).cloned() {
            self.check_unused(&id, &module, 0);
            at += 1;
        }
        let warnings = std::mem::replace(&mut self.diagnostics, errors);
        self.diagnostics.extend(warnings.into_iter().map(|found| {
            let note = "note: nothing uses this custom component of the module";
            Diagnostic {
                severity: Severity::Warning,
                ..found.with_note(note)
            }
        }));
    }
}

/// Summarises a secret module's errors without quoting it.
fn hidden(node: &PlannedNode, found: &Diagnostics) -> Option<Diagnostic> {
    let first = found.iter().next()?;
    let at = first.file.position(first.span.start);
    let (count, line) = (found.len(), at.line);
    let message = format!(
        "the module is a secret and cannot be shown; it has {count} errors, the first in line \
         {line}"
    );
    Some(node.error(message))
}

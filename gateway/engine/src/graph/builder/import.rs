//! Evaluates imports and the custom components that their modules declare.

use std::sync::Arc;

use syntax::{Diagnostic, Diagnostics, Object, Severity, Value};

use super::{DEPTH_MAX, GraphBuilder, MODULE_PATH, PreparedNode, RuntimeEnvironment};
use crate::graph::{
    Definition,
    definition::{ErasedArguments, Open},
    import::ModuleContent,
    module::{CustomComponentCatalogue, ModuleScope, ScopeKind, collect_blocks},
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
        module_scope: &ModuleScope<'_>,
        catalogue: &mut CustomComponentCatalogue<'_>,
    ) {
        let (Some(read), Some(open)) = (definition.read, definition.open) else {
            return;
        };

        let scope = self.scope(&node);
        let library = &self.settings.library;
        let evaluated = node.evaluate(definition, &scope, library, &mut self.diagnostics);
        if self.live.is_none() && node.lacks_files(&evaluated.files, &mut self.diagnostics) {
            return;
        }
        let Some(arguments) = evaluated.arguments else {
            return;
        };

        if module_scope.imports >= IMPORT_DEPTH_MAX || module_scope.depth >= DEPTH_MAX {
            return self.diagnostics.push(node.error(format!(
                "more than {IMPORT_DEPTH_MAX} modules import each other; check for an import cycle"
            )));
        }

        let planned = node.clone();
        let test_mode = self.live.and_then(|environment| environment.test_mode);
        let test_module = test_mode.and_then(|mode| mode.modules.get(&*node.id));
        let module = match self.live {
            _ if test_module.is_some() => test_module.cloned(),
            Some(environment) => self.resolve_content(environment, node, open, arguments),
            None => match read(&*arguments, &planned.id) {
                Some(Ok(module)) => Some(module),
                Some(Err(reason)) => {
                    self.report_fetch_error(&planned, &reason);
                    None
                }
                None => None,
            },
        };

        if let Some(module) = module
            && let Some(imported) = self.build_module(&planned, &module, module_scope)
        {
            let imported = Arc::new(imported);
            catalogue.import(planned.label(), imported.clone());
            if self.live.is_none() {
                self.modules.push((planned.id, imported));
            }
        }
    }

    /// Returns an import's module, from the running instance if its arguments are unchanged, or
    /// else from a completed fetch.
    fn resolve_content(
        &mut self,
        environment: RuntimeEnvironment<'_>,
        node: PlannedNode,
        open: Open,
        arguments: Box<dyn ErasedArguments>,
    ) -> Option<ModuleContent> {
        let existing = environment.running.get(&node.id);
        if let Some(existing) =
            existing.filter(|existing| existing.is_equivalent_to(&node, &*arguments))
        {
            let waiting = environment.waiting.filter(|id| **id == node.id);
            let content = waiting.and(existing.candidate.clone());
            let module = ModuleContent::from_exports(content.as_ref().unwrap_or(&existing.exports));
            self.prepared.push(PreparedNode::Kept(node, content));
            return module;
        }

        if !environment.may_fetch(&node.name()) {
            let reason = format!(
                "tests do not fetch modules; provide it with modules = {{\"{}\" = \
                 \"module.alloy\"}}",
                node.id
            );
            self.report_fetch_error(&node, &reason.into());
            return None;
        }
        let exports = self.fetch_component(environment, node, open, arguments)?;
        ModuleContent::from_exports(&exports)
    }

    /// Evaluates a module and returns its declarations.
    fn build_module(
        &mut self,
        node: &PlannedNode,
        module: &ModuleContent,
        module_scope: &ModuleScope<'_>,
    ) -> Option<CustomComponentCatalogue<'static>> {
        self.files += module.files.len();
        if self.files > FILES_MAX {
            let message = format!("more than {FILES_MAX} files are imported");
            self.diagnostics.push(node.error(message));
            return None;
        }

        let outer_diagnostics = std::mem::take(&mut self.diagnostics);
        let mut located = Vec::new();
        for source in &module.files {
            let (file, errors) = syntax::parse_module(source);
            self.diagnostics.extend(errors);
            located.extend(collect_blocks(source, file.body, &mut self.diagnostics));
        }

        let inherited = || module_scope.variables.get(MODULE_PATH).cloned();
        let path = module.path.as_deref().map(Value::from).or_else(inherited);
        let variables = path.map(|path| (MODULE_PATH.to_owned(), path));
        let inner_scope = ModuleScope {
            id: node.id.clone(),
            kind: ScopeKind::Imported {
                remote: module.remote,
            },
            variables: variables.into_iter().collect::<Object>(),
            outer: None,
            catalogue: None,
            given: None,
            values: None,
            measured: module_scope.measured,
            depth: module_scope.depth + 1,
            imports: module_scope.imports + 1,
        };
        let catalogue = self.build_scope(&inner_scope, &located);

        let module_diagnostics = std::mem::replace(&mut self.diagnostics, outer_diagnostics);
        if module.secret {
            self.diagnostics
                .extend(redact_diagnostics(node, &module_diagnostics));
        } else {
            self.diagnostics.extend(module_diagnostics);
        }
        Some(catalogue)
    }

    /// Validates imported custom components that have no instances. Their errors are only warnings,
    /// because they never run.
    pub(super) fn check_modules(&mut self) {
        let errors = std::mem::take(&mut self.diagnostics);
        let mut index = 0;
        // Validation may add further modules.
        while let Some((id, module)) = self.modules.get(index).cloned() {
            self.check_unused(&id, &module, 0);
            index += 1;
        }

        let warnings = std::mem::replace(&mut self.diagnostics, errors);
        self.diagnostics
            .extend(warnings.into_iter().map(|diagnostic| {
                let note = "note: nothing uses this custom component of the module";
                Diagnostic {
                    severity: Severity::Warning,
                    ..diagnostic.with_note(note)
                }
            }));
    }
}

/// Summarises a secret module's errors without quoting it.
fn redact_diagnostics(node: &PlannedNode, module_diagnostics: &Diagnostics) -> Option<Diagnostic> {
    let first = module_diagnostics.iter().next()?;
    let position = first.file.position(first.span.start);
    let count = module_diagnostics.len();
    let line = position.line;
    let message = format!(
        "the module is a secret and cannot be shown; it has {count} errors, the first in line \
         {line}"
    );
    Some(node.error(message))
}

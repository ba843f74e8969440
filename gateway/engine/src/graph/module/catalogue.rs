//! The custom components available in a scope: its own, imported ones, and those of enclosing
//! scopes. An imported module cannot see its importer's.

use std::{collections::HashMap, sync::Arc};

use syntax::{Object, ast::BlockName};

use super::{DeclareBlock, ModuleScope};

/// Custom components by name.
#[derive(Debug)]
pub(in crate::graph) struct CustomComponentCatalogue<'a> {
    outer: Option<&'a Self>,
    declares: HashMap<String, Arc<DeclareBlock>>,
    /// Imported modules by namespace; `None` until the import is available.
    imports: HashMap<String, Option<Arc<CustomComponentCatalogue<'static>>>>,
    /// The variables available to instances of its components.
    variables: Object,
    /// The import nesting depth.
    depth: usize,
}

/// The result of looking up a block name.
pub(in crate::graph) enum CatalogueLookup<'a> {
    /// The custom component, and the catalogue that its body uses.
    Declare(&'a Arc<DeclareBlock>, &'a CustomComponentCatalogue<'a>),
    /// A component of a module that could not be read, or that validation does not fetch.
    Unread,
    /// No such component. Holds the names that exist.
    Missing(Vec<String>),
}

impl<'a> CustomComponentCatalogue<'a> {
    /// Creates the catalogue of a scope.
    pub(in crate::graph) fn new(
        module_scope: &ModuleScope<'a>,
        declares: HashMap<String, Arc<DeclareBlock>>,
        namespaces: impl IntoIterator<Item = String>,
    ) -> Self {
        Self {
            outer: module_scope.catalogue,
            declares,
            imports: namespaces.into_iter().map(|name| (name, None)).collect(),
            variables: module_scope.variables.clone(),
            depth: module_scope.imports,
        }
    }

    /// Adds an imported module.
    pub(in crate::graph) fn import(
        &mut self,
        namespace: &str,
        module: Arc<CustomComponentCatalogue<'static>>,
    ) {
        self.imports.insert(namespace.to_owned(), Some(module));
    }

    /// The variables available to instances of its components.
    pub(in crate::graph) fn variables(&self) -> &Object {
        &self.variables
    }

    /// The import nesting depth.
    pub(in crate::graph) fn depth(&self) -> usize {
        self.depth
    }

    /// The custom components declared in this scope.
    pub(in crate::graph) fn declares(&self) -> impl Iterator<Item = &Arc<DeclareBlock>> {
        self.declares.values()
    }

    /// Whether `first` names a custom component or a namespace. Such a name shadows built-in
    /// components.
    pub(in crate::graph) fn has(&self, first: &str) -> bool {
        self.declares.contains_key(first)
            || self.imports.contains_key(first)
            || self.outer.is_some_and(|outer| outer.has(first))
    }

    /// Looks up a custom component.
    pub(in crate::graph) fn find(&self, name: &BlockName) -> CatalogueLookup<'_> {
        let (namespace, component) = match name.parts.split_first() {
            Some((namespace, rest)) if !rest.is_empty() => {
                let rest: Vec<&str> = rest.iter().map(|part| part.text.as_str()).collect();
                (namespace.text.as_str(), rest.join("."))
            }
            _ => ("", name.dotted()),
        };

        let mut current = Some(self);
        let mut declared_names = Vec::new();
        while let Some(catalogue) = current {
            let home = match namespace {
                "" => Some(catalogue),
                namespace => match catalogue.imports.get(namespace) {
                    Some(Some(module)) => Some(&**module),
                    Some(None) => return CatalogueLookup::Unread,
                    None => None,
                },
            };
            if let Some(home) = home {
                if let Some(declare) = home.declares.get(&component) {
                    return CatalogueLookup::Declare(declare, home);
                }
                declared_names.extend(home.declares.keys().cloned());
            }
            current = catalogue.outer;
        }

        declared_names.sort();
        CatalogueLookup::Missing(declared_names)
    }
}

//! `foreach`: instantiates a template once per item of a list.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use sha2::{Digest, Sha256};
use syntax::{
    Budget, Decoder, Diagnostic, Diagnostics, Evaluator, Limits, Number, Object, Scope, Value,
    ast::Block, stdlib::Library,
};
use tokio::time::Instant;

use super::{
    DEPTH_MAX, GraphBuilder, TargetIds, TemplateSelection,
    target_ids::{has_stored_data, identifying_labels, target_labels},
};
use crate::graph::{
    module::{
        CustomComponentCatalogue, LocatedBlock, ModuleScope, Names, ScopeKind, collect_blocks, join,
    },
    plan::{PlannedNode, split_template},
};

/// How long items are retained for discovery that has no result yet. It is limited, because the
/// same reload may have removed some of them on purpose.
pub(in crate::graph) const RETENTION_MAX: Duration = Duration::from_secs(60);

/// Items that left the collection when a reload replaced their discovery component, which will
/// probably find them again.
#[derive(Clone, Debug)]
pub(in crate::graph) struct RetainedItems {
    items: Vec<(Arc<str>, Value)>,
    until: Instant,
}

impl RetainedItems {
    /// The names of the items' scopes.
    pub(in crate::graph) fn ids(&self) -> impl Iterator<Item = &Arc<str>> {
        self.items.iter().map(|(id, _)| id)
    }

    /// When the items must be removed, if there are any.
    pub(in crate::graph) fn deadline(&self) -> Option<Instant> {
        (!self.items.is_empty()).then_some(self.until)
    }
}

/// A `foreach` block, without its template.
#[derive(syntax::Arguments)]
pub(super) struct Arguments {
    /// The items to iterate over.
    #[attr]
    collection: Vec<Value>,
    /// The name of the variable that holds the current item in the template.
    #[attr]
    var: String,
    /// The field that identifies an item. By default the whole item is used.
    #[attr(default = "")]
    id: String,
    /// Whether to hash string identifiers in component IDs.
    #[attr(default = false)]
    hash_string_id: bool,
    /// Whether to expose the metrics of the components in the template.
    #[attr(default = false)]
    enable_metrics: bool,
}

/// A template that is about to be instantiated.
struct ForeachTemplate<'t> {
    node: &'t PlannedNode,
    blocks: Vec<LocatedBlock>,
    names: &'t Names,
    catalogue: &'t CustomComponentCatalogue<'t>,
    /// The enclosing scope.
    outer: &'t ModuleScope<'t>,
    variable: String,
    measured: bool,
}

impl GraphBuilder<'_> {
    /// Evaluates the collection and instantiates the template for each item.
    pub(super) fn foreach(
        &mut self,
        mut node: PlannedNode,
        module_scope: &ModuleScope<'_>,
        catalogue: &CustomComponentCatalogue<'_>,
        names: &Names,
    ) {
        let scope = self.scope(&node);
        let (argument_body, templates) = split_template(&node.block);
        let evaluator = Evaluator::new(&node.source, &scope, &self.settings.library);
        let mut decoder = Decoder::new(&node.block, &evaluator).ignoring_label();
        let arguments = <Arguments as syntax::Arguments>::decode(&argument_body, &mut decoder);
        self.diagnostics.extend(decoder.finish());

        let values = node.listed(&scope, &self.settings.library);
        let Some(template) = self.single_template(&node, &templates) else {
            return;
        };
        if module_scope.depth >= DEPTH_MAX {
            return self.diagnostics.push(node.error(format!(
                "custom components are nested more than {DEPTH_MAX} levels deep"
            )));
        }

        let measured = module_scope.measured
            && arguments
                .as_ref()
                .is_some_and(|decoded| decoded.enable_metrics);
        let variable = match (&arguments, values.get("var")) {
            (Some(arguments), _) => arguments.var.clone(),
            (None, Some(Value::String(name))) => name.to_string(),
            (None, _) => return,
        };

        let registry = &self.settings.registry;
        let selection = TemplateSelection::new(registry, catalogue, &node.source, template);
        let body = template.body.clone();
        let template = ForeachTemplate {
            node: &node,
            blocks: collect_blocks(&node.source, body, &mut self.diagnostics),
            names,
            catalogue,
            outer: module_scope,
            variable,
            measured,
        };

        let mut retained = None;
        let mut target_ids = TargetIds::default();
        match arguments {
            Some(arguments) => {
                target_ids = match self.choose_target_ids(&node, &selection, &arguments) {
                    Ok(target_ids) => target_ids,
                    Err(error) => {
                        let message = format!("failed to save the IDs of the items: {error}");
                        return self.diagnostics.push(node.error(message));
                    }
                };
                let mut items = identify_items(&arguments, &self.settings.library, &target_ids);
                if self.needs_pending_node(&node) {
                    let missing =
                        self.retain_items(&node, arguments, &items)
                            .unwrap_or_else(|| RetainedItems {
                                items: Vec::new(),
                                until: Instant::now(),
                            });
                    items.extend(missing.items.iter().cloned());
                    retained = Some(missing);
                }
                for (id, item) in items {
                    self.build_item(&template, &id, item);
                }
            }
            None if self.live.is_none() => self.build_item(&template, "item", Value::Unknown),
            None => return,
        }
        node.retained = retained;
        node.selection = selection;
        node.target_ids = target_ids;
        self.add_value_node(node, Value::Object(values));
    }

    fn choose_target_ids(
        &self,
        node: &PlannedNode,
        selection: &TemplateSelection,
        arguments: &Arguments,
    ) -> Result<TargetIds, wal::Error> {
        if !selection.reads_logs {
            return Ok(TargetIds::Numbered);
        }
        // Members shard targets by component ID, so their IDs must not depend on their disks.
        let live = self
            .live
            .filter(|live| !(selection.has_clustering && live.services.cluster().is_clustered()));
        let Some((live, wal)) = live.and_then(|live| Some((live, live.services.opened_wal()?)))
        else {
            return Ok(TargetIds::labelled());
        };
        if let Some(running) = live.running.get(&node.id)
            && matches!(running.planned.target_ids, TargetIds::Labelled(_))
        {
            return Ok(running.planned.target_ids.clone());
        }

        let is_target = |item: &Value| target_labels(item, &arguments.id).is_some();
        let Some(target) = arguments.collection.iter().find(|item| is_target(item)) else {
            return Ok(TargetIds::Numbered);
        };
        if let Some(saved) = TargetIds::load(wal, &node.id) {
            return Ok(saved);
        }
        let library = &self.settings.library;
        let key = item_fingerprint(target, false, library);
        if !has_stored_data(wal, &format!("{}/foreach_{key}_", node.id)) {
            return Ok(TargetIds::labelled());
        }
        // Only the complete list shows which number belongs to which target.
        if self.needs_pending_node(node) {
            return Ok(TargetIds::Numbered);
        }
        let items = identify_items(arguments, library, &TargetIds::labelled());
        let targets = items.iter().filter(|(_, item)| is_target(item));
        TargetIds::save(wal, &node.id, targets.map(|(id, _)| &**id))
    }

    /// Returns the running items that are not `listed`, but stay while discovery is pending.
    fn retain_items(
        &self,
        node: &PlannedNode,
        mut arguments: Arguments,
        listed: &[(Arc<str>, Value)],
    ) -> Option<RetainedItems> {
        let running = self.live?.running.get(&node.id)?;
        // A new template may have credentials that are not meant for the previous items.
        if template_text(&running.planned) != template_text(node) {
            return None;
        }
        let attributes = running.exports.as_object()?;
        arguments.collection = syntax::FromValue::from_value(attributes.get("collection")?).ok()?;
        let target_ids = &running.planned.target_ids;
        let previous = identify_items(&arguments, &self.settings.library, target_ids);
        let mut retained = running
            .planned
            .retained
            .clone()
            .unwrap_or_else(|| RetainedItems {
                items: previous.clone(),
                until: Instant::now() + RETENTION_MAX,
            });

        // A new item may be an edited version of a missing one, and both would do the same work.
        let listed: HashSet<Arc<str>> = listed.iter().map(|(id, _)| id.clone()).collect();
        let known: HashSet<Arc<str>> = previous
            .iter()
            .chain(&retained.items)
            .map(|(id, _)| id.clone())
            .collect();
        retained.items.retain(|(id, _)| !listed.contains(id));
        (listed.is_subset(&known) && Instant::now() < retained.until).then_some(retained)
    }

    /// Returns the template, and reports an error unless there is exactly one.
    fn single_template<'t>(
        &mut self,
        node: &PlannedNode,
        templates: &[&'t Block],
    ) -> Option<&'t Block> {
        match templates {
            [only] => Some(only),
            [] => {
                let message = "missing required block \"template\" in block \"foreach\"";
                self.diagnostics.push(node.error(message));
                None
            }
            [_, second, ..] => {
                let message = "block \"template\" may only be given once";
                let error = Diagnostic::error(&node.source, second.header(), message);
                self.diagnostics.push(error);
                None
            }
        }
    }

    fn build_item(&mut self, template: &ForeachTemplate<'_>, id: &str, item: Value) {
        let ForeachTemplate { node, outer, .. } = template;
        let mut variables = node.variables.clone();
        variables.insert(template.variable.clone(), item);
        let item_scope = ModuleScope {
            id: join(&node.id, id),
            kind: ScopeKind::Template,
            variables,
            outer: Some(template.names),
            catalogue: Some(template.catalogue),
            given: None,
            values: Some(Object::default()),
            measured: template.measured,
            depth: outer.depth + 1,
            imports: outer.imports,
        };
        if !self.is_full(node) {
            self.build_scope(&item_scope, &template.blocks);
        }
    }
}

impl PlannedNode {
    /// The evaluated attributes of a `foreach`, used to detect a change of its items.
    pub(in crate::graph) fn listed(&self, scope: &dyn Scope, library: &Library) -> Object {
        let (argument_body, _) = split_template(&self.block);
        self.attributes(&argument_body, scope, library, &mut Diagnostics::default())
    }
}

fn template_text(node: &PlannedNode) -> Option<&str> {
    let (_, templates) = split_template(&node.block);
    Some(node.source.slice(templates.first()?.span))
}

/// Pairs each item with the name of its scope. Items with the same identifier are numbered.
fn identify_items(
    arguments: &Arguments,
    library: &Library,
    target_ids: &TargetIds,
) -> Vec<(Arc<str>, Value)> {
    let mut labels = match target_ids {
        TargetIds::Numbered => Vec::new(),
        TargetIds::Labelled(_) => identifying_labels(&arguments.collection, &arguments.id),
    }
    .into_iter();
    let mut occurrences: HashMap<String, usize> = HashMap::new();
    let items = arguments.collection.iter().map(|item| {
        let field = item.as_object().filter(|_| !arguments.id.is_empty());
        let field = field.and_then(|object| object.get(&arguments.id).cloned());
        let labels = labels.next().flatten().map(Value::Object);
        let identity = field.or(labels).unwrap_or_else(|| item.clone());
        let key = item_fingerprint(&identity, arguments.hash_string_id, library);
        let count = occurrences.entry(key.clone()).or_default();
        *count += 1;
        let mut id = format!("foreach_{key}_{count}");
        if let Some(number) = target_ids.number_of(&id) {
            let key = item_fingerprint(item, false, library);
            id = format!("foreach_{key}_{number}");
        }
        (id.into(), item.clone())
    });
    items.collect()
}

/// An item's identifier as part of a component ID: letters, digits and underscores.
fn item_fingerprint(value: &Value, hash_strings: bool, library: &Library) -> String {
    match value {
        Value::String(text) if hash_strings => sha256_hex(text),
        Value::String(text) => sanitize_id(text),
        Value::Bool(value) => value.to_string(),
        Value::Number(Number::Float(value)) => sanitize_id(&format!("{value:.6}")),
        Value::Number(Number::Int(value)) => sanitize_id(&value.to_string()),
        Value::Number(Number::Uint(value)) => value.to_string(),
        other => sha256_hex(&format_go_syntax(other, library)),
    }
}

/// Formats a value in Go syntax, which Alloy hashes. Secrets are redacted, so that an ID cannot
/// leak one.
fn format_go_syntax(value: &Value, library: &Library) -> String {
    let format = library.get("string").and_then(Value::as_object);
    let budget = Budget::new(Limits::default());
    if let Some(Value::Function(format)) = format.as_ref().and_then(|names| names.get("format"))
        && let Ok(Value::String(text)) = format.call(&["%#v".into(), value.clone()], &budget)
    {
        return text.to_string();
    }
    value.to_string()
}

fn sanitize_id(text: &str) -> String {
    let part = |c: char| if c.is_alphanumeric() { c } else { '_' };
    text.chars().map(part).collect()
}

fn sha256_hex(text: &str) -> String {
    format!("{:x}", Sha256::digest(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::graph::standard_library;

    #[test]
    fn item_ids_derive_from_their_values() {
        let arguments = |collection: Vec<Value>, id: &str, hash_string_id| Arguments {
            collection,
            var: "each".to_owned(),
            id: id.to_owned(),
            hash_string_id,
            enable_metrics: false,
        };
        let library = standard_library();
        let named = |name: &str| Value::object([("name", Value::from(name))]);
        let abc_hash = "b5d4045c3f466fa91fe2cc6abe79232a1a57cdf104f7a26e716e0a1e2789df78";

        for (arguments, expected) in [
            (
                arguments(vec!["a.b/c".into(), "a".into(), "a".into()], "", false),
                vec!["foreach_a_b_c_1", "foreach_a_1", "foreach_a_2"],
            ),
            (
                arguments(
                    vec![7_i64.into(), true.into(), 1.5.into(), (-3_i64).into()],
                    "",
                    false,
                ),
                vec![
                    "foreach_7_1",
                    "foreach_true_1",
                    "foreach_1_500000_1",
                    "foreach__3_1",
                ],
            ),
            (
                arguments(vec![named("x"), named("x"), named("y")], "name", false),
                vec!["foreach_x_1", "foreach_x_2", "foreach_y_1"],
            ),
            (
                arguments(vec!["ABC".into()], "", true),
                vec![&format!("foreach_{abc_hash}_1")],
            ),
        ] {
            let items = identify_items(&arguments, &library, &TargetIds::Numbered);
            let items: Vec<&str> = items.iter().map(|(id, _)| &**id).collect();
            assert_eq!(items, expected);
        }

        let whole = arguments(vec![named("x"), named("y")], "other", false);
        let items = identify_items(&whole, &library, &TargetIds::Numbered);
        assert_eq!(items[0].0.len(), "foreach__1".len() + 64);
        assert_ne!(items[0].0, items[1].0);
    }

    #[test]
    fn hashes_match_alloy() {
        let library = standard_library();
        let inner = Value::object([("d", Value::from(1_i64))]);
        let list = vec![
            1_i64.into(),
            "y".into(),
            true.into(),
            2.5.into(),
            Value::Null,
        ];
        let fields = [("b", "x".into()), ("a", Value::array(list)), ("c", inner)];

        for (value, expected) in [
            (
                Value::object([("a", Value::from(1_i64))]),
                "e306482c2b6f1f22b6c0b16b9eddad5a04e31bade9dd7b92fefb2e201ae507ff",
            ),
            (
                Value::object(fields),
                "6d176ad891af6642c859d326d0c9f075e70166d43dd40edac97c80ffbe3f7994",
            ),
            (
                Value::array([1_i64.into(), "a".into()]),
                "1d6ec1ccbb9a7e932817dce87bbdfd49abb87b0435457a119140ea81788c8219",
            ),
            (
                Value::Null,
                "a9dc16a7a3875d174c1af4f923f261cafc124357f2322493a59ee0d14fcd10db",
            ),
        ] {
            assert_eq!(
                item_fingerprint(&value, false, &library),
                expected,
                "{value}"
            );
        }

        let secret = |text: &str| Value::array([Value::Secret(syntax::Secret::new(text))]);
        let hidden = ["a", "b"].map(|text| item_fingerprint(&secret(text), false, &library));
        assert_eq!(hidden[0], hidden[1]);
    }
}

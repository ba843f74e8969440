//! The stored text of a revision.
//!
//! Each block is rewritten so that it needs no module around it, and so that its layout and comments
//! do not matter. Arguments and exports of modules and the items of a `foreach` are inlined. Other
//! components become `component["ID"]`, and literal secrets become `withheld["PATH"]`.

use bytes::Bytes;
use prost::Message;
use syntax::{
    FieldKind, MODULE_BYTES_MAX, Object, Schema, TokenKind, Value,
    ast::{Attribute, Block, Body, Call, Expr, Statement},
};

use super::GraphView;
use crate::{
    graph::{
        Definition,
        module::local,
        plan::{BlockKind, NodeReference, PlannedNode},
        secret_arguments::ArgumentRole,
    },
    telemetry::redact,
};

/// The variable with the exports of the components that a block references.
pub(super) const COMPONENT_VARIABLE: &str = "component";

/// The variable with the values of a block's withheld arguments.
pub(super) const WITHHELD_VARIABLE: &str = "withheld";

/// The text of a revision. Fields may be added, but never changed or removed.
#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredRevision {
    /// Each block follows its targets, so the last one is that of the component with the queue.
    #[prost(message, repeated, tag = "1")]
    pub(super) blocks: Vec<StoredBlock>,
}

/// A component of a revision.
#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredBlock {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    /// The block of a processor. Other components have only the arguments of their
    /// [orphan](Definition::with_orphan), if any.
    #[prost(string, tag = "2")]
    pub(super) source: String,
    /// The IDs that `source` references.
    #[prost(string, repeated, tag = "3")]
    pub(super) references: Vec<String>,
    /// The paths of the arguments that `source` lacks.
    #[prost(string, repeated, tag = "4")]
    pub(super) withheld: Vec<String>,
    #[prost(message, repeated, tag = "5")]
    pub(super) outputs: Vec<StoredOutput>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredOutput {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, repeated, tag = "2")]
    pub(super) targets: Vec<String>,
}

impl StoredBlock {
    pub(super) fn without_text(node: &PlannedNode) -> Self {
        Self {
            id: node.id.to_string(),
            ..Self::default()
        }
    }

    pub(super) fn with_all_arguments<'a>(
        graph: &'a GraphView<'a>,
        node: &'a PlannedNode,
        definition: &Definition,
    ) -> Self {
        BlockWriter::write(graph, node, definition, false)
    }

    /// Omits the arguments that `definition` does not have.
    pub(super) fn with_arguments_of<'a>(
        graph: &'a GraphView<'a>,
        node: &'a PlannedNode,
        definition: &Definition,
    ) -> Self {
        BlockWriter::write(graph, node, definition, true)
    }

    pub(super) fn targets(&self) -> impl Iterator<Item = &str> {
        let targets = self.outputs.iter().flat_map(|output| &output.targets);
        targets.map(String::as_str)
    }

    /// Its part of a revision's text. The parts can be concatenated.
    pub(super) fn to_text(&self) -> Bytes {
        let blocks = vec![self.clone()];
        StoredRevision { blocks }.encode_to_vec().into()
    }
}

/// Finds an attribute by its path, in which each block has its name and index: `rule/0/key`.
pub(super) fn find_attribute<'a>(body: &'a Body, path: &str) -> Option<&'a Attribute> {
    let Some((name, rest)) = path.split_once('/') else {
        return body.attributes().find(|it| it.name.text == path);
    };
    let (index, rest) = rest.split_once('/')?;
    let mut blocks = body.blocks().filter(|block| block.name.dotted() == name);
    find_attribute(&blocks.nth(index.parse().ok()?)?.body, rest)
}

/// A value that is secret, too large, or has no literal.
struct UnstorableValue;

type WriteResult = Result<(), UnstorableValue>;

/// The names that an expression can use.
#[derive(Clone, Copy)]
struct ExpressionScope<'a> {
    references: &'a [NodeReference],
    variables: &'a Object,
}

impl<'a> ExpressionScope<'a> {
    fn of_node(node: &'a PlannedNode) -> Self {
        Self {
            references: &node.references,
            variables: &node.variables,
        }
    }
}

/// Selects a field of an object.
#[derive(Clone, Copy)]
enum Selector<'a> {
    /// `.name`
    Field(&'a str),
    /// `["name"]`, without the quotes and with no escapes.
    Key(&'a str),
}

impl<'a> Selector<'a> {
    fn name(self) -> &'a str {
        let (Self::Field(name) | Self::Key(name)) = self;
        name
    }
}

/// Splits an expression into a value and the selectors that follow it.
fn split_selectors(mut expression: &Expr) -> (&Expr, Vec<Selector<'_>>) {
    let mut selectors = Vec::new();
    loop {
        expression = match expression {
            Expr::Access(access) => {
                selectors.push(Selector::Field(&access.name.text));
                &access.value
            }
            Expr::Index(index) => match &*index.index {
                Expr::Literal(key) if key.kind == TokenKind::String && !key.text.contains('\\') => {
                    selectors.push(Selector::Key(&key.text[1..key.text.len() - 1]));
                    &index.value
                }
                _ => break,
            },
            _ => break,
        };
    }
    selectors.reverse();
    (expression, selectors)
}

fn is_env_call(call: &Call) -> bool {
    match split_selectors(&call.function) {
        (Expr::Ident(name), selectors) => matches!(
            (name.text.as_str(), &selectors[..]),
            ("env", []) | ("sys", [Selector::Field("env")])
        ),
        _ => false,
    }
}

struct BlockWriter<'a> {
    graph: &'a GraphView<'a>,
    block: StoredBlock,
    /// Whether arguments that the schema lacks are omitted.
    omits_unknown: bool,
    /// The role of the argument that is being written.
    role: ArgumentRole,
}

impl<'a> BlockWriter<'a> {
    fn write(
        graph: &'a GraphView<'a>,
        node: &'a PlannedNode,
        definition: &Definition,
        omits_unknown: bool,
    ) -> StoredBlock {
        let mut writer = Self {
            graph,
            block: StoredBlock::without_text(node),
            omits_unknown,
            role: ArgumentRole::Plain,
        };
        let schema = Some((definition.arguments)());
        writer.write_block(&node.block, schema, "", ExpressionScope::of_node(node));
        writer.block.references.sort();
        writer.block.references.dedup();
        writer.block
    }

    fn push(&mut self, text: &str) {
        self.block.source.push_str(text);
    }

    fn push_quoted(&mut self, text: &str) {
        self.push(&Value::from(text).to_string());
    }

    fn write_block(
        &mut self,
        block: &'a Block,
        schema: Option<&Schema>,
        path: &str,
        scope: ExpressionScope<'a>,
    ) {
        self.push(&block.name.dotted());
        if let Some(label) = &block.label {
            self.push(" ");
            self.push_quoted(&label.text);
        }
        self.push(" {\n");

        let mut earlier_blocks = Vec::new();
        for statement in &block.body.statements {
            let name = match statement {
                Statement::Attribute(attribute) => attribute.name.text.clone(),
                Statement::Block(child) => child.name.dotted(),
            };
            let field = schema.and_then(|schema| schema.field(&name));
            match statement {
                _ if field.is_none() && self.omits_unknown => {}
                Statement::Attribute(attribute) => {
                    self.role = field.map_or(ArgumentRole::Plain, ArgumentRole::of);
                    self.write_attribute(attribute, path, scope);
                }
                Statement::Block(child) => {
                    let schema = field.and_then(|field| match field.kind {
                        FieldKind::Block { schema, .. } => Some(schema()),
                        _ => None,
                    });
                    let index = earlier_blocks.iter().filter(|it| **it == name).count();
                    self.write_block(child, schema, &format!("{path}{name}/{index}/"), scope);
                    earlier_blocks.push(name);
                }
            }
        }
        self.push("}\n");
    }

    fn write_attribute(
        &mut self,
        attribute: &'a Attribute,
        path: &str,
        scope: ExpressionScope<'a>,
    ) {
        let name = &attribute.name.text;
        self.push(name);
        self.push(" = ");
        let lengths = (self.block.source.len(), self.block.references.len());
        if self.write_expression(&attribute.value, scope, &[]).is_err() {
            self.block.source.truncate(lengths.0);
            self.block.references.truncate(lengths.1);
            let path = format!("{path}{name}");
            self.write_lookup(WITHHELD_VARIABLE, &path);
            self.block.withheld.push(path);
        }
        self.push("\n");
    }

    fn write_lookup(&mut self, variable: &str, key: &str) {
        self.push(variable);
        self.write_selectors(&[Selector::Key(key)]);
    }

    fn write_selectors(&mut self, selectors: &[Selector<'_>]) {
        for selector in selectors {
            match selector {
                Selector::Field(name) => {
                    self.push(".");
                    self.push(name);
                }
                Selector::Key(name) => {
                    self.push("[");
                    self.push_quoted(name);
                    self.push("]");
                }
            }
        }
    }

    /// Writes the part of a value that `selected` names. The rest of an object is omitted, because
    /// it may hold a secret for another argument.
    fn write_expression(
        &mut self,
        expression: &'a Expr,
        scope: ExpressionScope<'a>,
        selected: &[Selector<'a>],
    ) -> WriteResult {
        // Nested modules can double the text at each level.
        if self.block.source.len() > MODULE_BYTES_MAX {
            return Err(UnstorableValue);
        }
        let (value, mut selectors) = split_selectors(expression);
        selectors.extend_from_slice(selected);

        match value {
            Expr::Ident(name) => return self.write_name(&name.text, scope, &selectors),
            Expr::Literal(literal) => {
                self.check_literal(literal.text.trim_matches(['"', '`']))?;
                self.push(&literal.text);
            }
            Expr::Array(array) => self.write_list(["[", "]"], &array.elements, scope)?,
            Expr::Object(object) => {
                if let Some((first, rest)) = selectors.split_first()
                    && let Some(field) =
                        object.fields.iter().find(|it| it.name.text == first.name())
                {
                    return self.write_inlined(&field.value, scope, rest);
                }
                self.push("{");
                for field in &object.fields {
                    let quote = if field.quoted { "\"" } else { "" };
                    self.push(&format!("{quote}{}{quote} = ", field.name.text));
                    self.write_expression(&field.value, scope, &[])?;
                    self.push(", ");
                }
                self.push("}");
            }
            Expr::Index(index) => {
                self.write_expression(&index.value, scope, &[])?;
                self.write_list(["[", "]"], std::slice::from_ref(&*index.index), scope)?;
            }
            Expr::Call(call) => {
                let role = self.role;
                if is_env_call(call) {
                    self.role = ArgumentRole::Plain;
                }
                self.write_expression(&call.function, scope, &[])?;
                self.write_list(["(", ")"], &call.arguments, scope)?;
                self.role = role;
            }
            Expr::Unary(unary) => {
                self.push(unary.operator.text().ok_or(UnstorableValue)?);
                self.write_expression(&unary.operand, scope, &[])?;
            }
            Expr::Binary(binary) => {
                self.write_expression(&binary.left, scope, &[])?;
                self.push(" ");
                self.push(binary.operator.text().ok_or(UnstorableValue)?);
                self.push(" ");
                self.write_expression(&binary.right, scope, &[])?;
            }
            Expr::Paren(paren) => return self.write_inlined(&paren.inner, scope, &selectors),
            Expr::Access(_) | Expr::Invalid(_) => return Err(UnstorableValue),
        }
        self.write_selectors(&selectors);
        Ok(())
    }

    /// Writes an expression in the place of a single operand.
    fn write_inlined(
        &mut self,
        expression: &'a Expr,
        scope: ExpressionScope<'a>,
        selected: &[Selector<'a>],
    ) -> WriteResult {
        if !matches!(expression, Expr::Unary(_) | Expr::Binary(_)) {
            return self.write_expression(expression, scope, selected);
        }
        self.write_list(["(", ")"], std::slice::from_ref(expression), scope)?;
        self.write_selectors(selected);
        Ok(())
    }

    fn write_list(
        &mut self,
        [open, close]: [&str; 2],
        items: &'a [Expr],
        scope: ExpressionScope<'a>,
    ) -> WriteResult {
        self.push(open);
        for (index, item) in items.iter().enumerate() {
            self.push(if index > 0 { ", " } else { "" });
            self.write_expression(item, scope, &[])?;
        }
        self.push(close);
        Ok(())
    }

    fn write_name(
        &mut self,
        first: &str,
        scope: ExpressionScope<'a>,
        selectors: &[Selector<'a>],
    ) -> WriteResult {
        let mut name = first.to_owned();
        let mut rest = selectors;
        loop {
            if let Some(reference) = scope.references.iter().find(|it| *it.name == name) {
                let node = self.graph.planned(&reference.id).ok_or(UnstorableValue)?;
                return self.write_reference(node, rest);
            }
            let [Selector::Field(part), later @ ..] = rest else {
                break;
            };
            name = format!("{name}.{part}");
            rest = later;
        }

        let Some(mut value) = scope.variables.get(first).cloned() else {
            self.push(first);
            self.write_selectors(selectors);
            return Ok(());
        };
        for selector in selectors {
            let object = value.as_object().ok_or(UnstorableValue)?;
            value = object.get(selector.name()).cloned().unwrap_or_default();
        }
        self.push("(");
        self.write_value(&value)?;
        self.push(")");
        Ok(())
    }

    fn write_reference(&mut self, node: &'a PlannedNode, selected: &[Selector<'a>]) -> WriteResult {
        let own = |name| {
            let attribute = find_attribute(&node.block.body, name)?;
            Some((&attribute.value, ExpressionScope::of_node(node)))
        };
        let fields = match &node.kind {
            BlockKind::Argument(instance) => {
                let given = instance.as_deref().and_then(|instance| {
                    let attribute = find_attribute(&instance.at.block.body, node.label())?;
                    let scope = ExpressionScope {
                        references: &instance.references,
                        variables: &instance.variables,
                    };
                    Some((&attribute.value, scope))
                });
                vec![("value", given.or_else(|| own("default")))]
            }
            BlockKind::Instance(exports) => {
                let exports = exports.iter().map(|id| {
                    let value = self.graph.planned(id).and_then(|export| {
                        let attribute = find_attribute(&export.block.body, "value")?;
                        Some((&attribute.value, ExpressionScope::of_node(export)))
                    });
                    (local(id).trim_start_matches("export."), value)
                });
                exports.collect()
            }
            _ => {
                self.write_lookup(COMPONENT_VARIABLE, &node.id);
                self.write_selectors(selected);
                self.block.references.push(node.id.to_string());
                return Ok(());
            }
        };

        if let Some((first, rest)) = selected.split_first() {
            let field = fields.into_iter().find(|(name, _)| *name == first.name());
            return self.write_optional(field.and_then(|(_, value)| value), rest);
        }
        self.push("{");
        for (name, value) in fields {
            self.push(name);
            self.push(" = ");
            self.write_optional(value, &[])?;
            self.push(", ");
        }
        self.push("}");
        Ok(())
    }

    fn write_optional(
        &mut self,
        value: Option<(&'a Expr, ExpressionScope<'a>)>,
        selected: &[Selector<'a>],
    ) -> WriteResult {
        let Some((expression, scope)) = value else {
            self.push("null");
            return Ok(());
        };
        self.write_inlined(expression, scope, selected)
    }

    fn write_value(&mut self, value: &Value) -> WriteResult {
        match value {
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
                let literal = value.to_string();
                self.check_literal(literal.trim_matches('"'))?;
                self.push(&literal);
            }
            Value::OptionalSecret(text) if !text.is_secret => {
                self.write_value(&text.expose().into())?;
            }
            Value::Array(items) => {
                self.push("[");
                for item in items.iter() {
                    self.write_value(item)?;
                    self.push(", ");
                }
                self.push("]");
            }
            _ => {
                let fields = value.as_object().ok_or(UnstorableValue)?;
                self.push("{");
                for (name, field) in fields.iter() {
                    if redact::is_secret_label(name) {
                        return Err(UnstorableValue);
                    }
                    self.push_quoted(name);
                    self.push(" = ");
                    self.write_value(field)?;
                    self.push(", ");
                }
                self.push("}");
            }
        }
        Ok(())
    }

    /// Only the type of an argument makes a literal secret. A masking pattern often looks like one.
    fn check_literal(&self, text: &str) -> WriteResult {
        let is_secret = match self.role {
            ArgumentRole::Plain => false,
            ArgumentRole::Address => !redact::extract::in_urls(text, true).is_empty(),
            _ => !matches!(text, "" | "null"),
        };
        if is_secret {
            Err(UnstorableValue)
        } else {
            Ok(())
        }
    }
}

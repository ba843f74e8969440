//! Executes a template.

use std::borrow::Cow;

use super::{
    TemplateError,
    parser::{Command, Operand, Pipeline, TemplateNode, TemplateTree},
    value::TemplateValue,
};

/// Maximum output size, far above any real log line.
const OUTPUT_BYTES_MAX: usize = 16 << 20;

/// Initial capacity of the output buffer.
const OUTPUT_BYTES: usize = 256;

/// Maximum depth of template calls, which bounds recursion.
const TEMPLATES_MAX: usize = 50;

/// Maximum total of `range` iterations, since templates run for every line.
const ITERATIONS_MAX: usize = 1 << 20;

/// Executes a template.
///
/// # Errors
/// Fails if a function rejects its arguments or a limit is exceeded.
pub(super) fn execute_template(
    tree: &TemplateTree,
    data: Data<'_>,
) -> Result<String, TemplateError> {
    let mut run = TemplateExecutor::new(tree, data);
    run.nodes(&tree.nodes, None)?;
    Ok(run.out)
}

/// Executes a template on an arbitrary value.
///
/// # Errors
/// See [`execute_template`].
pub(super) fn run_on(tree: &TemplateTree, value: &TemplateValue) -> Result<String, TemplateError> {
    let mut run = TemplateExecutor::new(tree, &[]);
    run.root = Some(value.clone());
    run.nodes(&tree.nodes, Some(value))?;
    Ok(run.out)
}

/// Name-value pairs. Most templates read only a few, so a map is built only on demand.
type Data<'d> = &'d [(&'d str, Cow<'d, str>)];

struct TemplateExecutor<'d> {
    tree: &'d TemplateTree,
    data: Data<'d>,
    /// The value of `$` in a called template.
    root: Option<TemplateValue>,
    out: String,
    variables: Vec<(String, TemplateValue)>,
    templates: usize,
    rounds: usize,
}

/// The value of dot. `None` is the top-level data.
type Dot<'p> = Option<&'p TemplateValue>;

/// The control flow that ended a list of nodes.
#[derive(Clone, Copy, PartialEq)]
enum LoopControl {
    Next,
    Break,
    Continue,
}

impl<'d> TemplateExecutor<'d> {
    fn new(tree: &'d TemplateTree, data: Data<'d>) -> Self {
        Self {
            tree,
            data,
            root: None,
            out: String::with_capacity(OUTPUT_BYTES),
            variables: Vec::new(),
            templates: 0,
            rounds: 0,
        }
    }
}

impl TemplateExecutor<'_> {
    fn nodes(
        &mut self,
        nodes: &[TemplateNode],
        dot: Dot<'_>,
    ) -> Result<LoopControl, TemplateError> {
        let known = self.variables.len();
        for node in nodes {
            let flow = self.node(node, dot)?;
            if flow != LoopControl::Next {
                self.variables.truncate(known);
                return Ok(flow);
            }
        }
        self.variables.truncate(known);
        Ok(LoopControl::Next)
    }

    fn node(&mut self, node: &TemplateNode, dot: Dot<'_>) -> Result<LoopControl, TemplateError> {
        match node {
            TemplateNode::Text(text) => self.print(text)?,
            TemplateNode::Print(pipeline) => match self.pipeline(pipeline, dot)? {
                TemplateValue::Text(text) => self.print(&text)?,
                TemplateValue::Missing => self.print("<no value>")?,
                other => self.print(&other.shown())?,
            },
            TemplateNode::Set(name, pipeline, is_new) => {
                let value = self.pipeline(pipeline, dot)?;
                let mut known = self.variables.iter_mut().rev();
                match known.find(|(found, _)| found == name) {
                    Some((_, present)) if !is_new => *present = value,
                    _ => self.variables.push((name.clone(), value)),
                }
            }
            TemplateNode::If(pipeline, body, otherwise) => {
                let known = self.variables.len();
                let value = self.condition(pipeline, dot)?;
                let chosen = if value.is_true() { body } else { otherwise };
                let flow = self.nodes(chosen, dot)?;
                self.variables.truncate(known);
                return Ok(flow);
            }
            TemplateNode::With(pipeline, body, otherwise) => {
                let known = self.variables.len();
                let value = self.condition(pipeline, dot)?;
                let flow = if value.is_true() {
                    self.nodes(body, Some(&value))?
                } else {
                    self.nodes(otherwise, dot)?
                };
                self.variables.truncate(known);
                return Ok(flow);
            }
            TemplateNode::Range(names, pipeline, body, otherwise) => {
                let value = self.pipeline(pipeline, dot)?;
                let items: Vec<(TemplateValue, TemplateValue)> = match &value {
                    TemplateValue::List(_) => {
                        let items = value.items()?.iter().cloned();
                        (0..).map(TemplateValue::Int).zip(items).collect()
                    }
                    TemplateValue::Map(map) => {
                        let members = map.all().into_iter();
                        members
                            .map(|(name, value)| (TemplateValue::Text(name), value))
                            .collect()
                    }
                    TemplateValue::Int(count) | TemplateValue::Long(count) => {
                        let rounds = usize::try_from(*count).unwrap_or(0);
                        self.spend(rounds)?;
                        (0..*count)
                            .map(|number| (TemplateValue::Int(number), TemplateValue::Int(number)))
                            .collect()
                    }
                    TemplateValue::Missing => Vec::new(),
                    other => return Err(format!("range can't iterate over {other}").into()),
                };

                if items.is_empty() {
                    return self.nodes(otherwise, dot);
                }
                self.range(names, items, body)?;
            }
            TemplateNode::Template(name, pipeline) => {
                let pipeline = pipeline.as_ref();
                let value = pipeline.map(|pipeline| self.pipeline(pipeline, dot));
                self.template(name, value.transpose()?.unwrap_or(TemplateValue::Missing))?;
            }
            TemplateNode::Break => return Ok(LoopControl::Break),
            TemplateNode::Continue => return Ok(LoopControl::Continue),
        }
        Ok(LoopControl::Next)
    }

    fn range(
        &mut self,
        names: &[String],
        items: Vec<(TemplateValue, TemplateValue)>,
        body: &[TemplateNode],
    ) -> Result<(), TemplateError> {
        for (index, item) in items {
            self.spend(1)?;
            let known = self.variables.len();
            match names {
                [] => {}
                [only] => self.variables.push((only.clone(), item.clone())),
                [first, second, ..] => {
                    self.variables.push((first.clone(), index));
                    self.variables.push((second.clone(), item.clone()));
                }
            }
            let flow = self.nodes(body, Some(&item))?;
            self.variables.truncate(known);
            if flow == LoopControl::Break {
                break;
            }
        }
        Ok(())
    }

    /// Counts `range` iterations against the limit.
    fn spend(&mut self, rounds: usize) -> Result<(), TemplateError> {
        self.rounds = self.rounds.saturating_add(rounds);
        if self.rounds > ITERATIONS_MAX {
            Err(format!("range exceeds {ITERATIONS_MAX} iterations").into())
        } else {
            Ok(())
        }
    }

    /// Calls a named template with `value` as both dot and `$`.
    fn template(&mut self, name: &str, value: TemplateValue) -> Result<(), TemplateError> {
        let tree = self.tree;
        let nodes = tree
            .named
            .get(name)
            .ok_or_else(|| format!("template {name:?} not defined"))?;
        self.templates += 1;
        if self.templates > TEMPLATES_MAX {
            return Err(format!("exceeded the maximum template depth of {TEMPLATES_MAX}").into());
        }
        let variables = std::mem::take(&mut self.variables);
        let root = self.root.replace(value.clone());
        self.nodes(nodes, Some(&value))?;
        self.variables = variables;
        self.root = root;
        self.templates -= 1;
        Ok(())
    }

    fn print(&mut self, text: &str) -> Result<(), TemplateError> {
        self.out.push_str(text);
        if self.out.len() > OUTPUT_BYTES_MAX {
            Err(format!("output exceeds {OUTPUT_BYTES_MAX} bytes").into())
        } else {
            Ok(())
        }
    }

    fn condition(
        &mut self,
        pipeline: &Pipeline,
        dot: Dot<'_>,
    ) -> Result<TemplateValue, TemplateError> {
        let value = self.pipeline(pipeline, dot)?;
        if let Some(name) = &pipeline.variable {
            self.variables.push((name.clone(), value.clone()));
        }
        Ok(value)
    }

    fn pipeline(
        &mut self,
        pipeline: &Pipeline,
        dot: Dot<'_>,
    ) -> Result<TemplateValue, TemplateError> {
        let mut last = None;
        for command in &pipeline.commands {
            last = Some(self.command(command, last, dot)?);
        }
        Ok(last.unwrap_or(TemplateValue::Missing))
    }

    /// Evaluates a command, with the piped value as its last argument.
    fn command(
        &mut self,
        Command { first, arguments }: &Command,
        piped: Option<TemplateValue>,
        dot: Dot<'_>,
    ) -> Result<TemplateValue, TemplateError> {
        if arguments.is_empty() && piped.is_none() {
            return self.operand(first, dot);
        }

        if let Operand::Call(function, fields) = first
            && fields.is_empty()
            && let Some(end) = function.ends_at()
        {
            let mut last = TemplateValue::Missing;
            for argument in arguments {
                last = self.operand(argument, dot)?;
                if last.is_true() == end {
                    return Ok(last);
                }
            }
            return Ok(piped.unwrap_or(last));
        }

        let mut values = Vec::with_capacity(arguments.len() + 1);
        for argument in arguments {
            values.push(self.operand(argument, dot)?);
        }
        values.extend(piped);

        let no_function = || TemplateError::execute("cannot pass arguments to a non-function");
        let (value, method) = match first {
            Operand::Call(function, fields) if fields.is_empty() => return function.call(&values),
            Operand::Call(function, fields) => {
                let (method, fields) = fields.split_last().ok_or_else(no_function)?;
                (fields_of(function.call(&[])?, fields)?, method)
            }
            Operand::Group(pipeline, fields) => {
                let (method, fields) = fields.split_last().ok_or_else(no_function)?;
                (fields_of(self.pipeline(pipeline, dot)?, fields)?, method)
            }
            Operand::Variable(name, fields) => {
                let (method, fields) = fields.split_last().ok_or_else(no_function)?;
                (self.variable(name, fields)?, method)
            }
            Operand::Point(fields) => {
                let (method, fields) = fields.split_last().ok_or_else(no_function)?;
                (self.point(fields, dot)?, method)
            }
            Operand::Literal(_) => return Err(no_function()),
        };
        value.field(method, &values)
    }

    fn operand(&mut self, operand: &Operand, dot: Dot<'_>) -> Result<TemplateValue, TemplateError> {
        match operand {
            Operand::Literal(literal) => Ok(literal.datum()),
            Operand::Point(names) => self.point(names, dot),
            Operand::Variable(name, names) => self.variable(name, names),
            Operand::Group(pipeline, names) => fields_of(self.pipeline(pipeline, dot)?, names),
            Operand::Call(function, names) => fields_of(function.call(&[])?, names),
        }
    }

    fn point(&self, names: &[String], dot: Dot<'_>) -> Result<TemplateValue, TemplateError> {
        match dot {
            Some(value) => fields_of(value.clone(), names),
            None => self.data(names),
        }
    }

    fn variable(&self, name: &str, names: &[String]) -> Result<TemplateValue, TemplateError> {
        if name.is_empty() {
            return match &self.root {
                Some(root) => fields_of(root.clone(), names),
                None => self.data(names),
            };
        }
        let mut known = self.variables.iter().rev();
        let found = known.find(|(found, _)| found == name);
        fields_of(
            found.map_or(TemplateValue::Missing, |(_, value)| value.clone()),
            names,
        )
    }

    /// Returns the top-level data, or a field of it.
    fn data(&self, names: &[String]) -> Result<TemplateValue, TemplateError> {
        let text = |text: &Cow<'_, str>| TemplateValue::Text(text.clone().into_owned());
        let Some((first, names)) = names.split_first() else {
            let members = self.data.iter();
            return TemplateValue::map(
                members.map(|(name, value)| ((*name).to_owned(), text(value))),
            );
        };
        let mut last = self.data.iter().rev();
        let found = last.find(|(name, _)| name == first);
        fields_of(
            found.map_or(TemplateValue::Missing, |(_, value)| text(value)),
            names,
        )
    }
}

fn fields_of(value: TemplateValue, names: &[String]) -> Result<TemplateValue, TemplateError> {
    names
        .iter()
        .try_fold(value, |value, name| value.field(name, &[]))
}

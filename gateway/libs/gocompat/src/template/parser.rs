//! Parses template tokens into a syntax tree.

use std::collections::HashMap;

use super::{
    TemplateError,
    functions::{TemplateFunction, find_function},
    lexer::{ActionToken, TemplateSegment, split_segments},
    value::TemplateValue,
};

/// Maximum nesting depth of blocks.
const DEPTH_MAX: usize = 100;

/// A syntax tree node.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum TemplateNode {
    Text(String),
    /// An action whose result is printed.
    Print(Pipeline),
    /// An assignment. The flag is true for a declaration.
    Set(String, Pipeline, bool),
    If(Pipeline, Vec<Self>, Vec<Self>),
    With(Pipeline, Vec<Self>, Vec<Self>),
    /// A loop over a list or map, with the index and item variables.
    Range(Vec<String>, Pipeline, Vec<Self>, Vec<Self>),
    /// A call of a named template, with its value of dot.
    Template(String, Option<Pipeline>),
    Break,
    Continue,
}

/// A template and the named templates it defines.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct TemplateTree {
    pub(super) nodes: Vec<TemplateNode>,
    pub(super) named: HashMap<String, Vec<TemplateNode>>,
}

/// A sequence of commands. Each receives the previous result as its last argument.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Pipeline {
    /// The variable that an `if` or `with` assigns the result to.
    pub(super) variable: Option<String>,
    pub(super) commands: Vec<Command>,
}

/// A function or method call, or a plain value.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Command {
    pub(super) first: Operand,
    pub(super) arguments: Vec<Operand>,
}

/// A literal value.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Literal {
    Nil,
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(String),
}

impl Literal {
    pub(super) fn datum(&self) -> TemplateValue {
        match self {
            Self::Nil => TemplateValue::Missing,
            Self::Bool(is_true) => TemplateValue::Bool(*is_true),
            Self::Int(number) => TemplateValue::Int(*number),
            Self::Float(number) => TemplateValue::Float(*number),
            Self::Text(text) => TemplateValue::Text(text.clone()),
        }
    }
}

/// An argument.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Operand {
    Literal(Literal),
    /// A variable and a field path. An empty name is `$`.
    Variable(String, Vec<String>),
    /// Dot and a field path.
    Point(Vec<String>),
    /// A parenthesized pipeline and a field path.
    Group(Box<Pipeline>, Vec<String>),
    /// A function and a field path. As an argument, it is called without arguments.
    Call(TemplateFunction, Vec<String>),
}

/// Parses a template.
///
/// # Errors
/// Fails on a syntax error.
pub(super) fn parse_template(text: &str) -> Result<TemplateTree, TemplateError> {
    let mut parser = TemplateParser {
        pieces: split_segments(text)?.into_iter(),
        variables: vec![String::new()],
        depth: 0,
        named: HashMap::new(),
    };
    let (nodes, end) = parser.nodes()?;
    let named = parser.named;
    match end {
        ListTerminator::Text => Ok(TemplateTree { nodes, named }),
        ListTerminator::Block | ListTerminator::Else(_) => {
            Err(TemplateError::parse("unexpected {{end}} or {{else}}"))
        }
    }
}

/// The terminator of a list of nodes.
enum ListTerminator {
    Text,
    Block,
    /// `{{else}}`, with the tokens after the keyword.
    Else(Vec<ActionToken>),
}

struct TemplateParser {
    pieces: std::vec::IntoIter<TemplateSegment>,
    variables: Vec<String>,
    depth: usize,
    named: HashMap<String, Vec<TemplateNode>>,
}

/// A cursor over the tokens of an action.
struct TokenCursor {
    tokens: std::iter::Peekable<std::vec::IntoIter<ActionToken>>,
}

impl TokenCursor {
    fn new(tokens: Vec<ActionToken>) -> Self {
        Self {
            tokens: tokens.into_iter().peekable(),
        }
    }

    fn skip_spaces(&mut self) {
        while self.tokens.next_if_eq(&ActionToken::Space).is_some() {}
    }

    fn peek(&mut self) -> Option<&ActionToken> {
        self.skip_spaces();
        self.tokens.peek()
    }

    fn next(&mut self) -> Option<ActionToken> {
        self.skip_spaces();
        self.tokens.next()
    }

    fn consume(&mut self, sign: &'static str) -> bool {
        self.skip_spaces();
        self.tokens.next_if_eq(&ActionToken::Sign(sign)).is_some()
    }

    /// Consumes the field accesses that follow without whitespace.
    fn fields(&mut self) -> Vec<String> {
        let is_field =
            |token: &ActionToken| matches!(token, ActionToken::Field(name) if !name.is_empty());
        let mut fields = Vec::new();
        while let Some(ActionToken::Field(name)) = self.tokens.next_if(is_field) {
            fields.push(name);
        }
        fields
    }
}

impl TemplateParser {
    fn nodes(&mut self) -> Result<(Vec<TemplateNode>, ListTerminator), TemplateError> {
        let mut nodes = Vec::new();
        while let Some(piece) = self.pieces.next() {
            let tokens = match piece {
                TemplateSegment::Text(text) => {
                    nodes.push(TemplateNode::Text(text));
                    continue;
                }
                TemplateSegment::Action(tokens) => tokens,
            };

            let mut words = TokenCursor::new(tokens);
            let keyword = match words.peek() {
                Some(ActionToken::Name(name)) => name.clone(),
                _ => String::new(),
            };
            match keyword.as_str() {
                "end" => return Ok((nodes, ListTerminator::Block)),
                "else" => {
                    words.next();
                    words.skip_spaces();
                    return Ok((nodes, ListTerminator::Else(words.tokens.collect())));
                }
                "if" | "with" | "range" => {
                    words.next();
                    nodes.push(self.block(&keyword, words)?);
                }
                "break" => nodes.push(TemplateNode::Break),
                "continue" => nodes.push(TemplateNode::Continue),
                "define" if self.depth > 0 => {
                    return Err(TemplateError::parse(
                        "{{define}} is not allowed within another block",
                    ));
                }
                "define" | "template" | "block" => {
                    words.next();
                    nodes.extend(self.nested(&keyword, words)?);
                }
                _ => nodes.push(self.action(words)?),
            }
        }
        Ok((nodes, ListTerminator::Text))
    }

    fn block(&mut self, keyword: &str, words: TokenCursor) -> Result<TemplateNode, TemplateError> {
        self.deeper()?;
        let known = self.variables.len();
        let node = self.open(keyword, words);
        self.variables.truncate(known);
        self.depth -= 1;
        node
    }

    /// Parses `define`, which yields no node, `template`, or `block`, which is both.
    fn nested(
        &mut self,
        keyword: &str,
        mut words: TokenCursor,
    ) -> Result<Option<TemplateNode>, TemplateError> {
        let Some(ActionToken::Text(name)) = words.next() else {
            return Err(TemplateError::parse(format!(
                "{{{{{keyword}}}}} needs a name in quotes"
            )));
        };

        let point = match words.peek() {
            Some(_) if keyword != "define" => Some(self.pipeline(&mut words)?),
            _ => None,
        };
        if let Some(token) = words.next() {
            return Err(TemplateError::parse(format!("unexpected {token:?}")));
        }
        if keyword == "block" && point.is_none() {
            return Err(TemplateError::parse(
                "{{block}} needs a value after its name",
            ));
        }

        if keyword != "template" {
            // A named template cannot see the enclosing variables.
            let known = std::mem::replace(&mut self.variables, vec![String::new()]);
            self.deeper()?;
            let (nodes, end) = self.nodes()?;
            self.depth -= 1;
            self.variables = known;
            if !matches!(end, ListTerminator::Block) {
                return Err(TemplateError::parse(format!(
                    "{{{{{keyword}}}}} has no {{{{end}}}}"
                )));
            }
            self.named.insert(name.clone(), nodes);
        }
        Ok((keyword != "define").then_some(TemplateNode::Template(name, point)))
    }

    fn deeper(&mut self) -> Result<(), TemplateError> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            Err(TemplateError::parse(format!(
                "nesting exceeds the maximum depth of {DEPTH_MAX}"
            )))
        } else {
            Ok(())
        }
    }

    fn open(
        &mut self,
        keyword: &str,
        mut words: TokenCursor,
    ) -> Result<TemplateNode, TemplateError> {
        let (variables, pipeline) = self.declared(&mut words, keyword == "range")?;
        let (body, end) = self.nodes()?;
        let otherwise = match end {
            ListTerminator::Block => Vec::new(),
            ListTerminator::Text => {
                return Err(TemplateError::parse(format!(
                    "{{{{{keyword}}}}} has no {{{{end}}}}"
                )));
            }
            ListTerminator::Else(tokens) if tokens.is_empty() => match self.nodes()? {
                (nodes, ListTerminator::Block) => nodes,
                _ => {
                    return Err(TemplateError::parse(format!(
                        "{{{{{keyword}}}}} has no {{{{end}}}}"
                    )));
                }
            },
            ListTerminator::Else(tokens) => {
                let mut words = TokenCursor::new(tokens);
                match words.next() {
                    Some(ActionToken::Name(next)) if matches!(next.as_str(), "if" | "with") => {
                        vec![self.block(&next, words)?]
                    }
                    _ => return Err(TemplateError::parse("unexpected text after {{else}}")),
                }
            }
        };

        let with_variable = |mut pipeline: Pipeline, variables: Vec<String>| {
            pipeline.variable = variables.into_iter().next();
            pipeline
        };
        Ok(match keyword {
            "if" => TemplateNode::If(with_variable(pipeline, variables), body, otherwise),
            "with" => TemplateNode::With(with_variable(pipeline, variables), body, otherwise),
            _ => TemplateNode::Range(variables, pipeline, body, otherwise),
        })
    }

    /// Parses a pipeline with optional variable declarations.
    fn declared(
        &mut self,
        words: &mut TokenCursor,
        several: bool,
    ) -> Result<(Vec<String>, Pipeline), TemplateError> {
        words.skip_spaces();
        let tokens: Vec<ActionToken> = words.tokens.clone().collect();
        let declares = tokens.contains(&ActionToken::Sign(":="));
        let mut variables = Vec::new();
        while declares && let Some(ActionToken::Variable(name)) = words.peek().cloned() {
            words.next();
            variables.push(name);
            if words.consume(":=") {
                break;
            }
            if !several || !words.consume(",") {
                return Err(TemplateError::parse("expected := after the variable"));
            }
        }
        let pipeline = self.pipeline(words)?;
        self.variables.extend(variables.iter().cloned());
        match words.next() {
            None => Ok((variables, pipeline)),
            Some(token) => Err(TemplateError::parse(format!("unexpected {token:?}"))),
        }
    }

    fn action(&mut self, mut words: TokenCursor) -> Result<TemplateNode, TemplateError> {
        if words.peek().is_none() {
            return Err(TemplateError::parse("empty template action"));
        }
        let mut ahead = TokenCursor {
            tokens: words.tokens.clone(),
        };
        if let Some(ActionToken::Variable(name)) = ahead.next() {
            let is_new = ahead.consume(":=");
            if is_new || ahead.consume("=") {
                if !is_new {
                    self.known(&name)?;
                }
                let pipeline = self.pipeline(&mut ahead)?;
                if is_new {
                    self.variables.push(name.clone());
                }
                return Ok(TemplateNode::Set(name, pipeline, is_new));
            }
        }
        let pipeline = self.pipeline(&mut words)?;
        match words.next() {
            None => Ok(TemplateNode::Print(pipeline)),
            Some(token) => Err(TemplateError::parse(format!("unexpected {token:?}"))),
        }
    }

    fn pipeline(&mut self, words: &mut TokenCursor) -> Result<Pipeline, TemplateError> {
        let mut commands = vec![self.command(words)?];
        while words.consume("|") {
            let command = self.command(words)?;
            if matches!(command.first, Operand::Literal(_)) {
                return Err(TemplateError::parse("cannot pipe into a literal"));
            }
            commands.push(command);
        }
        Ok(Pipeline {
            variable: None,
            commands,
        })
    }

    fn command(&mut self, words: &mut TokenCursor) -> Result<Command, TemplateError> {
        let Some(first) = self.operand(words)? else {
            return Err(TemplateError::parse("missing command in pipeline"));
        };
        let mut arguments = Vec::new();
        while let Some(operand) = self.operand(words)? {
            arguments.push(operand);
        }
        match first {
            Operand::Literal(literal) if !arguments.is_empty() => Err(TemplateError::parse(
                format!("{literal:?} is not a function and takes no arguments"),
            )),
            first => Ok(Command { first, arguments }),
        }
    }

    fn operand(&mut self, words: &mut TokenCursor) -> Result<Option<Operand>, TemplateError> {
        let ends =
            |token: &ActionToken| matches!(token, ActionToken::Sign("|" | ")" | "," | ":=" | "="));
        if words.peek().is_none_or(ends) {
            return Ok(None);
        }

        let literal = |literal| Ok(Some(Operand::Literal(literal)));
        match words.next() {
            None => Ok(None),
            Some(ActionToken::Text(text)) => literal(Literal::Text(text)),
            Some(ActionToken::Int(number)) => literal(Literal::Int(number)),
            Some(ActionToken::Float(number)) => literal(Literal::Float(number)),
            Some(ActionToken::Field(name)) if name.is_empty() => {
                Ok(Some(Operand::Point(Vec::new())))
            }
            Some(ActionToken::Field(name)) => {
                let fields = std::iter::once(name).chain(words.fields());
                Ok(Some(Operand::Point(fields.collect())))
            }
            Some(ActionToken::Variable(name)) => {
                self.known(&name)?;
                Ok(Some(Operand::Variable(name, words.fields())))
            }
            Some(ActionToken::Name(name)) => match name.as_str() {
                "true" => literal(Literal::Bool(true)),
                "false" => literal(Literal::Bool(false)),
                "nil" => literal(Literal::Nil),
                name => Ok(Some(Operand::Call(find_function(name)?, words.fields()))),
            },
            Some(ActionToken::Sign("(")) => {
                self.deeper()?;
                let pipeline = self.pipeline(words)?;
                self.depth -= 1;
                if !words.consume(")") {
                    return Err(TemplateError::parse("expected )"));
                }
                Ok(Some(Operand::Group(Box::new(pipeline), words.fields())))
            }
            Some(token) => Err(TemplateError::parse(format!("unexpected {token:?}"))),
        }
    }

    fn known(&self, name: &str) -> Result<(), TemplateError> {
        if self.variables.iter().any(|known| known == name) {
            Ok(())
        } else {
            Err(TemplateError::parse(format!(
                "variable ${name} is not defined"
            )))
        }
    }
}

//! Parses template tokens into a syntax tree.

use std::collections::HashMap;

use super::{
    functions::{Function, function},
    lexer::{Piece, Token, pieces},
    value::Datum,
};

/// Maximum nesting depth of blocks.
const DEPTH_MAX: usize = 100;

/// A syntax tree node.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Node {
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
pub(super) struct Tree {
    pub(super) nodes: Vec<Node>,
    pub(super) named: HashMap<String, Vec<Node>>,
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
    pub(super) fn datum(&self) -> Datum {
        match self {
            Self::Nil => Datum::Missing,
            Self::Bool(is_true) => Datum::Bool(*is_true),
            Self::Int(number) => Datum::Int(*number),
            Self::Float(number) => Datum::Float(*number),
            Self::Text(text) => Datum::Text(text.clone()),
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
    Call(Function, Vec<String>),
}

/// Parses a template.
///
/// # Errors
/// Fails on a syntax error.
pub(super) fn parse(text: &str) -> Result<Tree, String> {
    let mut parser = Parser {
        pieces: pieces(text)?.into_iter(),
        variables: vec![String::new()],
        depth: 0,
        named: HashMap::new(),
    };
    let (nodes, end) = parser.nodes()?;
    let named = parser.named;
    match end {
        End::Text => Ok(Tree { nodes, named }),
        End::Block | End::Else(_) => Err("unexpected {{end}} or {{else}}".to_owned()),
    }
}

/// The terminator of a list of nodes.
enum End {
    Text,
    Block,
    /// `{{else}}`, with the tokens after the keyword.
    Else(Vec<Token>),
}

struct Parser {
    pieces: std::vec::IntoIter<Piece>,
    variables: Vec<String>,
    depth: usize,
    named: HashMap<String, Vec<Node>>,
}

/// A cursor over the tokens of an action.
struct Tokens {
    tokens: std::iter::Peekable<std::vec::IntoIter<Token>>,
}

impl Tokens {
    fn new(tokens: Vec<Token>) -> Self {
        Self {
            tokens: tokens.into_iter().peekable(),
        }
    }

    fn skip_spaces(&mut self) {
        while self.tokens.next_if_eq(&Token::Space).is_some() {}
    }

    fn peek(&mut self) -> Option<&Token> {
        self.skip_spaces();
        self.tokens.peek()
    }

    fn next(&mut self) -> Option<Token> {
        self.skip_spaces();
        self.tokens.next()
    }

    fn take(&mut self, sign: &'static str) -> bool {
        self.skip_spaces();
        self.tokens.next_if_eq(&Token::Sign(sign)).is_some()
    }

    /// Consumes the field accesses that follow without whitespace.
    fn fields(&mut self) -> Vec<String> {
        let is_field = |token: &Token| matches!(token, Token::Field(name) if !name.is_empty());
        let mut fields = Vec::new();
        while let Some(Token::Field(name)) = self.tokens.next_if(is_field) {
            fields.push(name);
        }
        fields
    }
}

impl Parser {
    fn nodes(&mut self) -> Result<(Vec<Node>, End), String> {
        let mut nodes = Vec::new();
        while let Some(piece) = self.pieces.next() {
            let tokens = match piece {
                Piece::Text(text) => {
                    nodes.push(Node::Text(text));
                    continue;
                }
                Piece::Action(tokens) => tokens,
            };
            let mut words = Tokens::new(tokens);
            let keyword = match words.peek() {
                Some(Token::Name(name)) => name.clone(),
                _ => String::new(),
            };
            match keyword.as_str() {
                "end" => return Ok((nodes, End::Block)),
                "else" => {
                    words.next();
                    words.skip_spaces();
                    return Ok((nodes, End::Else(words.tokens.collect())));
                }
                "if" | "with" | "range" => {
                    words.next();
                    nodes.push(self.block(&keyword, words)?);
                }
                "break" => nodes.push(Node::Break),
                "continue" => nodes.push(Node::Continue),
                "define" if self.depth > 0 => {
                    return Err("{{define}} is not allowed within another block".to_owned());
                }
                "define" | "template" | "block" => {
                    words.next();
                    nodes.extend(self.nested(&keyword, words)?);
                }
                _ => nodes.push(self.action(words)?),
            }
        }
        Ok((nodes, End::Text))
    }

    fn block(&mut self, keyword: &str, words: Tokens) -> Result<Node, String> {
        self.deeper()?;
        let known = self.variables.len();
        let node = self.open(keyword, words);
        self.variables.truncate(known);
        self.depth -= 1;
        node
    }

    /// Parses `define`, which yields no node, `template`, or `block`, which is both.
    fn nested(&mut self, keyword: &str, mut words: Tokens) -> Result<Option<Node>, String> {
        let Some(Token::Text(name)) = words.next() else {
            return Err(format!("{{{{{keyword}}}}} needs a name in quotes"));
        };
        let point = match words.peek() {
            Some(_) if keyword != "define" => Some(self.pipeline(&mut words)?),
            _ => None,
        };
        if let Some(token) = words.next() {
            return Err(format!("unexpected {token:?}"));
        }
        if keyword == "block" && point.is_none() {
            return Err("{{block}} needs a value after its name".to_owned());
        }
        if keyword != "template" {
            // A named template cannot see the enclosing variables.
            let known = std::mem::replace(&mut self.variables, vec![String::new()]);
            self.deeper()?;
            let (nodes, end) = self.nodes()?;
            self.depth -= 1;
            self.variables = known;
            if !matches!(end, End::Block) {
                return Err(format!("{{{{{keyword}}}}} has no {{{{end}}}}"));
            }
            self.named.insert(name.clone(), nodes);
        }
        Ok((keyword != "define").then_some(Node::Template(name, point)))
    }

    fn deeper(&mut self) -> Result<(), String> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            Err(format!("nesting exceeds the maximum depth of {DEPTH_MAX}"))
        } else {
            Ok(())
        }
    }

    fn open(&mut self, keyword: &str, mut words: Tokens) -> Result<Node, String> {
        let (variables, pipeline) = self.declared(&mut words, keyword == "range")?;
        let (body, end) = self.nodes()?;
        let otherwise = match end {
            End::Block => Vec::new(),
            End::Text => return Err(format!("{{{{{keyword}}}}} has no {{{{end}}}}")),
            End::Else(tokens) if tokens.is_empty() => match self.nodes()? {
                (nodes, End::Block) => nodes,
                _ => return Err(format!("{{{{{keyword}}}}} has no {{{{end}}}}")),
            },
            End::Else(tokens) => {
                let mut words = Tokens::new(tokens);
                match words.next() {
                    Some(Token::Name(next)) if matches!(next.as_str(), "if" | "with") => {
                        vec![self.block(&next, words)?]
                    }
                    _ => return Err("unexpected text after {{else}}".to_owned()),
                }
            }
        };
        let with_variable = |mut pipeline: Pipeline, variables: Vec<String>| {
            pipeline.variable = variables.into_iter().next();
            pipeline
        };
        Ok(match keyword {
            "if" => Node::If(with_variable(pipeline, variables), body, otherwise),
            "with" => Node::With(with_variable(pipeline, variables), body, otherwise),
            _ => Node::Range(variables, pipeline, body, otherwise),
        })
    }

    /// Parses a pipeline with optional variable declarations.
    fn declared(
        &mut self,
        words: &mut Tokens,
        several: bool,
    ) -> Result<(Vec<String>, Pipeline), String> {
        words.skip_spaces();
        let tokens: Vec<Token> = words.tokens.clone().collect();
        let declares = tokens.contains(&Token::Sign(":="));
        let mut variables = Vec::new();
        while declares && let Some(Token::Variable(name)) = words.peek().cloned() {
            words.next();
            variables.push(name);
            if words.take(":=") {
                break;
            }
            if !several || !words.take(",") {
                return Err("expected := after the variable".to_owned());
            }
        }
        let pipeline = self.pipeline(words)?;
        self.variables.extend(variables.iter().cloned());
        match words.next() {
            None => Ok((variables, pipeline)),
            Some(token) => Err(format!("unexpected {token:?}")),
        }
    }

    fn action(&mut self, mut words: Tokens) -> Result<Node, String> {
        if words.peek().is_none() {
            return Err("empty action".to_owned());
        }
        let mut ahead = Tokens {
            tokens: words.tokens.clone(),
        };
        if let Some(Token::Variable(name)) = ahead.next() {
            let is_new = ahead.take(":=");
            if is_new || ahead.take("=") {
                if !is_new {
                    self.known(&name)?;
                }
                let pipeline = self.pipeline(&mut ahead)?;
                if is_new {
                    self.variables.push(name.clone());
                }
                return Ok(Node::Set(name, pipeline, is_new));
            }
        }
        let pipeline = self.pipeline(&mut words)?;
        match words.next() {
            None => Ok(Node::Print(pipeline)),
            Some(token) => Err(format!("unexpected {token:?}")),
        }
    }

    fn pipeline(&mut self, words: &mut Tokens) -> Result<Pipeline, String> {
        let mut commands = vec![self.command(words)?];
        while words.take("|") {
            let command = self.command(words)?;
            if matches!(command.first, Operand::Literal(_)) {
                return Err("cannot pipe into a literal".to_owned());
            }
            commands.push(command);
        }
        Ok(Pipeline {
            variable: None,
            commands,
        })
    }

    fn command(&mut self, words: &mut Tokens) -> Result<Command, String> {
        let Some(first) = self.operand(words)? else {
            return Err("missing command in pipeline".to_owned());
        };
        let mut arguments = Vec::new();
        while let Some(operand) = self.operand(words)? {
            arguments.push(operand);
        }
        match first {
            Operand::Literal(literal) if !arguments.is_empty() => Err(format!(
                "{literal:?} is not a function and takes no arguments"
            )),
            first => Ok(Command { first, arguments }),
        }
    }

    fn operand(&mut self, words: &mut Tokens) -> Result<Option<Operand>, String> {
        let ends = |token: &Token| matches!(token, Token::Sign("|" | ")" | "," | ":=" | "="));
        if words.peek().is_none_or(ends) {
            return Ok(None);
        }
        let literal = |literal| Ok(Some(Operand::Literal(literal)));
        match words.next() {
            None => Ok(None),
            Some(Token::Text(text)) => literal(Literal::Text(text)),
            Some(Token::Int(number)) => literal(Literal::Int(number)),
            Some(Token::Float(number)) => literal(Literal::Float(number)),
            Some(Token::Field(name)) if name.is_empty() => Ok(Some(Operand::Point(Vec::new()))),
            Some(Token::Field(name)) => {
                let fields = std::iter::once(name).chain(words.fields());
                Ok(Some(Operand::Point(fields.collect())))
            }
            Some(Token::Variable(name)) => {
                self.known(&name)?;
                Ok(Some(Operand::Variable(name, words.fields())))
            }
            Some(Token::Name(name)) => match name.as_str() {
                "true" => literal(Literal::Bool(true)),
                "false" => literal(Literal::Bool(false)),
                "nil" => literal(Literal::Nil),
                name => Ok(Some(Operand::Call(function(name)?, words.fields()))),
            },
            Some(Token::Sign("(")) => {
                self.deeper()?;
                let pipeline = self.pipeline(words)?;
                self.depth -= 1;
                if !words.take(")") {
                    return Err("expected )".to_owned());
                }
                Ok(Some(Operand::Group(Box::new(pipeline), words.fields())))
            }
            Some(token) => Err(format!("unexpected {token:?}")),
        }
    }

    fn known(&self, name: &str) -> Result<(), String> {
        if self.variables.iter().any(|known| known == name) {
            Ok(())
        } else {
            Err(format!("variable ${name} is not defined"))
        }
    }
}

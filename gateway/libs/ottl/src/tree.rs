//! The OTTL syntax tree, and its conversion back to source text.

use std::fmt::{self, Write};

/// `editor(arguments) where condition`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Statement {
    pub(crate) editor: Expression,
    pub(crate) condition: Option<Expression>,
}

/// A syntax node and its byte offset.
#[derive(Clone, Debug)]
pub(crate) struct Expression {
    pub(crate) at: usize,
    pub(crate) node: SyntaxNode,
}

/// Equality ignores the offset.
impl PartialEq for Expression {
    fn eq(&self, other: &Self) -> bool {
        self.node == other.node
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum SyntaxNode {
    Nil,
    Bool(bool),
    Int(i64),
    Double(f64),
    Text(String),
    Bytes(Vec<u8>),
    /// An enum symbol, or a function passed as an argument.
    Name(String),
    Path(Vec<PathSegment>),
    Call(CallExpression),
    List(Vec<Expression>),
    Map(Vec<(String, Expression)>),
    Lambda(Vec<String>, Box<Expression>),
    /// A unary sign; true means minus.
    Signed(bool, Box<Expression>),
    Math(ArithmeticOperator, Box<Expression>, Box<Expression>),
    Compare(ComparisonOperator, Box<Expression>, Box<Expression>),
    Not(Box<Expression>),
    All(Vec<Expression>),
    Any(Vec<Expression>),
}

/// A path segment and its indexes.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PathSegment {
    pub(crate) name: String,
    pub(crate) keys: Vec<Expression>,
}

/// A call of an editor or converter.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CallExpression {
    pub(crate) name: String,
    pub(crate) arguments: Vec<(Option<String>, Expression)>,
    pub(crate) keys: Vec<Expression>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ArithmeticOperator {
    Add,
    Subtract,
    Multiply,
    Divide,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ComparisonOperator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    GreaterOrEqual,
    Greater,
}

/// Operator precedence.
pub(crate) mod binding {
    pub(crate) const ANY: u8 = 1;
    pub(crate) const ALL: u8 = 2;
    pub(crate) const NOT: u8 = 3;
    pub(crate) const COMPARISON: u8 = 4;
    pub(crate) const SUM: u8 = 5;
    pub(crate) const PRODUCT: u8 = 6;
    pub(crate) const SIGNED: u8 = 7;
    pub(crate) const VALUE: u8 = 8;
}

impl ArithmeticOperator {
    pub(crate) const fn binding(self) -> u8 {
        match self {
            Self::Add | Self::Subtract => binding::SUM,
            Self::Multiply | Self::Divide => binding::PRODUCT,
        }
    }

    const fn sign(self) -> &'static str {
        match self {
            Self::Add => "+",
            Self::Subtract => "-",
            Self::Multiply => "*",
            Self::Divide => "/",
        }
    }
}

impl ComparisonOperator {
    const fn sign(self) -> &'static str {
        match self {
            Self::Equal => "==",
            Self::NotEqual => "!=",
            Self::Less => "<",
            Self::LessOrEqual => "<=",
            Self::GreaterOrEqual => ">=",
            Self::Greater => ">",
        }
    }
}

impl SyntaxNode {
    const fn binding(&self) -> u8 {
        match self {
            Self::Any(_) => binding::ANY,
            Self::All(_) => binding::ALL,
            Self::Not(_) => binding::NOT,
            Self::Compare(..) => binding::COMPARISON,
            Self::Math(operator, ..) => operator.binding(),
            Self::Signed(..) => binding::SIGNED,
            // The body of a lambda extends as far as possible.
            Self::Lambda(..) => binding::ANY,
            _ => binding::VALUE,
        }
    }
}

impl fmt::Display for Statement {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.editor)?;
        match &self.condition {
            Some(condition) => write!(out, " where {condition}"),
            None => Ok(()),
        }
    }
}

impl fmt::Display for Expression {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.node {
            SyntaxNode::Nil => out.write_str("nil"),
            SyntaxNode::Bool(value) => write!(out, "{value}"),
            SyntaxNode::Int(number) => write!(out, "{number}"),
            SyntaxNode::Double(number) => write_double(out, *number),
            SyntaxNode::Text(text) => write_text(out, text),
            SyntaxNode::Bytes(bytes) => {
                out.write_str("0x")?;
                bytes.iter().try_for_each(|byte| write!(out, "{byte:02x}"))
            }
            SyntaxNode::Name(name) => out.write_str(name),
            SyntaxNode::Path(segments) => {
                for (index, segment) in segments.iter().enumerate() {
                    let dot = if index > 0 { "." } else { "" };
                    write!(out, "{dot}{}", segment.name)?;
                    write_keys(out, &segment.keys)?;
                }
                Ok(())
            }
            SyntaxNode::Call(call) => {
                write!(out, "{}(", call.name)?;
                for (index, (name, value)) in call.arguments.iter().enumerate() {
                    out.write_str(if index > 0 { ", " } else { "" })?;
                    if let Some(name) = name {
                        write!(out, "{name} = ")?;
                    }
                    write!(out, "{value}")?;
                }
                out.write_str(")")?;
                write_keys(out, &call.keys)
            }
            SyntaxNode::List(values) => {
                out.write_str("[")?;
                write_joined(out, values, ", ", binding::ANY)?;
                out.write_str("]")
            }
            SyntaxNode::Map(entries) => {
                out.write_str("{")?;
                for (index, (key, value)) in entries.iter().enumerate() {
                    out.write_str(if index > 0 { ", " } else { "" })?;
                    write_text(out, key)?;
                    write!(out, ": {value}")?;
                }
                out.write_str("}")
            }
            SyntaxNode::Lambda(names, body) => write!(out, "({}) => {body}", names.join(", ")),
            SyntaxNode::Signed(is_minus, value) => {
                out.write_str(if *is_minus { "-" } else { "+" })?;
                write_within(out, value, binding::VALUE)
            }
            SyntaxNode::Math(operator, left, right) => {
                write_within(out, left, operator.binding())?;
                write!(out, " {} ", operator.sign())?;
                write_within(out, right, operator.binding() + 1)
            }
            SyntaxNode::Compare(comparison, left, right) => {
                write_within(out, left, binding::SUM)?;
                write!(out, " {} ", comparison.sign())?;
                write_within(out, right, binding::SUM)
            }
            SyntaxNode::Not(value) => {
                out.write_str("not ")?;
                write_within(out, value, binding::COMPARISON)
            }
            SyntaxNode::All(parts) => write_joined(out, parts, " and ", binding::NOT),
            SyntaxNode::Any(parts) => write_joined(out, parts, " or ", binding::ALL),
        }
    }
}

/// Writes an expression, in parentheses if its precedence is below `needed`.
fn write_within(out: &mut fmt::Formatter<'_>, part: &Expression, needed: u8) -> fmt::Result {
    if part.node.binding() < needed {
        write!(out, "({part})")
    } else {
        write!(out, "{part}")
    }
}

fn write_joined(
    out: &mut fmt::Formatter<'_>,
    parts: &[Expression],
    between: &str,
    needed: u8,
) -> fmt::Result {
    for (index, part) in parts.iter().enumerate() {
        out.write_str(if index > 0 { between } else { "" })?;
        // Chains are left-associative, so a chain in the first position needs no parentheses.
        write_within(out, part, needed - u8::from(index == 0))?;
    }
    Ok(())
}

fn write_keys(out: &mut fmt::Formatter<'_>, keys: &[Expression]) -> fmt::Result {
    keys.iter().try_for_each(|key| write!(out, "[{key}]"))
}

fn write_double(out: &mut fmt::Formatter<'_>, number: f64) -> fmt::Result {
    let text = format!("{number:?}");
    match text.split_once('e') {
        // OTTL allows an exponent only after a decimal point.
        Some((digits, exponent)) if !digits.contains('.') => write!(out, "{digits}.0e{exponent}"),
        _ => out.write_str(&text),
    }
}

fn write_text(out: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    out.write_char('"')?;
    for character in text.chars() {
        match character {
            '"' => out.write_str("\\\"")?,
            '\\' => out.write_str("\\\\")?,
            '\n' => out.write_str("\\n")?,
            '\t' => out.write_str("\\t")?,
            '\0'..='\u{1f}' => write!(out, "\\x{:02x}", u32::from(character))?,
            _ => out.write_char(character)?,
        }
    }
    out.write_char('"')
}

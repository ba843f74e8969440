//! The syntax tree: statements and expressions with their source spans.

use crate::source::{SourceFile, Span};
use crate::token::TokenKind;

/// A parsed file.
#[derive(Clone, Debug, PartialEq)]
pub struct File {
    /// The source file.
    pub source: SourceFile,
    /// The statements.
    pub body: Body,
    /// The comments. They are not attached to statements; the printer reinserts them by position.
    pub comments: Vec<CommentGroup>,
}

/// Comments separated only by line breaks.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CommentGroup {
    /// The comments, in order.
    pub comments: Vec<Comment>,
}

/// A comment.
#[derive(Clone, Debug, PartialEq)]
pub struct Comment {
    /// The text including the comment markers, without carriage returns.
    pub text: String,
    /// The source span.
    pub span: Span,
}

/// The statements of a file or of a block.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Body {
    /// The statements, in order.
    pub statements: Vec<Statement>,
    /// `false` if a parse error may have caused statements to be skipped.
    pub is_complete: bool,
    /// The span from brace to brace for a block, or the whole text for a file.
    pub span: Span,
}

/// A statement.
#[derive(Clone, Debug, PartialEq)]
pub enum Statement {
    /// `name = value`
    Attribute(Attribute),
    /// `name "label" { ... }`
    Block(Block),
}

/// An attribute: `name = value`.
#[derive(Clone, Debug, PartialEq)]
pub struct Attribute {
    /// Its name.
    pub name: Ident,
    /// Its value.
    pub value: Expr,
}

/// A block: `name "label" { ... }`.
#[derive(Clone, Debug, PartialEq)]
pub struct Block {
    /// The name, which may contain dots.
    pub name: BlockName,
    /// The label. An empty label is `None`.
    pub label: Option<Label>,
    /// The statements in the block.
    pub body: Body,
    /// From the name to the closing brace.
    pub span: Span,
}

/// A block name: one or more identifiers separated by dots.
#[derive(Clone, Debug, PartialEq)]
pub struct BlockName {
    /// The parts, at least one.
    pub parts: Vec<Ident>,
}

/// The label of a block: an identifier in double quotes.
#[derive(Clone, Debug, PartialEq)]
pub struct Label {
    /// The text, without its quotes.
    pub text: String,
    /// The source span, including the quotes.
    pub span: Span,
}

/// An identifier.
#[derive(Clone, Debug, PartialEq)]
pub struct Ident {
    /// Its text.
    pub text: String,
    /// The source span.
    pub span: Span,
}

/// An expression.
#[derive(Clone, Debug, PartialEq)]
pub enum Expr {
    /// A number, a string, a boolean or null.
    Literal(Literal),
    /// A name.
    Ident(Ident),
    /// `[a, b]`
    Array(Array),
    /// `{ a = 1, "b" = 2 }`
    Object(ObjectLiteral),
    /// `value.name`
    Access(Access),
    /// `value[index]`
    Index(Index),
    /// `function(a, b)`
    Call(Call),
    /// `-value`, `!value`
    Unary(Unary),
    /// `a + b`
    Binary(Binary),
    /// `(value)`
    Paren(Paren),
    /// A placeholder for an expression with a reported parse error. It evaluates to an unknown
    /// value.
    Invalid(Span),
}

/// A literal, kept as it was written.
#[derive(Clone, Debug, PartialEq)]
pub struct Literal {
    /// One of `Number`, `Float`, `String`, `Bool`, `Null`.
    pub kind: TokenKind,
    /// The text as written, with quotes.
    pub text: String,
    /// The source span.
    pub span: Span,
}

/// A list of expressions in brackets.
#[derive(Clone, Debug, PartialEq)]
pub struct Array {
    /// The elements.
    pub elements: Vec<Expr>,
    /// From bracket to bracket.
    pub span: Span,
}

/// Fields in braces.
#[derive(Clone, Debug, PartialEq)]
pub struct ObjectLiteral {
    /// The fields, in order.
    pub fields: Vec<ObjectField>,
    /// From brace to brace.
    pub span: Span,
}

/// A field of an object literal.
#[derive(Clone, Debug, PartialEq)]
pub struct ObjectField {
    /// The key. For a quoted key, this is the text between the quotes, with escapes unresolved.
    pub name: Ident,
    /// Whether the key is quoted.
    pub quoted: bool,
    /// The value.
    pub value: Expr,
}

/// `value.name`
#[derive(Clone, Debug, PartialEq)]
pub struct Access {
    /// The object expression.
    pub value: Box<Expr>,
    /// The field.
    pub name: Ident,
}

/// `value[index]`
#[derive(Clone, Debug, PartialEq)]
pub struct Index {
    /// The array or object expression.
    pub value: Box<Expr>,
    /// Offset of the opening bracket.
    pub open: u32,
    /// The index.
    pub index: Box<Expr>,
    /// Offset of the closing bracket.
    pub close: u32,
}

/// `function(arguments)`
#[derive(Clone, Debug, PartialEq)]
pub struct Call {
    /// The function expression.
    pub function: Box<Expr>,
    /// Offset of the opening parenthesis.
    pub open: u32,
    /// The arguments.
    pub arguments: Vec<Expr>,
    /// Offset of the closing parenthesis.
    pub close: u32,
}

/// A unary operation.
#[derive(Clone, Debug, PartialEq)]
pub struct Unary {
    /// `Not` or `Sub`.
    pub operator: TokenKind,
    /// The operator's span.
    pub operator_span: Span,
    /// The operand.
    pub operand: Box<Expr>,
}

/// A binary operation.
#[derive(Clone, Debug, PartialEq)]
pub struct Binary {
    /// The left operand.
    pub left: Box<Expr>,
    /// The operator.
    pub operator: TokenKind,
    /// The operator's span.
    pub operator_span: Span,
    /// The right operand.
    pub right: Box<Expr>,
}

/// An expression in parentheses.
#[derive(Clone, Debug, PartialEq)]
pub struct Paren {
    /// The inner expression.
    pub inner: Box<Expr>,
    /// From parenthesis to parenthesis.
    pub span: Span,
}

impl Body {
    /// The blocks, in order.
    pub fn blocks(&self) -> impl Iterator<Item = &Block> {
        self.statements
            .iter()
            .filter_map(|statement| match statement {
                Statement::Block(block) => Some(block),
                Statement::Attribute(_) => None,
            })
    }

    /// The attributes, in order.
    pub fn attributes(&self) -> impl Iterator<Item = &Attribute> {
        self.statements
            .iter()
            .filter_map(|statement| match statement {
                Statement::Attribute(attribute) => Some(attribute),
                Statement::Block(_) => None,
            })
    }
}

impl Statement {
    /// Returns the source span.
    pub fn span(&self) -> Span {
        match self {
            Self::Attribute(attribute) => attribute.span(),
            Self::Block(block) => block.span,
        }
    }
}

impl Attribute {
    /// From the name to the end of the value.
    pub fn span(&self) -> Span {
        self.name.span.to(self.value.span())
    }
}

impl Block {
    /// Returns the span of the name and label, which is used for errors about the whole block.
    pub fn header(&self) -> Span {
        let name = self.name.span();
        self.label
            .as_ref()
            .map_or(name, |label| name.to(label.span))
    }

    /// Returns the name and label joined by a dot, such as `otelcol.receiver.otlp.default`.
    pub fn id(&self) -> String {
        match &self.label {
            Some(label) => format!("{}.{}", self.name.dotted(), label.text),
            None => self.name.dotted(),
        }
    }
}

impl BlockName {
    /// Returns the parts joined by dots.
    pub fn dotted(&self) -> String {
        let parts: Vec<&str> = self.parts.iter().map(|part| part.text.as_str()).collect();
        parts.join(".")
    }

    /// From the first part to the last.
    pub fn span(&self) -> Span {
        let spans = self.parts.iter().map(|part| part.span);
        spans.reduce(Span::to).unwrap_or_default()
    }
}

impl Expr {
    /// Returns the source span.
    pub fn span(&self) -> Span {
        match self {
            Self::Literal(literal) => literal.span,
            Self::Ident(ident) => ident.span,
            Self::Array(array) => array.span,
            Self::Object(object) => object.span,
            Self::Access(access) => access.value.span().to(access.name.span),
            Self::Index(index) => Span::new(index.value.span().start, index.close + 1),
            Self::Call(call) => Span::new(call.function.span().start, call.close + 1),
            Self::Unary(unary) => unary.operator_span.to(unary.operand.span()),
            Self::Binary(binary) => binary.left.span().to(binary.right.span()),
            Self::Paren(paren) => paren.span,
            Self::Invalid(span) => *span,
        }
    }
}

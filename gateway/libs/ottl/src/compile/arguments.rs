//! Matches and checks call arguments against a function's parameters.

use super::{Compiler, unknown};
use crate::error::nearest;
use crate::eval::{Expr, Lambda};
use crate::functions::{Argument, Function, Glob, Kind, Parameter};
use crate::tree::{Expression, Node};
use crate::{CompileError, EvalError, Value, coerce};

type CallArgument = (Option<String>, Expression);

impl Compiler {
    /// Compiles the arguments and returns them in parameter order.
    pub(super) fn arguments(
        &mut self,
        at: usize,
        function: &'static Function,
        given: &[CallArgument],
    ) -> Result<Vec<Argument>, CompileError> {
        let parameters = function.parameters;
        let needed = parameters
            .iter()
            .filter(|parameter| !parameter.is_optional)
            .count();
        if given.len() < needed || given.len() > parameters.len() {
            let names: Vec<&str> = parameters.iter().map(|parameter| parameter.name).collect();
            let message = format!(
                "incorrect number of arguments. Expected: {} Received: {}: {}({})",
                parameters.len(),
                given.len(),
                function.name,
                names.join(", ")
            );
            return Err(CompileError::new(at, message));
        }
        let mut arguments = vec![Argument::Absent; parameters.len()];
        let mut has_names = false;
        for (index, (name, value)) in given.iter().enumerate() {
            let index = match name {
                None if has_names => {
                    let message = "unnamed argument used after named argument";
                    return Err(CompileError::new(value.at, message));
                }
                None => index,
                Some(name) => {
                    has_names = true;
                    find(function, name).ok_or_else(|| {
                        let known = parameters.iter().map(|parameter| parameter.name);
                        let what = "no such parameter:";
                        CompileError::new(value.at, unknown(what, name, nearest(name, known)))
                    })?
                }
            };
            arguments[index] = self.argument(&parameters[index], value)?;
        }
        let missing = parameters
            .iter()
            .zip(&arguments)
            .find(|(parameter, argument)| {
                !parameter.is_optional && matches!(argument, Argument::Absent)
            });
        match missing {
            Some((parameter, _)) => {
                let message = format!("{} requires the argument {}", function.name, parameter.name);
                Err(CompileError::new(at, message))
            }
            None => Ok(arguments),
        }
    }

    fn argument(
        &mut self,
        parameter: &Parameter,
        given: &Expression,
    ) -> Result<Argument, CompileError> {
        let invalid = |why: &str| CompileError::new(given.at, format!("{} {why}", parameter.name));
        let compile = self.target.compile;
        let argument = match (parameter.kind, &given.node) {
            (Kind::Path, Node::Path(segments)) if !self.is_local(&segments[0].name) => {
                let path = self.place(given.at, segments)?;
                if path.place.is_fixed() {
                    return Err(invalid("is read-only and cannot be modified"));
                }
                Argument::Path(path)
            }
            (Kind::Path, _) => return Err(invalid("must be a path")),
            (
                Kind::Anys | Kind::Texts | Kind::TextLikes | Kind::WrittenTexts,
                Node::List(values),
            ) => {
                let values = values.iter().map(|value| {
                    let compiled = self.value(value)?;
                    if parameter.kind == Kind::WrittenTexts
                        && !matches!(compiled, Expr::Literal(Value::Text(_)))
                    {
                        return Err(CompileError::new(value.at, "must be a string"));
                    }
                    if parameter.kind == Kind::Texts {
                        check(Kind::Text, &compiled, value.at)?;
                    }
                    Ok(compiled)
                });
                Argument::List(values.collect::<Result<_, _>>()?)
            }
            (Kind::WrittenDoubles, Node::List(values)) => {
                let values = values.iter().map(|value| match self.value(value)? {
                    number @ Expr::Literal(Value::Double(_) | Value::Int(_)) => Ok(number),
                    _ => Err(CompileError::new(value.at, "must be a float")),
                });
                Argument::List(values.collect::<Result<_, _>>()?)
            }
            (
                Kind::Anys
                | Kind::Texts
                | Kind::TextLikes
                | Kind::WrittenTexts
                | Kind::WrittenDoubles,
                _,
            ) => {
                return Err(invalid("must be a list literal, such as [\"a\", \"b\"]"));
            }
            (Kind::Function, Node::Name(name)) => {
                let function = self.function(name).filter(|function| !function.is_editor());
                let function = function
                    .ok_or_else(|| invalid(&format!("refers to the undefined function {name}")))?;
                if function.parameters.len() != 1 {
                    return Err(invalid("must be a function of one argument"));
                }
                Argument::Function(function)
            }
            (Kind::Function, _) => return Err(invalid("must be a function name, such as SHA256")),
            (Kind::Lambda(arity), Node::Lambda(names, body)) => {
                if names.len() != arity {
                    let found = names.len();
                    return Err(invalid(&format!(
                        "should be defined with exactly {arity} formal(s), but has {found}"
                    )));
                }
                Argument::Lambda(self.lambda(names, body)?)
            }
            (Kind::Lambda(_), _) => {
                return Err(invalid("must be a lambda, such as (key, value) => value"));
            }
            (kind, _) => {
                let value = self.value(given)?;
                check(kind, &value, given.at)?;
                match (kind, value) {
                    (Kind::Pattern, Expr::Literal(Value::Text(source))) => {
                        let pattern = compile(&source)
                            .map_err(|error| invalid(&format!("is invalid: {error}")))?;
                        Argument::Pattern(pattern)
                    }
                    (Kind::Pattern, value) => Argument::PatternOf(value, compile),
                    (Kind::Glob, Expr::Literal(Value::Text(source))) => {
                        Argument::Glob(Glob::new(&source).map_err(|error| invalid(&error))?)
                    }
                    (Kind::Glob, value) => Argument::GlobOf(value),
                    (_, value) => Argument::Value(value),
                }
            }
        };
        Ok(argument)
    }

    fn lambda(&mut self, names: &[String], body: &Expression) -> Result<Lambda, CompileError> {
        let is_twice =
            |(index, name): (usize, &String)| name != "_" && names[..index].contains(name);
        if names.iter().enumerate().any(is_twice) {
            return Err(CompileError::new(
                body.at,
                "two parameters have the same name",
            ));
        }
        self.locals.push(names.to_vec());
        let compiled = match &body.node {
            Node::Compare(..) | Node::Not(_) | Node::All(_) | Node::Any(_) => {
                let condition = self.condition(body);
                condition.map(|condition| Expr::Condition(Box::new(condition)))
            }
            _ => self.value(body),
        };
        self.locals.pop();
        Ok(Lambda {
            names: names.to_vec(),
            body: compiled?,
        })
    }
}

/// Finds a parameter by name, ignoring case and underscores.
fn find(function: &Function, name: &str) -> Option<usize> {
    let plain = |name: &str| name.replace('_', "").to_ascii_lowercase();
    let mut parameters = function.parameters.iter();
    parameters.position(|parameter| plain(parameter.name) == plain(name))
}

/// Rejects a literal of the wrong type.
fn check(kind: Kind, value: &Expr, at: usize) -> Result<(), CompileError> {
    let must = |is_true: bool, what: &str| {
        if is_true {
            Ok(())
        } else {
            Err(CompileError::new(at, format!("must be {what}")))
        }
    };
    let literal = value.literal();
    let is_written = |is_kind: fn(&Value<'_>) -> bool| literal.is_some_and(is_kind);
    match kind {
        Kind::WrittenText => must(
            is_written(|value| matches!(value, Value::Text(_))),
            "a string",
        ),
        Kind::WrittenInt => must(is_written(|value| matches!(value, Value::Int(_))), "an int"),
        Kind::WrittenBool => must(
            is_written(|value| matches!(value, Value::Bool(_))),
            "a bool",
        ),
        Kind::WrittenDouble => must(
            is_written(|value| matches!(value, Value::Double(_) | Value::Int(_))),
            "a float",
        ),
        _ => {
            let Some(value) = literal else {
                return Ok(());
            };
            let coerced: Result<(), EvalError> = match kind {
                Kind::Text | Kind::Pattern | Kind::Glob => coerce::text(value.borrowed()).map(drop),
                Kind::Int => coerce::int(value).map(drop),
                Kind::IntLike => coerce::int_like(value).map(drop),
                Kind::DoubleLike => coerce::double_like(value).map(drop),
                Kind::BoolLike => coerce::boolean_like(value).map(drop),
                Kind::BytesLike => coerce::bytes_like(value.borrowed()).map(drop),
                Kind::Time => coerce::time(value.borrowed()).map(drop),
                Kind::Duration => coerce::duration(value).map(drop),
                Kind::Map => coerce::map(value.borrowed()).map(drop),
                Kind::List => coerce::list(value.borrowed()).map(drop),
                _ => Ok(()),
            };
            coerced.map_err(|failure| CompileError::new(at, failure.to_string()))
        }
    }
}

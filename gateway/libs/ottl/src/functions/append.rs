//! List editors.

use super::editors::{inputs, target};
use super::{Argument, Function, Kind, editor, optional, required};
use crate::context::Context;
use crate::eval::Scope;
use crate::{EvalError, Value, coerce};

pub(super) const TABLE: &[Function] = &[
    editor(
        "append",
        &[
            required("target", Kind::Path),
            optional("value", Kind::Any),
            optional("values", Kind::Anys),
        ],
        append,
    )
    .checked(|arguments, _| match arguments {
        [_, Argument::Absent, Argument::Absent] => Err(
            "at least one of the optional arguments ('value' or 'values') must be provided"
                .to_owned(),
        ),
        _ => Ok(()),
    }),
    editor(
        "delete_index",
        &[
            required("target", Kind::Path),
            required("start_index", Kind::Int),
            optional("end_index", Kind::Int),
        ],
        delete_index,
    ),
];

/// A target that is not a list becomes the first element of one.
fn append(arguments: &[Argument], context: &mut Context<'_>) -> Result<(), EvalError> {
    let target = target(arguments)?;
    let scope = Scope::of(context);
    let mut list = match target.get(scope)? {
        Value::Nil => Vec::new(),
        Value::List(values) => values,
        value => vec![value],
    };
    let inputs = inputs(arguments, context);
    if inputs.has(1) {
        list.push(inputs.any(1)?);
    }
    for value in inputs.parts(2) {
        list.push(value.get(scope)?);
    }
    let list = Value::List(list).into_owned();
    target.set(context, &list)
}

fn delete_index(arguments: &[Argument], context: &mut Context<'_>) -> Result<(), EvalError> {
    let target = target(arguments)?;
    let mut list = coerce::list(target.get(Scope::of(context))?.into_owned())?;
    let inputs = inputs(arguments, context);
    let start = inputs.int(1)?;
    let end = inputs.int_or(2, start.saturating_add(1))?;
    let length = list.len();
    let size = length as i64;
    if (start, end) != (0, size) {
        let message = if start < 0 || start >= size {
            format!("startIndex {start} out of bounds for slice of length {length}")
        } else if end < start {
            format!("endIndex {end} cannot be less than startIndex {start}")
        } else if end > size {
            format!("deletion range [{start}:{end}] out of bounds for slice of length {length}")
        } else {
            String::new()
        };
        if !message.is_empty() {
            return Err(EvalError::new(message));
        }
    }
    list.drain(start as usize..end as usize);
    target.set(context, &Value::List(list))
}

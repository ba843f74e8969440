//! List editors.

use super::editors::{inputs, target};
use super::{CompiledArgument, OttlFunction, ParameterKind, editor, optional, required};
use crate::context::EvalContext;
use crate::error::CheckError;
use crate::eval::EvalScope;
use crate::{EvalError, Value, coerce};

pub(super) const TABLE: &[OttlFunction] = &[
    editor(
        "append",
        &[
            required("target", ParameterKind::Path),
            optional("value", ParameterKind::Any),
            optional("values", ParameterKind::Anys),
        ],
        append,
    )
    .checked(|arguments, _| match arguments {
        [_, CompiledArgument::Absent, CompiledArgument::Absent] => Err(CheckError::invalid(
            "at least one of the optional arguments ('value' or 'values') must be provided",
        )),
        _ => Ok(()),
    }),
    editor(
        "delete_index",
        &[
            required("target", ParameterKind::Path),
            required("start_index", ParameterKind::Int),
            optional("end_index", ParameterKind::Int),
        ],
        delete_index,
    ),
];

/// A target that is not a list becomes the first element of one.
fn append(arguments: &[CompiledArgument], context: &mut EvalContext<'_>) -> Result<(), EvalError> {
    let target = target(arguments)?;
    let scope = EvalScope::new(context);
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

fn delete_index(
    arguments: &[CompiledArgument],
    context: &mut EvalContext<'_>,
) -> Result<(), EvalError> {
    let target = target(arguments)?;
    let mut list = coerce::list(target.get(EvalScope::new(context))?.into_owned())?;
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

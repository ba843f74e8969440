//! Stores values that borrow from the item that they are stored in.
//!
//! The borrow has to end before the item changes. Encoding the value into a reusable buffer ends it
//! without allocating each string.

use std::mem;

use super::{FieldType, PathKey, ResolvedPath, write::set_encoded_attributes};
use crate::context::EvalContext;
use crate::eval::EvalScope;
use crate::functions::{CompiledArgument, Convert, FunctionInputs};
use crate::value::MapBuilder;
use crate::{EvalError, Value, coerce};

impl ResolvedPath {
    /// Sets the path to the result of `evaluate`, unless that is nil.
    pub(crate) fn assign(
        &self,
        context: &mut EvalContext<'_>,
        arguments: &[CompiledArgument],
        evaluate: Convert,
    ) -> Result<(), EvalError> {
        let mut buffer = mem::take(&mut context.memory);
        buffer.clear();
        let value = evaluate(FunctionInputs::new(arguments, EvalScope::new(context)))?;

        if matches!(value, Value::Nil) {
            drop(value);
        } else if let Some((number, key)) = self.encoded_target(context) {
            value.encode(&mut buffer)?;
            drop(value);
            let record = context.frame_mut(self.field.frame);
            match key {
                Some(key) => record.set_attribute(number, key, &buffer),
                None => record.set_bytes(number, &buffer),
            }
        } else if let (Value::Map(map), Some((frame, number))) = (&value, self.attributes(context))
        {
            map.encode(&mut buffer)?;
            drop(value);
            set_encoded_attributes(context.frame_mut(frame), number, &buffer);
        } else {
            let value = value.into_owned();
            self.set_owned(context, value)?;
        }

        context.memory = buffer;
        Ok(())
    }

    /// Like [`Self::set`], but moves the value into the cache instead of copying the whole cache.
    fn set_owned(
        &self,
        context: &mut EvalContext<'_>,
        value: Value<'static>,
    ) -> Result<(), EvalError> {
        match (self.field.form, &*self.keys, value) {
            (FieldType::Cache, [], Value::Map(map)) => context.cache = map,
            (FieldType::Cache, [PathKey::Text(key)], value) => {
                context.cache.set(key.clone(), value)
            }
            (_, _, value) => self.set(context, &value)?,
        }
        Ok(())
    }

    /// Merges the map that `evaluate` returns into the map at this path. `is_wanted` selects the
    /// entries by whether their key exists.
    pub(crate) fn merge(
        &self,
        context: &mut EvalContext<'_>,
        arguments: &[CompiledArgument],
        evaluate: Convert,
        is_wanted: impl Fn(bool) -> bool,
    ) -> Result<(), EvalError> {
        let mut entries = mem::take(&mut context.merge_buffer);
        let source = evaluate(FunctionInputs::new(arguments, EvalScope::new(context)))?;
        let source = coerce::map(source)?;

        if let Some((frame, number)) = self.attributes(context) {
            for (key, value) in &source.0 {
                entries.push(key, value);
            }
            drop(source);
            context
                .frame_mut(frame)
                .merge_attributes(number, &entries, is_wanted)?;

            entries.clear();
            context.merge_buffer = entries;
            return Ok(());
        }

        let source = source.into_owned();
        context.merge_buffer = entries;
        let mut target = MapBuilder::from(match (self.field.form, &*self.keys) {
            (FieldType::Cache, []) => mem::take(&mut context.cache),
            _ => self.map(context)?,
        });
        for (key, value) in source.0 {
            if is_wanted(target.get(&key).is_some()) {
                target.set(key, value);
            }
        }
        self.set_owned(context, target.into())
    }
}

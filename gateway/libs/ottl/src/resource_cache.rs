//! Evaluates expressions that depend only on the resource once, instead of once per item.

use std::cell::OnceCell;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::eval::{EvalScope, Expr};
use crate::{EvalError, Value};

/// Of two expressions that share a slot, only the first is cached.
const SLOTS: usize = 64;

/// Bounds the memory of the cache, which is not charged to the request.
const TEXT_BYTES_MAX: usize = 1024;

/// An expression's ID and its value.
type CacheSlot = OnceCell<(usize, Value<'static>)>;

/// The values for the current resource. The slots are allocated on first use.
#[derive(Debug, Default)]
pub(crate) struct ResourceCache(OnceCell<Vec<CacheSlot>>);

impl ResourceCache {
    pub(crate) fn clear(&mut self) {
        self.0.take();
    }

    fn slot(&self, id: usize) -> &CacheSlot {
        let allocate = || (0..SLOTS).map(|_| CacheSlot::new()).collect();
        &self.0.get_or_init(allocate)[id % SLOTS]
    }
}

/// An expression that has the same value for all items of a resource.
#[derive(Clone, Debug)]
pub(crate) struct ResourceExpr {
    /// Unique in the process, because separately compiled conditions can share a cache.
    id: usize,
    expression: Expr,
}

impl ResourceExpr {
    pub(crate) fn new(expression: Expr) -> Self {
        static NEXT_ID: AtomicUsize = AtomicUsize::new(0);
        Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            expression,
        }
    }

    /// Errors are not cached, because they are reported for each item.
    pub(crate) fn get<'v>(&'v self, scope: EvalScope<'v>) -> Result<Value<'v>, EvalError> {
        let slot = scope.context.resource_cache.slot(self.id);
        if let Some((id, value)) = slot.get()
            && *id == self.id
        {
            return Ok(value.borrowed());
        }

        let value = self.expression.get(scope)?;
        let is_small = match &value {
            Value::Text(text) => text.len() <= TEXT_BYTES_MAX,
            Value::Bytes(_) | Value::List(_) | Value::Map(_) | Value::Messages(..) => false,
            _ => true,
        };
        if is_small {
            slot.get_or_init(|| (self.id, value.borrowed().into_owned()));
        }
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compile::CompileTarget;
    use crate::context::{ClientInfo, ContextLevel, EvalContext};
    use crate::functions::FunctionRegistry;
    use crate::path::PathSyntax;

    #[test]
    fn only_expressions_without_item_inputs_are_cached() {
        use ContextLevel::{Metric, Resource, Span};
        for (level, text, expected) in [
            (Span, r#"resource.attributes["a"]"#, true),
            (Span, r#"IsMatch(resource.attributes["a"], "b")"#, true),
            (Span, r#"Split(resource.attributes["a"], "-")[0]"#, true),
            (Span, r#"Duration("1s")"#, true),
            (Span, "resource.attributes[name]", false),
            (Span, r#"Split(resource.attributes["a"], "-")[kind]"#, false),
            (
                Span,
                r#"Concat([resource.attributes["a"], name], "")"#,
                false,
            ),
            (Span, r#"String(cache["a"])"#, false),
            (Span, "String(UUID())", false),
            (Span, "UnixNano(Now())", false),
            (Span, "IsRootSpan()", false),
            (Metric, r#"HasAttrKeyOnDatapoint("a")"#, false),
            (Resource, r#"attributes["a"]"#, false),
        ] {
            let target = CompileTarget {
                level,
                names: PathSyntax::Short,
                functions: FunctionRegistry::Conditions,
                compile: |source| regex::Regex::new(source).map_err(crate::RegexError::new),
            };
            let is_cached = matches!(target.value(text).unwrap(), Expr::PerResource(_));
            assert_eq!(is_cached, expected, "{text}");
        }
    }

    #[test]
    fn expressions_that_share_a_slot_keep_their_values() {
        let client = ClientInfo::default();
        let context = EvalContext::new(&client);
        for id in [0, SLOTS, 0, SLOTS] {
            let expression = Expr::Literal(Value::Int(id as i64));
            let cached = ResourceExpr { id, expression };
            let value = cached.get(EvalScope::new(&context)).unwrap();
            assert_eq!(crate::coerce::int(&value).unwrap(), id as i64);
        }
    }
}

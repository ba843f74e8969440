//! Function values and the evaluation budget.

use std::cell::Cell;
use std::fmt;
use std::sync::Arc;

use crate::value::{FromValue, Value};

/// Resource limits for one evaluation. The language has no loops, so only a pathological expression
/// reaches them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of evaluated expressions and processed elements. Ten million take about a
    /// second.
    pub steps: u64,
    /// Maximum total size of the strings that operators and functions produce, in bytes.
    pub text_bytes: u64,
}

/// The remaining budget of an evaluation.
#[derive(Debug)]
pub struct Budget {
    limits: Limits,
    steps: Cell<u64>,
    text_bytes: Cell<u64>,
}

/// An error from a function call.
#[derive(Clone, Debug, PartialEq)]
pub struct FunctionError {
    /// The zero-based index of the invalid argument, if any.
    pub argument: Option<usize>,
    /// The message. For an invalid argument it follows the argument's text, as in "should be
    /// string, got number".
    pub message: String,
}

type Body = dyn Fn(&Arguments<'_>) -> Result<Value, FunctionError> + Send + Sync;

/// A callable value.
#[derive(Clone)]
pub struct Function {
    inner: Arc<FunctionInner>,
}

struct FunctionInner {
    name: String,
    arguments_min: usize,
    arguments_max: Option<usize>,
    body: Box<Body>,
}

/// The arguments of a call.
#[derive(Debug)]
pub struct Arguments<'a> {
    values: &'a [Value],
    budget: &'a Budget,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            steps: 10_000_000,
            text_bytes: 16 << 20,
        }
    }
}

impl Budget {
    /// Creates a full budget.
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            steps: Cell::new(limits.steps),
            text_bytes: Cell::new(limits.text_bytes),
        }
    }

    /// Charges steps to the budget.
    ///
    /// # Errors
    /// Fails if the step limit is exceeded.
    pub fn take_steps(&self, count: usize) -> Result<(), String> {
        let left = self.steps.get().checked_sub(count as u64);
        self.steps.set(left.unwrap_or(0));
        left.map(drop).ok_or_else(|| {
            format!(
                "the evaluation takes too long (limit: steps, {})",
                self.limits.steps
            )
        })
    }

    /// Charges string bytes to the budget.
    ///
    /// # Errors
    /// Fails if the string size limit is exceeded.
    pub fn take_text(&self, bytes: usize) -> Result<(), String> {
        let left = self.text_bytes.get().checked_sub(bytes as u64);
        self.text_bytes.set(left.unwrap_or(0));
        left.map(drop).ok_or_else(|| {
            format!(
                "the evaluation produces too much string data (limit: text, {} bytes)",
                self.limits.text_bytes
            )
        })
    }

    /// Returns the remaining string budget in bytes, so that a function can check it before
    /// allocating.
    pub fn text_left(&self) -> usize {
        usize::try_from(self.text_bytes.get()).unwrap_or(usize::MAX)
    }
}

impl FunctionError {
    /// Creates an error about the whole call.
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            argument: None,
            message: message.into(),
        }
    }

    /// Creates an error about one argument.
    pub fn argument(index: usize, message: impl Into<String>) -> Self {
        Self {
            argument: Some(index),
            message: message.into(),
        }
    }
}

impl From<String> for FunctionError {
    fn from(message: String) -> Self {
        Self::new(message)
    }
}

impl Function {
    /// Creates a function with a fixed number of arguments.
    pub fn new(
        name: impl Into<String>,
        arguments: usize,
        body: impl Fn(&Arguments<'_>) -> Result<Value, FunctionError> + Send + Sync + 'static,
    ) -> Self {
        Self::with_arity(name, arguments, Some(arguments), body)
    }

    /// Creates a function with a minimum and an optional maximum number of arguments.
    pub fn with_arity(
        name: impl Into<String>,
        arguments_min: usize,
        arguments_max: Option<usize>,
        body: impl Fn(&Arguments<'_>) -> Result<Value, FunctionError> + Send + Sync + 'static,
    ) -> Self {
        let name = name.into();
        let body = Box::new(body);
        Self {
            inner: Arc::new(FunctionInner {
                name,
                arguments_min,
                arguments_max,
                body,
            }),
        }
    }

    /// The full name: `string.format`.
    pub fn name(&self) -> &str {
        &self.inner.name
    }

    /// Calls the function after checking the argument count. If any argument is unknown, the result
    /// is unknown.
    ///
    /// # Errors
    /// Fails if an argument is invalid or the function fails.
    pub fn call(&self, values: &[Value], budget: &Budget) -> Result<Value, FunctionError> {
        let FunctionInner {
            name,
            arguments_min,
            arguments_max,
            body,
        } = &*self.inner;
        if values.len() < *arguments_min || arguments_max.is_some_and(|max| values.len() > max) {
            let wanted = match arguments_max {
                Some(max) if max == arguments_min => format!("{max}"),
                Some(max) => format!("{arguments_min} to {max}"),
                None => format!("at least {arguments_min}"),
            };
            let message = format!("{name} takes {wanted} arguments, got {}", values.len());
            return Err(FunctionError::new(message));
        }
        if values.iter().any(Value::has_unknown) {
            return Ok(Value::Unknown);
        }
        body(&Arguments { values, budget })
    }
}

impl fmt::Debug for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Function({})", self.name())
    }
}

impl Arguments<'_> {
    /// Returns the argument values.
    pub fn values(&self) -> &[Value] {
        self.values
    }

    /// The budget of the evaluation.
    pub fn budget(&self) -> &Budget {
        self.budget
    }

    /// Converts an argument to a Rust type.
    ///
    /// # Errors
    /// Fails if the conversion fails.
    pub fn get<T: FromValue>(&self, index: usize) -> Result<T, FunctionError> {
        let value = self.values.get(index).unwrap_or(&Value::Null);
        T::from_value(value).map_err(|error| FunctionError::argument(index, error.to_string()))
    }

    /// Returns a string result and charges it to the budget.
    ///
    /// # Errors
    /// Fails if the string size limit is exceeded.
    pub fn text(&self, text: String) -> Result<Value, FunctionError> {
        self.budget.take_text(text.len())?;
        Ok(text.into())
    }
}

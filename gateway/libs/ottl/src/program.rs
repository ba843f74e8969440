//! Groups of statements and conditions that are applied to whole requests.

mod partition;
mod profiles;

use std::mem;

use protos::{BufferCharge, MemoryMeter, Signal, Unmetered};

use crate::compile::{CompileTarget, CompiledStatement, belongs, combines_points, infer};
use crate::context::{ClientInfo, ContextLevel, EvalContext};
use crate::eval::{Condition, EvalScope};
use crate::functions::{Compile, FunctionRegistry};
use crate::item_memory::ItemMemory;
use crate::path::PathSyntax;
use crate::value::OrderedMap;
use crate::walk::{ItemVisitor, walk};
use crate::{CompileError, EvalError};

/// How an error in a statement or condition is handled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ErrorMode {
    /// The request fails.
    Propagate,
    /// The error is reported, and the next statement runs.
    #[default]
    Ignore,
    /// The next statement runs.
    Silent,
}

/// Receives each ignored error, with the source of the statement or condition.
pub type Report<'r> = &'r mut dyn FnMut(&str, &EvalError);

/// An invalid statement or condition.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", error.explain(text))]
pub struct StatementError {
    /// Its source.
    pub text: String,
    /// The error.
    pub error: CompileError,
}

/// The `cache` maps, one per context, that last for a whole request instead of one item.
#[derive(Debug, Default)]
pub struct SharedCaches([OrderedMap<'static>; ContextLevel::ALL.len()]);

/// Statements that run in order in one context.
#[derive(Clone, Debug)]
pub struct StatementSequence {
    signal: Signal,
    level: ContextLevel,
    mode: ErrorMode,
    /// An item must meet one of these. If empty, every item matches.
    conditions: Vec<(String, Condition)>,
    statements: Vec<CompiledStatement>,
    shares_cache: bool,
}

impl StatementSequence {
    /// Compiles statements for the context `level`, or for the context that their paths imply. If
    /// there are `conditions`, the statements run only on items that meet one of them.
    ///
    /// # Errors
    /// Returns every invalid statement and condition.
    pub fn new(
        signal: Signal,
        level: Option<ContextLevel>,
        statements: &[impl AsRef<str>],
        conditions: &[impl AsRef<str>],
        mode: ErrorMode,
        compile: Compile,
    ) -> Result<Self, Vec<StatementError>> {
        let statements: Vec<&str> = statements.iter().map(AsRef::as_ref).collect();
        let conditions: Vec<&str> = conditions.iter().map(AsRef::as_ref).collect();
        let functions = FunctionRegistry::Transform;
        let (level, names) = find_level(signal, level, functions, &statements, &conditions)?;
        let target = CompileTarget {
            level,
            names,
            functions,
            compile,
        };

        let mut errors = Vec::new();
        let compiled = statements
            .iter()
            .map(|text| compile_text(text, |text| target.statement(text)));
        let statements = collect_valid(compiled, &mut errors);

        let target = CompileTarget {
            functions: FunctionRegistry::Conditions,
            ..target
        };
        let compiled = conditions.iter().map(|text| {
            let condition = compile_text(text, |text| target.condition(text))?;
            Ok(((*text).to_owned(), condition))
        });
        let conditions = collect_valid(compiled, &mut errors);

        if errors.is_empty() {
            Ok(Self {
                signal,
                level,
                mode,
                conditions,
                statements,
                shares_cache: false,
            })
        } else {
            Err(errors)
        }
    }

    /// Sets whether `cache` is the context's map in [`SharedCaches`].
    #[must_use]
    pub fn with_shared_cache(mut self, shares_cache: bool) -> Self {
        self.shares_cache = shares_cache;
        self
    }

    /// The context that the statements run in.
    pub fn level(&self) -> ContextLevel {
        self.level
    }

    /// The text of each statement and condition.
    pub fn sources(&self) -> impl Iterator<Item = &str> {
        let statements = self.statements.iter().map(|statement| &*statement.text);
        statements.chain(self.conditions.iter().map(|(text, _)| &**text))
    }

    /// Whether the result for a data point can depend on other points of its resource. This parses
    /// the statements again.
    pub fn combines_points(&self) -> bool {
        let statements = self.statements.iter().map(|statement| &*statement.text);
        let conditions = self.conditions.iter().map(|(text, _)| &**text);
        self.signal == Signal::Metrics && combines_points(self.level, statements, conditions)
    }

    /// Applies the statements to a request that has passed [`protos::check`]. Returns `None` if
    /// nothing changed.
    ///
    /// # Errors
    /// With [`ErrorMode::Propagate`], returns the first error.
    pub fn apply(
        &self,
        body: &[u8],
        client: &ClientInfo,
        report: Report<'_>,
    ) -> Result<Option<Vec<u8>>, EvalError> {
        self.apply_metered(body, client, report, &mut Unmetered)
    }

    /// Like [`StatementSequence::apply`], and charges the output and parsed values to `meter`.
    ///
    /// # Errors
    /// Also fails, in any error mode, if the meter denies memory.
    pub fn apply_metered(
        &self,
        body: &[u8],
        client: &ClientInfo,
        report: Report<'_>,
        meter: &mut dyn MemoryMeter,
    ) -> Result<Option<Vec<u8>>, EvalError> {
        self.apply_with_caches(body, client, report, meter, &mut SharedCaches::default())
    }

    /// Like [`StatementSequence::apply_metered`], for one of several sequences that share `caches`.
    ///
    /// # Errors
    /// As for [`StatementSequence::apply_metered`].
    pub fn apply_with_caches(
        &self,
        body: &[u8],
        client: &ClientInfo,
        report: Report<'_>,
        meter: &mut dyn MemoryMeter,
        caches: &mut SharedCaches,
    ) -> Result<Option<Vec<u8>>, EvalError> {
        /// The memory for one item's parsed values that is not charged.
        const FREE_BYTES: usize = 1 << 20;
        let mut applied = StatementVisitor {
            statements: self,
            report,
            meter,
            charge: BufferCharge::default(),
            item_bytes_max: FREE_BYTES,
            item_bytes: 0,
            shared_cache: None,
        };
        let shared_cache = &mut caches.0[self.level as usize];

        // Functions have no access to the meter, so an item that needs more restarts the walk.
        let changed = loop {
            applied.item_bytes = 0;
            applied.shared_cache = self.shares_cache.then(|| shared_cache.clone());
            let changed = walk(self.signal, body, client, &mut applied);
            if applied.item_bytes <= applied.item_bytes_max {
                break changed;
            }
            let added =
                (applied.item_bytes - applied.item_bytes_max).max(applied.item_bytes_max / 2);
            applied.item_bytes_max += added;
            if !applied.meter.charge(added) {
                break changed;
            }
        };

        if let Some(cache) = applied.shared_cache.take() {
            *shared_cache = cache;
        }
        applied.meter.release(applied.item_bytes_max - FREE_BYTES);
        applied.charge.release(applied.meter);
        changed
    }
}

/// Determines the context, and whether paths need a context prefix.
fn find_level(
    signal: Signal,
    level: Option<ContextLevel>,
    functions: FunctionRegistry,
    statements: &[&str],
    conditions: &[&str],
) -> Result<(ContextLevel, PathSyntax), Vec<StatementError>> {
    let Some(level) = level else {
        let level = infer(signal, functions, statements, conditions);
        return level
            .map(|level| (level, PathSyntax::Full))
            .map_err(|error| vec![error]);
    };
    if belongs(level, signal) {
        return Ok((level, PathSyntax::Short));
    }
    let text = statements
        .first()
        .or(conditions.first())
        .map_or("", |text| text);
    let message = format!("{signal} have no context {}", level.name());
    Err(vec![StatementError {
        text: text.to_owned(),
        error: CompileError::new(0, message),
    }])
}

pub(crate) fn compile_text<T>(
    text: &str,
    read: impl Fn(&str) -> Result<T, CompileError>,
) -> Result<T, StatementError> {
    read(text).map_err(|error| StatementError {
        text: text.to_owned(),
        error,
    })
}

/// Returns the successes and appends the errors to `errors`.
pub(crate) fn collect_valid<T>(
    read: impl Iterator<Item = Result<T, StatementError>>,
    errors: &mut Vec<StatementError>,
) -> Vec<T> {
    read.filter_map(|read| read.map_err(|error| errors.push(error)).ok())
        .collect()
}

/// Whether the current item meets any of the conditions.
pub(crate) fn matches_any(
    conditions: &[(String, Condition)],
    mode: ErrorMode,
    context: &EvalContext<'_>,
    report: &mut dyn FnMut(&str, &EvalError),
) -> Result<bool, EvalError> {
    for (text, condition) in conditions {
        match condition.is_true(EvalScope::new(context)) {
            Ok(true) => return Ok(true),
            Ok(false) => {}
            Err(failure) => match mode {
                ErrorMode::Propagate => {
                    return Err(failure.within(format!("failed to eval condition: {text}")));
                }
                ErrorMode::Ignore => report(text, &failure),
                ErrorMode::Silent => {}
            },
        }
    }
    Ok(false)
}

struct StatementVisitor<'s, 'r> {
    statements: &'s StatementSequence,
    report: Report<'r>,
    meter: &'s mut dyn MemoryMeter,
    charge: BufferCharge,
    /// The memory that is granted for one item's parsed values.
    item_bytes_max: usize,
    /// The memory that the last item requested.
    item_bytes: usize,
    shared_cache: Option<OrderedMap<'static>>,
}

impl ItemVisitor for StatementVisitor<'_, '_> {
    fn allows_output(&mut self, bytes: usize) -> bool {
        self.charge.cover(bytes, self.meter)
    }

    fn wants(&self, level: ContextLevel) -> bool {
        level == self.statements.level
    }

    fn drops(&self) -> bool {
        false
    }

    fn visit(&mut self, _: ContextLevel, context: &mut EvalContext<'_>) -> Result<bool, EvalError> {
        context.item_memory = ItemMemory::new(self.item_bytes_max);
        if let Some(cache) = &mut self.shared_cache {
            // The values of earlier items can still be in the cache.
            context.item_memory.charge(self.item_bytes)?;
            context.cache = mem::take(cache);
        }
        let result = self.run_statements(context);
        if let Some(cache) = &mut self.shared_cache {
            *cache = mem::take(&mut context.cache);
        }
        self.item_bytes = context.item_memory.requested();
        context.item_memory.check()?;
        result
    }
}

impl StatementVisitor<'_, '_> {
    fn run_statements(&mut self, context: &mut EvalContext<'_>) -> Result<bool, EvalError> {
        let StatementSequence {
            mode,
            conditions,
            statements,
            ..
        } = self.statements;
        let mut report = |text: &str, error: &EvalError| {
            if context.item_memory.check().is_ok() {
                (self.report)(text, error);
            }
        };
        if !conditions.is_empty() && !matches_any(conditions, *mode, context, &mut report)? {
            return Ok(true);
        }

        for statement in statements {
            if let Err(failure) = statement.apply(context) {
                context.item_memory.check()?;
                let text = &statement.text;
                match mode {
                    _ if failure == EvalError::UNPARSED => (self.report)(text, &failure),
                    ErrorMode::Propagate => {
                        return Err(failure.within(format!("failed to execute statement: {text}")));
                    }
                    ErrorMode::Ignore => (self.report)(text, &failure),
                    ErrorMode::Silent => {}
                }
            }
        }
        Ok(true)
    }
}

/// Conditions in one context, combined with OR.
#[derive(Clone, Debug)]
pub struct ConditionSequence {
    /// Overrides the filter's error mode.
    mode: Option<ErrorMode>,
    level: ContextLevel,
    conditions: Vec<(String, Condition)>,
}

impl ConditionSequence {
    /// Compiles conditions for the context `level`.
    ///
    /// # Errors
    /// Returns every invalid condition.
    pub fn new(
        signal: Signal,
        level: ContextLevel,
        conditions: &[impl AsRef<str>],
        compile: Compile,
    ) -> Result<Self, Vec<StatementError>> {
        let texts: Vec<&str> = conditions.iter().map(AsRef::as_ref).collect();
        let (level, names) = find_level(
            signal,
            Some(level),
            FunctionRegistry::Conditions,
            &[],
            &texts,
        )?;
        Self::read(level, names, conditions, compile)
    }

    /// Sets an error mode that overrides the filter's.
    pub fn set_error_mode(&mut self, mode: ErrorMode) {
        self.mode = Some(mode);
    }

    /// Compiles conditions, inferring the context of each from its paths.
    ///
    /// # Errors
    /// Returns every invalid condition.
    pub fn infer(
        signal: Signal,
        conditions: &[impl AsRef<str>],
        compile: Compile,
    ) -> Result<Vec<Self>, Vec<StatementError>> {
        let mut errors = Vec::new();
        let read = conditions.iter().map(|text| {
            let text = text.as_ref();
            let found = find_level(signal, None, FunctionRegistry::Conditions, &[], &[text]);
            let (level, names) = found.map_err(|mut errors| errors.remove(0))?;
            Self::read(level, names, &[text], compile).map_err(|mut errors| errors.remove(0))
        });
        let read = collect_valid(read, &mut errors);
        if errors.is_empty() {
            Ok(read)
        } else {
            Err(errors)
        }
    }

    fn read(
        level: ContextLevel,
        names: PathSyntax,
        conditions: &[impl AsRef<str>],
        compile: Compile,
    ) -> Result<Self, Vec<StatementError>> {
        let target = CompileTarget {
            level,
            names,
            functions: FunctionRegistry::Conditions,
            compile,
        };
        let mut errors = Vec::new();
        let compiled = conditions.iter().map(|text| {
            let text = text.as_ref();
            let condition = compile_text(text, |text| target.condition(text))?;
            Ok((text.to_owned(), condition))
        });
        let conditions = collect_valid(compiled, &mut errors);
        if errors.is_empty() {
            Ok(Self {
                mode: None,
                level,
                conditions,
            })
        } else {
            Err(errors)
        }
    }
}

/// Conditions in any number of contexts.
#[derive(Clone, Debug)]
pub struct ConditionFilter {
    signal: Signal,
    mode: ErrorMode,
    conditions: Vec<ConditionSequence>,
}

impl ConditionFilter {
    /// Combines conditions into a filter.
    pub fn new(signal: Signal, mode: ErrorMode, conditions: Vec<ConditionSequence>) -> Self {
        Self {
            signal,
            mode,
            conditions,
        }
    }

    /// The text of each condition.
    pub fn sources(&self) -> impl Iterator<Item = &str> {
        let conditions = self.conditions.iter().flat_map(|it| &it.conditions);
        conditions.map(|(text, _)| &**text)
    }

    /// Like [`StatementSequence::combines_points`].
    pub fn combines_points(&self) -> bool {
        self.signal == Signal::Metrics
            && self.conditions.iter().any(|sequence| {
                let conditions = sequence.conditions.iter().map(|(text, _)| &**text);
                combines_points(sequence.level, std::iter::empty(), conditions)
            })
    }

    /// Removes matching items, and any metric, scope or resource that becomes empty. Returns `None`
    /// if nothing was removed.
    ///
    /// # Errors
    /// With [`ErrorMode::Propagate`], returns the first error.
    pub fn remove(
        &self,
        body: &[u8],
        client: &ClientInfo,
        report: Report<'_>,
    ) -> Result<Option<Vec<u8>>, EvalError> {
        let mut removal = RemovalVisitor {
            filter: self,
            report,
        };
        walk(self.signal, body, client, &mut removal)
    }

    /// Returns whether each log record, metric or span matches. An item also matches if its
    /// resource, its scope, or one of its events or data points does.
    ///
    /// # Errors
    /// With [`ErrorMode::Propagate`], returns the first error.
    pub fn find(
        &self,
        body: &[u8],
        client: &ClientInfo,
        report: Report<'_>,
    ) -> Result<Vec<bool>, EvalError> {
        let mut search = SearchVisitor {
            filter: self,
            report,
            around: [false; 2],
            found: Vec::new(),
        };
        walk(self.signal, body, client, &mut search)?;
        Ok(search.found)
    }

    fn meets(
        &self,
        level: ContextLevel,
        context: &EvalContext<'_>,
        report: &mut dyn FnMut(&str, &EvalError),
    ) -> Result<bool, EvalError> {
        let of_level = self.conditions.iter().filter(|some| some.level == level);
        for conditions in of_level {
            let mode = conditions.mode.unwrap_or(self.mode);
            if matches_any(&conditions.conditions, mode, context, report)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn has_conditions_for(&self, level: ContextLevel) -> bool {
        let mut conditions = self.conditions.iter();
        conditions.any(|some| some.level == level && !some.conditions.is_empty())
    }
}

struct RemovalVisitor<'s, 'r> {
    filter: &'s ConditionFilter,
    report: Report<'r>,
}

impl ItemVisitor for RemovalVisitor<'_, '_> {
    fn wants(&self, level: ContextLevel) -> bool {
        self.filter.has_conditions_for(level)
    }

    fn drops(&self) -> bool {
        true
    }

    fn visit(
        &mut self,
        level: ContextLevel,
        context: &mut EvalContext<'_>,
    ) -> Result<bool, EvalError> {
        let is_true = self.filter.meets(level, context, self.report)?;
        Ok(!is_true)
    }
}

struct SearchVisitor<'s, 'r> {
    filter: &'s ConditionFilter,
    report: Report<'r>,
    /// Whether the current resource and the current scope match.
    around: [bool; 2],
    found: Vec<bool>,
}

impl ItemVisitor for SearchVisitor<'_, '_> {
    fn wants(&self, level: ContextLevel) -> bool {
        is_item(level) || self.filter.has_conditions_for(level)
    }

    fn drops(&self) -> bool {
        false
    }

    fn visit(
        &mut self,
        level: ContextLevel,
        context: &mut EvalContext<'_>,
    ) -> Result<bool, EvalError> {
        let is_known = match level {
            ContextLevel::Resource | ContextLevel::Scope => false,
            _ if is_item(level) => self.around.contains(&true),
            _ => self.found.last() == Some(&true),
        };
        let is_true = is_known || self.filter.meets(level, context, self.report)?;
        match (level, self.found.last_mut()) {
            (ContextLevel::Resource, _) => self.around = [is_true, false],
            (ContextLevel::Scope, _) => self.around[1] = is_true,
            (
                ContextLevel::SpanEvent | ContextLevel::DataPoint | ContextLevel::Exemplar,
                Some(found),
            ) => *found = is_true,
            _ => self.found.push(is_true),
        }
        Ok(true)
    }
}

/// Whether the context is that of a log record, span or metric.
fn is_item(level: ContextLevel) -> bool {
    matches!(
        level,
        ContextLevel::Log | ContextLevel::Span | ContextLevel::Metric
    )
}

#[cfg(test)]
mod tests;

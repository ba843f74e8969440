//! Statements and conditions that belong together, applied to whole requests.

use protos::Signal;

use crate::compile::{Statement, Target, belongs, infer};
use crate::context::{Client, Context, Level};
use crate::eval::{Condition, Scope};
use crate::functions::{Compile, Functions};
use crate::path::Names;
use crate::walk::{Visitor, walk};
use crate::{Error, Failure};

/// What happens when a statement or condition fails for an item.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ErrorMode {
    /// The request is refused.
    Propagate,
    /// The next statement is applied, and the failure is reported.
    #[default]
    Ignore,
    /// The next statement is applied.
    Silent,
}

/// Takes failures that are passed over: the statement or condition, and why it failed.
pub type Report<'r> = &'r mut dyn FnMut(&str, &Failure);

/// A statement or condition that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wrong {
    /// The text as it was given.
    pub text: String,
    /// What is wrong with it.
    pub error: Error,
}

impl std::fmt::Display for Wrong {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.error.explain(&self.text))
    }
}

impl std::error::Error for Wrong {}

/// Statements about one kind of item, in their order.
#[derive(Clone, Debug)]
pub struct Statements {
    signal: Signal,
    level: Level,
    mode: ErrorMode,
    /// An item must meet one of them. All do if there are none.
    conditions: Vec<(String, Condition)>,
    statements: Vec<Statement>,
}

impl Statements {
    /// Reads statements about `level`, or about what their paths begin with. With `conditions` they apply
    /// only to items that meet one of these.
    ///
    /// # Errors
    /// All that are wrong.
    pub fn new(
        signal: Signal,
        level: Option<Level>,
        statements: &[impl AsRef<str>],
        conditions: &[impl AsRef<str>],
        mode: ErrorMode,
        compile: Compile,
    ) -> Result<Self, Vec<Wrong>> {
        let statements: Vec<&str> = statements.iter().map(AsRef::as_ref).collect();
        let conditions: Vec<&str> = conditions.iter().map(AsRef::as_ref).collect();
        let functions = Functions::Transform;
        let (level, names) = find_level(signal, level, functions, &statements, &conditions)?;
        let target = Target {
            level,
            names,
            functions,
            compile,
        };
        let mut wrong = Vec::new();
        let compiled = statements
            .iter()
            .map(|text| read(text, |text| target.statement(text)));
        let statements = keep(compiled, &mut wrong);
        let target = Target {
            functions: Functions::Conditions,
            ..target
        };
        let compiled = conditions.iter().map(|text| {
            let condition = read(text, |text| target.condition(text))?;
            Ok(((*text).to_owned(), condition))
        });
        let conditions = keep(compiled, &mut wrong);
        match wrong.is_empty() {
            true => Ok(Self {
                signal,
                level,
                mode,
                conditions,
                statements,
            }),
            false => Err(wrong),
        }
    }

    /// What they are about.
    pub fn level(&self) -> Level {
        self.level
    }

    /// Applies them to a request, which must have passed [`protos::check`]. None if it stays as it is.
    ///
    /// # Errors
    /// With [`ErrorMode::Propagate`], the first failure.
    pub fn apply(
        &self,
        body: &[u8],
        client: &Client,
        report: Report<'_>,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let mut applied = Applied {
            statements: self,
            report,
        };
        walk(self.signal, body, client, &mut applied)
    }
}

/// The context of statements, and how their paths are written.
fn find_level(
    signal: Signal,
    level: Option<Level>,
    functions: Functions,
    statements: &[&str],
    conditions: &[&str],
) -> Result<(Level, Names), Vec<Wrong>> {
    let Some(level) = level else {
        let texts = || statements.iter().chain(conditions);
        let level = infer(signal, functions, statements, conditions);
        return level
            .map(|level| (level, Names::Full))
            .map_err(|(index, error)| {
                let text = texts().nth(index).map_or("", |text| text).to_owned();
                vec![Wrong { text, error }]
            });
    };
    if belongs(level, signal) {
        return Ok((level, Names::Short));
    }
    let text = statements
        .first()
        .or(conditions.first())
        .map_or("", |text| text);
    let message = format!("{signal} have no context {}", level.name());
    Err(vec![Wrong {
        text: text.to_owned(),
        error: Error::new(0, message),
    }])
}

pub(crate) fn read<T>(text: &str, read: impl Fn(&str) -> Result<T, Error>) -> Result<T, Wrong> {
    read(text).map_err(|error| Wrong {
        text: text.to_owned(),
        error,
    })
}

/// What could be read. What could not goes to `wrong`.
pub(crate) fn keep<T>(
    read: impl Iterator<Item = Result<T, Wrong>>,
    wrong: &mut Vec<Wrong>,
) -> Vec<T> {
    read.filter_map(|read| read.map_err(|error| wrong.push(error)).ok())
        .collect()
}

/// Whether an item meets one of several conditions.
pub(crate) fn meets_one(
    conditions: &[(String, Condition)],
    mode: ErrorMode,
    context: &Context<'_>,
    report: &mut dyn FnMut(&str, &Failure),
) -> Result<bool, Failure> {
    for (text, condition) in conditions {
        match condition.is_met(Scope::of(context)) {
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

struct Applied<'s, 'r> {
    statements: &'s Statements,
    report: Report<'r>,
}

impl Visitor for Applied<'_, '_> {
    fn wants(&self, level: Level) -> bool {
        level == self.statements.level
    }

    fn drops(&self) -> bool {
        false
    }

    fn visit(&mut self, _: Level, context: &mut Context<'_>) -> Result<bool, Failure> {
        let Statements {
            mode,
            conditions,
            statements,
            ..
        } = self.statements;
        if !conditions.is_empty() && !meets_one(conditions, *mode, context, self.report)? {
            return Ok(true);
        }
        for statement in statements {
            if let Err(failure) = statement.apply(context) {
                let text = &statement.text;
                match mode {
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

/// Conditions about one kind of item, of which one is enough.
#[derive(Clone, Debug)]
pub struct Conditions {
    level: Level,
    conditions: Vec<(String, Condition)>,
}

impl Conditions {
    /// Reads conditions about `level`.
    ///
    /// # Errors
    /// All that are wrong.
    pub fn new(
        signal: Signal,
        level: Level,
        conditions: &[impl AsRef<str>],
        compile: Compile,
    ) -> Result<Self, Vec<Wrong>> {
        let texts: Vec<&str> = conditions.iter().map(AsRef::as_ref).collect();
        let (level, names) = find_level(signal, Some(level), Functions::Conditions, &[], &texts)?;
        Self::read(level, names, conditions, compile)
    }

    /// Reads conditions that say with their paths what they are about. They come by what that is.
    ///
    /// # Errors
    /// All that are wrong.
    pub fn infer(
        signal: Signal,
        conditions: &[impl AsRef<str>],
        compile: Compile,
    ) -> Result<Vec<Self>, Vec<Wrong>> {
        let mut wrong = Vec::new();
        let read = conditions.iter().map(|text| {
            let text = text.as_ref();
            let found = find_level(signal, None, Functions::Conditions, &[], &[text]);
            let (level, names) = found.map_err(|mut wrong| wrong.remove(0))?;
            Self::read(level, names, &[text], compile).map_err(|mut wrong| wrong.remove(0))
        });
        let read = keep(read, &mut wrong);
        match wrong.is_empty() {
            true => Ok(read),
            false => Err(wrong),
        }
    }

    fn read(
        level: Level,
        names: Names,
        conditions: &[impl AsRef<str>],
        compile: Compile,
    ) -> Result<Self, Vec<Wrong>> {
        let target = Target {
            level,
            names,
            functions: Functions::Conditions,
            compile,
        };
        let mut wrong = Vec::new();
        let compiled = conditions.iter().map(|text| {
            let text = text.as_ref();
            let condition = read(text, |text| target.condition(text))?;
            Ok((text.to_owned(), condition))
        });
        let conditions = keep(compiled, &mut wrong);
        match wrong.is_empty() {
            true => Ok(Self { level, conditions }),
            false => Err(wrong),
        }
    }
}

/// Conditions about items of several kinds.
#[derive(Clone, Debug)]
pub struct Filter {
    signal: Signal,
    mode: ErrorMode,
    conditions: Vec<Conditions>,
}

impl Filter {
    /// Puts conditions together.
    pub fn new(signal: Signal, mode: ErrorMode, conditions: Vec<Conditions>) -> Self {
        Self {
            signal,
            mode,
            conditions,
        }
    }

    /// Removes what meets a condition, and what then holds nothing. None if everything stays.
    ///
    /// # Errors
    /// With [`ErrorMode::Propagate`], the first failure.
    pub fn remove(
        &self,
        body: &[u8],
        client: &Client,
        report: Report<'_>,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let mut removal = Removal {
            filter: self,
            report,
        };
        walk(self.signal, body, client, &mut removal)
    }

    /// Which log records, metrics or spans meet a condition, by themselves, with a part of them or with
    /// what they are in.
    ///
    /// # Errors
    /// With [`ErrorMode::Propagate`], the first failure.
    pub fn find(
        &self,
        body: &[u8],
        client: &Client,
        report: Report<'_>,
    ) -> Result<Vec<bool>, Failure> {
        let mut search = Search {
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
        level: Level,
        context: &Context<'_>,
        report: &mut dyn FnMut(&str, &Failure),
    ) -> Result<bool, Failure> {
        let of_level = self.conditions.iter().filter(|some| some.level == level);
        for conditions in of_level {
            if meets_one(&conditions.conditions, self.mode, context, report)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn asks_about(&self, level: Level) -> bool {
        let mut conditions = self.conditions.iter();
        conditions.any(|some| some.level == level && !some.conditions.is_empty())
    }
}

struct Removal<'s, 'r> {
    filter: &'s Filter,
    report: Report<'r>,
}

impl Visitor for Removal<'_, '_> {
    fn wants(&self, level: Level) -> bool {
        self.filter.asks_about(level)
    }

    fn drops(&self) -> bool {
        true
    }

    fn visit(&mut self, level: Level, context: &mut Context<'_>) -> Result<bool, Failure> {
        let is_met = self.filter.meets(level, context, self.report)?;
        Ok(!is_met)
    }
}

struct Search<'s, 'r> {
    filter: &'s Filter,
    report: Report<'r>,
    /// Whether the present resource and the present scope do.
    around: [bool; 2],
    found: Vec<bool>,
}

impl Visitor for Search<'_, '_> {
    fn wants(&self, level: Level) -> bool {
        is_item(level) || self.filter.asks_about(level)
    }

    fn drops(&self) -> bool {
        false
    }

    fn visit(&mut self, level: Level, context: &mut Context<'_>) -> Result<bool, Failure> {
        let is_known = match level {
            Level::Resource | Level::Scope => false,
            _ if is_item(level) => self.around.contains(&true),
            _ => self.found.last() == Some(&true),
        };
        let is_met = is_known || self.filter.meets(level, context, self.report)?;
        match (level, self.found.last_mut()) {
            (Level::Resource, _) => self.around = [is_met, false],
            (Level::Scope, _) => self.around[1] = is_met,
            (Level::SpanEvent | Level::DataPoint | Level::Exemplar, Some(found)) => *found = is_met,
            _ => self.found.push(is_met),
        }
        Ok(true)
    }
}

/// Whether it is what requests consist of.
fn is_item(level: Level) -> bool {
    matches!(level, Level::Log | Level::Span | Level::Metric)
}

#[cfg(test)]
mod tests;

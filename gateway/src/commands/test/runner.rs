//! Runs one test: starts its configuration, sends the inputs at their scheduled times, and checks
//! the outputs.

use std::{
    collections::{BTreeMap, HashMap},
    fs,
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime},
};

use config::import;
use engine::graph::ComponentError;
use support::clock;
use syntax::{
    Object, SourceFile, Value,
    ast::Statement,
    did_you_mean,
    stdlib::{Environment, Library, System},
};
use tokio::runtime;

use super::{
    super::sources::ConfigSources,
    base_directory, check,
    file::{ExpectedOutput, TestCase, TestFile, TestInput},
    harness::{PausedClock, TestHarness, are_targets},
};
use crate::{
    cli::ConfigOptions,
    error::CommandError,
    graph::{ModuleContent, Stability, TestMode},
    test_mode,
};

/// How long to wait for tasks to finish after a test.
const GRACE: Duration = Duration::from_secs(1);

/// Memory budget for the test's WAL, which holds only small amounts of data.
const LOG_BYTES: u64 = 32 << 20;

/// A step of a test.
enum TestEvent {
    /// Sends input to a component.
    SendInput(TestInput, Vec<String>),
    /// Checks a component's output.
    CheckOutput(ExpectedOutput, Option<Vec<Value>>),
}

/// The schedule of a test.
struct TestPlan {
    /// The steps in order, each with its time relative to the start.
    events: Vec<(Duration, TestEvent)>,
    /// Mock exports by component ID.
    exports: HashMap<String, Object>,
}

/// Runs a test and returns its failure messages.
///
/// # Errors
/// Fails if the test cannot be set up.
pub(super) fn run(
    file: &TestFile,
    test: &TestCase,
    options: &ConfigOptions,
) -> Result<Vec<String>, CommandError> {
    let files = load_configuration(file, test, options)?;
    let begin = test.time.parse::<jiff::Timestamp>();
    let begin = begin.map_err(|_| {
        format!(
            "invalid time {:?}: expected a value such as 2026-01-01T00:00:00Z",
            test.time
        )
    });
    let begin = SystemTime::from(begin?);
    let TestPlan { events, exports } = plan_events(file, test)?;
    let test_mode = TestMode {
        part: test_mode::component_role,
        handle: test_mode::handle,
        exports,
        modules: load_modules(file, test, &files)?,
        library: test_library(&test.environment),
    };
    let stability = options.stability.into();
    with_harness(&files, stability, test_mode, begin, async |harness| {
        run_steps(harness, events).await
    })
}

/// Starts a configuration in isolation at the simulated time `begin`, and runs `play` against it.
///
/// # Errors
/// Returns configuration errors, setup errors and the error of `play`.
pub(super) fn with_harness<T>(
    files: &[SourceFile],
    stability: Stability,
    test_mode: TestMode,
    begin: SystemTime,
    run_steps: impl AsyncFnOnce(TestHarness) -> Result<T, CommandError>,
) -> Result<T, CommandError> {
    let directory = tempfile::tempdir()?;
    let mut storage = wal::Options::new(directory.path()).within(LOG_BYTES);
    storage.disk_reserve_bytes = 0;
    let wal = wal::Wal::open(storage)?;
    let runtime = runtime::Builder::new_current_thread()
        // Without the I/O driver, components cannot open sockets.
        .enable_time()
        .start_paused(true)
        .build()?;
    let result = runtime.block_on(async {
        let paused_clock = PausedClock::begin();
        clock::set(begin);
        ottl::set_clock(clock::timestamp);
        otelcol_shared::instance_id::fix_for_tests();
        let harness =
            TestHarness::build(files, stability, test_mode, wal.clone(), paused_clock).await;
        run_steps(harness?).await
    });
    runtime.shutdown_timeout(GRACE);
    wal.close();
    result
}

/// Runs the steps in order.
async fn run_steps(
    mut harness: TestHarness,
    events: Vec<(Duration, TestEvent)>,
) -> Result<Vec<String>, CommandError> {
    for (_, event) in &events {
        if let TestEvent::CheckOutput(output, data) = event
            && !harness.has_targets(&output.from, data.as_deref().unwrap_or_default())
        {
            harness.watch(&output.from).await?;
        }
    }
    let mut now = Duration::ZERO;
    let mut failures = Vec::new();
    for (at, event) in events {
        if at > now {
            harness.pass(at - now).await;
            now = at;
        }
        match event {
            TestEvent::SendInput(input, texts) => {
                harness.send_input(&input.to, &texts, &input.tenant).await?
            }
            TestEvent::CheckOutput(output, data) => {
                failures.extend(check::check_output(&mut harness, &output, data).await?);
            }
        }
    }
    failures.extend(harness.refusals());
    Ok(failures)
}

/// Loads the configuration named by the test or its file, plus the components defined in the test
/// file.
fn load_configuration(
    file: &TestFile,
    test: &TestCase,
    options: &ConfigOptions,
) -> Result<Vec<SourceFile>, CommandError> {
    let mut files = Vec::new();
    if let Some(path) = test.config.as_ref().or(file.config.as_ref()) {
        let path = base_directory(file.source.name()).join(path);
        files = ConfigSources::new(Some(path))
            .with_format(options)
            .with_variables(test.environment.clone())
            .read()?;
    }
    files.extend(file.components.clone());
    if files.is_empty() {
        Err("the test has no configuration; add config = \"config.alloy\"".into())
    } else {
        Ok(files)
    }
}

/// Loads the test's replacement modules, by import ID.
fn load_modules(
    file: &TestFile,
    test: &TestCase,
    files: &[SourceFile],
) -> Result<HashMap<String, ModuleContent>, CommandError> {
    let parsed = files.iter().map(|file| syntax::parse(file).0);
    let statements = parsed.flat_map(|file| file.body.statements);
    let imports = statements.filter_map(|statement| match statement {
        Statement::Block(block) => Some(block.id()).filter(|id| id.starts_with("import.")),
        Statement::Attribute(_) => None,
    });
    let imports: Vec<String> = imports.collect();
    let given = test.modules.iter().map(|(id, path)| {
        // Imports nested in modules are not known until those modules are loaded.
        if !id.contains('/') && !imports.contains(id) {
            let known = imports.iter().map(|id| &**id);
            let note = did_you_mean(id, known).map_or(String::new(), |hint| format!("; {hint}"));
            return Err(format!("unknown import {id}{note}").into());
        }
        let module = import::file::module(&base_directory(file.source.name()).join(path))
            .map_err(ComponentError::into_boxed)?;
        Ok((id.clone(), module))
    });
    given.collect()
}

/// Builds the schedule of a test.
fn plan_events(file: &TestFile, test: &TestCase) -> Result<TestPlan, CommandError> {
    let directory = base_directory(file.source.name());
    let first = test.first.iter().map(|(to, data)| TestInput {
        to: to.clone(),
        data: data.clone(),
        ..TestInput::default()
    });

    let mut events = Vec::new();
    let mut exports = HashMap::new();
    for mut input in first.chain(test.inputs.iter().cloned()) {
        if are_targets(&input.data) {
            let targets = Value::array(std::mem::take(&mut input.data));
            input.exports.insert("targets", targets);
        }
        let mut texts = expect_strings(&input.data)
            .map_err(|reason| format!("input to {}: {reason}", input.to))?;
        if let Some(path) = &input.file {
            texts.extend(read_data_file(&directory.join(path))?);
        }
        if !input.exports.is_empty() {
            if !input.at.is_zero() {
                let reason = "mock exports apply from the start of the test and cannot have `at`";
                return Err(format!("input to {}: {reason}", input.to).into());
            }
            exports.insert(input.to.clone(), input.exports.clone());
        }
        if !texts.is_empty() {
            events.push((input.at, TestEvent::SendInput(input, texts)));
        }
    }

    let last = test.last.iter().map(|(from, data)| ExpectedOutput {
        from: from.clone(),
        data: Some(data.clone()),
        ..ExpectedOutput::default()
    });
    let outputs: Vec<ExpectedOutput> = test.outputs.iter().cloned().chain(last).collect();
    if outputs.is_empty() {
        return Err("the test has no expectations; add outputs".into());
    }

    let times = events.iter().map(|(at, _)| *at);
    let times = times.chain(outputs.iter().filter_map(|output| output.at));
    let end = times.max().unwrap_or_default();
    for output in outputs {
        let mut data = output.data.clone();
        if let Some(path) = &output.file {
            let more = read_data_file(&directory.join(path))?;
            data.get_or_insert_default()
                .extend(more.into_iter().map(Value::from));
        }
        events.push((
            output.at.unwrap_or(end),
            TestEvent::CheckOutput(output, data),
        ));
    }

    // The sort is stable, so inputs precede checks at the same time.
    events.sort_by_key(|(at, _)| *at);
    Ok(TestPlan { events, exports })
}

/// Converts values to strings.
///
/// # Errors
/// Fails if a value is not a string.
pub(super) fn expect_strings(data: &[Value]) -> Result<Vec<String>, CommandError> {
    let text = |value: &Value| match value {
        Value::String(text) => Ok(text.to_string()),
        other => Err(format!("expected strings, got {}", other.describe()).into()),
    };
    data.iter().map(text).collect()
}

/// Reads a data file: one JSON request, or one item per line.
fn read_data_file(path: &Path) -> Result<Vec<String>, CommandError> {
    let text = fs::read_to_string(path);
    let text = text.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    if serde_json::from_str::<serde_json::Value>(&text).is_ok() {
        return Ok(vec![text]);
    }
    Ok(text.lines().map(ToOwned::to_owned).collect())
}

/// The process environment, overridden by a test's variables.
struct TestEnvironment(BTreeMap<String, String>);

impl Environment for TestEnvironment {
    fn variable(&self, name: &str) -> Option<String> {
        self.0.get(name).cloned().or_else(|| System.variable(name))
    }

    fn hostname(&self) -> Option<String> {
        System.hostname()
    }
}

fn test_library(environment: &BTreeMap<String, String>) -> Library {
    let environment = Arc::new(TestEnvironment(environment.clone()));
    Library::new(environment, env!("CARGO_PKG_VERSION"))
}

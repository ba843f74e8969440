//! Finds the queries in rule files, Kubernetes objects, dashboards and query logs.
//!
//! Prometheus and all versions of Grafana call a query `expr`, so every such field counts, however
//! deep it is. A layout that this code does not know therefore hides no query.

use std::{rc::Rc, sync::LazyLock, time::Duration};

use promql_parser::util::{parse_duration, unquote_string};
use regex::Regex;
use serde_json::{Map, Value};

use crate::{
    Query, QuerySet,
    variables::{DashboardVariables, STRING, compile},
};

/// The types of Grafana's data sources that are known not to use PromQL.
const OTHER_SOURCE_TYPES: [&str; 22] = [
    "__expr__",
    "elasticsearch",
    "grafana-clickhouse-datasource",
    "grafana-opensearch-datasource",
    "grafana-postgresql-datasource",
    "grafana-pyroscope-datasource",
    "grafana-testdata-datasource",
    "graphite",
    "influxdb",
    "jaeger",
    "loki",
    "mssql",
    "mysql",
    "opentsdb",
    "parca",
    "phlare",
    "postgres",
    "tempo",
    "testdata",
    "victorialogs-datasource",
    "victoriametrics-logs-datasource",
    "zipkin",
];

/// A file that cannot be read completely, so that some of its queries would be missed.
#[derive(Debug, thiserror::Error)]
pub enum DocumentError {
    /// The JSON is invalid.
    #[error("{0} is not valid JSON: {1}")]
    Json(String, serde_json::Error),
    /// The YAML is invalid.
    #[error("{0} is not valid YAML: {1}")]
    Yaml(String, Box<serde_saphyr::Error>),
    /// The set has more queries than its limit.
    #[error("{0} brings the number of queries above the limit of {1}")]
    TooManyQueries(String, usize),
}

/// What a value inherits from the objects around it.
#[derive(Clone, Default)]
struct ValueContext<'a> {
    file: &'a str,
    dashboard: Option<&'a str>,
    variables: Option<Rc<DashboardVariables>>,
    /// The kind and the name of the innermost panel, variable or annotation.
    element: Option<(&'static str, &'a str)>,
    /// The field whose list has the value.
    list: &'a str,
    source_type: Option<String>,
    rule_offset: Duration,
}

impl QuerySet {
    /// Adds the queries of a file, and returns their number.
    ///
    /// # Errors
    /// If the file, or one that is embedded in it, is neither JSON nor YAML.
    pub fn read(&mut self, file: &str, text: &str) -> Result<usize, DocumentError> {
        let before = self.occurrences;
        let context = ValueContext {
            file,
            ..ValueContext::default()
        };
        let text = text.trim_start();
        let (first_line, rest) = text.split_once('\n').unwrap_or((text, ""));
        if !text.starts_with(['{', '[']) {
            for document in parse_yaml(file, text)? {
                self.visit(&document, &context)?;
            }
        } else if !rest.trim().is_empty() && serde_json::from_str::<Value>(first_line).is_ok() {
            self.read_lines(text, &context)?;
        } else {
            let document = serde_json::from_str(text);
            let document = document.map_err(|error| DocumentError::Json(file.to_owned(), error))?;
            self.visit(&document, &context)?;
        }
        Ok(self.occurrences - before)
    }

    /// Reads a log, in which a crash or a write in progress can leave an incomplete line.
    fn read_lines(&mut self, text: &str, context: &ValueContext<'_>) -> Result<(), DocumentError> {
        let mut invalid_lines = Vec::new();
        for (line, number) in text.lines().zip(1..) {
            match serde_json::from_str(line) {
                Ok(document) => self.visit(&document, context)?,
                Err(_) if line.trim().is_empty() => {}
                Err(_) => invalid_lines.push(number),
            }
        }
        if let Some(first) = invalid_lines.first() {
            let (file, count) = (context.file, invalid_lines.len());
            self.unread.push(format!(
                "{file}: skipped the lines that are not valid JSON, from line {first} ({count} in all)"
            ));
        }
        Ok(())
    }

    fn visit(&mut self, value: &Value, outer: &ValueContext<'_>) -> Result<(), DocumentError> {
        let object = match value {
            Value::Array(items) => return items.iter().try_for_each(|it| self.visit(it, outer)),
            Value::Object(object) => object,
            _ => return Ok(()),
        };
        if let Some(limit) = self.limit.filter(|limit| self.queries().len() > *limit) {
            return Err(DocumentError::TooManyQueries(outer.file.to_owned(), limit));
        }
        let context = outer.enter(object);
        self.read_embedded_files(value, context.file)?;
        self.note_library_panel(value, &context);

        let text_of = |field: &str| value[field].as_str();
        if let Some(query) = value["params"]["query"].as_str() {
            self.add_logged_query(query, value, context.file);
        } else if let Some(name) = text_of("record").or(text_of("alert")) {
            self.add_rule(name, value, &context);
        } else if let Some(query) = text_of("expr").or_else(|| context.variable_query(value)) {
            self.add_panel_query(query, &context);
        } else if context.variables.is_none() {
            // Autoscalers, Perses and the rules API have their own names for a query.
            let fields = object.iter();
            let queries = fields.filter(|(field, _)| *field == "query" || field.ends_with("Query"));
            for query in queries.filter_map(|(_, query)| query.as_str()) {
                self.add_panel_query(query, &context);
            }
        }

        for (field, inner) in object {
            if inner.is_object() || inner.is_array() {
                let list = match field.as_str() {
                    "params" if inner["query"].is_string() => continue,
                    "list" | "spec" | "query" => context.list,
                    field => field,
                };
                let context = context.clone();
                self.visit(inner, &ValueContext { list, ..context })?;
            }
        }
        Ok(())
    }

    /// Reads the entries of a ConfigMap, and the dashboards of Grafana's operator and Helm chart.
    fn read_embedded_files(&mut self, object: &Value, file: &str) -> Result<(), DocumentError> {
        if let Some(text) = object["json"]
            .as_str()
            .filter(|text| text.contains("\"expr\""))
        {
            self.read(file, text)?;
        }

        // The items of a list can lack their kind.
        let name = object["metadata"]["name"].as_str();
        let Some(kind) = object["kind"].as_str().or(name.map(|_| "ConfigMap")) else {
            return Ok(());
        };
        let name = name.unwrap_or_default();
        let place = format!("{file}, {kind} {name}");
        let is_unreadable = match kind {
            "ConfigMap" => object["binaryData"].is_object(),
            "GrafanaDashboard" => !object["spec"]["json"].is_string(),
            _ => return Ok(()),
        };
        if is_unreadable {
            let doubt = format!("{place} has compressed or external data, which was not read");
            self.unread.push(doubt);
        }
        for (key, text) in object["data"].as_object().into_iter().flatten() {
            let text = text.as_str().unwrap_or_default();
            // The other entries can be in any format.
            if ["expr", "query", "Query"]
                .iter()
                .any(|it| text.contains(it))
                && text.contains(':')
            {
                let entry = format!("{place}, entry {key}");
                let is_document = [".json", ".yaml", ".yml"]
                    .iter()
                    .any(|it| key.ends_with(it));
                match self.read(&entry, text) {
                    Err(error) if is_document => return Err(error),
                    Err(_) => self
                        .unread
                        .push(format!("{entry} is neither JSON nor YAML")),
                    Ok(_) => {}
                }
            }
        }
        Ok(())
    }

    fn note_library_panel(&mut self, object: &Value, context: &ValueContext<'_>) {
        if let Some(uid) = object["uid"]
            .as_str()
            .filter(|_| object["model"].is_object())
        {
            self.defined_panels.insert(uid.to_owned());
        }
        let panel = &object["libraryPanel"];
        if let Some(uid) = panel["uid"].as_str() {
            let name = panel["name"].as_str().unwrap_or(uid);
            let context = ValueContext {
                element: Some(("library panel", name)),
                ..context.clone()
            };
            self.used_panels.push((uid.to_owned(), context.origin()));
        }
    }

    fn add_logged_query(&mut self, text: &str, entry: &Value, file: &str) {
        self.occurrences += 1;
        if self.logged.insert(text.to_owned()) {
            let origin = match entry["ruleGroup"]["name"].as_str() {
                Some(group) => format!("{file}, rule group {group:?}"),
                None => file.to_owned(),
            };
            self.add(Query {
                origin,
                ..Query::new(text, None)
            });
        }
    }

    fn add_rule(&mut self, name: &str, rule: &Value, context: &ValueContext<'_>) {
        /// The first string in an action of a template that calls `query`.
        static TEMPLATE_QUERY: LazyLock<Regex> = LazyLock::new(|| {
            compile(&format!(
                r#"\{{\{{[^{{}}"`]*?(?:\bquery\b[^{{}}"`]*({STRING})|({STRING})[^{{}}]*\|\s*query\b)"#
            ))
        });
        static CALL: LazyLock<Regex> = LazyLock::new(|| compile(r"\{\{[^{}]*\bquery\b"));
        static ASSIGNMENT: LazyLock<Regex> =
            LazyLock::new(|| compile(&format!(r":=[\s(]*(?:printf?\s+)?({STRING})")));
        static FORMAT_VERB: LazyLock<Regex> = LazyLock::new(|| compile("%[sv]"));

        let Some(text) = rule["expr"].as_str() else {
            return;
        };
        if rule["record"].is_string() {
            self.recorded.insert(name.to_owned());
        }
        let origin = format!("{}, rule {name:?}", context.file);
        self.occurrences += 1;
        self.add(Query {
            origin: origin.clone(),
            rule_offset: Some(context.rule_offset),
            ..Query::new(text, None)
        });

        let templates = [&rule["annotations"], &rule["labels"]].map(Value::as_object);
        for (field, template) in templates.into_iter().flatten().flatten() {
            let template = template.as_str().unwrap_or_default();
            // The query can also be built in a variable.
            let pattern = if TEMPLATE_QUERY.is_match(template) {
                &TEMPLATE_QUERY
            } else if CALL.is_match(template) {
                &ASSIGNMENT
            } else {
                continue;
            };
            for found in pattern.captures_iter(template) {
                let (_, [literal]) = found.extract();
                let text = unquote_string(literal).unwrap_or_else(|_| literal.to_owned());
                let text = FORMAT_VERB.replace_all(&text, "$${argument}");
                self.add(Query {
                    origin: format!("{origin}, template of {field}"),
                    ..Query::new(&text, Some(&DashboardVariables::default()))
                });
            }
        }
    }

    fn add_panel_query(&mut self, text: &str, context: &ValueContext<'_>) {
        let source_type = context.source_type.as_deref().unwrap_or_default();
        if text.trim().is_empty() || OTHER_SOURCE_TYPES.contains(&source_type) {
            return;
        }
        self.occurrences += 1;
        self.add(Query {
            origin: context.origin(),
            ..Query::new(text, Some(&context.variables.clone().unwrap_or_default()))
        });
    }
}

impl<'a> ValueContext<'a> {
    fn enter(&self, object: &'a Map<String, Value>) -> Self {
        let mut context = self.clone();
        let text_of = |field: &str| object.get(field)?.as_str();

        let has = |field: &str| object.contains_key(field);
        // Rows, and some generated panels, have `panels` too.
        let may_be_dashboard =
            self.variables.is_none() && ["elements", "panels", "rows"].into_iter().any(has);
        if has("templating") || may_be_dashboard {
            let variables = read_variables(object);
            context.variables = Some(Rc::new(variables));
            context.dashboard = text_of("title");
        } else if let Some(name) = text_of("name").filter(|_| self.is_in_variables()) {
            context.element.get_or_insert(("variable", name));
        } else if let Some(name) = text_of("name").filter(|_| self.list == "annotations") {
            context.element.get_or_insert(("annotation", name));
        } else if let Some(title) = text_of("title") {
            context.element = Some(("panel", title));
        }

        // Grafana's newer schema has the type as the `group` of a query.
        if let Some(group) = text_of("group").filter(|_| text_of("kind") == Some("DataQuery")) {
            context.source_type = Some(group.to_owned());
        } else if let Some(source) = object.get("datasource").filter(|it| !it.is_null()) {
            // The data source of a row has no effect, and that of a target only in a mixed panel.
            let is_row = text_of("type") == Some("row");
            let is_stale =
                self.list == "targets" && self.source_type.as_deref() == Some("prometheus");
            if !is_row && !is_stale {
                context.source_type = context.find_source_type(source);
            }
        }
        if let Some(offset) = text_of("query_offset").or(text_of("evaluation_delay")) {
            context.rule_offset = parse_duration(offset).unwrap_or_default();
        }
        context
    }

    /// A variable decides, because a panel's own `type` is not updated if the variable changes.
    fn find_source_type(&self, source: &Value) -> Option<String> {
        let uid = source["uid"]
            .as_str()
            .or(source.as_str())
            .unwrap_or_default();
        let variable = uid.strip_prefix('$').zip(self.variables.as_ref());
        let of_variable = variable
            .and_then(|(name, all)| all.source_types.get(name.trim_matches(['{', '}'])).cloned());
        of_variable.or_else(|| source["type"].as_str().map(str::to_owned))
    }

    fn is_in_variables(&self) -> bool {
        matches!(self.list, "templating" | "variables")
    }

    /// The query of a variable is a string, or an object with that string.
    fn variable_query<'v>(&self, object: &'v Value) -> Option<&'v str> {
        let is_query = object["type"] == "query" || object.get("name").is_none();
        let query = object["query"].as_str();
        let query = query.or(object["__legacyStringValue"].as_str());
        query.filter(|_| self.is_in_variables() && is_query)
    }

    fn origin(&self) -> String {
        let dashboard = self.dashboard.map(|title| ("dashboard", title));
        let parts = dashboard.into_iter().chain(self.element);
        parts.fold(self.file.to_owned(), |origin, (kind, name)| {
            format!("{origin}, {kind} {name:?}")
        })
    }
}

fn read_variables(object: &Map<String, Value>) -> DashboardVariables {
    let list = |value: Option<&'_ Value>| value.and_then(Value::as_array).cloned();
    let mut variables = DashboardVariables::default();
    for input in list(object.get("__inputs")).iter().flatten() {
        variables.define(input["type"].as_str().unwrap_or_default(), input);
    }
    let templating = object.get("templating").map(|it| &it["list"]);
    for variable in list(templating.or(object.get("variables")))
        .iter()
        .flatten()
    {
        match variable["kind"].as_str() {
            Some(kind) => variables.define(kind, &variable["spec"]),
            None => variables.define(variable["type"].as_str().unwrap_or_default(), variable),
        }
    }
    variables
}

fn parse_yaml(file: &str, text: &str) -> Result<Vec<Value>, DocumentError> {
    // Rule files are generated, and can be large. Only the expansion of aliases keeps its limits.
    let options = serde_saphyr::options! {
        with_snippet: false,
        strict_booleans: true,
        budget: serde_saphyr::budget! {
            enforce_alias_anchor_ratio: false,
            max_documents: usize::MAX,
            max_events: usize::MAX,
            max_nodes: usize::MAX,
            max_total_scalar_bytes: usize::MAX,
        },
    };
    serde_saphyr::from_str_multiple_with_options(text, options)
        .map_err(|error| DocumentError::Yaml(file.to_owned(), Box::new(error)))
}

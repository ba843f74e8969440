//! Renders arguments, exports and debug information in configuration syntax. Repeated blocks become
//! tables.

use maud::{Markup, html};

use crate::{Pagination, frame::name, units};

/// A value.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub enum DisplayValue {
    /// `null`, a number or a boolean, shown verbatim.
    Plain(String),
    /// A string.
    Text(String),
    /// A value that cannot be displayed: a secret or a capsule.
    Opaque(String),
    /// `[...]`
    Array(Vec<Self>),
    /// The first items of an array, and the number of all its items.
    Truncated(Vec<Self>, usize),
    /// `{...}`
    Object(Vec<(String, Self)>),
}

/// An attribute or a block.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub enum DisplayStatement {
    /// `name = value`
    Attribute(String, DisplayValue),
    /// `name "label" { ... }`
    Block {
        /// The block name, such as `endpoint`.
        name: String,
        /// The label, which may be empty.
        label: String,
        /// The statements in the block.
        body: Vec<Self>,
    },
}

/// Number of array items shown without expanding the list.
const ITEMS_SHOWN: usize = 8;

/// Maximum number of table rows on a page. Browsers are slow with thousands, and
/// pages refresh every few seconds.
const SHOWN_MAX: usize = 200;

/// Maximum number of characters shown of a string.
const LETTERS_MAX: usize = 2000;

/// A longer value is split across lines.
const LINE_LENGTH: usize = 72;

/// Minimum number of rows for a table to get a search field.
const ROWS_SEARCHED: usize = 8;

/// Renders a body with one statement per line.
pub(crate) fn code(body: &[DisplayStatement]) -> Markup {
    html! { div.code { (render_statements(body)) } }
}

fn render_statements(body: &[DisplayStatement]) -> Markup {
    html! {
        @for statement in body {
            @match statement {
                DisplayStatement::Attribute(name, value) => div { b { (name) } " = " (render_value(value)) },
                DisplayStatement::Block { name, label, body } => div {
                    b.block { (name) } " "
                    @if !label.is_empty() { i { (quoted(label)) } " " }
                    "{"
                    @if !body.is_empty() { div.inner { (render_statements(body)) } }
                    "}"
                },
            }
        }
    }
}

fn render_value(value: &DisplayValue) -> Markup {
    let is_long = inline_length(value) > LINE_LENGTH;
    html! {
        @match value {
            DisplayValue::Plain(text) => span.plain { (text) },
            DisplayValue::Text(text) => (render_string(text)),
            DisplayValue::Opaque(text) => span.opaque { (truncate_text(text)) },
            DisplayValue::Array(items) | DisplayValue::Truncated(items, _) => {
                @let count = match value { DisplayValue::Truncated(_, count) => *count, _ => items.len() };
                "["
                @if is_long || count > items.len() {
                    div.inner {
                        (render_lines(&items[..items.len().min(ITEMS_SHOWN)]))
                    }
                    @if items.len() > ITEMS_SHOWN {
                        details.inner {
                            summary { (count - ITEMS_SHOWN) " more" }
                            (render_lines(&items[ITEMS_SHOWN..]))
                            (truncation_note(items.len(), count, "items"))
                        }
                    }
                } @else {
                    @for (number, item) in items.iter().enumerate() {
                        @if number > 0 { ", " }
                        (render_value(item))
                    }
                }
                "]"
            },
            DisplayValue::Object(fields) => {
                "{"
                @if is_long {
                    div.inner {
                        @for (name, value) in fields { div { (name) " = " (render_value(value)) "," } }
                    }
                } @else {
                    @for (number, (name, value)) in fields.iter().enumerate() {
                        @if number > 0 { "," }
                        " " (name) " = " (render_value(value))
                    }
                    @if !fields.is_empty() { " " }
                }
                "}"
            },
        }
    }
}

/// Renders a quoted string, truncated if it is long.
fn render_string(text: &str) -> Markup {
    html! {
        @match text.char_indices().nth(LETTERS_MAX) {
            None => i { (quoted(text)) },
            Some((end, _)) => {
                i { (quoted(&text[..end])) } " "
                span.opaque { "and " (units::bytes((text.len() - end) as u64)) " more (see the API)" }
            },
        }
    }
}

/// Truncates an unquoted string if it is long.
fn truncate_text(text: &str) -> String {
    match text.char_indices().nth(LETTERS_MAX) {
        None => text.to_owned(),
        Some((end, _)) => {
            let more = units::bytes((text.len() - end) as u64);
            format!("{} and {more} more (see the API)", &text[..end])
        }
    }
}

/// Renders a note if a list was truncated.
fn truncation_note(shown: usize, count: usize, what: &str) -> Markup {
    html! {
        @if count > shown {
            p.note { "Showing the first " (shown) " of " (units::whole(count as u64)) " " (what) ". The API returns all of them." }
        }
    }
}

fn render_lines(items: &[DisplayValue]) -> Markup {
    html! { @for item in items { div { (render_value(item)) "," } } }
}

fn inline_length(value: &DisplayValue) -> usize {
    match value {
        DisplayValue::Plain(text) | DisplayValue::Text(text) | DisplayValue::Opaque(text) => {
            text.len()
        }
        DisplayValue::Array(items) | DisplayValue::Truncated(items, _) => {
            items.iter().map(|item| inline_length(item) + 2).sum()
        }
        DisplayValue::Object(fields) => {
            let field =
                |(name, value): &(String, DisplayValue)| name.len() + inline_length(value) + 5;
            fields.iter().map(field).sum()
        }
    }
}

/// Quotes a string in configuration syntax.
fn quoted(text: &str) -> String {
    let mut quoted = String::from("\"");
    for letter in text.chars() {
        match letter {
            '"' => quoted.push_str("\\\""),
            '\\' => quoted.push_str("\\\\"),
            '\n' => quoted.push_str("\\n"),
            letter if letter.is_control() => quoted.extend(letter.escape_unicode()),
            letter => quoted.push(letter),
        }
    }
    quoted.push('"');
    quoted
}

/// The part of a component's debug information that its page shows.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct DebugTables {
    tables: Vec<DebugTable>,
    /// The statements that are not table rows.
    rest: Vec<DisplayStatement>,
    search: String,
    /// The number of statements before the search.
    count: usize,
}

/// The blocks with one name that match the search.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
struct DebugTable {
    name: String,
    /// The rows with an error, and the rows without.
    rows: [Vec<Vec<DisplayStatement>>; 2],
    count: usize,
    pages: Pagination,
}

impl DebugTables {
    /// Groups blocks of the same name as table rows, and keeps one page of those that match `search`.
    pub fn new(
        body: impl IntoIterator<Item = DisplayStatement>,
        search: &str,
        page: Option<usize>,
    ) -> Self {
        let rows_max = page.unwrap_or(1).max(1).saturating_mul(SHOWN_MAX);
        let terms: Vec<String> = search.split_whitespace().map(str::to_lowercase).collect();
        let mut info = Self {
            search: search.to_owned(),
            ..Self::default()
        };
        for statement in body {
            info.count += 1;
            match statement {
                DisplayStatement::Block { name, body, .. } if is_flat(&body) => {
                    info.add_row(name, body, &terms, rows_max)
                }
                other => info.rest.push(other),
            }
        }
        for table in &mut info.tables {
            table.pages = Pagination::new(page, SHOWN_MAX, table.count);
            let rows = std::mem::take(&mut table.rows).into_iter().flatten();
            for row in table.pages.select(rows) {
                let group = row_group(&row);
                table.rows[group].push(row);
            }
        }
        info
    }

    fn add_row(
        &mut self,
        name: String,
        row: Vec<DisplayStatement>,
        terms: &[String],
        rows_max: usize,
    ) {
        let index = self.tables.iter().position(|table| table.name == name);
        let index = index.unwrap_or_else(|| {
            self.tables.push(DebugTable {
                name,
                ..DebugTable::default()
            });
            self.tables.len() - 1
        });
        if terms.is_empty() || matches_terms(&row, terms) {
            let table = &mut self.tables[index];
            table.count += 1;
            let rows = &mut table.rows[row_group(&row)];
            if rows.len() < rows_max {
                rows.push(row);
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// `node` is the cluster member that the search and the links keep, or empty.
    pub(crate) fn render(&self, node: &str) -> Markup {
        html! {
            @if self.count >= ROWS_SEARCHED && !self.tables.is_empty() {
                form.search role="search" {
                    input type="search" name="q" value=(self.search) placeholder="Search" aria-label="Search" data-filter=".info";
                    @if !node.is_empty() { input type="hidden" name="node" value=(node); }
                    button { "Search" }
                }
            }
            @for table in &self.tables {
                (render_table(table))
                (table.pages.links("rows", "page", &[("node", node), ("q", self.search.as_str())]))
            }
            @if !self.rest.is_empty() { (code(&self.rest)) }
        }
    }
}

/// Returns a row's index in [`DebugTable::rows`].
fn row_group(row: &[DisplayStatement]) -> usize {
    usize::from(!row.iter().any(is_fault))
}

fn is_flat(body: &[DisplayStatement]) -> bool {
    body.iter()
        .all(|statement| matches!(statement, DisplayStatement::Attribute(..)))
}

/// The columns that are shown first.
const FIRST: [&str; 4] = ["health", "url", "last_error", "labels"];

/// Whether an attribute reports an error.
fn is_fault(statement: &DisplayStatement) -> bool {
    matches!(statement, DisplayStatement::Attribute(name, DisplayValue::Text(text)) if name == "last_error" && !text.is_empty())
}

/// Whether a row contains all search terms.
fn matches_terms(row: &[DisplayStatement], terms: &[String]) -> bool {
    fn add(value: &DisplayValue, text: &mut String) {
        match value {
            DisplayValue::Plain(found)
            | DisplayValue::Text(found)
            | DisplayValue::Opaque(found) => {
                text.push_str(&found.to_lowercase());
            }
            DisplayValue::Array(items) | DisplayValue::Truncated(items, _) => {
                items.iter().for_each(|item| add(item, text))
            }
            DisplayValue::Object(fields) => {
                for (name, value) in fields {
                    text.push_str(&format!(" {}=", name.to_lowercase()));
                    add(value, text);
                }
            }
        }
        text.push(' ');
    }
    let mut text = String::new();
    for statement in row {
        if let DisplayStatement::Attribute(_, value) = statement {
            add(value, &mut text);
        }
    }
    terms.iter().all(|word| text.contains(word))
}

fn render_table(table: &DebugTable) -> Markup {
    let rows: Vec<&Vec<DisplayStatement>> = table.rows.iter().flatten().collect();

    let mut columns: Vec<&str> = Vec::new();
    for statement in rows.iter().copied().flatten() {
        if let DisplayStatement::Attribute(name, _) = statement
            && !columns.contains(&name.as_str())
        {
            columns.push(name);
        }
    }
    let rank = |column: &&str| FIRST.iter().position(|name| name == column);
    columns.sort_by_key(|column| rank(column).unwrap_or(FIRST.len()));

    let cell = |row: &[DisplayStatement], column: &str| {
        let found = row.iter().find_map(|statement| match statement {
            DisplayStatement::Attribute(name, value) if name == column => Some(value),
            _ => None,
        });
        html! {
            td.nowrap[column == "url"] {
                @match found {
                    None => "",
                    Some(DisplayValue::Text(text)) if column == "health" => (render_health(text)),
                    Some(DisplayValue::Text(text)) if column == "job" => (name(text)),
                    Some(DisplayValue::Text(text)) if column.ends_with("duration") => (rounded_duration(text)),
                    Some(DisplayValue::Text(text)) => (moment(text)),
                    Some(DisplayValue::Object(fields)) => @for (name, value) in fields {
                        span.label {
                            (name) "="
                            @match value { DisplayValue::Text(text) => (text), value => (render_value(value)) }
                        } " "
                    },
                    Some(value) => (render_value(value)),
                }
            }
        }
    };

    html! {
        div.scroll {
            table.info {
                caption { (table.name.replace('_', " ")) " " small { "(" (table.count) ")" } }
                thead { tr { @for column in &columns { th { @if *column == "url" { "URL" } @else { (column.replace('_', " ")) } } } } }
                tbody { @for row in &rows { tr { @for column in &columns { (cell(row, column)) } } } }
            }
        }
    }
}

/// Renders labels inline.
pub(crate) fn labels(labels: &[(String, String)]) -> Markup {
    html! { @for (name, value) in labels { span.label { (name) "=" (value) } " " } }
}

/// Renders a string. A timestamp is shortened to the time of day, because it is always recent.
pub(crate) fn moment(text: &str) -> Markup {
    let is_moment = text.len() >= 20 && text.as_bytes()[10] == b'T' && text.ends_with('Z');
    html! {
        @match text.get(11..19).filter(|_| is_moment) {
            Some(_) if text.starts_with("0001-") => "never",
            Some(time) => time title=(text) { (time) },
            None => (text),
        }
    }
}

/// Rounds a Go duration with a single unit, such as `6.832667ms`, to two decimal places.
fn rounded_duration(text: &str) -> String {
    let number = text.trim_end_matches(char::is_alphabetic);
    match number.parse::<f64>() {
        Ok(value) => format!(
            "{} {}",
            (value * 100.0).round() / 100.0,
            &text[number.len()..]
        ),
        Err(_) => text.to_owned(),
    }
}

fn render_health(word: &str) -> Markup {
    use crate::DisplayState;
    let state = match word {
        "up" | "healthy" => DisplayState::Good,
        "down" | "unhealthy" => DisplayState::Bad,
        _ => DisplayState::Unknown,
    };
    html! { span.nowrap { (state.mark()) " " (word) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_use_configuration_syntax() {
        let text = |text: &str| DisplayValue::Text(text.to_owned());
        let body = [
            DisplayStatement::Attribute("url".into(), text("a \"b\" <script>\n")),
            DisplayStatement::Block {
                name: "rule".into(),
                label: "x".into(),
                body: vec![DisplayStatement::Attribute(
                    "on".into(),
                    DisplayValue::Plain("true".into()),
                )],
            },
        ];
        let page = code(&body).into_string();
        let expected = "<b>url</b> = <i>&quot;a \\&quot;b\\&quot; &lt;script&gt;\\n&quot;</i>";
        assert!(page.contains(expected), "{page}");
        assert!(
            page.contains("<b class=\"block\">rule</b> <i>&quot;x&quot;</i> {"),
            "{page}"
        );
    }

    #[test]
    fn durations_are_rounded() {
        assert_eq!(rounded_duration("6.832667ms"), "6.83 ms");
        assert_eq!(rounded_duration("1m2.5s"), "1m2.5s");
    }

    #[test]
    fn large_values_are_truncated() {
        let text = DisplayValue::Text("é".repeat(1 << 20));
        let file = DisplayValue::Opaque("a".repeat(1 << 20));
        let items = DisplayValue::Truncated(
            vec![DisplayValue::Text("a long target".into()); 200],
            10_000,
        );
        for value in [text, file, items] {
            let page = code(&[DisplayStatement::Attribute("a".into(), value)]).into_string();
            assert!(
                page.len() < 20_000
                    && page.contains("(see the API)") | page.contains("The API returns")
            );
        }
    }

    #[test]
    fn blocks_of_a_name_are_a_table() {
        let row = |health: &str| DisplayStatement::Block {
            name: "target".into(),
            label: String::new(),
            body: vec![DisplayStatement::Attribute(
                "health".into(),
                DisplayValue::Text(health.into()),
            )],
        };
        let page = DebugTables::new([row("up"), row("down")], "", None)
            .render("")
            .into_string();
        assert_eq!(page.matches("<tr>").count(), 3, "{page}");
        assert!(page.contains("class=\"mark bad\""), "{page}");

        let mut many = vec![row("up"); 10_000];
        many.push(row("down"));
        let page = DebugTables::new(many.clone(), "", None)
            .render("")
            .into_string();
        assert_eq!(page.matches("<tr>").count(), SHOWN_MAX + 1);
        assert!(page.contains("1 to 200 of 10,001 rows"), "{page}");
        let page = DebugTables::new(many.clone(), "", Some(51))
            .render("b")
            .into_string();
        assert_eq!(page.matches("<tr>").count(), 2, "{page}");
        assert!(
            page.contains("mark bad") && page.contains("?node=b&amp;page=50"),
            "{page}"
        );
        let page = DebugTables::new(many, "Down", None)
            .render("")
            .into_string();
        assert_eq!(page.matches("<tr>").count(), 2, "{page}");
        assert!(page.contains("name=\"q\" value=\"Down\""), "{page}");
    }
}

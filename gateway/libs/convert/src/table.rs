//! Tables that say what becomes of the keys of a map: most of a conversion is written as these.
//!
//! Values that are the default anyway are left out, and a key that no table has is named.

use std::collections::HashMap;

use crate::{
    Exists,
    body::{self, Body, quote},
    report::{Level, Report},
    scalar::{self, Variables},
    yaml::{Content, Entry, Node},
};

/// A key, and what becomes of its value.
#[derive(Clone, Copy)]
pub(crate) struct Field {
    key: &'static str,
    /// The argument or block; the key itself unless it is called otherwise.
    name: &'static str,
    kind: Kind,
    /// What is so anyway, as the source would write it, and so is left out; none for what is always written.
    default: Option<&'static str>,
    /// What is meant by a source that says nothing, where that is not the default.
    absent: &'static str,
}

#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Text,
    /// A text whose case does not matter to the source, and which is small here.
    Word,
    Number,
    Bool,
    Duration,
    Bytes,
    /// A number of mebibytes, which becomes a size.
    Mebibytes,
    Texts,
    /// A list in one text, with commas between.
    Commas,
    Map,
    /// A map of lists.
    TextsMap,
    /// Whatever it is, as it is.
    Any,
    /// A map that becomes a block.
    Block(&'static [Field]),
    /// A block that is there if its key is, with a value or without.
    Section(&'static [Field]),
    /// Further fields of the same map, which become a block.
    Within(&'static [Field]),
    /// A map whose values become arguments, and whose maps blocks, by the same names.
    Same,
    /// A list of maps that become a block each.
    Blocks(&'static [Field]),
    /// A map whose fields become arguments beside those of the map around it.
    Group(&'static [Field]),
    /// Further fields of the same map.
    Also(&'static [Field]),
    /// What no table can say: a function that sees the whole map.
    Custom(fn(&mut Converter, &Node, &mut Body)),
    /// Read elsewhere.
    Elsewhere,
    /// Missing in the result, and what to do instead.
    Refused(&'static str),
    /// A component that is set up by hand where it exists, and what to do where it does not.
    ByHand(&'static str, &'static str),
    /// Of no use in the result, and why.
    Ignored(&'static str),
    /// For a person to set, and where.
    Moved(&'static str),
}

const fn field(key: &'static str, kind: Kind) -> Field {
    Field {
        key,
        name: key,
        kind,
        default: Some(""),
        absent: "",
    }
}

macro_rules! fields {
    ($($name:ident $kind:ident)*) => {
        $(pub(crate) const fn $name(key: &'static str) -> Field {
            field(key, Kind::$kind)
        })*
    };
}

fields! {
    text Text
    word Word
    number Number
    boolean Bool
    duration Duration
    bytes Bytes
    mebibytes Mebibytes
    texts Texts
    commas Commas
    map Map
    texts_map TextsMap
    any Any
    same Same
    elsewhere Elsewhere
}

pub(crate) const fn block(key: &'static str, fields: &'static [Field]) -> Field {
    field(key, Kind::Block(fields))
}

pub(crate) const fn section(key: &'static str, fields: &'static [Field]) -> Field {
    field(key, Kind::Section(fields))
}

pub(crate) const fn within(block: &'static str, fields: &'static [Field]) -> Field {
    field("", Kind::Within(fields)).named(block)
}

pub(crate) const fn blocks(key: &'static str, fields: &'static [Field]) -> Field {
    field(key, Kind::Blocks(fields))
}

pub(crate) const fn group(key: &'static str, fields: &'static [Field]) -> Field {
    field(key, Kind::Group(fields))
}

pub(crate) const fn also(fields: &'static [Field]) -> Field {
    field("", Kind::Also(fields))
}

pub(crate) const fn custom(
    key: &'static str,
    convert: fn(&mut Converter, &Node, &mut Body),
) -> Field {
    field(key, Kind::Custom(convert))
}

pub(crate) const fn refused(key: &'static str, instead: &'static str) -> Field {
    field(key, Kind::Refused(instead))
}

pub(crate) const fn by_hand(
    key: &'static str,
    component: &'static str,
    instead: &'static str,
) -> Field {
    field(key, Kind::ByHand(component, instead))
}

pub(crate) const fn moved(key: &'static str, to: &'static str) -> Field {
    field(key, Kind::Moved(to))
}

pub(crate) const fn ignored(key: &'static str, why: &'static str) -> Field {
    field(key, Kind::Ignored(why))
}

// === impl Field ===

impl Field {
    pub(crate) const fn key(&self) -> &'static str {
        self.key
    }

    /// Gives it another name in the result.
    pub(crate) const fn named(mut self, name: &'static str) -> Self {
        self.name = name;
        self
    }

    pub(crate) const fn default(mut self, default: &'static str) -> Self {
        self.default = Some(default);
        self
    }

    /// Writes the value whatever it is.
    pub(crate) const fn required(mut self) -> Self {
        self.default = None;
        self
    }

    /// Says what a source means that says nothing. What is custom then hears of it, too.
    pub(crate) const fn absent(mut self, absent: &'static str) -> Self {
        self.absent = absent;
        self
    }
}

/// A conversion under way.
pub(crate) struct Converter {
    pub(crate) report: Report,
    pub(crate) variables: Variables,
    /// Expressions for what the source refers to by name.
    pub(crate) references: HashMap<String, String>,
    /// Which components there are.
    pub(crate) exists: Exists,
}

// === impl Converter ===

impl Converter {
    pub(crate) fn new(variables: Variables, exists: Exists) -> Self {
        Self {
            report: Report::default(),
            variables,
            references: HashMap::new(),
            exists,
        }
    }

    /// Whether there is the component that something becomes. If not, that is said, with what to do instead.
    pub(crate) fn has(&mut self, component: &str, entry: &Entry, instead: &str) -> bool {
        let there = (self.exists)(component);
        if !there {
            let key = &entry.key;
            let message =
                format!("`{key}` is not converted: this version has no `{component}`; {instead}");
            self.report.error(entry.line, message);
        }
        there
    }

    /// A text on which it depends what becomes of a map: a variable would be read too late for that.
    pub(crate) fn decided<'a>(&mut self, map: &'a Node, key: &str) -> &'a str {
        let text = map.text_of(key);
        if let Some(value) = map.get(key).filter(|_| self.variables.are_in(text)) {
            let message = format!(
                "`{key}` is a variable, and what becomes of this depends on its value; write that here"
            );
            self.report.error(value.line, message);
        }
        text
    }

    /// What a table makes of a map.
    pub(crate) fn convert(&mut self, fields: &[Field], map: &Node) -> Body {
        let mut body = Body::default();
        if !matches!(map.content, Content::Map(_)) && !map.is_null() {
            self.report
                .error(map.line, "keys with values are expected here");
            return body;
        }
        self.fields(fields, map, &mut body);
        self.unknown(fields, map);
        body
    }

    /// What a table makes of a map that has other keys, too.
    pub(crate) fn part(&mut self, fields: &[Field], map: &Node) -> Body {
        let mut body = Body::default();
        self.fields(fields, map, &mut body);
        body
    }

    fn fields(&mut self, fields: &[Field], map: &Node, body: &mut Body) {
        for field in fields {
            match field.kind {
                Kind::Also(more) => {
                    self.fields(more, map, body);
                    continue;
                }
                Kind::Within(inner) => {
                    let inner = self.part(inner, map);
                    body.block(field.name, inner);
                    continue;
                }
                _ => {}
            }
            let counts = |entry: &&Entry| match field.kind {
                Kind::Section(_) => true,
                _ => !entry.value.is_null(),
            };
            let entry = map.entry(field.key).filter(counts);
            match entry {
                Some(entry) => self.entry(field, entry, map, body),
                None if field.absent.is_empty() => {}
                None => {
                    if let Kind::Custom(convert) = field.kind {
                        convert(self, map, body);
                        continue;
                    }
                    let value = self.scalar(field.kind, field.absent, Variables::None);
                    body.set(field.name, value.unwrap_or_default());
                }
            }
        }
    }

    /// Names the keys that no field is about.
    fn unknown(&mut self, fields: &[Field], map: &Node) {
        let mut known = Vec::new();
        keys(fields, &mut known);
        for entry in map.entries() {
            if !known.contains(&entry.key.as_str()) {
                let help = suggestion(&entry.key, known.iter().copied());
                let message = format!("`{}` is not known here{help}", entry.key);
                self.report.error(entry.line, message);
            }
        }
    }

    fn entry(&mut self, field: &Field, entry: &Entry, map: &Node, body: &mut Body) {
        let value = &entry.value;
        match field.kind {
            Kind::Block(fields) | Kind::Section(fields) => {
                let inner = self.convert(fields, value);
                body.block(field.name, inner);
            }
            Kind::Blocks(fields) => {
                for element in value.elements() {
                    let inner = self.convert(fields, element);
                    body.block(field.name, inner);
                }
            }
            Kind::Group(fields) => {
                let inner = self.convert(fields, value);
                body.append(inner);
            }
            Kind::Custom(convert) => convert(self, map, body),
            Kind::Same => {
                let inner = self.same(value);
                body.block(field.name, inner);
            }
            Kind::Elsewhere | Kind::Also(_) | Kind::Within(_) => {}
            Kind::Refused(_) | Kind::ByHand(..) | Kind::Ignored(_) | Kind::Moved(_)
                if value.is_off() => {}
            Kind::ByHand(component, instead) => {
                if self.has(component, entry, instead) {
                    let key = &entry.key;
                    let message =
                        format!("`{key}` is not converted: set up a `{component}` by hand");
                    self.report.error(entry.line, message);
                }
            }
            Kind::Refused(instead) => {
                let message = format!("`{}` is not converted: {instead}", entry.key);
                self.report.error(entry.line, message);
            }
            Kind::Ignored(why) => {
                let message = format!("`{}` is left out: {why}", entry.key);
                self.report.add(Level::Info, entry.line, message);
            }
            Kind::Moved(to) => {
                let message = format!("`{}` is left out: {to}", entry.key);
                self.report.warn(entry.line, message);
            }
            Kind::Commas => {
                let text = value.text().unwrap_or_default();
                if self.variables.are_in(text) {
                    let text = self.variables.expression(text);
                    body.set(field.name, format!("string.split({text}, \",\")"));
                } else if !text.is_empty() {
                    let texts: Vec<_> = text.split(',').map(|text| quote(text.trim())).collect();
                    body.set(field.name, body::list(&texts));
                }
            }
            Kind::Any => body.set(field.name, self.any(value)),
            Kind::Texts | Kind::Map | Kind::TextsMap => {
                let expression = self.collection(field.kind, value);
                if !matches!(expression.as_str(), "[]" | "{}") {
                    body.set(field.name, expression);
                }
            }
            kind => {
                if let Some(expression) = self.value(kind, entry)
                    && Some(&expression) != self.default(field).as_ref()
                {
                    body.set(field.name, expression);
                }
            }
        }
    }

    fn same(&self, map: &Node) -> Body {
        let mut body = Body::default();
        for entry in map.entries() {
            match entry.value.content {
                Content::Map(_) => body.block(&entry.key, self.same(&entry.value)),
                _ => body.set(&entry.key, self.any(&entry.value)),
            }
        }
        body
    }

    /// What need not be written.
    fn default(&self, field: &Field) -> Option<String> {
        let nothing = match field.kind {
            Kind::Bool => "false",
            Kind::Text | Kind::Word => "",
            _ => "0",
        };
        let default = match field.default? {
            "" => nothing,
            default => default,
        };
        self.scalar(field.kind, default, Variables::None)
    }

    /// A scalar as an expression; what it cannot be is named.
    pub(crate) fn value(&mut self, kind: Kind, entry: &Entry) -> Option<String> {
        let expression = entry
            .value
            .text()
            .and_then(|text| self.scalar(kind, text, self.variables));
        if expression.is_none() {
            let message = format!("the value of `{}` is no {}", entry.key, kind.describe());
            self.report.error(entry.value.line, message);
        }
        expression
    }

    fn scalar(&self, kind: Kind, text: &str, variables: Variables) -> Option<String> {
        if matches!(kind, Kind::Text) || variables.are_in(text) {
            return Some(variables.expression(text));
        }
        let text = text.trim();
        match kind {
            Kind::Word => Some(quote(&text.to_lowercase())),
            Kind::Number => scalar::number(text),
            Kind::Bool => scalar::boolean(text).map(|is| is.to_string()),
            Kind::Duration => scalar::duration(text).map(|text| quote(&text)),
            Kind::Bytes => size(text),
            Kind::Mebibytes => size(&format!("{text}MiB")),
            _ => None,
        }
    }

    /// A list or a map of texts.
    pub(crate) fn collection(&mut self, kind: Kind, value: &Node) -> String {
        match (kind, &value.content) {
            (Kind::Texts, _) => {
                let texts: Vec<_> = value
                    .elements()
                    .iter()
                    .map(|element| self.text(element))
                    .collect();
                body::list(&texts)
            }
            (Kind::TextsMap, Content::Map(entries)) => {
                let lists = entries.iter().map(|entry| {
                    (
                        entry.key.clone(),
                        self.collection(Kind::Texts, &entry.value),
                    )
                });
                sorted_object(lists.collect())
            }
            (_, Content::Map(entries)) => {
                let texts = entries
                    .iter()
                    .map(|entry| (entry.key.clone(), self.text(&entry.value)));
                sorted_object(texts.collect())
            }
            _ => {
                self.report
                    .error(value.line, "keys with values are expected here");
                "{}".to_owned()
            }
        }
    }

    /// A scalar as a text, whatever it looks like; null is an empty one.
    pub(crate) fn text(&mut self, value: &Node) -> String {
        if !matches!(value.content, Content::Scalar { .. }) {
            self.report.error(value.line, "a text is expected here");
        }
        self.variables.expression(value.text().unwrap_or_default())
    }

    /// A value of any kind.
    pub(crate) fn any(&self, value: &Node) -> String {
        match &value.content {
            _ if value.is_null() => "null".to_owned(),
            Content::Scalar { text, plain } => {
                let typed = || match text.as_str() {
                    "true" | "false" => Some(text.clone()),
                    text => scalar::number(text),
                };
                let typed = if *plain { typed() } else { None };
                typed.unwrap_or_else(|| self.variables.expression(text))
            }
            Content::List(elements) => {
                let elements: Vec<_> = elements.iter().map(|element| self.any(element)).collect();
                body::list(&elements)
            }
            Content::Map(entries) => {
                let fields = entries
                    .iter()
                    .map(|entry| (entry.key.clone(), self.any(&entry.value)));
                sorted_object(fields.collect())
            }
        }
    }
}

/// The nearest of the known names as the end of a sentence, if one is near.
pub(crate) fn suggestion<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let note = syntax::did_you_mean(name, known).unwrap_or_default();
    match note.strip_prefix("help: ") {
        Some(question) => format!("; {question}"),
        None => note,
    }
}

fn keys(fields: &[Field], known: &mut Vec<&'static str>) {
    for field in fields {
        match field.kind {
            Kind::Also(more) | Kind::Within(more) => keys(more, known),
            _ => known.push(field.key),
        }
    }
}

fn size(text: &str) -> Option<String> {
    let size: syntax::ByteSize = text.parse().ok()?;
    Some(quote(&size.to_string()))
}

/// An object in the order of its keys, which is that of a map in the language.
pub(crate) fn sorted_object(mut fields: Vec<(String, String)>) -> String {
    fields.sort();
    body::object(&fields)
}

// === impl Kind ===

impl Kind {
    fn describe(self) -> &'static str {
        match self {
            Self::Number => "number",
            Self::Bool => "`true` or `false`",
            Self::Duration => "duration, such as `30s`",
            Self::Bytes | Self::Mebibytes => "size, such as `5MiB`",
            _ => "text",
        }
    }
}

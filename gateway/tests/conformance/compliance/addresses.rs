//! Each argument of an exporter is either part of the address that nodes compare before a handoff, or
//! may differ between them. `addresses.txt` lists the side of each.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fs,
};

use corten::{
    delivery::{AddressScope, exporter_type},
    graph::Definition,
    registry::TABLE,
    services::AddressDigest,
};
use syntax::{Field, FieldKind, Schema, SourceFile};
use test_support::wait_until;

use crate::compliance::{
    generated::{find_paths, generate_value},
    node::TestNode,
    sandbox,
};

const SIDES: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/conformance/compliance/addresses.txt"
);

/// The section of the lines that apply to every exporter.
const SHARED: &str = "shared";

/// Values by the dotted path of their argument.
type Settings = BTreeMap<String, String>;

/// The side of one argument.
struct SideEntry {
    section: String,
    /// The end of the argument's path.
    path: String,
    value: Option<String>,
    /// Other arguments that this one needs, relative to the start of `path`.
    context: Settings,
    /// `None` if it may differ.
    scope: Option<AddressScope>,
    is_checked: bool,
}

#[derive(Default)]
struct SideTable {
    entries: Vec<SideEntry>,
    /// The arguments that make a configuration valid, by exporter.
    bases: HashMap<String, Settings>,
    /// The text of the components that values refer to, by ID.
    components: BTreeMap<String, String>,
    /// The exporters whose queues never move at a restart, or that have none.
    local: Vec<String>,
}

fn parse_setting(text: &str) -> (String, String) {
    let (path, value) = text.split_once(" = ").unwrap();
    (path.to_owned(), value.to_owned())
}

impl SideTable {
    fn read() -> Self {
        let mut table = Self::default();
        let mut section = "";
        let text = fs::read_to_string(SIDES).unwrap();
        for line in text
            .lines()
            .filter(|it| !it.is_empty() && !it.starts_with('#'))
        {
            match line.split_once(' ') {
                None => section = line.trim_matches(['[', ']']),
                Some((keyword, rest)) => table.add_line(section, keyword, rest.trim()),
            }
        }
        table
    }

    fn add_line(&mut self, section: &str, keyword: &str, rest: &str) {
        let mut parts = rest.split(" ; ");
        let scope = match keyword {
            "tenant" => Some(AddressScope::Tenant),
            "user" => Some(AddressScope::User),
            "storage" => Some(AddressScope::Storage),
            "rules" => Some(AddressScope::Rules),
            "may-differ" | "unchecked" => None,
            "local" => return self.local.extend(rest.split(' ').map(str::to_owned)),
            "base" => {
                let base = self.bases.entry(section.to_owned()).or_default();
                return base.extend(parts.map(parse_setting));
            }
            "component" => {
                let (head, _) = rest.split_once("\" ").unwrap();
                let text = rest.replace(" ; ", "\n");
                self.components.insert(head.replace(" \"", "."), text);
                return;
            }
            _ => panic!("unknown keyword {keyword:?}"),
        };
        let subject = parts.next().unwrap();
        let context: Settings = parts.map(parse_setting).collect();
        let (paths, value) = match subject.split_once(" = ") {
            Some((path, value)) => (path, Some(value)),
            None => (subject, None),
        };
        self.entries.extend(paths.split(' ').map(|path| SideEntry {
            section: section.to_owned(),
            path: path.to_owned(),
            value: value.map(str::to_owned),
            context: context.clone(),
            scope,
            is_checked: keyword != "unchecked",
        }));
    }

    fn exporters(&self) -> impl Iterator<Item = &'static Definition> {
        TABLE.iter().filter(|definition| {
            exporter_type(&format!("{}.x", definition.name)).is_some()
                && !self.local.iter().any(|name| name == definition.name)
        })
    }

    /// The entries for an argument. Those of its exporter replace the shared ones.
    fn entries_for(&self, exporter: &str, path: &str) -> Vec<&SideEntry> {
        let in_section = |section: &str| {
            let matching = self.entries.iter().filter(|entry| {
                entry.section == section
                    && format!(".{path}").ends_with(&format!(".{}", entry.path))
            });
            matching.collect::<Vec<_>>()
        };
        let own = in_section(exporter);
        if own.is_empty() {
            in_section(SHARED)
        } else {
            own
        }
    }
}

/// The arguments that have an effect, with their dotted paths.
fn arguments_of(definition: &Definition) -> Vec<(String, &'static Field)> {
    let root = (definition.arguments)();
    let find_used = |path: Vec<String>| {
        let mut schema = root;
        for name in &path {
            let field = schema.field(name).filter(|field| field.unused.is_none())?;
            match field.kind {
                FieldKind::Block { schema: inner, .. } => schema = inner(),
                _ => return Some((path.join("."), field)),
            }
        }
        None
    };
    let paths = find_paths(root, |_| true, 0).into_iter();
    paths.filter_map(find_used).collect()
}

/// Writes the settings and the required fields. The blocks around the path `open` are written too.
fn write_block(schema: &Schema, prefix: &str, settings: &Settings, open: &str, out: &mut String) {
    out.push_str("{\n");
    for field in &schema.fields {
        let path = format!("{prefix}{}", field.name);
        if let FieldKind::Block { schema, .. } = field.kind {
            let inner = format!("{path}.");
            let mut paths = settings.keys().map(String::as_str).chain([open]);
            if field.required || paths.any(|path| path.starts_with(&inner)) {
                out.push_str(&format!("{} ", field.name));
                write_block(schema(), &inner, settings, open, out);
            }
        } else if let Some(value) = settings.get(&path) {
            out.push_str(&format!("{} = {value}\n", field.name));
        } else if field.required {
            let value = generate_value(field, field.keywords.first().unwrap_or(&"x"));
            out.push_str(&format!("{} = {value}\n", field.name));
        }
    }
    out.push_str("}\n");
}

/// Runs configurations of one exporter.
struct AddressProbe<'a> {
    table: &'a SideTable,
    definition: &'static Definition,
    node: TestNode,
    /// The address of each block body, or why it is invalid.
    known: HashMap<String, Result<AddressDigest, String>>,
}

impl AddressProbe<'_> {
    async fn address(&mut self, settings: &Settings, open: &str) -> Result<AddressDigest, String> {
        let mut body = String::new();
        write_block((self.definition.arguments)(), "", settings, open, &mut body);
        if !self.known.contains_key(&body) {
            let address = self.run(&body).await;
            self.known.insert(body.clone(), address);
        }
        self.known[&body].clone()
    }

    async fn run(&self, body: &str) -> Result<AddressDigest, String> {
        let (name, number) = (self.definition.name, self.known.len());
        let mut text = format!("{name} \"v{number}\" {body}");
        for (id, component) in &self.table.components {
            if body.contains(&format!("{id}.")) {
                text.push_str(&format!("{component}\n"));
            }
        }
        let files = [SourceFile::new("t.alloy", &text)];
        let loaded = self.node.engine.load(&files).await;
        loaded.map_err(|diagnostics| diagnostics.render())?;
        self.node.engine.settle().await;

        let id = format!("{name}.v{number}");
        let queues = self.node.services.queues();
        let address = || {
            let mut names = queues.destinations().into_iter();
            queues.address_of(&names.find(|name| name.split('#').next() == Some(&*id))?)
        };
        assert!(
            wait_until(async || address().is_some()).await,
            "no destination runs for {text}"
        );
        Ok(address().unwrap().digest(None))
    }

    /// Changes an argument, and returns how many of its values were valid.
    async fn check(&mut self, path: &str, field: &Field, entry: &SideEntry) -> Result<u32, String> {
        let prefix = path.strip_suffix(&entry.path).unwrap();
        let base = self.table.bases.get(self.definition.name);
        let mut settings = base.cloned().unwrap_or_default();
        for (relative, value) in &entry.context {
            settings.insert(format!("{prefix}{relative}"), value.clone());
        }
        let values = match (&entry.value, field.keywords) {
            (Some(value), _) => vec![value.clone()],
            (None, []) => vec![generate_value(field, "other")],
            (None, keywords) => keywords.iter().map(|word| format!("{word:?}")).collect(),
        };

        let before = self.address(&settings, path).await;
        let mut valid = 0;
        for value in values {
            settings.insert(path.to_owned(), value.clone());
            match (before.clone(), self.address(&settings, path).await) {
                (Ok(before), Ok(after)) => {
                    let scope = before.difference(&after).map(|difference| difference.scope);
                    if scope != entry.scope {
                        return Err(format!("{value} changes {scope:?}, not {:?}", entry.scope));
                    }
                    valid += 1;
                }
                // A generated value can be invalid, such as that of a certificate.
                _ if entry.scope.is_none() && entry.value.is_none() => {}
                (Err(error), _) | (_, Err(error)) => return Err(error),
            }
        }
        Ok(valid)
    }
}

#[test]
fn each_exporter_argument_chooses_a_side() {
    let table = SideTable::read();
    let describe = |entry: &SideEntry| format!("{} in [{}]", entry.path, entry.section);
    let mut unused: BTreeSet<_> = table.entries.iter().map(describe).collect();
    let mut missing = Vec::new();
    for definition in table.exporters() {
        for (path, _) in arguments_of(definition) {
            let entries = table.entries_for(definition.name, &path);
            if entries.is_empty() {
                missing.push(format!("{}: {path}", definition.name));
            }
            for entry in entries {
                unused.remove(&describe(entry));
            }
        }
    }
    // A build without Kafka has no arguments for that section.
    let is_built = |name: &str| TABLE.iter().any(|definition| definition.name == name);
    unused.retain(|entry| is_built("otelcol.exporter.kafka") || !entry.contains("kafka"));
    assert!(
        missing.is_empty() && unused.is_empty(),
        "add these to addresses.txt, and to the exporter's BackendAddress if they select where data \
         is stored: {missing:#?}\nremove these from it: {unused:#?}"
    );
}

#[test]
#[ignore = "long"]
fn address_changes_with_exactly_the_arguments_on_its_side() {
    sandbox::run(async |directory| {
        fs::write(directory.join("other"), "other").unwrap();
        fs::create_dir(directory.join(".aws")).unwrap();
        let profile = "[other]\naws_access_key_id = a\naws_secret_access_key = a\n";
        fs::write(directory.join(".aws/credentials"), profile).unwrap();
        let table = SideTable::read();
        let mut faults = Vec::new();
        for definition in table.exporters() {
            let mut probe = AddressProbe {
                table: &table,
                definition,
                node: TestNode::new(),
                known: HashMap::new(),
            };
            let mut valid = 0;
            for (path, field) in arguments_of(definition) {
                let entries = table.entries_for(definition.name, &path).into_iter();
                for entry in entries.filter(|entry| entry.is_checked) {
                    match probe.check(&path, field, entry).await {
                        Ok(count) => valid += count,
                        Err(error) => faults.push(format!("{}: {path}: {error}", definition.name)),
                    }
                }
            }
            if valid < 20 {
                faults.push(format!("{}: only {valid} valid values", definition.name));
            }
            faults.extend(probe.node.stop().await.err());
        }
        faults
    });
}

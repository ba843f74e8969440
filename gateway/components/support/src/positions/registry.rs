//! The position tables of all components that are or were configured.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use engine::services::Services;
use parking_lot::Mutex;

use super::slots::{PREFIX, SlotTable, StoredFields};

pub(super) type SharedTable = Arc<Mutex<SlotTable>>;

/// The tables by the name that their component has in counter names. `None` until the WAL has been read.
#[derive(Default)]
struct PositionRegistry(Mutex<Option<HashMap<String, SharedTable>>>);

fn with_tables<T>(
    services: &Services,
    work: impl FnOnce(&mut HashMap<String, SharedTable>) -> Result<T, wal::Error>,
) -> Result<T, wal::Error> {
    let registry = services.shared_state::<PositionRegistry>();
    let mut tables = registry.0.lock();
    match &mut *tables {
        Some(tables) => work(tables),
        None => work(tables.insert(load_tables(services.wal())?)),
    }
}

fn load_tables(wal: &wal::Wal) -> Result<HashMap<String, SharedTable>, wal::Error> {
    let mut stored: HashMap<String, BTreeMap<usize, StoredFields>> = HashMap::new();
    for counter in wal.counters() {
        if let Some((component, slot, field)) = parse_name(counter.name()) {
            let slots = stored.entry(component.to_owned()).or_default();
            let fields = slots.entry(slot).or_default();
            fields.insert(field.to_owned(), counter.clone());
        }
    }
    let tables = stored.into_iter().map(|(component, slots)| {
        let table = SlotTable::load(wal, &component, slots)?;
        Ok((component, Arc::new(Mutex::new(table))))
    });
    tables.collect()
}

/// Splits a counter's name into component, slot and field.
fn parse_name(name: &str) -> Option<(&str, usize, &str)> {
    let (rest, field) = name.strip_prefix(PREFIX)?.rsplit_once(':')?;
    let (component, slot) = rest.rsplit_once(':')?;
    Some((component, slot.parse().ok()?, field))
}

/// Returns a component's table, and creates it if necessary.
pub(super) fn open_table(services: &Services, component: &str) -> Result<SharedTable, wal::Error> {
    // Counter names with slashes belong to the ledger.
    let name = component.replace('/', "|");
    with_tables(services, |tables| {
        if let Some(table) = tables.get(&name) {
            return Ok(table.clone());
        }
        let table = SlotTable::load(services.wal(), &name, BTreeMap::new())?;
        let table = Arc::new(Mutex::new(table));
        tables.insert(name, table.clone());
        Ok(table)
    })
}

/// Returns all tables with the IDs of their components.
pub(super) fn all_tables(services: &Services) -> Result<Vec<(String, SharedTable)>, wal::Error> {
    with_tables(services, |tables| {
        let all = tables.iter();
        Ok(all
            .map(|(name, table)| (name.replace('|', "/"), table.clone()))
            .collect())
    })
}

/// Removes the counters of released positions, and the tables that are then empty and not open.
pub(super) fn remove_unused(services: &Services) -> Result<(), wal::Error> {
    for (_, table) in all_tables(services)? {
        table.lock().remove_unused_counters();
    }
    with_tables(services, |tables| {
        tables.retain(|_, table| Arc::strong_count(table) > 1 || !table.lock().is_empty());
        Ok(())
    })
}

/// Returns the IDs of the components that have positions.
pub(crate) fn stored_components(services: &Services) -> Result<Vec<String>, wal::Error> {
    let tables = all_tables(services)?.into_iter();
    let used = tables.filter(|(_, table)| !table.lock().slots.is_empty());
    Ok(used.map(|(id, _)| id).collect())
}

/// Whether a component is configured, or may be in a module that has not loaded yet.
pub(crate) fn may_be_configured(services: &Services, id: &str, has_run: bool) -> bool {
    let configured = services.configured();
    let is_loading = |module: &str| {
        let is_expected = configured.contains(module)
            || module == "remotecfg" && services.remote_graph().is_awaited();
        is_expected && !configured.has_children(module)
    };
    let mut modules = id.match_indices('/').map(|(end, _)| &id[..end]);
    configured.contains(id) || !has_run && modules.any(is_loading)
}

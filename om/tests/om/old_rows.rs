//! Gives rows the form of layouts before 0.5.0. Finalization converts nothing, so a supported cluster may hold them.

use ozone_kv::{EncodeKey, KeyCodec, Keys, Table, ValueCodec};
use ozone_om::tables;
use ozone_om_schema::GarbageKey;
use ozone_proto::namespace::BlockRefRow;

use crate::support::Om;

/// Without the rows and fields of compaction, as before layout 9.
pub(crate) fn drop_block_usage(om: &Om) {
    clear(om, tables::BLOCK);
    let store = om.state.store().unwrap();
    let mut changes = store.overlay();
    tables::GARBAGE.delete(&mut changes, &GarbageKey);
    for (key, _) in &om.dump()[tables::PREFIX.name()] {
        if let Ok(key) = tables::PREFIX.decode_key(key) {
            tables::PREFIX.delete(&mut changes, &key);
        }
    }
    store.write(changes).unwrap();
    clear(om, tables::SPARSE_BLOCK);
    clear(om, tables::FRAGMENTED);
    clear(om, tables::FRAGMENTED_DUE);
    let plain = |row: &mut BlockRefRow| (row.grown, row.from, row.to, row.death) = (0, 0, 0, 0);
    om.edit(tables::SNAPSHOT_BLOCK, |_, row| plain(row));
    om.edit(tables::BLOCK_REF, |key, row| match key.birth {
        Some(_) => *row = BlockRefRow::default(),
        None => plain(row),
    });
    om.edit(tables::FREED_BLOCK, |_, row| row.bytes = 0);
    remove(om, tables::LOCATION, |location| {
        location.dir.unwrap().is_object_store()
    });
}

/// Without counters, as in layout 2. With `only_links`, without the balances of hard links, as in layout 7.
pub(crate) fn drop_counters(om: &Om, only_links: bool) {
    om.edit(tables::DIRECTORY_ID, |_, row| {
        row.usage = row.usage.filter(|_| only_links);
        if let Some(usage) = &mut row.usage {
            usage.link_balance = 0;
        }
    });
    om.edit(tables::BUCKET, |_, row| match &mut row.accounting {
        Some(state) if only_links => state.links_counted = false,
        state => *state = None,
    });
    if !only_links {
        clear(om, tables::OWNER_USAGE);
    }
}

/// With an index of its own for each change since the only snapshot, as before layout 10.
pub(crate) fn split_change_log(om: &Om) {
    let mut offset = 0;
    om.edit(tables::CHANGE_LOG, |key, is_new| {
        key.index = (key.index + offset).min(om.log.len() as u64);
        (*is_new, offset) = (false, offset + 1);
    });
}

/// With single copies that await no conversion, as in layout 16.
pub(crate) fn forget_missing_copies(om: &Om) {
    om.edit(tables::BLOCK_REF, |_, row| row.wanted = None);
    edit_row(om, tables::GARBAGE, &GarbageKey, |row| {
        row.copies_checked = false
    });
    clear(om, tables::UNCONVERTED);
    clear(om, tables::UNCONVERTED_DUE);
    clear(om, tables::CONVERSION);
    om.edit(tables::BLOCK, |_, row| {
        (row.urgency, row.queued_ms) = (0, 0);
    });
    clear(om, tables::SPARSE_BLOCK);
}

pub(crate) fn edit_row<K: EncodeKey, V: ValueCodec>(
    om: &Om,
    table: Table<K, V>,
    key: &K,
    change: impl FnOnce(&mut V),
) {
    let store = om.state.store().unwrap();
    let mut row = table.get(&*store, key).unwrap().unwrap();
    change(&mut row);
    let mut changes = store.overlay();
    table.put(&mut changes, key, &row);
    store.write(changes).unwrap();
}

pub(crate) fn clear<K: KeyCodec, V: ValueCodec>(om: &Om, table: Table<K, V>) {
    remove(om, table, |_| true);
}

fn remove<K: KeyCodec, V: ValueCodec>(
    om: &Om,
    table: Table<K, V>,
    is_removed: impl Fn(&V) -> bool,
) {
    let store = om.state.store().unwrap();
    let mut changes = store.overlay();
    for (key, row) in table.scan(&store, &Keys::all(), usize::MAX).unwrap() {
        if is_removed(&row) {
            table.delete(&mut changes, &key);
        }
    }
    store.write(changes).unwrap();
}

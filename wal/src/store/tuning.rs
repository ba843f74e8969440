//! RocksDB settings, and why they differ from the defaults.

use rocksdb::{
    BlockBasedOptions, Cache, DBRecoveryMode, LogLevel, ReadOptions, WriteBufferManager,
};

use crate::format::record::RecordKey;
use crate::options::{OPEN_FILES, Options};
use crate::store::RecoveryMode;

/// The block size of data files. Larger records get their own block.
const BLOCK_BYTES: usize = 32 << 10;

/// The level-0 file count that triggers a compaction. More files give trims time to arrive first,
/// but lagging readers must search each of them.
const LEVEL0_FILES: i32 = 8;

/// The size at which the manifest is rewritten, unless its list of files needs more.
const MANIFEST_BYTES: usize = 2 << 20;

/// An unreachable stall threshold. The WAL has its own budgets, and a stall would affect every
/// destination.
const NEVER: i32 = 1 << 30;

/// An unreachable threshold for pending compaction bytes.
const NEVER_BYTES: usize = 1 << 46;

/// The memory shared by a store's column families.
pub(crate) struct StoreMemory {
    /// The block cache, to which the memtables are also charged.
    pub(crate) cache: Cache,
    pub(crate) memtables: WriteBufferManager,
    /// The buffer for each input file of a compaction.
    readahead_bytes: usize,
}

impl StoreMemory {
    pub(crate) fn new(options: &Options) -> Self {
        let cache = Cache::new_lru_cache(options.block_cache_bytes() + options.rocksdb_bytes());
        // No stalls: lagging flushes show up in the disk budget instead.
        let memtables = WriteBufferManager::new_write_buffer_manager_with_cache(
            options.rocksdb_bytes(),
            false,
            cache.clone(),
        );
        Self {
            cache,
            memtables,
            readahead_bytes: options.rocksdb_bytes() / 16,
        }
    }
}

/// Database-wide options.
pub(crate) fn database_options(
    memory: &StoreMemory,
    recovery_mode: RecoveryMode,
) -> Result<rocksdb::Options, rocksdb::Error> {
    let mut database = rocksdb::Options::default();
    database.create_if_missing(true);
    database.create_missing_column_families(true);
    database.set_paranoid_checks(recovery_mode == RecoveryMode::Strict);

    // The stricter mode refuses to open after some power failures. Loss that this mode hides is
    // detected by the WAL's own verification.
    database.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    database.set_track_and_verify_wals_in_manifest(true);
    // Log files are not recycled (`recycle_log_file_num`): they only hold checkpoints, and
    // recycling would overwrite the hard links in quarantine.
    database.set_atomic_flush(true);

    // One limit for the memtables of all column families.
    database.set_write_buffer_manager(&memory.memtables);
    database.set_max_background_jobs(2);
    database.set_compaction_readahead_size(memory.readahead_bytes);
    // There is a single writer, so concurrent writes and spinning are useless.
    database.set_allow_concurrent_memtable_write(false);
    database.set_enable_write_thread_adaptive_yield(false);
    database.set_max_open_files(OPEN_FILES);
    database.set_skip_stats_update_on_db_open(true);
    database.set_bytes_per_sync(1 << 20);

    // Avoid periodic threads and an ever-growing info log.
    database.set_stats_dump_period_sec(0);
    database.set_stats_persist_period_sec(0);
    database.set_log_level(LogLevel::Warn);
    database.set_max_log_file_size(1 << 20);
    database.set_keep_log_file_num(2);

    // By default the manifest grows to 1 GiB, and each new file takes its full size at once.
    database.set_max_manifest_file_size(MANIFEST_BYTES);
    database.get_options_from_string("allow_fallocate=false")
}

/// The column families share one compaction thread. During a long compaction of records, each flush
/// also adds a file to the metadata's level 0.
fn options_without_stalls() -> rocksdb::Options {
    let mut family = rocksdb::Options::default();
    family.set_level_zero_slowdown_writes_trigger(NEVER);
    family.set_level_zero_stop_writes_trigger(NEVER);
    family.set_soft_pending_compaction_bytes_limit(NEVER_BYTES);
    family.set_hard_pending_compaction_bytes_limit(NEVER_BYTES);
    family
}

/// Options for the records column family.
pub(crate) fn record_options(options: &Options, cache: &Cache) -> rocksdb::Options {
    let mut records = options_without_stalls();
    records.set_write_buffer_size(options.rocksdb_bytes() / 2);
    records.set_max_write_buffer_number(3);
    records.set_arena_block_size(256 << 10);

    records.set_level_zero_file_num_compaction_trigger(LEVEL0_FILES);
    records.set_max_bytes_for_level_base(options.base_level_bytes());
    records.set_target_file_size_base(options.shared_file_bytes());
    records.set_max_compaction_bytes(options.compaction_bytes());

    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_block_size(BLOCK_BYTES);
    records.set_block_based_table_factory(&table);
    records
}

/// Options for the metadata column family.
pub(crate) fn metadata_options(options: &Options, cache: &Cache) -> rocksdb::Options {
    let mut family = options_without_stalls();
    family.set_write_buffer_size((options.rocksdb_bytes() / 8).max(1 << 20));
    family.set_arena_block_size(64 << 10);

    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    family.set_block_based_table_factory(&table);
    family
}

/// Options for the bulk column family. Its files are sorted and never overlap, so RocksDB need
/// not compact them.
pub(crate) fn bulk_options() -> rocksdb::Options {
    let mut bulk = rocksdb::Options::default();
    bulk.set_disable_auto_compactions(true);
    bulk.set_write_buffer_size(1 << 20);
    bulk.set_arena_block_size(64 << 10);

    let mut table = BlockBasedOptions::default();
    table.disable_cache();
    table.set_block_size(BLOCK_BYTES);
    bulk.set_block_based_table_factory(&table);
    bulk
}

/// Options for an iterator that ends before `to`. By default RocksDB reads ahead into the page
/// cache. An explicit read-ahead size would add a buffer per file, with a copy of its largest record.
pub(crate) fn read_options(to: Option<RecordKey>) -> ReadOptions {
    let mut options = ReadOptions::default();
    if let Some(to) = to {
        options.set_iterate_upper_bound(to.to_bytes());
    }
    options.fill_cache(false);
    options
}

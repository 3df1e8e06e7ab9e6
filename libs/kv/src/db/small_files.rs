//! Merges adjacent small SST files.
//!
//! In a table with ascending keys, the file of each flush overlaps no other, so RocksDB never merges it. Each checkpoint
//! flushes, and would have to link more files than the one before.

use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile};

use super::Rocks;

/// The sizes below which files count as small, in the order in which they are tried.
const TIERS: [usize; 3] = [1 << 20, 128 << 10, 16 << 10];
/// The number of files in one merge.
const MIN_FILES: usize = 8;
const MAX_FILES: usize = 256;
/// A merge also rewrites the overlapping files of other levels. It is skipped if they are larger than this.
const MAX_OVERLAP: usize = 16 << 20;

/// Merges at most one run of files in each level of each table, if that takes a small part of `free` bytes.
pub(super) fn merge(rocks: &Rocks, free: u64) {
    let mut files = rocks.live_files().unwrap_or_default();
    files.sort_by(|a, b| position(a).cmp(&position(b)));
    let mut options = CompactOptions::default();
    options.set_exclusive_manual_compaction(false);
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    for table in files.chunk_by(|a, b| a.column_family_name == b.column_family_name) {
        let levels = table.chunk_by(|a, b| a.level == b.level);
        for run in levels.filter(|it| it[0].level > 0).filter_map(find_run) {
            let (low, high) = (&run[0].start_key, &run[run.len() - 1].end_key);
            let overlaps = |file: &&LiveFile| file.start_key <= *high && file.end_key >= *low;
            let rewritten = bytes(table.iter().filter(overlaps));
            if rewritten <= bytes(run) + MAX_OVERLAP
                && rewritten as u64 <= free / 16
                && let Some(family) = rocks.cf_handle(&run[0].column_family_name)
            {
                // RocksDB keeps an error, and the next write returns it.
                rocks.compact_range_cf_opt(family, low.as_ref(), high.as_ref(), &options);
            }
        }
    }
}

fn position(file: &LiveFile) -> (&str, i32, Option<&[u8]>) {
    (
        &file.column_family_name,
        file.level,
        file.start_key.as_deref(),
    )
}

fn bytes<'a>(files: impl IntoIterator<Item = &'a LiveFile>) -> usize {
    files.into_iter().map(|file| file.size).sum()
}

/// No file is more than half of the run, so a row is rewritten only a few times.
fn find_run(level: &[LiveFile]) -> Option<&[LiveFile]> {
    let runs = TIERS
        .into_iter()
        .flat_map(|tier| level.split(move |file| file.size >= tier));
    runs.flat_map(|run| run.chunks(MAX_FILES)).find(|run| {
        let half = bytes(*run) / 2;
        run.len() >= MIN_FILES && run.iter().all(|file| file.size <= half)
    })
}

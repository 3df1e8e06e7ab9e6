//! Extracts: read-only databases with selected rows of another one.
//!
//! Each table of an extract is a stack of SST files. The lower ones are hard links to those of a similar extract, its
//! base, and the top one holds the difference. The choice of the base affects only the size.

use std::cmp::Ordering;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use ozone_disk::{RealDisk, link_or_copy};
use rocksdb::{
    ColumnFamilyDescriptor, DBRawIteratorWithThreadMode, IngestExternalFileOptions, LogLevel,
    ReadOptions, SstFileWriter,
};

use super::{Db, Rocks};
use crate::{CorruptionAlarm, DbOptions, KeyRange, KvError, TableSpec};

/// Bytes between two calls of the pacer.
const STEP_BYTES: u64 = 256 << 10;
/// A table inherits at most twice the bytes of its rows, and this many more.
const SLACK_BYTES: u64 = 16 << 10;

/// Some rows of one table.
#[derive(Debug, Clone)]
pub struct Selection {
    pub table: TableSpec,
    /// Ascending and disjoint.
    pub ranges: Vec<KeyRange>,
    /// Only keys with this ending are selected.
    pub suffix: Vec<u8>,
}

/// The reason why an extract is incomplete.
#[derive(Debug, thiserror::Error)]
pub enum ExtractError {
    /// The pacer has returned `false`.
    #[error("the extraction was stopped")]
    Stopped,
    #[error("the extract exceeds its budget")]
    TooLarge,
    /// The final comparison with the source has failed.
    #[error("table {0} of the extract differs from its source")]
    Differs(&'static str),
    #[error(transparent)]
    Database(#[from] KvError),
}

/// The inputs of one extract.
pub struct Extraction<'a> {
    /// Must not change meanwhile.
    pub source: &'a Db,
    /// At most one for each table.
    pub selections: &'a [Selection],
    /// An earlier extract on the same filesystem.
    pub base: Option<&'a Db>,
    /// Maximum bytes of new SST files.
    pub budget: u64,
    /// Receives the bytes that were read since its last call, may sleep, and returns whether to continue.
    pub pace: &'a mut dyn FnMut(u64) -> bool,
}

impl Extraction<'_> {
    /// Writes a durable extract to the new directory `dir`, and compares it with the source. Returns the bytes of its
    /// new SST files. After an error, the caller removes the directory.
    pub fn write(mut self, dir: &Path) -> Result<u64, ExtractError> {
        let (selections, budget) = (self.selections, self.budget);
        let mut filled = Vec::new();
        for selection in selections {
            if self.has_bytes(selection, 1)? {
                filled.push(selection);
            }
        }
        let options = DbOptions {
            alarm: CorruptionAlarm::default(),
            ..self.source.options.clone()
        };
        let target = create(dir, &filled, options.clone())?;
        for selection in filled {
            self.inherit(&target, selection)?;
            self.add_difference(&target, selection)?;
        }
        drop(target);
        remove_logs(dir).map_err(io_error("clean up", dir))?;
        let tables: Vec<_> = selections.iter().map(|it| it.table).collect();
        let written = Db::open_read_only(dir, &tables, options)?;
        for selection in selections {
            self.compare(&written, selection, |_, _| {
                Err(ExtractError::Differs(selection.table.name))
            })?;
        }
        Ok(budget - self.budget)
    }

    /// Whether the selected rows have at least so many bytes.
    fn has_bytes(&mut self, selection: &Selection, mut bytes: u64) -> Result<bool, ExtractError> {
        let mut rows = Cursor::new(self.source, selection)?;
        while bytes > 0 && rows.advance(self.pace)? {
            bytes = bytes.saturating_sub(rows.row_bytes().max(1));
        }
        Ok(bytes == 0)
    }

    /// Links the lower files of the base, unless most of their rows are gone.
    fn inherit(&mut self, target: &Db, selection: &Selection) -> Result<(), ExtractError> {
        let Some(base) = self.base else { return Ok(()) };
        let mut files = base
            .rocks
            .live_files()
            .map_err(|it| base.fail("list", it))?;
        files.retain(|file| file.column_family_name == selection.table.name);
        // Files are numbered in the order of their ingestion.
        files.sort_by(|a, b| a.name.cmp(&b.name));
        let sizes: Vec<_> = files.iter().map(|file| file.size as u64).collect();
        let kept = inherited_files(&sizes);
        let bytes: u64 = sizes[..kept].iter().sum();
        if kept == 0 || !self.has_bytes(selection, bytes.saturating_sub(SLACK_BYTES) / 2)? {
            return Ok(());
        }
        let mut links = Vec::new();
        for (n, file) in files[..kept].iter().enumerate() {
            let original = base.path.join(file.name.trim_start_matches('/'));
            let link = target.path.join(format!("{}-{n}", selection.table.name));
            link_or_copy(&RealDisk, &original, &link).map_err(io_error("link", &original))?;
            links.push(link);
        }
        Ok(ingest(target, selection.table, links)?)
    }

    fn add_difference(&mut self, target: &Db, selection: &Selection) -> Result<(), ExtractError> {
        let fail = |source| target.fail("write to", source);
        let options = target.options.table(selection.table.kind);
        let path = target.path.join(selection.table.name);
        let (mut file, mut is_open, budget) = (SstFileWriter::create(&options), false, self.budget);
        self.compare(target, selection, |key, value| {
            if !std::mem::replace(&mut is_open, true) {
                file.open(&path).map_err(fail)?;
            }
            match value {
                Some(value) => file.put(key, value).map_err(fail)?,
                None => file.delete(key).map_err(fail)?,
            }
            if file.file_size() > budget {
                return Err(ExtractError::TooLarge);
            }
            Ok(())
        })?;
        if is_open {
            file.finish().map_err(fail)?;
            self.budget = budget
                .checked_sub(file.file_size())
                .ok_or(ExtractError::TooLarge)?;
            ingest(target, selection.table, vec![path])?;
        }
        Ok(())
    }

    /// Calls `differs` in key order with each change that turns the table of `target` into the selection.
    fn compare(
        &mut self,
        target: &Db,
        selection: &Selection,
        mut differs: impl FnMut(&[u8], Option<&[u8]>) -> Result<(), ExtractError>,
    ) -> Result<(), ExtractError> {
        let everything = Selection {
            table: selection.table,
            ranges: vec![KeyRange::all()],
            suffix: Vec::new(),
        };
        let mut wanted = Cursor::new(self.source, selection)?;
        let mut found = Cursor::new(target, &everything)?;
        let mut order = Ordering::Equal;
        loop {
            if order.is_le() {
                wanted.advance(self.pace)?;
            }
            if order.is_ge() {
                found.advance(self.pace)?;
            }
            let (new, old) = (wanted.row(), found.row());
            order = match (new, old) {
                (Some(new), Some(old)) => new.0.cmp(old.0),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => return Ok(()),
            };
            match (new, old) {
                (_, Some((key, _))) if order.is_gt() => differs(key, None)?,
                (Some((key, value)), _) if new != old => differs(key, Some(value))?,
                _ => {}
            }
        }
    }
}

/// Returns how many of the lowest files to keep. Each is larger than all above it together, so the height of a stack,
/// and the number of times that a row is written, are logarithmic.
fn inherited_files(sizes: &[u64]) -> usize {
    let is_outgrown = |at: &usize| sizes[*at] <= sizes[at + 1..].iter().sum::<u64>();
    (0..sizes.len()).find(is_outgrown).unwrap_or(sizes.len())
}

/// Creates a database without compactions, which would replace the shared files.
fn create(dir: &Path, selections: &[&Selection], options: DbOptions) -> Result<Db, KvError> {
    fs::create_dir(dir).map_err(io_error("create directory", dir))?;
    let families = selections.iter().map(|it| {
        let mut table = options.table(it.table.kind);
        table.set_disable_auto_compactions(true);
        ColumnFamilyDescriptor::new(it.table.name, table)
    });
    let mut database = options.database(true);
    database.set_log_level(LogLevel::Error);
    let rocks = Rocks::open_cf_descriptors(&database, dir, families)
        .map_err(|source| super::engine("create", dir, &options, source))?;
    Ok(Db {
        housekeeper: None,
        _claim: None,
        rocks: rocks.into(),
        path: dir.to_owned(),
        tables: selections.iter().map(|it| it.table.name).collect(),
        absent: Default::default(),
        options,
        cut: None,
    })
}

/// Moves the files into the table. Later ones override earlier ones.
fn ingest(target: &Db, table: TableSpec, files: Vec<PathBuf>) -> Result<(), KvError> {
    let mut options = IngestExternalFileOptions::default();
    options.set_move_files(true);
    let family = target.family(table.name)?;
    let ingested = target
        .rocks
        .ingest_external_file_cf_opts(family, &options, files);
    ingested.map_err(|source| target.fail("add files to", source))
}

/// Removes the files that a reader does not need.
fn remove_logs(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        let text = name.to_string_lossy();
        if !(text == "CURRENT" || text.starts_with("MANIFEST-") || text.ends_with(".sst")) {
            fs::remove_file(dir.join(&name))?;
        }
    }
    File::open(dir)?.sync_all()
}

fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> KvError {
    move |source| KvError::Io {
        action,
        path: path.to_owned(),
        source,
    }
}

/// Reads the rows of a selection. It begins before the first one.
struct Cursor<'a> {
    db: &'a Db,
    /// `None` after the last row.
    rows: Option<DBRawIteratorWithThreadMode<'a, Rocks>>,
    /// The current range and the later ones.
    ranges: &'a [KeyRange],
    suffix: &'a [u8],
    unpaced: u64,
}

impl<'a> Cursor<'a> {
    fn new(db: &'a Db, selection: &'a Selection) -> Result<Self, KvError> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        let rows = if db.absent.contains(selection.table.name) {
            None
        } else {
            Some(
                db.rocks
                    .raw_iterator_cf_opt(db.family(selection.table.name)?, options),
            )
        };
        Ok(Self {
            db,
            rows,
            ranges: &selection.ranges,
            suffix: &selection.suffix,
            unpaced: 0,
        })
    }

    fn row(&self) -> Option<(&[u8], &[u8])> {
        self.rows.as_ref()?.item()
    }

    fn row_bytes(&self) -> u64 {
        self.row()
            .map_or(0, |(key, value)| (key.len() + value.len()) as u64)
    }

    /// Moves to the next row, and returns whether there is one.
    fn advance(&mut self, pace: &mut dyn FnMut(u64) -> bool) -> Result<bool, ExtractError> {
        while let (Some(rows), Some(range)) = (&mut self.rows, self.ranges.first()) {
            if rows.key().is_some_and(|key| key >= range.low.as_slice()) {
                rows.next();
            } else {
                rows.seek(&range.low);
            }
            let Some((key, value)) = rows.item() else {
                rows.status().map_err(|it| self.db.fail("scan", it))?;
                break;
            };
            self.unpaced += (key.len() + value.len()) as u64;
            if self.unpaced >= STEP_BYTES && !pace(std::mem::take(&mut self.unpaced)) {
                return Err(ExtractError::Stopped);
            }
            while let [range, later @ ..] = self.ranges
                && range.high.as_deref().is_some_and(|high| high <= key)
            {
                self.ranges = later;
            }
            if self.ranges.first().is_some_and(|it| it.contains(key)) && key.ends_with(self.suffix)
            {
                return Ok(true);
            }
        }
        self.rows = None;
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Batch, ReadView, WriteTarget};

    const TABLE: TableSpec = TableSpec::lookup("rows");

    fn key(n: u32) -> Vec<u8> {
        n.to_be_bytes().to_vec()
    }

    /// Writes values that do not compress, or deletes the rows.
    fn write(db: &Db, keys: impl Iterator<Item = u32>, exists: bool) {
        let mut batch = Batch::new();
        for n in keys {
            if exists {
                let value = (0..8).flat_map(|_| uuid::Uuid::new_v4().into_bytes());
                batch.put(
                    "rows",
                    [key(n), vec![n as u8 % 2]].concat(),
                    value.collect::<Vec<u8>>(),
                );
            } else {
                batch.delete("rows", [key(n), vec![n as u8 % 2]].concat());
            }
        }
        db.write(&batch, false).unwrap();
    }

    #[test]
    fn extracts_have_the_selected_rows_and_store_only_their_differences() {
        let dir = tempfile::tempdir().unwrap();
        let source = Db::open(&dir.path().join("db"), &[TABLE], DbOptions::without_wal()).unwrap();
        let ranges = [(10, 20), (20, 21), (22, 23), (100, 2900)]
            .map(|(low, high)| KeyRange::between(key(low), key(high)));
        let selections = [Selection {
            table: TABLE,
            ranges: ranges.to_vec(),
            suffix: vec![0],
        }];
        let extract = |name: &str, base: Option<&Db>, budget: u64| {
            let path = dir.path().join(name);
            let pace = &mut |_| true;
            let bytes = Extraction {
                source: &source,
                selections: &selections,
                base,
                budget,
                pace,
            }
            .write(&path)?;
            if let Some(base) = base {
                fs::remove_dir_all(base.path()).unwrap();
            }
            let db = Db::open_read_only(&path, &[TABLE], DbOptions::without_wal()).unwrap();
            let mut wanted = source.scan("rows", b"", b"", usize::MAX).unwrap();
            wanted.retain(|(key, _)| key[4] == 0 && ranges.iter().any(|it| it.contains(key)));
            assert!(db.scan("rows", b"", b"", usize::MAX).unwrap() == wanted);
            for (key, value) in wanted {
                assert_eq!(db.get("rows", &key).unwrap(), Some(value));
            }
            Ok::<_, ExtractError>((db, bytes))
        };
        write(&source, 0..3000, true);
        assert!(matches!(
            extract("large", None, 100_000),
            Err(ExtractError::TooLarge)
        ));
        let (mut last, whole) = extract("first", None, u64::MAX).unwrap();
        for round in 0..20 {
            write(&source, (round % 3..3000).step_by(301), true);
            write(&source, (round..3000).step_by(602), false);
            last = extract(&round.to_string(), Some(&last), whole / 10)
                .unwrap()
                .0;
            assert!(last.rocks.live_files().unwrap().len() <= 6);
        }
        write(&source, 200..3000, false);
        let (last, _) = extract("last", Some(&last), u64::MAX).unwrap();
        assert_eq!(last.rocks.live_files().unwrap().len(), 1);
    }
}

//! What one operation costs in each process: instructions, allocations, copied bytes and wake-ups. Unlike rates, these
//! counts show a change of a few percent. docs/design/data-path.md explains their use.

mod callgrind;
mod meter;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;
use ozone_tests::content;

use self::meter::{Meter, Mode};
use super::args::{DeployedArgs, Operation};
use super::files;
use super::site::{GATEWAY, Site};
use super::systems::{Datanodes, Kind, Ozone, System, WORK};
use crate::error::{Result, io_error};
use crate::measure::timed;
use crate::s3::{Store, Target};
use crate::table::align;

const ROLES: [&str; 5] = ["mount", "s3g", "om", "datanode", "scm"];
const STREAM_MIB: usize = 16;
/// With more reads, many would find their page in the reply to an earlier one.
const MAX_REPEATS: usize = 200;
const WARM_UP: usize = 20;

/// The values of one quantity for one operation: by system, then by role, then for each process.
type Row = Vec<(Kind, BTreeMap<&'static str, Vec<f64>>)>;

/// The counts of all systems.
#[derive(Default)]
pub(super) struct Counts {
    /// With the names of the quantity and of the operation.
    rows: Vec<(&'static str, &'static str, Row)>,
}

impl Counts {
    /// Runs the operations on two new clusters of `ozone`, with their data in `dir`.
    pub(super) fn measure(
        &mut self,
        kind: Kind,
        ozone: &Path,
        site: &Site,
        dir: &Path,
        args: &DeployedArgs,
    ) -> Result<()> {
        let named = args.counts.as_deref().filter(|named| !named.is_empty());
        for (mode, name) in [(Mode::Callgrind, "callgrind"), (Mode::Native, "native")] {
            let name = format!("{}-{name}", kind.name());
            let meter = Meter::new(mode, ozone, dir.join(format!("{name}-counts")))?;
            let (program, hosts) = (meter.program(), site.hosts(0, GATEWAY, &dir.join(&name))?);
            let cluster = Ozone::start(&program, hosts, Datanodes::Plain, None)?;
            eprintln!("{name} has started");
            let mut pass = Pass {
                kind,
                mode,
                meter: &meter,
                cluster: &cluster,
                repeats: (args.commits as usize).min(MAX_REPEATS),
                counts: self,
            };
            pass.run(named.unwrap_or(Operation::value_variants()))?;
        }
        Ok(())
    }

    fn row(&mut self, quantity: &'static str, operation: &'static str) -> &mut Row {
        let same = |row: &(_, _, Row)| (row.0, row.1) == (quantity, operation);
        let at = self.rows.iter().position(same).unwrap_or_else(|| {
            let last = self.rows.iter().rposition(|row| row.0 == quantity);
            let at = last.map_or(self.rows.len(), |last| last + 1);
            self.rows.insert(at, (quantity, operation, Row::new()));
            at
        });
        &mut self.rows[at].2
    }

    /// Lists the processes of a role by falling cost, so a leader comes first.
    pub(super) fn table(&self) -> String {
        let header = [
            &["for each operation", "", ""],
            &ROLES[..],
            &["sum", "of older"],
        ]
        .concat();
        let sum = |roles: &BTreeMap<_, Vec<f64>>| roles.values().flatten().sum::<f64>();
        let mut lines = Vec::new();
        for (quantity, operation, row) in &self.rows {
            let older = row.iter().find(|(kind, _)| *kind == Kind::Older);
            for (kind, roles) in row {
                let mut cells = Vec::from([quantity, operation, kind.name()].map(str::to_owned));
                cells.extend(ROLES.map(|role| {
                    let mut values = roles.get(role).cloned().unwrap_or_default();
                    values.sort_by(|a, b| b.total_cmp(a));
                    Vec::from_iter(values.iter().map(|it| format!("{it:.0}"))).join("+")
                }));
                cells.push(format!("{:.0}", sum(roles)));
                let older = older.filter(|_| *kind == Kind::Ozone);
                cells.extend(older.map(|(_, older)| format!("{:.2}", sum(roles) / sum(older))));
                lines.push(cells);
            }
        }
        align(header, lines)
    }
}

/// The operations on one cluster.
struct Pass<'a> {
    kind: Kind,
    mode: Mode,
    meter: &'a Meter,
    cluster: &'a Ozone<'a>,
    repeats: usize,
    counts: &'a mut Counts,
}

impl Pass<'_> {
    fn run(&mut self, operations: &[Operation]) -> Result<()> {
        let writer = self.cluster.mount()?;
        for (operation, name) in [(Operation::Read, "pages"), (Operation::Stream, "stream")] {
            if operations.contains(&operation) {
                let path = writer.path().join(WORK).join(name);
                files::write_stream(&path, STREAM_MIB, Duration::MAX)?;
            }
        }
        drop(writer);
        let mount = self.cluster.mount()?;
        let dir = mount.path().join(WORK);
        let store = Store::new(self.kind.name(), self.cluster.s3()?, &[], &[])?;
        self.meter.enable(&self.processes().1)?;
        operations.iter().try_for_each(|operation| match operation {
            Operation::Read => self.reads(&dir.join("pages")),
            Operation::Fsync => self.fsyncs("fsync of 4 KiB", &dir, 4 << 10),
            Operation::LargeFsync => self.fsyncs("fsync of 64 KiB", &dir, 64 << 10),
            Operation::Object => self.objects(["PUT of 4 KiB", "GET of 4 KiB"], &store, 4 << 10),
            Operation::LargeObject => {
                self.objects(["PUT of 100 KB", "GET of 100 KB"], &store, 100_000)
            }
            Operation::Stream => self.streams(&dir),
        })
    }

    fn reads(&mut self, path: &Path) -> Result<()> {
        let file = File::open(path).map_err(io_error("open", path))?;
        let mut unread = files::random_pages(STREAM_MIB, WARM_UP + self.repeats).into_iter();
        self.count_warm("random read of 4 KiB", |count| {
            files::read_pages(&file, path, unread.by_ref().take(count))
        })
    }

    fn fsyncs(&mut self, name: &'static str, dir: &Path, bytes: usize) -> Result<()> {
        let path = dir.join(name);
        let file = File::create(&path).map_err(io_error("create", &path))?;
        self.count_warm(name, |count| {
            files::append_durably(&file, &path, bytes, count)
        })?;
        // The OM would pack its inline data 20 seconds later, which on a slow machine is during another operation's count.
        drop(file);
        fs::remove_file(&path).map_err(io_error("remove", &path))
    }

    fn objects(
        &mut self,
        [put, get]: [&'static str; 2],
        store: &Store,
        bytes: usize,
    ) -> Result<()> {
        let store = store.with_objects(&content::bytes(4, bytes))?;
        let prefix = |count| format!("{bytes}-{count}");
        self.count_warm(put, |count| {
            store.put(&prefix(count), count, 1).map(|()| count)
        })?;
        self.count_warm(get, |count| {
            store.get(&prefix(count), count, 1).map(|()| count)
        })
    }

    fn streams(&mut self, dir: &Path) -> Result<()> {
        self.count("MiB of a read stream", || {
            files::read_stream(&dir.join("stream"), STREAM_MIB, Duration::MAX)
        })?;
        self.count("MiB of a written stream", || {
            files::write_stream(&dir.join("new"), STREAM_MIB, Duration::MAX)
        })
    }

    fn processes(&self) -> (Vec<&'static str>, Vec<i32>) {
        self.cluster.hosts().processes().into_iter().unzip()
    }

    /// Counts after a few operations that open connections and blocks. `work` does as many as its argument says.
    fn count_warm(
        &mut self,
        name: &'static str,
        mut work: impl FnMut(usize) -> Result<usize>,
    ) -> Result<()> {
        work(WARM_UP)?;
        let repeats = self.repeats;
        self.count(name, || work(repeats))
    }

    /// Counts for each of the operations that `work` reports, with the background work of that time.
    fn count(&mut self, name: &'static str, work: impl FnOnce() -> Result<usize>) -> Result<()> {
        let (roles, ids) = self.processes();
        let before = self.meter.start(&ids)?;
        let (amount, time) = timed(work)?;
        let totals = self.meter.stop(&ids, before, &name.replace(' ', "-"))?;
        eprintln!("  {name}: {amount} in {time:.2?}");
        for (n, quantity) in self.mode.quantities().iter().enumerate() {
            let mut by_role = BTreeMap::<_, Vec<_>>::new();
            for (role, totals) in roles.iter().zip(&totals) {
                by_role
                    .entry(*role)
                    .or_default()
                    .push(totals[n] / amount as f64);
            }
            self.counts.row(quantity, name).push((self.kind, by_role));
        }
        Ok(())
    }
}

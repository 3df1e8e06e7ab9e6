//! The rows and their goals.

mod data;
mod limited;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use nix::unistd::{Uid, setfsuid};
use ozone_tests::content;
use ozone_tests::wait::wait_for;

use super::args::{DeployedArgs, Group};
use super::files::{self, Tree, create_dir, in_parallel};
use super::report::{Goal, Report, Sample, Unit};
use super::site::{Mount, output};
use super::systems::{Kind, LIMITED, OBJECTS, Ozone, RULED, System, WORK};
use crate::error::{BenchError, Result, io_error};
use crate::machine::disk_flushes;
use crate::measure::timed;
use crate::s3::Store;
use crate::targets::{drop_caches, sync_disk, touch_memory};

const NEIGHBOUR_INTERVAL: Duration = Duration::from_millis(500);
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(60);
const MIN_CACHE_MIB: usize = 64;
const FEW_OM_CALLS: Goal = Goal::OmCalls(0.1);
const NOBODY: u32 = 65_534;
/// The curve of `full-links`.
const CLIENTS: [usize; 4] = [1, 4, 16, 64];
const WRITERS: &[&str] = &[
    "1 writer, MiB",
    "4 writers, MiB",
    "16 writers, MiB",
    "64 writers, MiB",
];
const READERS: &[&str] = &[
    "1 reader, MiB",
    "4 readers, MiB",
    "16 readers, MiB",
    "64 readers, MiB",
];

fn path_in(mount: &Mount, name: &str) -> PathBuf {
    mount.path().join(WORK).join(name)
}

/// The data sets that all rounds read.
fn data_sets(mount: &Mount) -> [Tree; 2] {
    [
        Tree::sources(path_in(mount, "sources")),
        Tree::images(path_in(mount, "images")),
    ]
}

/// Waits until a file has at least the size of `expected`, and compares them.
fn await_content(path: &Path, expected: &str) -> Result<()> {
    wait_for(VISIBILITY_TIMEOUT, || match fs::metadata(path) {
        Ok(file) if file.len() >= expected.len() as u64 => Ok(()),
        other => Err(format!("{} is incomplete: {other:?}", path.display())),
    });
    files::verify_file(path, expected.as_bytes())
}

fn sleep_until(since: Instant, seconds: u64) {
    thread::sleep(Duration::from_secs(seconds).saturating_sub(since.elapsed()));
}

/// A system with its clients.
pub(super) struct Subject<'a> {
    kind: Kind,
    /// Two, unless the system runs only S3 rows. They are dropped while its servers still run.
    mounts: Vec<Mount>,
    system: Box<dyn System + 'a>,
    store: Option<Store>,
    prepared: Instant,
    last_used: Instant,
}

impl<'a> Subject<'a> {
    /// Starts the clients, and writes the data sets that `groups` read.
    pub(super) fn prepare(
        kind: Kind,
        system: Box<dyn System + 'a>,
        groups: &[Group],
        args: &DeployedArgs,
    ) -> Result<Self> {
        let mut groups = groups.to_vec();
        groups.retain(|group| kind.runs(*group));
        let mut mounts = Vec::new();
        let is_s3 = |group: &Group| matches!(group, Group::Multipart | Group::SmallPuts);
        if kind.has_mounts() && !groups.iter().all(is_s3) {
            let first = system.mount()?;
            create_dir(&first.path().join(WORK))?;
            mounts = vec![first, system.mount()?];
        }
        if groups.contains(&Group::SmallReads) || groups.contains(&Group::DiskCache) {
            for tree in data_sets(&mounts[0]) {
                tree.unpack(0..args.set_files as usize, Duration::MAX)?;
            }
        }
        let now = Instant::now();
        Ok(Self {
            kind,
            system,
            mounts,
            store: None,
            prepared: now,
            last_used: now,
        })
    }

    pub(super) fn kind(&self) -> Kind {
        self.kind
    }
}

/// One round of one group on one system.
pub(super) struct Turn<'a, 'b> {
    pub(super) subject: &'a mut Subject<'b>,
    pub(super) group: Group,
    pub(super) round: usize,
    /// A directory on the servers' disk.
    pub(super) disk: &'a Path,
    pub(super) args: &'a DeployedArgs,
    pub(super) report: &'a mut Report,
}

impl Turn<'_, '_> {
    pub(super) fn run(mut self) -> Result<()> {
        sync_disk(self.disk)?;
        sleep_until(self.subject.last_used, self.args.idle_seconds);
        let outcome = match self.group {
            Group::Idle => self.idle(),
            Group::Alone => self.tree(self.path(0)),
            Group::Neighbour => self.neighbour(),
            Group::S3Neighbour => self.s3_neighbour(),
            Group::Quota => self.tree_in(LIMITED),
            Group::ObjectStore => self.tree_in(OBJECTS),
            Group::Policy => self.tree_in(RULED),
            Group::NoJournal => self.tree_in_new_bucket("--journal off --undelete off"),
            Group::Undelete => self.tree_in_new_bucket("--undelete 1d"),
            Group::Existing => self.existing(),
            Group::EightMounts => self.eight_mounts(),
            Group::Shared => self.shared(),
            Group::FollowedLog => self.followed_log(),
            Group::Strided => self.strided(),
            Group::SmallWrites => self.small_writes(),
            Group::SmallReads => self.small_reads(),
            Group::DiskCache => self.disk_cache(),
            Group::Stream => self.stream(),
            Group::Appends => self.appends(),
            Group::Database => self.database(),
            Group::Multipart => self.with_store(Self::multipart),
            Group::SmallPuts => self.with_store(Self::small_puts),
            Group::FullLinks => self.full_links(),
            Group::OneStream => self.one_stream(),
            Group::TwelveStreams => self.twelve_streams(),
            Group::Conversion => self.conversion(),
        };
        self.subject.last_used = Instant::now();
        outcome
    }

    fn name(&self) -> String {
        format!("{}-{}", self.group, self.round)
    }

    /// Returns this turn's file or directory in one of the two mounts.
    fn path(&self, mount: usize) -> PathBuf {
        path_in(&self.subject.mounts[mount], &self.name())
    }

    /// Returns the maximum number of files and the maximum time for unpacking.
    fn limits(&self) -> (usize, Duration) {
        (
            self.args.unpack_files as usize,
            Duration::from_secs(self.args.row_seconds),
        )
    }

    fn drop_caches(&self) -> Result<()> {
        sync_disk(self.disk)?;
        drop_caches(&[])
    }

    /// Records a row of files or operations, and returns the amount that `work` has done.
    fn measure(
        &mut self,
        step: &str,
        goals: &[Goal],
        work: impl FnOnce() -> Result<usize>,
    ) -> Result<usize> {
        self.measure_in(Unit::Operations, step, goals, work)
    }

    /// Records a row that fills buffers and caches. A virtual machine returns free memory to its host, so the cost of
    /// that would otherwise depend on the preceding row.
    fn measure_data(
        &mut self,
        unit: Unit,
        step: &str,
        goals: &[Goal],
        work: impl FnOnce() -> Result<usize>,
    ) -> Result<usize> {
        // Covers three copies in the page cache, and the caches of the client.
        touch_memory((u64::from(self.args.stream_mib) << 20) * 3 / 2)?;
        self.measure_in(unit, step, goals, work)
    }

    fn measure_in(
        &mut self,
        unit: Unit,
        step: &str,
        goals: &[Goal],
        work: impl FnOnce() -> Result<usize>,
    ) -> Result<usize> {
        let hosts = self.subject.system.hosts();
        let counters = || {
            self.subject
                .system
                .ozone()
                .ok()
                .map(Ozone::counters)
                .transpose()
        };
        let (before, flushes) = (counters()?, disk_flushes(self.disk));
        let usage = hosts.usage();
        let (amount, time) = timed(work)?;
        let sample = Sample {
            kind: self.subject.kind,
            amount: amount as f64,
            seconds: time.as_secs_f64(),
            usage: hosts.usage() - usage,
            disk_flushes: flushes
                .zip(disk_flushes(self.disk))
                .map(|(before, after)| after - before),
            counters: before.zip(counters()?),
        };
        self.report.record(self.group, step, unit, goals, sample);
        Ok(amount)
    }

    /// Reads no metrics, which would wake the servers.
    fn idle(&mut self) -> Result<()> {
        sleep_until(self.subject.last_used, self.args.settle_seconds);
        let hosts = self.subject.system.hosts();
        let (start, wake_ups, usage) = (Instant::now(), hosts.wake_ups(), hosts.usage());
        thread::sleep(self.limits().1 * 2);
        let seconds = start.elapsed().as_secs_f64();
        let (wake_ups, usage) = (hosts.wake_ups().since(&wake_ups), hosts.usage() - usage);
        for (step, goal, amount) in [
            (
                "% of a core",
                Some(Goal::OlderCpu(0.25)),
                usage.cpu_seconds * 100.0,
            ),
            ("wake-ups a second", None, wake_ups as f64),
        ] {
            let sample = Sample {
                kind: self.subject.kind,
                amount,
                seconds,
                usage,
                counters: None,
                disk_flushes: None,
            };
            self.report
                .record(self.group, step, Unit::Overhead, goal.as_slice(), sample);
        }
        Ok(())
    }

    fn tree_in(&mut self, dir: &str) -> Result<()> {
        self.tree(self.subject.mounts[0].path().join(dir).join(self.name()))
    }

    /// `options` are those of `ozone sh bucket update`.
    fn tree_in_new_bucket(&mut self, options: &str) -> Result<()> {
        let bucket = format!("s3v/{}", self.name());
        self.subject
            .system
            .ozone()?
            .create_bucket(&bucket, options)?;
        self.tree_in(&bucket)
    }

    fn tree(&mut self, top: PathBuf) -> Result<()> {
        let (tree, (files, time)) = (Tree::sources(top), self.limits());
        let goal = match self.group {
            Group::Alone => Goal::Older(1.0),
            Group::ObjectStore => Goal::Group(Group::Alone, 0.5),
            Group::Policy => Goal::Group(Group::Alone, 0.7),
            Group::Undelete => Goal::Group(Group::NoJournal, 0.85),
            _ => Goal::Group(Group::Alone, 0.8),
        };
        let mut goals = vec![goal, FEW_OM_CALLS];
        goals.extend((self.group == Group::Neighbour).then_some(Goal::Peer(10.0)));
        // No policy binds root.
        let user = Uid::from_raw(if self.group == Group::Policy {
            NOBODY
        } else {
            0
        });
        let as_user = |work: &dyn Fn() -> Result<usize>| {
            let before = setfsuid(user);
            let outcome = work();
            setfsuid(before);
            outcome
        };
        let count = self.measure("unpack", &goals, || {
            as_user(&|| tree.unpack(0..files, time))
        })?;
        let read = || as_user(&|| tree.read(count));
        read()?;
        self.measure("read again", &[goal], || {
            // One pass over a cached tree is too short to measure.
            let (began, mut total) = (Instant::now(), read()?);
            while began.elapsed() < time / 4 {
                total += read()?;
            }
            Ok(total)
        })?;
        self.measure("remove", &[goal], || {
            as_user(&|| tree.remove().map(|()| count))
        })?;
        Ok(())
    }

    /// Measures a tree while another thread repeats `action`.
    fn tree_beside(&mut self, action: impl Fn() -> Result<()> + Send) -> Result<()> {
        action()?;
        thread::scope(|scope| {
            let (running, stopped) = mpsc::channel::<()>();
            let neighbour = scope.spawn(move || {
                while stopped.recv_timeout(NEIGHBOUR_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    action()?;
                }
                Ok(())
            });
            // The next action then falls into the measurement, even if that is short.
            thread::sleep(NEIGHBOUR_INTERVAL * 3 / 4);
            self.tree(self.path(0))?;
            drop(running);
            neighbour.join().map_err(|_| BenchError::Panicked)?
        })
    }

    fn neighbour(&mut self) -> Result<()> {
        let notes = path_in(&self.subject.mounts[1], "notes");
        create_dir(&notes)?;
        let note = notes.join("note");
        self.tree_beside(|| fs::write(&note, "note").map_err(io_error("write", &note)))
    }

    fn s3_neighbour(&mut self) -> Result<()> {
        let s3 = self.subject.system.s3()?;
        self.tree_beside(|| {
            let query = [("list-type", "2"), ("prefix", "objects/")];
            let put = s3.call("PUT", "/work/objects/note", b"note");
            let list = s3.call_with_query("GET", ("/work", &query), b"");
            match [put, list].into_iter().find(|it| it.status != 200) {
                Some(failed) => Err(BenchError::S3 {
                    endpoint: s3.endpoint.clone(),
                    problem: failed.text,
                }),
                None => Ok(()),
            }
        })
    }

    fn existing(&mut self) -> Result<()> {
        Tree::sources(self.path(1)).create_directories(self.limits().0)?;
        thread::sleep(Duration::from_secs(self.args.idle_seconds));
        self.tree(self.path(0))
    }

    fn eight_mounts(&mut self) -> Result<()> {
        let (system, (files, time)) = (&self.subject.system, self.limits());
        let more = in_parallel(self.subject.mounts.len()..8, |_| system.mount())?;
        let mounts = self.subject.mounts.iter().chain(&more).enumerate();
        let trees: Vec<_> = mounts
            .map(|(n, mount)| Tree::sources(path_in(mount, &format!("{}-{n}", self.name()))))
            .collect();
        self.measure("unpack", &[FEW_OM_CALLS], || {
            Ok(in_parallel(&trees, |tree| tree.unpack(0..files, time))?
                .iter()
                .sum())
        })?;
        in_parallel(&trees, Tree::remove)?;
        Ok(())
    }

    fn shared(&mut self) -> Result<()> {
        let (files, time) = self.limits();
        let trees = [0, 1].map(|mount| Tree::sources(self.path(mount)));
        let count = self.measure("unpack", &[Goal::Older(3.0)], || {
            Ok(
                in_parallel(0..2, |n| trees[n].unpack((n..files).step_by(2), time))?
                    .iter()
                    .sum(),
            )
        })?;
        trees[0].read(count)?;
        trees[0].remove()
    }

    fn followed_log(&mut self) -> Result<()> {
        let (here, there, shown) = (self.path(0), self.path(1), self.disk.join(self.name()));
        let lines = Vec::from_iter((0..=self.args.log_lines).map(|n| format!("step {n}\n")));
        files::append_lines(&here, &lines[..1])?;
        let mut tail = Command::new("tail")
            .args(["-n", "+1", "-F"])
            .arg(&there)
            .stdout(File::create(&shown).map_err(io_error("create", &shown))?)
            .spawn()
            .map_err(io_error("start", Path::new("tail")))?;
        let outcome = await_content(&shown, &lines[0]).and_then(|()| {
            self.measure("appends", &[Goal::Older(20.0)], || {
                files::append_lines(&here, &lines[1..])
            })?;
            await_content(&shown, &lines.concat())
        });
        let ended = tail.kill().and_then(|()| tail.wait());
        outcome?;
        ended.map_err(io_error("stop", Path::new("tail")))?;
        [here, shown]
            .iter()
            .try_for_each(|file| fs::remove_file(file).map_err(io_error("remove", file)))
    }

    fn strided(&mut self) -> Result<()> {
        let paths = [0, 1, 0, 1].map(|mount| self.path(mount));
        let count = self.args.records as usize;
        self.measure("records of 47 KB", &[Goal::Older(5.0)], || {
            files::write_strided(&paths, count)
        })?;
        for path in &paths[..2] {
            files::read_strided(path, count)?;
        }
        fs::remove_file(&paths[0]).map_err(io_error("remove", &paths[0]))
    }

    fn small_writes(&mut self) -> Result<()> {
        let (files, time) = (self.args.set_files as usize, self.limits().1);
        let tree = Tree::images(self.path(0));
        self.measure("100 KB", &[Goal::Peer(4.0)], || tree.unpack(0..files, time))?;
        tree.remove()
    }

    fn small_reads(&mut self) -> Result<()> {
        sleep_until(self.subject.prepared, self.args.settle_seconds);
        let mount = self.subject.system.mount()?;
        let ([sources, images], count) = (data_sets(&mount), self.args.set_files as usize);
        self.drop_caches()?;
        self.measure("4 KiB, cold", &[Goal::Peer(3.0)], || sources.read(count))?;
        for (step, times) in [
            ("100 KB shuffled, cold", 1.2),
            ("100 KB shuffled, again", 2.0),
        ] {
            self.measure(step, &[Goal::Peer(times)], || images.read_shuffled(count))?;
        }
        Ok(())
    }

    fn disk_cache(&mut self) -> Result<()> {
        sleep_until(self.subject.prepared, self.args.settle_seconds);
        let (cache, count) = (self.disk.join(self.name()), self.args.set_files as usize);
        // At least five times the data set.
        let options = format!(
            "cache_dir={},cache_size={}M",
            cache.display(),
            (count / 2).max(MIN_CACHE_MIB)
        );
        for (step, goal) in [
            ("first pass", None),
            ("after a remount", Some(Goal::NoDatanodeReads)),
        ] {
            let mount = self.subject.system.ozone()?.mount_with(Some(&options))?;
            let [_, images] = data_sets(&mount);
            self.drop_caches()?;
            self.measure(step, goal.as_slice(), || images.read_shuffled(count))?;
        }
        fs::remove_dir_all(&cache).map_err(io_error("remove", &cache))
    }

    fn full_links(&mut self) -> Result<()> {
        self.subject
            .system
            .ozone()?
            .set_link_rate(Some(self.args.link_mbit));
        let points = CLIENTS.partition_point(|it| *it <= self.args.link_clients as usize);
        let outcome = (0..points).try_for_each(|point| self.put_and_get(point));
        self.subject.system.ozone()?.set_link_rate(None);
        outcome
    }

    /// Measures one point of the curve. Each client is a process.
    fn put_and_get(&mut self, point: usize) -> Result<()> {
        let (clients, mib) = (CLIENTS[point], self.args.stream_mib.div_ceil(16) as usize);
        let (name, local) = (self.name(), self.disk.join(self.name()));
        let (source, data) = (local.join("source"), content::bytes(3, mib << 20));
        let copy = |client: usize| local.join(client.to_string());
        create_dir(&local)?;
        fs::write(&source, &data).map_err(io_error("write", &source))?;
        for (verb, steps) in [("put", WRITERS), ("get", READERS)] {
            let ozone = self.subject.system.ozone()?;
            let commands = Vec::from_iter((0..clients).map(|n| {
                let mut command = ozone.client(&format!("sh key {verb} {WORK}/{name}/{n}"));
                command.arg(if verb == "put" {
                    source.clone()
                } else {
                    copy(n)
                });
                command
            }));
            let goals = [Goal::Peak(0.8, &steps[..point]), Goal::LinkBytes(1.2)];
            self.measure_data(Unit::Mib, steps[point], &goals, || {
                in_parallel(commands, |mut it| output(&mut it)).map(|_| clients * mib)
            })?;
        }
        (0..clients).try_for_each(|n| files::verify_file(&copy(n), &data))?;
        [local, self.path(0)]
            .iter()
            .try_for_each(|dir| fs::remove_dir_all(dir).map_err(io_error("remove", dir)))
    }

    fn database(&mut self) -> Result<()> {
        let (dir, count) = (self.path(0), self.args.commits as usize);
        create_dir(&dir)?;
        let execute = |statements: &[&str]| {
            output(
                Command::new("sqlite3")
                    .args(["-bail", "-init", "/dev/null"])
                    .arg(dir.join("db"))
                    .args(statements),
            )
        };
        execute(&["create table t(a)"])?;
        let inserts = vec!["insert into t values(1)"; count];
        self.measure("SQLite commits", &[Goal::Peer(3.0)], || {
            execute(&inserts).map(|_| count)
        })?;
        fs::remove_dir_all(&dir).map_err(io_error("remove", &dir))
    }
}

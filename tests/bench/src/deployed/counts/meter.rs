//! The two ways to run the servers and mounts of a cluster, and to read their counters.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::libc::{CLOCK_MONOTONIC, CLOCK_REALTIME};
use ozone_tests::preload;
use ozone_tests::wait::wait_for;
use procfs::process::Process;

use super::callgrind;
use crate::deployed::files::in_parallel;
use crate::deployed::site::{cpu_seconds, nanoseconds, output, wake_ups};
use crate::error::{BenchError, Result, io_error};

const DUMP_TIMEOUT: Duration = Duration::from_secs(120);
/// Callgrind would count each byte of a `rep movsb` as an instruction, so the C library must not choose that.
const VALGRIND: &str = "GLIBC_TUNABLES=glibc.cpu.x86_rep_movsb_threshold=0x10000000:glibc.cpu.x86_rep_stosb_threshold=0x10000000 \
    exec valgrind -q --tool=callgrind --instr-atstart=no --trace-children=yes --trace-children-skip='*mount*,*sh' \
    --fair-sched=yes --max-threads=2000 --compress-strings=no";

/// How the processes run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// At full speed.
    Native,
    /// In Valgrind, which runs one thread at a time. Its wake-ups therefore mean nothing.
    Callgrind,
}

impl Mode {
    /// The names of the values of [`Meter::stop`].
    pub(super) fn quantities(self) -> &'static [&'static str] {
        match self {
            Self::Native => &["KiB copied", "wake-ups", "µs of CPU"],
            Self::Callgrind => &["thousand instructions", "allocations"],
        }
    }
}

/// Counts in processes that [`program`](Self::program) has started.
pub(super) struct Meter {
    mode: Mode,
    dir: PathBuf,
}

/// The values at the start of a measurement, for each process.
pub(super) struct Started(Vec<Vec<f64>>);

impl Meter {
    /// Keeps its files in the new directory `dir`.
    pub(super) fn new(mode: Mode, ozone: &Path, dir: PathBuf) -> Result<Self> {
        fs::create_dir(&dir).map_err(io_error("create", &dir))?;
        let write =
            |path: &Path, text: &str| fs::write(path, text).map_err(io_error("write", path));
        let (source, home) = (dir.join("preload.c"), dir.display());
        let (code, launcher) = match mode {
            Mode::Native => (include_str!("native.c"), "exec".to_owned()),
            Mode::Callgrind => {
                output(Command::new("valgrind").arg("--version"))?;
                write_times(&dir, [i64::MAX; 2])?;
                let files =
                    format!("--vgdb-prefix='{home}/pipe' --callgrind-out-file='{home}/dump.%p'");
                (include_str!("valgrind.c"), format!("{VALGRIND} {files}"))
            }
        };
        write(&source, code)?;
        let mut compiler = preload::compiler(&source, &dir.join("preload.so"));
        compiler.args(["-O2", "-fno-builtin", "-U_FORTIFY_SOURCE", "-ldl"]);
        output(compiler.arg(format!("-DDIR=\"{home}\"")))?;
        let ozone = std::path::absolute(ozone).map_err(io_error("find", ozone))?;
        let ozone = ozone.display();
        let script = format!(
            "#!/bin/sh\ncase $* in scm | om | datanode | s3g | mount\\ *) LD_PRELOAD='{home}/preload.so' {launcher} '{ozone}' \"$@\" ;; esac\n\
             exec '{ozone}' \"$@\"\n"
        );
        let meter = Self { mode, dir };
        let program = meter.program();
        write(&program, &script)?;
        fs::set_permissions(&program, Permissions::from_mode(0o755))
            .map_err(io_error("change the mode of", &program))?;
        Ok(meter)
    }

    /// Returns the replacement of `ozone`.
    pub(super) fn program(&self) -> PathBuf {
        self.dir.join("ozone")
    }

    /// Makes the processes count. Until then, they run several times faster in Valgrind.
    pub(super) fn enable(&self, ids: &[i32]) -> Result<()> {
        match self.mode {
            Mode::Native => Ok(()),
            Mode::Callgrind => {
                let now = [CLOCK_MONOTONIC, CLOCK_REALTIME].map(nanoseconds);
                write_times(&self.dir, now.map(|it| it.unwrap_or(i64::MAX)))?;
                self.tell(ids, &["instrumentation", "on"])
            }
        }
    }

    pub(super) fn start(&self, ids: &[i32]) -> Result<Started> {
        Ok(Started(match self.mode {
            Mode::Native => ids.iter().map(|id| self.read(*id)).collect::<Result<_>>()?,
            Mode::Callgrind => self.tell(ids, &["zero"]).map(|()| Vec::new())?,
        }))
    }

    /// Returns the growth of the [quantities](Mode::quantities) in each process. Its profile stays in the file `NAME.ID`.
    pub(super) fn stop(&self, ids: &[i32], before: Started, name: &str) -> Result<Vec<Vec<f64>>> {
        if self.mode == Mode::Callgrind {
            self.tell(ids, &["dump"])?;
            return ids.iter().map(|id| self.take_dump(*id, name)).collect();
        }
        let growth = |(after, before): (Vec<f64>, Vec<f64>)| {
            Vec::from_iter(
                after
                    .iter()
                    .zip(before)
                    .map(|(after, before)| after - before),
            )
        };
        let after = self.start(ids)?.0.into_iter();
        Ok(after.zip(before.0).map(growth).collect())
    }

    fn read(&self, id: i32) -> Result<Vec<f64>> {
        let path = self.dir.join(format!("copies.{id}"));
        let bytes = fs::read(&path).map_err(io_error("read", &path))?;
        let copied = bytes.try_into().map_or(0, u64::from_ne_bytes);
        let wake_ups: u64 = wake_ups(&Process::new(id)?).map(|(_, count)| count).sum();
        let seconds = cpu_seconds(id).unwrap_or(f64::NAN);
        Ok(vec![copied as f64 / 1024.0, wake_ups as f64, seconds * 1e6])
    }

    fn tell(&self, ids: &[i32], command: &[&str]) -> Result<()> {
        let prefix = format!("--vgdb-prefix={}/pipe", self.dir.display());
        let told = in_parallel(ids, |id| {
            let mut vgdb = Command::new("vgdb");
            output(vgdb.arg(&prefix).arg(format!("--pid={id}")).args(command))
        });
        told.map(drop)
    }

    fn take_dump(&self, id: i32, name: &str) -> Result<Vec<f64>> {
        let prefix = format!("dump.{id}.");
        let mut found = None;
        wait_for(DUMP_TIMEOUT, || {
            let files = fs::read_dir(&self.dir).into_iter().flatten().flatten();
            let mut dumps =
                files.filter(|it| it.file_name().to_string_lossy().starts_with(&prefix));
            found = dumps.find_map(|it| {
                Some((
                    it.path(),
                    callgrind::totals(&fs::read_to_string(it.path()).ok()?)?,
                ))
            });
            found
                .as_ref()
                .map(drop)
                .ok_or(format!("process {id} has written no profile"))
        });
        let (path, [instructions, allocations]) = found.ok_or(BenchError::Incomplete)?;
        fs::rename(&path, self.dir.join(format!("{name}.{id}")))
            .map_err(io_error("rename", &path))?;
        Ok(vec![instructions as f64 / 1000.0, allocations as f64])
    }
}

/// Sets the time from which the clocks run slowly, in the file that `valgrind.c` maps.
fn write_times(dir: &Path, nanoseconds: [i64; 2]) -> Result<()> {
    let path = dir.join("slow");
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path);
    let written = file
        .and_then(|file| file.write_all_at(nanoseconds.map(i64::to_ne_bytes).as_flattened(), 0));
    written.map_err(io_error("write", &path))
}

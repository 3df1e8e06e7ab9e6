//! Rows on limited disks, which show how many disks a workload keeps busy. They remove no files, because their
//! cluster ends with them.

use std::thread;
use std::time::Duration;

use super::Turn;
use crate::deployed::files::{self, in_parallel};
use crate::deployed::report::{Goal, Unit};
use crate::deployed::site::{Direction, output};
use crate::error::{BenchError, Result};

const STREAMS: usize = 12;
/// The size of the cluster that the goals apply to.
const GOAL_DATANODES: usize = 9;
const SCHEME: &str = "rs-3-2-1024k";
const SCHEME_DATANODES: usize = 5;
const CONVERTED_FILES: usize = 4;

/// The work of the disks in a row.
#[derive(Clone, Copy)]
struct Load {
    name: &'static str,
    direction: Direction,
    /// The least bytes on the disks for each useful byte. A row with fewer has bypassed the limit.
    amplification: f64,
}

/// An fsync waits for two of the three copies.
const WRITE: Load = Load {
    name: "write",
    direction: Direction::Write,
    amplification: 2.0,
};
const READ: Load = Load {
    name: "read",
    direction: Direction::Read,
    amplification: 1.0,
};
const STRIPE: Load = Load {
    name: "RS 3-2",
    direction: Direction::Write,
    amplification: 1.6,
};

impl Turn<'_, '_> {
    /// Records a row, with limited disks during `work`. That returns its MiB.
    fn measure_limited(
        &mut self,
        load: Load,
        goals: &[Goal],
        work: impl FnOnce() -> Result<usize>,
    ) -> Result<usize> {
        let (datanodes, disks) = self.subject.system.ozone()?.limited_disks()?;
        let (step, rate) = (
            format!("{}, {datanodes} datanodes", load.name),
            self.args.disk_rate,
        );
        let goals = if datanodes == GOAL_DATANODES {
            goals
        } else {
            &[]
        };
        self.measure_data(Unit::Disks(rate), &step, goals, || {
            disks.limit(load.direction, rate);
            let outcome = work();
            let (limited, mib) = (disks.lift(), outcome?);
            let expected = ((mib << 20) as f64 * load.amplification) as u64;
            if limited < expected {
                return Err(BenchError::BypassedDisks { limited, expected });
            }
            Ok(mib)
        })
    }

    /// Returns the maximum MiB and the maximum time of a row.
    fn stream_limits(&self) -> (usize, Duration) {
        (
            self.args.disk_mib as usize,
            Duration::from_secs(self.args.disk_seconds),
        )
    }

    pub(super) fn one_stream(&mut self) -> Result<()> {
        let (here, there, (mib, time)) = (self.path(0), self.path(1), self.stream_limits());
        let goals = [Goal::Older(6.0), Goal::Rate(6.0)];
        let mib = self.measure_limited(WRITE, &goals, || files::write_stream(&here, mib, time))?;
        thread::sleep(Duration::from_secs(self.args.idle_seconds));
        self.measure_limited(READ, &[], || files::read_stream(&there, mib, time))?;
        Ok(())
    }

    pub(super) fn twelve_streams(&mut self) -> Result<()> {
        let (dir, (mib, time)) = (self.path(0), self.stream_limits());
        files::create_dir(&dir)?;
        let write =
            |n: usize| files::write_stream(&dir.join(n.to_string()), mib.div_ceil(STREAMS), time);
        self.measure_limited(WRITE, &[Goal::Rate(9.0)], || {
            Ok(in_parallel(0..STREAMS, write)?.iter().sum())
        })?;
        Ok(())
    }

    pub(super) fn conversion(&mut self) -> Result<()> {
        let ozone = self.subject.system.ozone()?;
        if ozone.limited_disks()?.0 < SCHEME_DATANODES {
            return Ok(());
        }
        let bucket = format!("s3v/{}", self.name());
        output(&mut ozone.client(&format!("sh bucket create --layout fso {bucket}")))?;
        let names = Vec::from_iter((0..CONVERTED_FILES).map(|n| format!("{bucket}/{n}")));
        let mib = (self.args.stream_mib as usize).div_ceil(CONVERTED_FILES);
        let writer = self.subject.system.mount()?;
        in_parallel(&names, |name| {
            files::write_stream(&writer.path().join(name), mib, Duration::MAX)
        })?;
        // The OM converts no block that a mount may still write.
        drop(writer);
        thread::sleep(Duration::from_secs(self.args.idle_seconds));
        let mut convert = ozone.client(&format!(
            "sh bucket set-replication-config --type EC --replication {SCHEME} --wait {bucket}"
        ));
        self.measure_limited(STRIPE, &[Goal::Older(4.0), Goal::Rate(8.0)], || {
            output(&mut convert).map(|_| mib * CONVERTED_FILES)
        })?;
        let reader = self.subject.mounts[0].path();
        in_parallel(&names, |name| {
            files::read_stream(&reader.join(name), mib, Duration::MAX)
        })?;
        Ok(())
    }
}

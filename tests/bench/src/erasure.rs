//! A large file on RS 3-2 beside three copies, and a large object beside MinIO with the same parity. Also a
//! snapshot whose data has moved, beside the live file.

use std::cmp::Reverse;
use std::fs;
use std::path::Path;
use std::time::Duration;

use ozone_tests::ageing::EAGER;
use ozone_tests::erasure::{DATANODES, SCHEME};
use ozone_tests::minio::Minio;
use ozone_tests::s3::{Gateway, S3};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons, blocks, content, metrics};

use crate::args::{RunArgs, Sizes};
use crate::daemons::NO_REPAIRS;
use crate::error::{Result, io_error};
use crate::measure::{median, timed};
use crate::s3::{Amounts, PART_SIZE, Store, Target};
use crate::table::align;
use crate::targets::{drop_caches, sync_disk, touch_memory};
use crate::workloads::BigFile;

const STEPS: [&str; 3] = ["write", "cold read", "cold read, two down"];
/// The longest wait for the deletion of converted blocks.
const DELETION_TIMEOUT: Duration = Duration::from_secs(600);

/// The rates of the [`STEPS`] in each round, in MiB/s.
type Rates = [Vec<f64>; 3];

struct Bench<'a> {
    dir: &'a Path,
    amounts: Amounts,
}

/// Prints the tables, with all data in `dir`.
pub(crate) fn run(dir: &Path, args: &RunArgs, sizes: &Sizes) -> Result<()> {
    let mib = sizes.file_mib.next_multiple_of(PART_SIZE as u64 >> 20);
    let bench = Bench {
        dir,
        amounts: Amounts { objects: 0, mib },
    };
    let mut columns: [Rates; 4] = Default::default();
    let names = ["mount, THREE", "mount, RS 3-2", "S3, RS 3-2", "MinIO, 3+2"];
    for round in 1..=sizes.rounds {
        for (index, column) in columns.iter_mut().enumerate() {
            fs::create_dir(dir).map_err(io_error("create", dir))?;
            let rates = match (index, &args.minio) {
                (0, _) => bench.mount("THREE")?,
                (1, _) => bench.mount(SCHEME)?,
                (2, _) => bench.gateway()?,
                (_, Some(binary)) => bench.minio(binary)?,
                (_, None) => [f64::NAN; 3],
            };
            fs::remove_dir_all(dir).map_err(io_error("remove", dir))?;
            eprintln!("round {round}, {}: {rates:.0?} MiB/s", names[index]);
            column
                .iter_mut()
                .zip(rates)
                .for_each(|(all, rate)| all.push(rate));
        }
    }
    let row = |(step, name): (usize, &str)| {
        let rates = columns
            .iter()
            .map(|it| format!("{:.0}", median(&it[step])).replace("NaN", "-"));
        [name.to_owned()]
            .into_iter()
            .chain(rates)
            .collect::<Vec<_>>()
    };
    println!(
        "{}\n",
        align(
            ["MiB/s"].into_iter().chain(names),
            STEPS.into_iter().enumerate().map(row)
        )
    );
    fs::create_dir(dir).map_err(io_error("create", dir))?;
    let [moved, live] = bench.moved_snapshot(sizes)?;
    fs::remove_dir_all(dir).map_err(io_error("remove", dir))?;
    let [copies, striped, ..] = &columns;
    let goals = [
        ("write, to THREE", &striped[0], &copies[0], 1.3),
        ("read, to THREE", &striped[1], &copies[1], 0.8),
        (
            "read with two down, to none down",
            &striped[2],
            &striped[1],
            0.5,
        ),
        (
            "read of moved data in a snapshot, to live",
            &moved,
            &live,
            0.8,
        ),
    ];
    let rows = goals.map(|(name, ours, other, goal)| {
        let ratios = Vec::from_iter(ours.iter().zip(other).map(|(ours, other)| ours / other));
        vec![
            name.to_owned(),
            format!("{:.2}", median(&ratios)),
            format!("{goal:.2}"),
        ]
    });
    println!("{}\n", align([names[1], "ratio", "goal"], rows));
    Ok(())
}

impl Bench<'_> {
    /// Starts a cluster that repairs nothing during a measurement.
    fn cluster(
        &self,
        replication: &'static str,
        properties: &[(&'static str, &'static str)],
    ) -> Daemons {
        Daemons::start(DaemonOptions {
            datanodes: DATANODES.into(),
            replication,
            properties: [&NO_REPAIRS[..], properties].concat(),
            datanodes_in: Some(self.dir.to_owned()),
            ..DaemonOptions::default()
        })
    }

    /// Runs `work` with cold caches, and returns MiB/s.
    fn rate(&self, work: impl FnOnce() -> Result<()>) -> Result<f64> {
        sync_disk(self.dir)?;
        drop_caches(&[self.dir])?;
        touch_memory(self.amounts.mib << 20)?;
        Ok(self.amounts.mib as f64 / timed(work)?.1.as_secs_f64())
    }

    fn mount(&self, replication: &'static str) -> Result<[f64; 3]> {
        let (mut cluster, file) = (
            self.cluster(replication, &[]),
            BigFile::new(self.amounts.mib),
        );
        let bucket = cluster.bucket("vol", "bench");
        // The first write waits for a pipeline.
        BigFile::new(4).write(&bucket.join("first"))?;
        let write = self.rate(|| file.write(&bucket.join("large")))?;
        let read = |cluster: &Daemons| {
            let mount = cluster.mount_again();
            self.rate(|| file.read(&mount.path().join("vol/bench/large")))
        };
        let healthy = read(&cluster)?;
        kill_busiest(&mut cluster);
        Ok([write, healthy, read(&cluster)?])
    }

    /// Converts a file after its snapshot. Returns the rates of cold reads in the snapshot, and of the live file.
    fn moved_snapshot(&self, sizes: &Sizes) -> Result<[Vec<f64>; 2]> {
        let (mut cluster, file) = (
            self.cluster("THREE", &EAGER),
            BigFile::new(self.amounts.mib),
        );
        file.write(&cluster.bucket("vol", "bench").join("large"))?;
        cluster.stop(Daemon::Mount);
        cluster.succeed_line("sh snapshot create vol/bench before");
        cluster.succeed_line(&format!(
            "sh bucket set-replication-config -t EC -r {SCHEME} --wait vol/bench"
        ));
        // Without the three copies, the snapshot can only read the stripes.
        wait_for(DELETION_TIMEOUT, || match blocks::used(self.dir) >> 20 {
            mib if mib <= 2 * self.amounts.mib => Ok(()),
            mib => Err(format!("the datanodes still store {mib} MiB")),
        });
        let paths = ["vol/bench/.snapshot/before/large", "vol/bench/large"];
        let mut rates: [Vec<f64>; 2] = Default::default();
        for _ in 0..sizes.rounds {
            // Each goes first once, so that the order favours neither.
            for index in [0, 1, 1, 0] {
                let mount = cluster.mount_again();
                rates[index].push(self.rate(|| file.read(&mount.path().join(paths[index])))?);
            }
        }
        eprintln!("moved data in a snapshot, and live: {rates:.0?} MiB/s");
        Ok(rates)
    }

    fn gateway(&self) -> Result<[f64; 3]> {
        let mut cluster = self.cluster(SCHEME, &[]);
        BigFile::new(4).write(&cluster.bucket("vol", "bench").join("first"))?;
        let gateway = Gateway::start(&cluster, "bench");
        self.object(gateway.s3.clone(), || kill_busiest(&mut cluster))
    }

    fn minio(&self, binary: &Path) -> Result<[f64; 3]> {
        let mut minio = Minio::start_in(binary, self.dir, 5);
        self.object(minio.s3.clone(), || minio.keep_servers(3))
    }

    fn object(&self, s3: S3, kill_two: impl FnOnce()) -> Result<[f64; 3]> {
        let store = Store::new("store", s3, &[], &content::bytes(2, PART_SIZE))?;
        let write = self.rate(|| store.put_large(&self.amounts))?;
        let healthy = self.rate(|| store.get_large(&self.amounts))?;
        kill_two();
        Ok([
            write,
            healthy,
            self.rate(|| store.get_large(&self.amounts))?,
        ])
    }
}

/// Kills the two datanodes that have served the most bytes, and thus hold data rather than parity.
fn kill_busiest(cluster: &mut Daemons) {
    let mut datanodes = Vec::from_iter(cluster.datanode_numbers().map(Daemon::Datanode));
    datanodes.sort_by_cached_key(|datanode| {
        let served = |name| metrics::sum(cluster.http_port(*datanode), name, &[]);
        Reverse(
            served("datanode_read_bytes_total") + served("datanode_short_circuit_read_bytes_total"),
        )
    });
    for datanode in &datanodes[..2] {
        cluster.kill9(*datanode);
    }
}

//! S3 benchmarks: small objects with one and many clients, a large multipart object, and a listing.
//!
//! The targets are the gateway, the raw disk with equivalent guarantees, and optionally MinIO. They are interleaved in
//! each round, so background load affects all of them. All stores use the same client.

mod connection;
mod imports;
mod raw;
mod settings;
mod store;
mod table;

use std::path::Path;

use ozone_tests::content;
use ozone_tests::minio::Minio;
use ozone_tests::s3::S3;
use ozone_tests::{Cluster, ClusterOptions};

pub(crate) use self::connection::{Connection, Content};
use self::raw::Raw;
pub(crate) use self::store::{Store, request};
use self::table::Table;
use crate::args::{RunArgs, Sizes};
use crate::error::{BenchError, Result};
use crate::measure::timed;
use crate::targets::sync_disk;

/// Size of a small object in bytes.
const SMALL_SIZE: usize = 4 << 10;
/// Size of a part in bytes.
pub(crate) const PART_SIZE: usize = 16 << 20;
/// Number of clients in the concurrent workloads.
const CONCURRENT_CLIENTS: usize = 16;

/// Workload sizes.
pub(crate) struct Amounts {
    /// Number of small objects in the concurrent workloads and the listing.
    pub(crate) objects: usize,
    /// Size of the large object in MiB.
    pub(crate) mib: u64,
}

impl Amounts {
    /// Returns the number of parts of the large object.
    pub(crate) fn parts(&self) -> usize {
        let parts = (self.mib << 20).div_ceil(PART_SIZE as u64);
        usize::try_from(parts).unwrap_or(usize::MAX)
    }
}

/// An object store under test.
pub(crate) trait Target {
    fn name(&self) -> &'static str;

    /// Writes `count` small objects.
    fn put(&self, prefix: &str, count: usize, clients: usize) -> Result<()>;

    /// Reads and verifies the objects that `put` wrote.
    fn get(&self, prefix: &str, count: usize, clients: usize) -> Result<()>;

    /// Lists the objects with their sizes, and returns their count.
    fn list(&self, prefix: &str) -> Result<usize>;

    /// Deletes the objects that `put` wrote, one by one.
    fn delete(&self, prefix: &str, count: usize, clients: usize) -> Result<()>;

    fn put_large(&self, amounts: &Amounts) -> Result<()>;

    fn get_large(&self, amounts: &Amounts) -> Result<()>;
}

/// Prints the table, with all data in `dir`.
pub(crate) fn run(dir: &Path, args: &RunArgs, sizes: &Sizes) -> Result<()> {
    let amounts = Amounts {
        objects: sizes.objects,
        mib: sizes.file_mib,
    };
    let cluster = Cluster::start(ClusterOptions {
        datanodes: args.datanodes(),
        replication: Some(args.replication.name()),
        dir: Some(dir.join("cluster")),
        ..ClusterOptions::single_replica()
    });
    let minio = args.minio.as_deref();
    let minio = minio.map(|binary| Minio::start_in(binary, &dir.join("minio"), 1));
    let (small, part) = (content::bytes(1, SMALL_SIZE), content::bytes(2, PART_SIZE));
    let gateway = Store::new("ozone", S3::of(&cluster, "bench"), &small, &part)?;
    let costs = settings::compare(&gateway, &amounts, sizes.rounds, dir)?;
    let mut targets: Vec<Box<dyn Target>> = vec![
        Box::new(Raw::new(dir.join("raw"), &small, &part)?),
        Box::new(gateway),
    ];
    if let Some(minio) = &minio {
        let store = Store::new("minio", minio.s3.clone(), &small, &part)?;
        targets.push(Box::new(store));
    }
    let mut table = Table::new(targets.iter().map(|target| target.name()).collect());
    for round in 1..=sizes.rounds {
        eprintln!("S3, round {round} of {}", sizes.rounds);
        for (at, target) in targets.iter().enumerate() {
            sync_disk(dir)?;
            measure(
                target.as_ref(),
                &amounts,
                round,
                &mut |row, amount, work| {
                    let ((), time) = timed(work)?;
                    table.record(row, at, amount / time.as_secs_f64());
                    Ok(())
                },
            )?;
        }
    }
    println!("{table}\n{costs}");
    if let Some(minio) = &minio {
        let copies = imports::compare(&cluster, minio, &amounts, sizes.rounds, dir)?;
        println!("{copies}");
    }
    Ok(())
}

/// Measures one row, given its name, the amount of work, and the workload.
type Step<'a> = dyn FnMut(&'static str, f64, &dyn Fn() -> Result<()>) -> Result<()> + 'a;

/// Runs all workloads once. Each round writes new small objects and overwrites the large object.
fn measure(
    target: &dyn Target,
    amounts: &Amounts,
    round: usize,
    step: &mut Step<'_>,
) -> Result<()> {
    let (one, many) = (format!("one-{round}"), format!("many-{round}"));
    let (count, few) = (amounts.objects, amounts.objects / 8);
    step("PUT 4 KiB, 1 client      /s", few as f64, &|| {
        target.put(&one, few, 1)
    })?;
    step("PUT 4 KiB, 16 clients    /s", count as f64, &|| {
        target.put(&many, count, CONCURRENT_CLIENTS)
    })?;
    step("GET 4 KiB, 1 client      /s", few as f64, &|| {
        target.get(&one, few, 1)
    })?;
    step("GET 4 KiB, 16 clients    /s", count as f64, &|| {
        target.get(&many, count, CONCURRENT_CLIENTS)
    })?;
    step(
        "LIST with sizes       keys/s",
        count as f64,
        &|| match target.list(&many)? {
            found if found == count => Ok(()),
            found => Err(BenchError::S3 {
                endpoint: target.name().to_owned(),
                problem: format!("listed {found} keys, expected {count}"),
            }),
        },
    )?;
    step("DELETE, 16 clients       /s", count as f64, &|| {
        target.delete(&many, count, CONCURRENT_CLIENTS)
    })?;
    let mib = (amounts.parts() * PART_SIZE / (1 << 20)) as f64;
    step("multipart PUT         MiB/s", mib, &|| {
        target.put_large(amounts)
    })?;
    step("large GET             MiB/s", mib, &|| {
        target.get_large(amounts)
    })
}

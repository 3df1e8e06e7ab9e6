//! Fills one OM with many keys, and measures it at several sizes (docs/operations/sizing.md).

mod cgroup;
mod om;
mod report;
mod tree;

use std::path::{Path, PathBuf};
use std::time::Instant;

use ozone_client::Client;
use ozone_client::objects::{BucketName, NewSnapshot};
use tokio::runtime::Runtime;

use self::om::Om;
use self::report::Sample;
pub(crate) use self::tree::Tree;
use crate::error::{Result, io_error};

const BUCKET: BucketName<'static> = BucketName {
    volume: "vol",
    bucket: "scale",
};
const SNAPSHOTS: u64 = 3;
/// Scattered creates before each snapshot, at most.
const SCATTERED: u64 = 10_000;
const LOOKUPS: usize = 500;
const LISTINGS: usize = 50;
const MIB: f64 = (1 << 20) as f64;

/// The options of `--only scale`.
#[derive(clap::Args)]
pub(crate) struct ScaleArgs {
    /// Numbers of keys at which the scale benchmark measures
    #[arg(long, value_delimiter = ',', default_value = "1000000,10000000,50000000", value_parser = clap::value_parser!(u64).range(1000..))]
    keys: Vec<u64>,
    /// Memory limit of its OM in MiB, page cache included. Needs root; 0 sets none
    #[arg(long, default_value_t = 2048)]
    om_memory_mib: u64,
    /// Directory for its results, scale.csv and scale.svg
    #[arg(long, value_name = "DIR", default_value = "target")]
    results: PathBuf,
}

/// Runs the benchmark on a new OM in `dir`. Writes the results after each size.
pub(crate) fn run(dir: &Path, args: &ScaleArgs) -> Result<()> {
    std::fs::create_dir_all(&args.results).map_err(io_error("create", &args.results))?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(io_error("start a runtime for", dir))?;
    let mut om = Om::start(dir, args.om_memory_mib << 20)?;
    let mut tree = runtime.block_on(async { Tree::create(&om.connect().await?, BUCKET).await })?;
    let (mut sizes, mut samples) = (args.keys.clone(), Vec::new());
    sizes.sort_unstable();
    for keys in sizes {
        samples.push(measure(&runtime, &mut om, &mut tree, keys)?);
        report::save(&args.results, &samples)?;
        println!("{}", report::table(&samples));
    }
    println!(
        "wrote scale.csv and scale.svg to {}\n",
        args.results.display()
    );
    Ok(())
}

fn measure(runtime: &Runtime, om: &mut Om, tree: &mut Tree, keys: u64) -> Result<Sample> {
    let client = runtime.block_on(om.connect())?;
    // The second half is long enough to include its share of compactions.
    runtime.block_on(tree.grow(&client, tree.keys().midpoint(keys)))?;
    let (before, cpu, started) = (tree.keys(), om.cpu_seconds()?, Instant::now());
    runtime.block_on(tree.grow(&client, keys.max(before + 1)))?;
    let created = (tree.keys() - before) as f64;
    let mut sample = Sample {
        keys,
        creates: created / started.elapsed().as_secs_f64(),
        create_cpu_us: (om.cpu_seconds()? - cpu) * 1e6 / created,
        memory_mib: om.peak_bytes() as f64 / MIB,
        ..Sample::default()
    };

    om.kill();
    om.drop_page_cache()?;
    let started = Instant::now();
    om.restart();
    let client = runtime.block_on(om.connect())?;
    runtime.block_on(tree.look_up(&client, 1))?;
    sample.restart_s = started.elapsed().as_secs_f64();

    runtime.block_on(change_and_snapshot(&client, tree, &mut sample))?;
    sample.memory_mib = sample.memory_mib.max(om.peak_bytes() as f64 / MIB);

    om.stop();
    let (database, log) = om.disk_bytes()?;
    (sample.database_mib, sample.log_mib) = (database as f64 / MIB, log as f64 / MIB);
    om.drop_page_cache()?;
    om.restart();
    let client = runtime.block_on(om.connect())?;
    let lookups = runtime.block_on(tree.look_up(&client, LOOKUPS))?;
    sample.lookup_ms = percentile(lookups.clone(), 50) * 1e3;
    sample.lookup_p99_ms = percentile(lookups, 99) * 1e3;
    sample.listed = runtime.block_on(tree.list(&client, LISTINGS))?;
    Ok(sample)
}

async fn change_and_snapshot(client: &Client, tree: &mut Tree, sample: &mut Sample) -> Result<()> {
    let count = SCATTERED.min(sample.keys / 100);
    let (mut rates, mut times) = (Vec::new(), Vec::new());
    let names = (0..SNAPSHOTS).map(|n| format!("snap-{n}"));
    for name in names.clone() {
        let started = Instant::now();
        tree.scatter(client, count).await?;
        rates.push(count as f64 / started.elapsed().as_secs_f64());
        let new = NewSnapshot {
            name: &name,
            ..NewSnapshot::default()
        };
        let started = Instant::now();
        client.objects().create_snapshot(BUCKET, new).await?;
        times.push(started.elapsed().as_secs_f64());
    }
    for name in names {
        client.objects().delete_snapshot(BUCKET, &name).await?;
    }
    sample.scattered_creates = percentile(rates, 50);
    sample.snapshot_ms = percentile(times, 50) * 1e3;
    Ok(())
}

fn percentile(mut values: Vec<f64>, percent: usize) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() * percent / 100]
}

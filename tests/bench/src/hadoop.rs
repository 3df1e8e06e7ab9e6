//! Apache Ozone's Hadoop client in one JVM, against a new cluster and against a running Apache Ozone, which take turns.
//!
//! The workloads are in `tests/java/client/Benchmark.java`.

use std::path::Path;

use clap::Args;
use ozone_tests::hadoop::{Endpoint, FileSystem};
use ozone_tests::java::{Exception, Jvm, java};
use ozone_tests::site::SHORT_INTERVALS;
use ozone_tests::{Daemon, DaemonOptions, Daemons, memory};
use serde_json::json;
use uuid::Uuid;

use crate::args::Sizes;
use crate::daemons::daemons_in;
use crate::error::{BenchError, Result, system_error};
use crate::measure::median;
use crate::table::align;

#[derive(Args)]
pub(crate) struct HadoopArgs {
    /// The OM of an Apache Ozone with three datanodes on this host, for comparison; the run writes to /bench/hadoop
    #[arg(long, value_name = "HOST:PORT", requires = "apache_pids")]
    apache_om: Option<String>,
    /// The process ids of its OM, SCM and datanodes, for their memory
    #[arg(
        long,
        value_name = "PID",
        value_delimiter = ',',
        requires = "apache_om"
    )]
    apache_pids: Vec<u32>,
    /// Number of unmeasured rounds that warm up the JVMs
    #[arg(long, default_value_t = 2)]
    warm_up_rounds: usize,
}

/// The name and the value of each row.
type Round = Vec<(String, f64)>;

struct System {
    name: &'static str,
    client: FileSystem,
    servers: Vec<u32>,
    rounds: Vec<Round>,
}

impl System {
    fn connect(name: &'static str, jvm: &Jvm, om: &str, servers: Vec<u32>) -> Result<Self> {
        let client = jvm.try_connect(&Endpoint::ofs(om));
        Ok(Self {
            name,
            client: client.map_err(|thrown| failure(name, &thrown))?,
            servers,
            rounds: Vec::new(),
        })
    }

    fn run_round(&self, sizes: &Sizes) -> Result<Round> {
        let dir = format!("/bench/hadoop/{}", Uuid::new_v4());
        let args = json!([
            self.client.handle(),
            dir,
            sizes.durable_files,
            sizes.file_mib
        ]);
        let rates = self.client.jvm().class("Benchmark").try_call("round", args);
        let rates = rates.map_err(|thrown| failure(self.name, &thrown))?;
        let mut round: Round =
            serde_json::from_value(rates).map_err(system_error("parse the rates"))?;
        let kib: u64 = self.servers.iter().copied().map(memory::resident_kib).sum();
        round.push((
            "resident memory of the servers, MiB".into(),
            kib as f64 / 1024.0,
        ));
        Ok(round)
    }

    fn samples(&self, row: usize) -> Vec<f64> {
        self.rounds.iter().map(|round| round[row].1).collect()
    }
}

fn failure(name: &str, thrown: &Exception) -> BenchError {
    BenchError::Program {
        name: format!("the client of {name}"),
        problem: format!("failed: {}", thrown.trace),
    }
}

/// Starts SCM, an OM and three datanodes as separate processes, with default settings.
fn start_cluster(dir: &Path) -> Daemons {
    let mut cluster = daemons_in(dir, DaemonOptions::default());
    for (key, _) in SHORT_INTERVALS {
        cluster.unset(key);
    }
    cluster.start_servers();
    cluster
}

/// Runs the benchmark, with the new cluster's data in `dir`.
pub(crate) fn run(dir: &Path, args: &HadoopArgs, sizes: &Sizes) -> Result<()> {
    let cluster = start_cluster(dir);
    let datanodes = cluster.datanode_numbers().map(Daemon::Datanode);
    let servers = datanodes.chain([Daemon::Om, Daemon::Scm]);
    let servers = servers.map(|server| cluster.pid(server)).collect();
    let jvm = Jvm::start_with(java("client").args(["-XX:TieredStopAtLevel=4", "-Xms1g"]));
    let om = cluster.property("ozone.om.address");
    let mut systems = vec![System::connect("this project", &jvm, om, servers)?];
    if let Some(om) = &args.apache_om {
        systems.push(System::connect(
            "Apache Ozone",
            &jvm,
            om,
            args.apache_pids.clone(),
        )?);
    }
    let count = systems.len();
    for number in 0..args.warm_up_rounds + sizes.rounds {
        for turn in 0..count {
            let system = &mut systems[(number + turn) % count];
            eprintln!("round {}: {}", number + 1, system.name);
            // Neither system pays for the dirty pages of the other.
            nix::unistd::sync();
            let round = system.run_round(sizes)?;
            if number >= args.warm_up_rounds {
                system.rounds.push(round);
            }
        }
    }
    println!(
        "Hadoop client, three copies, {} files, a stream of {} MiB; median of {} rounds after {} to warm up\n\n{}\n",
        sizes.durable_files,
        sizes.file_mib,
        sizes.rounds,
        args.warm_up_rounds,
        render(&systems)
    );
    Ok(())
}

fn render(systems: &[System]) -> String {
    let mut header = vec![""];
    header.extend(systems.iter().map(|system| system.name));
    if systems.len() > 1 {
        header.extend(["ratio", "range"]);
    }
    let rows = systems[0].rounds[0]
        .iter()
        .enumerate()
        .map(|(row, (name, _))| {
            let samples: Vec<_> = systems.iter().map(|system| system.samples(row)).collect();
            let mut cells = vec![name.clone()];
            cells.extend(
                samples
                    .iter()
                    .map(|values| format!("{:.0}", median(values))),
            );
            if let [ours, theirs] = &samples[..] {
                let mut ratios: Vec<_> = ours.iter().zip(theirs).map(|(a, b)| a / b).collect();
                ratios.sort_by(f64::total_cmp);
                cells.push(format!("{:.2}", median(&ratios)));
                cells.push(format!("{:.2}-{:.2}", ratios[0], ratios[ratios.len() - 1]));
            }
            cells
        });
    align(header, rows)
}

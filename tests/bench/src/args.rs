//! Command-line options and workload sizes.

use std::path::PathBuf;

use clap::{Args as ClapArgs, Parser, Subcommand, ValueEnum};

use crate::deployed::DeployedArgs;
use crate::hadoop::HadoopArgs;
use crate::scale::ScaleArgs;

/// Compares a cluster with its peers, the mount with the raw disk and an in-memory FUSE filesystem, Raft with fsync, and S3 with MinIO.
#[derive(Parser)]
#[command(name = "ozone-bench", args_conflicts_with_subcommands = true)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) helper: Option<Helper>,
    #[command(flatten)]
    pub(crate) run: RunArgs,
}

/// Subcommands that measure nothing.
#[derive(Subcommand)]
pub(crate) enum Helper {
    /// Draw figures that --save has written as an SVG image.
    Chart {
        /// The image to write.
        #[arg(long, short, value_name = "FILE")]
        output: PathBuf,
        /// A row replaces the same row of an earlier file.
        #[arg(required = true)]
        saved: Vec<PathBuf>,
    },
    /// Serve the in-memory FUSE filesystem until standard input is closed.
    #[command(hide = true)]
    Memfs {
        /// An empty directory.
        mountpoint: PathBuf,
    },
}

/// The replication factor.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Replication {
    #[value(name = "ONE")]
    One,
    #[value(name = "THREE")]
    Three,
}

impl Replication {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::One => "ONE",
            Self::Three => "THREE",
        }
    }
}

/// A group of workloads.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Part {
    /// Several clients, a network and three copies, beside other systems. Needs root.
    Deployed,
    /// One large file.
    Big,
    /// Small files, each fsynced.
    Durable,
    /// Small files without fsync, and metadata operations.
    Plain,
    /// Source trees: tar and git.
    Tree,
    /// npm ci and cargo build, offline. Needs both programs.
    Builds,
    /// Raft commits per second.
    Raft,
    /// Three OMs against one.
    Oms,
    /// Bucket snapshots.
    Snapshots,
    /// An overwritten file, a walk of snapshots, and writes during compaction.
    Aged,
    /// Objects through the S3 gateway.
    S3,
    /// RS 3-2 on seven datanodes, beside three copies and MinIO. Runs only if it is named.
    Erasure,
    /// A mirror, a restore and a clone beside rsync and cp, with three copies. Runs only if it is named.
    Protection,
    /// A light user beside the floods of another, and up to 10,000 simulated mounts. Runs only if it is named.
    Floods,
    /// Writers and readers while a datanode or its disk hangs. Runs only if it is named.
    Hangs,
    /// Apache Ozone's Hadoop client, with three copies. Runs only if it is named.
    Hadoop,
    /// One OM with up to 50 million keys. Runs only if it is named.
    Scale,
    /// The OM's CPU time with ten times the keys, buckets, snapshots or sessions. Runs only if it is named.
    Growth,
}

#[derive(ClapArgs)]
pub(crate) struct RunArgs {
    /// Directory on the disk to measure; all data goes into a temporary subdirectory
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// Replication factor
    #[arg(long, default_value = "ONE", ignore_case = true)]
    pub(crate) replication: Replication,
    /// Number of datanodes (default: the replication factor)
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=50))]
    pub(crate) datanodes: Option<u16>,
    /// Run only these groups of workloads
    #[arg(long, value_delimiter = ',')]
    pub(crate) only: Vec<Part>,
    /// Of the floods, run only the rows whose names contain one of these words, such as "sole" or "removed"
    #[arg(long, value_delimiter = ',', value_name = "WORDS")]
    pub(crate) floods: Vec<String>,
    /// Use small sizes and one round
    #[arg(long)]
    pub(crate) quick: bool,
    /// Number of rounds; the median is reported
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) rounds: Option<u16>,
    /// Size of the large file in MiB
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    file_mib: Option<u64>,
    /// Number of fsynced files for 8 threads; the single-threaded run creates an eighth as many
    #[arg(long, value_parser = clap::value_parser!(u32).range(8..))]
    durable_files: Option<u32>,
    /// Number of files created without fsync
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    plain_files: Option<u32>,
    /// Number of files in the source tree
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    tree_files: Option<u32>,
    /// Directory of source trees to copy files from (default: the cargo registry)
    #[arg(long, value_name = "DIR")]
    pub(crate) sources: Option<PathBuf>,
    /// Number of files in the large bucket of the snapshot benchmark
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    names: Option<u32>,
    /// Number of files that are mirrored, restored and cloned
    #[arg(long, value_parser = clap::value_parser!(u32).range(100..))]
    protected_files: Option<u32>,
    /// Number of small objects for 16 S3 clients; the single-client run uses an eighth as many, and the OMs four times as many
    #[arg(long, value_parser = clap::value_parser!(u32).range(16..))]
    objects: Option<u32>,
    /// MinIO binary to run on the same disk, for comparison with the S3 gateway, and as the source of an import beside rclone
    #[arg(long, value_name = "FILE")]
    pub(crate) minio: Option<PathBuf>,
    /// Size of the overwritten file in MiB
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    aged_mib: Option<u32>,
    /// An older ozone binary, for comparison as deployed, on aged data and under floods
    #[arg(long, value_name = "FILE")]
    pub(crate) older: Option<PathBuf>,
    /// Seconds for each row of the Raft table
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: Option<u64>,
    #[command(flatten)]
    pub(crate) hadoop: HadoopArgs,
    #[command(flatten)]
    pub(crate) scale: ScaleArgs,
    #[command(flatten)]
    pub(crate) deployed: DeployedArgs,
}

/// Workload sizes, with defaults applied.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sizes {
    pub(crate) rounds: usize,
    pub(crate) file_mib: u64,
    pub(crate) aged_mib: usize,
    pub(crate) durable_files: usize,
    pub(crate) plain_files: usize,
    pub(crate) tree_files: usize,
    pub(crate) raft_seconds: u64,
    pub(crate) names: usize,
    pub(crate) protected_files: usize,
    pub(crate) objects: usize,
}

const FULL: Sizes = Sizes {
    rounds: 3,
    file_mib: 1024,
    aged_mib: 128,
    durable_files: 2000,
    plain_files: 2000,
    tree_files: 2000,
    raft_seconds: 3,
    names: 100_000,
    protected_files: 200_000,
    objects: 10_000,
};

const QUICK: Sizes = Sizes {
    rounds: 1,
    file_mib: 256,
    aged_mib: 32,
    durable_files: 400,
    plain_files: 1000,
    tree_files: 500,
    raft_seconds: 1,
    names: 10_000,
    protected_files: 2000,
    objects: 1000,
};

impl RunArgs {
    pub(crate) fn sizes(&self) -> Sizes {
        let base = if self.quick { QUICK } else { FULL };
        let count = |given: Option<u32>, base: usize| given.map_or(base, |n| n as usize);
        Sizes {
            rounds: self.rounds.map_or(base.rounds, usize::from),
            file_mib: self.file_mib.unwrap_or(base.file_mib),
            aged_mib: count(self.aged_mib, base.aged_mib),
            durable_files: count(self.durable_files, base.durable_files),
            plain_files: count(self.plain_files, base.plain_files),
            tree_files: count(self.tree_files, base.tree_files),
            raft_seconds: self.seconds.unwrap_or(base.raft_seconds),
            names: count(self.names, base.names),
            protected_files: count(self.protected_files, base.protected_files),
            objects: count(self.objects, base.objects),
        }
    }

    pub(crate) fn datanodes(&self) -> u16 {
        self.datanodes.unwrap_or(match self.replication {
            Replication::One => 1,
            Replication::Three => 3,
        })
    }

    pub(crate) fn wants(&self, part: Part) -> bool {
        self.only.is_empty() || self.only.contains(&part)
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Args::command().debug_assert();
    }
}

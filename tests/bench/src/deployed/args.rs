//! Options of the deployed benchmark.

use std::fmt;
use std::path::PathBuf;

use clap::{Args, ValueEnum, value_parser};

/// Rows that are measured together.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Group {
    /// CPU time and wake-ups of servers and mounts without work.
    Idle,
    /// Unpack, read again and remove a tree.
    Alone,
    /// The same while another mount saves a file twice a second.
    Neighbour,
    /// The same while an S3 client puts and lists twice a second.
    S3Neighbour,
    /// The same under a directory quota.
    Quota,
    /// The same in an object store.
    ObjectStore,
    /// The same as an ordinary user, under a bucket policy that denies another prefix.
    Policy,
    /// The same in a bucket without a journal.
    NoJournal,
    /// The same in a bucket that has a journal, and keeps deleted files.
    Undelete,
    /// The same in directories that another mount has created.
    Existing,
    /// Eight mounts unpack into directories of their own.
    EightMounts,
    /// Two mounts unpack into the same directories.
    Shared,
    /// Append lines to a log while `tail -F` follows it on another mount.
    FollowedLog,
    /// Four writers on two mounts write interleaved records of one file.
    Strided,
    /// Write files of 100 KB.
    SmallWrites,
    /// A new mount reads files of 4 KiB and of 100 KB.
    SmallReads,
    /// Read from the disk cache after a remount.
    DiskCache,
    /// Write a large file, and read it through another mount.
    Stream,
    /// Appends of 4 KiB and of 64 KiB, each with an fsync.
    Appends,
    /// SQLite commits.
    Database,
    /// A large object through S3.
    Multipart,
    /// Eight S3 clients put objects of 100 KB, and put and get objects of 4 KiB.
    SmallPuts,
    /// More and more clients put and get separate keys over limited links.
    FullLinks,
    /// Write and read one stream on limited disks.
    OneStream,
    /// One mount writes twelve streams to limited disks.
    TwelveStreams,
    /// Convert three copies to RS 3-2 on limited disks.
    Conversion,
}

impl Group {
    /// Returns whether the group runs on clusters of its own, which have limited disks.
    pub(super) fn limits_disks(self) -> bool {
        matches!(
            self,
            Self::OneStream | Self::TwelveStreams | Self::Conversion
        )
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

/// An operation whose costs are counted.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Operation {
    /// A random read of 4 KiB.
    Read,
    /// An append of 4 KiB with an fsync.
    Fsync,
    /// The same with 64 KiB.
    LargeFsync,
    /// An S3 PUT and a GET of 4 KiB.
    Object,
    /// The same with 100 KB.
    LargeObject,
    /// A MiB of a stream that is written, and of one that is read.
    Stream,
}

/// Another storage system.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Peer {
    Cephfs,
    Moosefs,
    Seaweedfs,
    Minio,
}

#[derive(Args)]
#[command(next_help_heading = "Options of --only deployed")]
pub(crate) struct DeployedArgs {
    /// Measure only these groups of rows
    #[arg(long, value_delimiter = ',')]
    rows: Vec<Group>,
    /// Measure no rates, but count instructions, allocations, copied bytes and wake-ups (default: of all operations)
    #[arg(long, value_delimiter = ',', num_args = 0..=1, conflicts_with = "rows")]
    pub(super) counts: Option<Vec<Operation>>,
    /// Compare with these systems, or with none if there is no value (default: the installed ones)
    #[arg(long, value_delimiter = ',', num_args = 0..=1)]
    pub(super) peers: Option<Vec<Peer>>,
    /// The binary to measure (default: that of this build)
    #[arg(long, value_name = "FILE")]
    pub(super) ozone: Option<PathBuf>,
    /// Options for the mounts of that binary, such as rights=om
    #[arg(long, value_name = "OPTIONS")]
    pub(super) mount_options: Option<String>,
    /// Number of files that a mount unpacks
    #[arg(long, default_value_t = 1500, default_value_if("quick", "true", "500"), value_parser = value_parser!(u32).range(2..))]
    pub(super) unpack_files: u32,
    /// Number of files in each data set of small-writes, small-reads, disk-cache and small-puts
    #[arg(long, default_value_t = 1500, default_value_if("quick", "true", "300"), value_parser = value_parser!(u32).range(1..))]
    pub(super) set_files: u32,
    /// Size of the stream, of the multipart object and of the converted data in MiB
    #[arg(long, default_value_t = 256, default_value_if("quick", "true", "64"), value_parser = value_parser!(u32).range(1..))]
    pub(super) stream_mib: u32,
    /// Number of SQLite commits, of appends with an fsync, and of counted operations
    #[arg(long, default_value_t = 150, default_value_if("quick", "true", "50"), value_parser = value_parser!(u32).range(1..=10_000))]
    pub(super) commits: u32,
    /// Number of lines in followed-log
    #[arg(long, default_value_t = 2000, default_value_if("quick", "true", "500"), value_parser = value_parser!(u32).range(1..))]
    pub(super) log_lines: u32,
    /// Number of records in strided
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u32).range(1..))]
    pub(super) records: u32,
    /// A row stops creating files after this time, so a slow system gets a smaller tree
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u64).range(1..))]
    pub(super) row_seconds: u64,
    /// Minimum idle time of a system between two groups of rows
    #[arg(long, default_value_t = 3)]
    pub(super) idle_seconds: u64,
    /// Minimum age of a data set when it is read, and the rest before the row idle, for background work such as inline packing
    #[arg(long, default_value_t = 25)]
    pub(super) settle_seconds: u64,
    /// Rate of each storage host's link in full-links, in Mbit/s
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u32).range(1..))]
    pub(super) link_mbit: u32,
    /// Most clients in full-links; each transfers a sixteenth of --stream-mib
    #[arg(long, default_value_t = 64, default_value_if("quick", "true", "16"), value_parser = value_parser!(u32).range(1..=64))]
    pub(super) link_clients: u32,
    /// Delay of the clients' link in each direction, in microseconds
    #[arg(long, default_value_t = 200)]
    pub(super) delay_us: u64,
    /// Numbers of datanodes, with four limited disks each, in one-stream, twelve-streams and conversion
    #[arg(long, value_delimiter = ',', default_value = "3,6,9", default_value_if("quick", "true", "6"), value_parser = value_parser!(u16).range(3..=50))]
    pub(super) disk_datanodes: Vec<u16>,
    /// Rate of each limited disk in MiB/s; the CPU must allow a higher rate than all disks do
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    pub(super) disk_rate: u32,
    /// Most MiB in a row of one-stream or twelve-streams
    #[arg(long, default_value_t = 2048, value_parser = value_parser!(u32).range(1..))]
    pub(super) disk_mib: u32,
    /// Streams on limited disks end after this time; the final fsync adds to it
    #[arg(long, default_value_t = 30, default_value_if("quick", "true", "5"), value_parser = value_parser!(u64).range(1..))]
    pub(super) disk_seconds: u64,
    /// Save the figures of the chart, for `ozone-bench chart`
    #[arg(long, value_name = "FILE")]
    pub(super) save: Option<PathBuf>,
    /// Draw the comparison as an SVG image
    #[arg(long, value_name = "FILE")]
    pub(super) chart: Option<PathBuf>,
}

impl DeployedArgs {
    /// Returns the selected groups, in the order of the table.
    pub(super) fn groups(&self) -> Vec<Group> {
        let all = Group::value_variants().iter().copied();
        all.filter(|group| self.rows.is_empty() || self.rows.contains(group))
            .collect()
    }
}

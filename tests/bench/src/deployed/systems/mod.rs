//! The storage systems under test.

mod ceph;
mod ozone;
mod peers;

use std::env;
use std::path::{Path, PathBuf};

use clap::ValueEnum;
use ozone_tests::s3::S3;

pub(super) use self::ozone::{Counters, Datanodes, Ozone};
use super::args::{Group, Peer};
use super::site::{Hosts, Mount};
use crate::args::RunArgs;
use crate::error::{BenchError, Result};

/// The working directory in each mount. In Ozone, it is the bucket that S3 calls `work`.
pub(super) const WORK: &str = "s3v/work";
/// A directory with a quota. It has a bucket of its own, so that it cannot affect other rows.
pub(super) const LIMITED: &str = "s3v/quota/limited";
/// A bucket with the layout that S3 creates.
pub(super) const OBJECTS: &str = "s3v/flat";
/// A bucket with a policy.
pub(super) const RULED: &str = "s3v/ruled";

/// A column of the table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Ozone,
    Older,
    Peer(Peer),
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Ozone => "ozone",
            Self::Older => "older",
            Self::Peer(Peer::Cephfs) => "CephFS",
            Self::Peer(Peer::Moosefs) => "MooseFS",
            Self::Peer(Peer::Seaweedfs) => "SeaweedFS",
            Self::Peer(Peer::Minio) => "MinIO",
        }
    }

    pub(super) fn durability(self) -> &'static str {
        match self {
            Self::Ozone | Self::Older => {
                "three copies, three OMs and SCMs, TLS; durable at fsync, not at close"
            }
            Self::Peer(Peer::Cephfs) => {
                "three copies, one monitor and MDS, encrypted; durable at fsync, not at close"
            }
            Self::Peer(Peer::Moosefs) => {
                "three copies, one master, no TLS; fsyncs its change log and each chunk that it closes"
            }
            Self::Peer(Peer::Seaweedfs) => {
                "three copies, one master and filer, no TLS; does not fsync"
            }
            Self::Peer(Peer::Minio) => "two data shards and one of parity, no TLS",
        }
    }

    /// Returns whether the system takes part in a group of rows.
    pub(super) fn runs(self, group: Group) -> bool {
        match group {
            Group::Idle => true,
            Group::DiskCache | Group::FullLinks | Group::NoJournal | Group::Undelete => {
                self == Self::Ozone
            }
            Group::S3Neighbour
            | Group::Quota
            | Group::ObjectStore
            | Group::Policy
            | Group::Existing
            | Group::EightMounts
            | Group::Shared
            | Group::FollowedLog
            | Group::Strided
            | Group::OneStream
            | Group::TwelveStreams
            | Group::Conversion => !matches!(self, Self::Peer(_)),
            Group::Multipart | Group::SmallPuts => {
                !matches!(self, Self::Peer(Peer::Cephfs | Peer::Moosefs))
            }
            Group::Alone
            | Group::Neighbour
            | Group::SmallWrites
            | Group::SmallReads
            | Group::Stream
            | Group::Appends
            | Group::Database => self.has_mounts(),
        }
    }

    pub(super) fn runs_any(self, groups: &[Group]) -> bool {
        groups.iter().any(|group| self.runs(*group))
    }

    pub(super) fn has_mounts(self) -> bool {
        self != Self::Peer(Peer::Minio)
    }
}

/// Returns the systems to measure, each with its program.
pub(super) fn select(args: &RunArgs) -> Result<Vec<(Kind, PathBuf)>> {
    let own = args
        .deployed
        .ozone
        .clone()
        .unwrap_or_else(ozone_tests::cluster::binary);
    let mut selected = vec![(Kind::Ozone, own)];
    selected.extend(args.older.clone().map(|older| (Kind::Older, older)));
    let named = args.deployed.peers.as_deref();
    for &peer in Peer::value_variants() {
        if named.is_some_and(|named| !named.contains(&peer)) {
            continue;
        }
        let program = match peer {
            Peer::Cephfs => installed("ceph-mds"),
            Peer::Moosefs => installed("mfsmaster"),
            Peer::Seaweedfs => installed("weed"),
            Peer::Minio => args.minio.clone().map_or_else(|| installed("minio"), Ok),
        };
        match program {
            Ok(program) => selected.push((Kind::Peer(peer), program)),
            Err(error) if named.is_none() => eprintln!("skipped: {error}"),
            Err(error) => return Err(error),
        }
    }
    let groups = args.deployed.groups();
    selected.retain(|(kind, _)| kind.runs_any(&groups));
    Ok(selected)
}

fn installed(name: &str) -> Result<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let found = env::split_paths(&path)
        .map(|dir| dir.join(name))
        .find(|file| file.is_file());
    found.ok_or_else(|| BenchError::Program {
        name: name.to_owned(),
        problem: "is not on PATH: run scripts/setup.sh peers".to_owned(),
    })
}

/// The servers of a running system.
pub(super) trait System: Send + Sync {
    fn hosts(&self) -> &Hosts<'_>;

    /// Starts a mount with empty caches.
    fn mount(&self) -> Result<Mount> {
        Err(lacks("a mount"))
    }

    fn s3(&self) -> Result<S3> {
        Err(lacks("S3"))
    }

    /// Gives access to the features that only Ozone has.
    fn ozone(&self) -> Result<&Ozone<'_>> {
        Err(lacks("an OM"))
    }
}

fn lacks(feature: &str) -> BenchError {
    BenchError::Program {
        name: "the system".to_owned(),
        problem: format!("lacks {feature}"),
    }
}

/// Starts a system, and waits until it accepts writes. Peers ignore `datanodes`.
pub(super) fn start<'a>(
    kind: Kind,
    program: &'a Path,
    hosts: Hosts<'a>,
    datanodes: Datanodes,
    args: &'a RunArgs,
) -> Result<Box<dyn System + 'a>> {
    Ok(match kind {
        Kind::Ozone => Box::new(Ozone::start(
            program,
            hosts,
            datanodes,
            args.deployed.mount_options.as_deref(),
        )?),
        Kind::Older => Box::new(Ozone::start(program, hosts, datanodes, None)?),
        Kind::Peer(Peer::Cephfs) => Box::new(ceph::CephFs::start(hosts)?),
        Kind::Peer(Peer::Moosefs) => Box::new(peers::MooseFs::start(program, hosts)?),
        Kind::Peer(Peer::Seaweedfs) => Box::new(peers::SeaweedFs::start(program, hosts)?),
        Kind::Peer(Peer::Minio) => Box::new(peers::Minio::start(program, hosts)?),
    })
}

const USER: &str = "root";
const SECRET: &str = "secret-of-the-benchmark";

fn s3_at(endpoint: std::net::SocketAddr) -> S3 {
    S3 {
        endpoint: endpoint.to_string(),
        id: USER.to_owned(),
        secret: SECRET.to_owned(),
    }
}

//! The scenarios: a few programs each, chosen so that every rule is needed by one of them.

use crate::rules::Rules;
use crate::spec::Op::{self, *};
use crate::world::Config;

pub(crate) struct Scenario<M = Config> {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    pub(crate) config: M,
}

/// A program runs on one of the mounts, or calls the OM directly like the S3 gateway.
const M0: Option<usize> = Some(0);
const M1: Option<usize> = Some(1);
const DIRECT: Option<usize> = None;

const CONFIG: Config = Config {
    rules: Rules::ALL,
    hosts: [M0, M1, DIRECT],
    programs: [&[]; 3],
    lease: 1,
    drift: false,
    frozen: false,
    owner: None,
    grants: false,
    duplicates: 0,
    failovers: 0,
    entry_lock: false,
    stamps: false,
    counts: false,
};

fn scenario(
    name: &'static str,
    about: &'static str,
    programs: [&'static [Op]; 3],
    change: fn(&mut Config),
) -> Scenario {
    let mut config = Config { programs, ..CONFIG };
    change(&mut config);
    Scenario {
        name,
        about,
        config,
    }
}

pub(crate) fn all() -> Vec<Scenario> {
    [cached_names(), writes(), retries_and_grants()]
        .into_iter()
        .flatten()
        .collect()
}

fn cached_names() -> Vec<Scenario> {
    vec![
        scenario(
            "busy",
            "both mounts change names in one directory; no call may wait for a lease to end",
            [
                &[Lookup(1), Create(0), Unlink(0)],
                &[Lookup(0), Create(1), Lookup(0)],
                &[],
            ],
            |config| config.lease = 0,
        ),
        scenario(
            "watcher",
            "a mount repeats a lookup while the file is created",
            [&[Create(0)], &[Lookup(0), Lookup(0), Lookup(0)], &[]],
            |config| config.lease = 0,
        ),
        scenario(
            "names",
            "a file is created and unlinked during lookups by a mount and a direct client",
            [
                &[Create(0), Unlink(0)],
                &[Lookup(0), Lookup(0)],
                &[Lookup(0)],
            ],
            |config| config.hosts = [DIRECT, M1, DIRECT],
        ),
        scenario(
            "neighbours",
            "two programs on one mount, and a direct client",
            [
                &[Create(0), Unlink(0)],
                &[Lookup(0), Lookup(0)],
                &[Lookup(0)],
            ],
            |config| config.hosts = [M0, M0, DIRECT],
        ),
        scenario(
            "clocks",
            "a mount looks up a name twice, and its clock may be slow",
            [&[Lookup(0), Lookup(0)], &[], &[Create(0)]],
            |config| (config.lease, config.drift) = (3, true),
        ),
    ]
}

fn writes() -> Vec<Scenario> {
    vec![
        scenario(
            "append",
            "two mounts append to one file",
            [&[Append, Fsync], &[Append, Fsync], &[Read]],
            |_| {},
        ),
        scenario(
            "handover",
            "a write delegation moves between two mounts that append",
            [&[Append], &[Append, Read], &[]],
            |config| (config.owner, config.grants, config.lease) = (M0, true, 0),
        ),
        scenario(
            "stamps",
            "a new leader fences a buffered append by the stamp of a newer one",
            [&[Append, Fsync], &[], &[Append, Read]],
            |config| (config.owner, config.failovers, config.stamps) = (M0, 1, true),
        ),
        scenario(
            "sleeper",
            "a mount with buffered changes may stall while other clients continue",
            [&[Create(0), Append, Fsync], &[], &[Lookup(0), Append]],
            |config| config.owner = M0,
        ),
        scenario(
            "paused",
            "a mount with buffered changes may stall with its clock stopped; only writes stay safe",
            [&[Append, Append, Fsync], &[], &[Append, Read]],
            |config| (config.owner, config.frozen) = (M0, true),
        ),
        scenario(
            "locks",
            "two clients write under a lock; one may stall with its clock stopped",
            [&[Lock, Append, Fsync], &[], &[Lock, Append]],
            |config| config.frozen = true,
        ),
        scenario(
            "delegated",
            "two clients write under a lock, and one holds the delegation",
            [&[Lock, Append, Fsync], &[], &[Lock, Append]],
            |config| config.owner = M0,
        ),
    ]
}

fn retries_and_grants() -> Vec<Scenario> {
    vec![
        scenario(
            "copies",
            "requests arrive twice, and late",
            [
                &[Create(0), Unlink(0), Create(0), Lookup(0)],
                &[],
                &[Lookup(0)],
            ],
            |config| (config.duplicates, config.lease) = (2, 0),
        ),
        scenario(
            "failover",
            "the OM fails over while a mount buffers",
            [&[Create(0), Fsync], &[], &[Lookup(0), Create(0)]],
            |config| (config.owner, config.failovers) = (M0, 1),
        ),
        scenario(
            "reader",
            "the OM fails over while a mount caches",
            [&[Lookup(0), Lookup(0)], &[], &[Create(0), Lookup(0)]],
            |config| config.failovers = 1,
        ),
        scenario(
            "relock",
            "the OM fails over while a mount holds a lock in memory",
            [&[Lock, Append, Fsync], &[], &[Lock, Append]],
            |config| (config.owner, config.failovers) = (M0, 1),
        ),
        scenario(
            "resend",
            "the OM fails over while requests arrive twice",
            [&[Create(0), Unlink(0)], &[], &[Lookup(0)]],
            |config| (config.duplicates, config.failovers) = (1, 1),
        ),
        scenario(
            "regrant",
            "the OM fails over while it grants the delegation",
            [&[Create(0), Fsync], &[], &[Lookup(0)]],
            |config| (config.grants, config.failovers) = (true, 1),
        ),
        scenario(
            "grants",
            "the delegation is granted and recalled",
            [&[Create(0), Unlink(0)], &[Lookup(0)], &[]],
            |config| config.grants = true,
        ),
        scenario(
            "alone",
            "one mount alone",
            [&[Create(0), Lookup(0), Rename, Unlink(1), Fsync], &[], &[]],
            |config| (config.lease, config.counts) = (0, true),
        ),
        scenario(
            "owner",
            "one mount alone, and the mount holds the delegation",
            [
                &[Create(0), Lookup(0), Rename, Append, Lock, Unlock, Fsync],
                &[],
                &[],
            ],
            |config| (config.lease, config.counts, config.owner) = (0, true, M0),
        ),
        scenario(
            "jobs",
            "two mounts take the same job by rename",
            [&[Create(0), Rename], &[Rename], &[]],
            |_| {},
        ),
        scenario(
            "crowd",
            "everything at once, up to the --states limit",
            [
                &[Create(0), Rename, Append],
                &[Lookup(0), Rename, Append],
                &[Lookup(1), Unlink(1)],
            ],
            |config| (config.duplicates, config.failovers, config.grants) = (1, 1, true),
        ),
    ]
}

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
    duplicates: 0,
    failovers: 0,
    returns: 0,
    busy: false,
    entry_lock: false,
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
    [
        cached_names(),
        returns_and_lapses(),
        retries_and_failovers(),
    ]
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

fn returns_and_lapses() -> Vec<Scenario> {
    vec![
        scenario(
            "returns",
            "a mount returns a lease at any time, and looks the name up again",
            [
                &[Lookup(0), Lookup(0), Lookup(0)],
                &[],
                &[Create(0), Unlink(0)],
            ],
            |config| (config.returns, config.failovers) = (2, 1),
        ),
        scenario(
            "late",
            "a mount misses notices, and renews its lease while it is busy",
            [
                &[Lookup(0), Lookup(0), Lookup(0)],
                &[],
                &[Create(0), Unlink(0)],
            ],
            |config| (config.busy, config.returns) = (true, 1),
        ),
    ]
}

fn retries_and_failovers() -> Vec<Scenario> {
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
            "reader",
            "the OM fails over while a mount caches",
            [&[Lookup(0), Lookup(0)], &[], &[Create(0), Lookup(0)]],
            |config| config.failovers = 1,
        ),
        scenario(
            "resend",
            "the OM fails over while requests arrive twice",
            [&[Create(0), Unlink(0)], &[], &[Lookup(0)]],
            |config| (config.duplicates, config.failovers) = (1, 1),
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
                &[Create(0), Rename],
                &[Lookup(0), Rename],
                &[Lookup(1), Unlink(1)],
            ],
            |config| (config.duplicates, config.failovers) = (1, 1),
        ),
    ]
}

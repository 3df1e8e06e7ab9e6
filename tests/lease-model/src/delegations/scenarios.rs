//! The scenarios of delegations. Each change may request one or not.

use super::tree::Op::{self, *};
use super::tree::{DIRECTORIES, P, Q};
use super::{Budget, Config};
use crate::rules::Rules;
use crate::scenarios::Scenario;

fn scenario(
    name: &'static str,
    about: &'static str,
    programs: [&'static [Op]; 3],
    change: fn(&mut Config),
) -> Scenario<Config> {
    let mut config = Config {
        rules: Rules::ALL,
        programs,
        links: P,
        asks_links: false,
        budget: Budget::default(),
    };
    change(&mut config);
    Scenario {
        name,
        about,
        config,
    }
}

pub(crate) fn all() -> Vec<Scenario<Config>> {
    [data(), disturbed(), names()]
        .into_iter()
        .flatten()
        .collect()
}

fn data() -> Vec<Scenario<Config>> {
    vec![
        scenario(
            "follow",
            "a mount reads a log that the other writes",
            [&[Append(1), Append(2)], &[Read(0), Read(1), Stat], &[]],
            |_| {},
        ),
        scenario(
            "appends",
            "two mounts append, and one also writes beyond the end",
            [&[Append(1), Append(2)], &[Write(1, 3), Append(4)], &[]],
            |_| {},
        ),
        scenario(
            "strided",
            "two mounts write their own bytes during a read",
            [
                &[Write(0, 1), Write(2, 2)],
                &[Write(1, 3)],
                &[Read(1), Stat],
            ],
            |_| {},
        ),
        scenario(
            "beside",
            "a mount holds the directory while the other writes a file in it",
            [&[Create(P), Head(P), Truncate], &[Write(0, 1), Stat], &[]],
            |_| {},
        ),
        scenario(
            "new-file",
            "a new file is written before the OM knows it, or in a shared directory",
            [
                &[CreateFile(P), Write(0, 1), Chmod],
                &[Lookup(P)],
                &[Head(P)],
            ],
            |config| config.links = 0,
        ),
    ]
}

fn names() -> Vec<Scenario<Config>> {
    vec![
        scenario(
            "regain",
            "readers interrupt a holder, which requests the directory again",
            [
                &[Chmod, Lookup(P), Unlink(P), Create(P)],
                &[Stat, Lookup(P), Stat],
                &[Lookup(P)],
            ],
            |_| {},
        ),
        scenario(
            "move",
            "a file moves between two directories while others use it by its id",
            [
                &[Lookup(Q), Rename(P), Chmod],
                &[Stat, Lookup(Q), Chmod],
                &[Snapshot],
            ],
            |_| {},
        ),
        scenario(
            "claim",
            "three clients take one job by rename",
            [
                &[Rename(P), Unlink(Q)],
                &[Rename(P), Lookup(Q)],
                &[Rename(P)],
            ],
            |_| {},
        ),
        scenario(
            "mutual",
            "each mount needs the directory that the other holds",
            [
                &[Unlink(P), Unlink(Q), Lookup(P)],
                &[Create(Q), Create(P), Lookup(Q)],
                &[Snapshot],
            ],
            |_| {},
        ),
        scenario(
            "link",
            "a holder links the file into its second directory",
            [
                &[Link(Q), Chmod, Unlink(P), Chmod],
                &[Lookup(Q), Stat],
                &[Lookup(P)],
            ],
            |_| {},
        ),
        scenario(
            "linked",
            "two mounts hold one name each of the file",
            [&[Chmod, Stat, Chmod], &[Stat, Unlink(Q), Stat], &[Stat]],
            |config| config.links = DIRECTORIES,
        ),
        scenario(
            "link-row",
            "a mount holds the row of the file, whose other name another mount uses",
            [
                &[Unlink(P), Link(P), Chmod],
                &[Lookup(Q), Stat, Unlink(Q)],
                &[Lookup(Q)],
            ],
            |config| (config.links, config.asks_links) = (DIRECTORIES, true),
        ),
        scenario(
            "link-row-failover",
            "the leader changes while two mounts want the row of the file",
            [&[Unlink(P), Chmod], &[Chmod, Stat], &[]],
            |config| {
                (config.links, config.asks_links) = (DIRECTORIES, true);
                (config.budget.failovers, config.budget.pauses) = (1, 1);
            },
        ),
        scenario(
            "unlinked",
            "one name of the file is removed while the directory of the other is offered",
            [
                &[Chmod, Lookup(P), Chmod],
                &[Stat, Stat],
                &[Unlink(Q), Chmod],
            ],
            |config| config.links = DIRECTORIES,
        ),
        scenario(
            "mkdir",
            "a path leads through a buffered directory",
            [
                &[Mkdir, Create(Q), Unlink(Q), Rmdir],
                &[Walk, Rmdir],
                &[Walk],
            ],
            |_| {},
        ),
    ]
}

fn disturbed() -> Vec<Scenario<Config>> {
    vec![
        scenario(
            "repeats",
            "a return or a release arrives again",
            [&[Write(0, 1), Write(0, 2)], &[], &[Stat, Stat]],
            |config| (config.budget.releases, config.budget.copies) = (1, 1),
        ),
        scenario(
            "stalled",
            "a holder reports its unsent writes, sends them, and truncates the file",
            [&[Write(0, 1), Truncate], &[], &[Stat, Stat]],
            |config| config.budget.stalls = 1,
        ),
        scenario(
            "stalled-new",
            "the holder of a new file has a queued change beside its unsent writes",
            [
                &[CreateFile(P), Write(0, 1), Chmod],
                &[],
                &[Lookup(P), Lookup(P)],
            ],
            |config| (config.links, config.budget.stalls) = (0, 1),
        ),
        scenario(
            "reopened",
            "a release arrives again, at a new leader",
            [&[Write(0, 1), Write(0, 2)], &[], &[Stat]],
            |config| {
                let budget = &mut config.budget;
                (budget.releases, budget.copies, budget.failovers) = (1, 1, 1);
            },
        ),
        scenario(
            "two-queues",
            "the leader changes while both mounts have a queue",
            [&[Create(P)], &[Create(Q)], &[]],
            |config| (config.links, config.budget.failovers) = (0, 1),
        ),
        scenario(
            "same-name",
            "two mounts claim one name across pauses and a change of leader",
            [&[Create(Q)], &[Create(Q)], &[]],
            |config| (config.budget.pauses, config.budget.failovers) = (1, 1),
        ),
        scenario(
            "evicted",
            "an operator evicts a holder, and the leader changes",
            [&[Create(Q), Lookup(Q), Append(1)], &[], &[Create(Q), Stat]],
            |config| (config.budget.evictions, config.budget.failovers) = (1, 1),
        ),
        scenario(
            "halted",
            "a holder pauses for good, and the leader changes",
            [&[Chmod, Append(1)], &[Stat, Append(2)], &[]],
            |config| (config.budget.halts, config.budget.failovers) = (1, 1),
        ),
        scenario(
            "new-term",
            "the leader changes under two holders",
            [&[Create(Q), Write(0, 1)], &[Write(1, 2)], &[Stat]],
            |config| (config.budget.failovers, config.budget.copies) = (1, 1),
        ),
        scenario(
            "slow-move",
            "a holder pauses with a rename in its queue",
            [&[Rename(P), Chmod], &[Lookup(Q), Create(Q), Stat], &[]],
            |config| config.budget.pauses = 1,
        ),
        scenario(
            "new-tree",
            "the leader changes while a holder with a new directory and a link pauses",
            [&[Mkdir, Link(Q), Chmod], &[], &[Walk, Unlink(P)]],
            |config| (config.budget.pauses, config.budget.failovers) = (1, 1),
        ),
    ]
}

//! The scenarios of directory delegations. Each change may request one or not.

use super::Config;
use super::tree::Op::{self, *};
use super::tree::{DIRECTORIES, P, Q};
use super::world::Action::{self, Ask, Expire, Local, Receive, Serve};
use crate::rules::Rules;
use crate::scenarios::Scenario;

/// Each mount gets a directory, and buffers its first change there. Then the first one pauses.
const BOTH_BUFFER: &[Action] = &[
    Ask(0, P),
    Serve(0),
    Serve(0),
    Receive(0),
    Local(0),
    Ask(1, Q),
    Serve(1),
    Serve(1),
    Receive(1),
    Local(1),
    Expire(0),
];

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
        prelude: &[],
        pauses: 0,
        failovers: 0,
    };
    change(&mut config);
    Scenario {
        name,
        about,
        config,
    }
}

pub(crate) fn all() -> Vec<Scenario<Config>> {
    [with_faults(), healthy(), single_files()]
        .into_iter()
        .flatten()
        .collect()
}

fn single_files() -> Vec<Scenario<Config>> {
    vec![
        scenario(
            "local-open",
            "a mount opens the file in memory while the other writes it, and the leader changes",
            [&[Stat, Open, Read, Read], &[Write, Write], &[]],
            |config| config.failovers = 1,
        ),
        scenario(
            "held-open",
            "the writer also holds the directory",
            [&[Lookup(P), Open, Read, Stat], &[Chmod, Write, Chmod], &[]],
            |_| {},
        ),
        scenario(
            "new-file",
            "a new file in a shared directory is delegated, and its holder pauses",
            [
                &[CreateFile(P), Chmod, Chmod],
                &[Lookup(P), Unlink(P)],
                &[Snapshot],
            ],
            |config| (config.links, config.pauses) = (0, 1),
        ),
    ]
}

fn healthy() -> Vec<Scenario<Config>> {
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

fn with_faults() -> Vec<Scenario<Config>> {
    vec![
        scenario(
            "late-move",
            "a holder pauses with a rename in its queue or in the log",
            [&[Rename(P), Chmod], &[Lookup(Q), Create(Q), Stat], &[]],
            |config| config.pauses = 1,
        ),
        scenario(
            "late-mkdir",
            "a holder pauses with a new directory",
            [&[Mkdir, Create(Q), Unlink(Q)], &[Walk, Walk], &[]],
            |config| config.pauses = 1,
        ),
        scenario(
            "late-swap",
            "both mounts pause, and then want each other's directory",
            [&[Create(P), Create(Q)], &[Create(Q), Create(P)], &[]],
            |config| (config.links, config.prelude, config.pauses) = (0, BOTH_BUFFER, 2),
        ),
        scenario(
            "new-term",
            "the leader changes under two holders",
            [&[Chmod, Rename(P)], &[Create(Q), Stat], &[Snapshot]],
            |config| config.failovers = 1,
        ),
        scenario(
            "new-tree",
            "the leader changes while a holder with a new directory and a link pauses",
            [&[Mkdir, Link(Q), Chmod], &[], &[Walk, Unlink(P)]],
            |config| (config.pauses, config.failovers) = (1, 1),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::check;

    #[test]
    fn at_a_new_leader_a_late_create_can_overtake_that_of_the_next_holder() {
        let fails = |pauses, failovers| {
            let mut config = scenario("", "", [&[Create(Q)], &[Create(Q)], &[]], |_| {}).config;
            (config.pauses, config.failovers) = (pauses, failovers);
            check(&config, 60_000).fault.is_some()
        };
        assert!(fails(1, 1) && !fails(1, 0) && !fails(0, 1));
    }
}

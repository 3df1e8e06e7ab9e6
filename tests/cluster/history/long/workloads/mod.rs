//! The random operations of clients. A round runs one workload in a new directory.

mod appends;
mod holders;
mod locks;
mod names;
mod overwrites;
pub(crate) mod versions;

use crate::check::model::{Descriptor, Op, State, Value};
use crate::long::client::Client;

/// The content of the shared file before the first overwrite.
pub(crate) const INITIAL: Value = 1;

/// The kind of the descriptor `direct`. A mount honours `O_DIRECT` since Linux 6.6, and a local directory needs alignment.
fn direct_kind(client: &Client<'_>) -> Descriptor {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let version = release
        .split(['.', '-'])
        .map_while(|it| it.parse::<u32>().ok());
    match client.shared.remote.is_some() && version.ge([6, 6]) {
        true => Descriptor::Direct,
        false => Descriptor::Kept,
    }
}

/// Opens the shared file as `reader` and as `direct`.
fn open_readers(client: &mut Client<'_>) -> bool {
    let direct = match direct_kind(client) {
        Descriptor::Direct => "open direct file RDONLY DIRECT",
        _ => "open direct file RDONLY",
    };
    client.run(Op::Other("open"), "open reader file RDONLY")
        && client.run(Op::Other("open"), direct)
}

/// The part that one client plays in a workload.
pub(crate) trait Program: Send {
    /// Opens files on a mount: at the start, and again after an error. Returns whether that succeeded.
    fn open(&mut self, client: &mut Client<'_>) -> bool;
    /// One random operation on a mount.
    fn step(&mut self, client: &mut Client<'_>);
    /// Makes the changes on a mount durable and releases locks.
    fn finish(&mut self, client: &mut Client<'_>);
    /// One random operation by S3 or `ozone fs`.
    fn remote_step(&mut self, client: &mut Client<'_>);
    /// Reads the whole state, at the end of the round.
    fn observe(&mut self, client: &mut Client<'_>);
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Workload {
    /// Creates, renames, removals, listings and conditional puts.
    Names,
    /// The same with hard links and files that stay open, instead of renames from one shared name to another.
    Links,
    /// Two mounts change a directory each, so that they hold delegations. All clients read both, and rarely change both.
    Holders,
    /// Appends, truncations and reads of one file.
    Appends,
    /// Writes in place and reads of one file.
    Overwrites,
    /// Overwrites and reads under `flock`.
    Flock,
    /// The same under `fcntl` and OFD locks of ranges.
    Fcntl,
    /// Mostly readers under `flock`, on a large file that they have cached.
    Large,
    /// Writes, deletions, reads and listings of the versions of one key, in an object-store bucket.
    Versions,
}

impl Workload {
    pub(crate) const ALL: [Self; 9] = [
        Self::Names,
        Self::Links,
        Self::Holders,
        Self::Appends,
        Self::Overwrites,
        Self::Flock,
        Self::Fcntl,
        Self::Large,
        Self::Versions,
    ];

    /// The requests that fill the directory of a round, and the state after them.
    pub(crate) fn setup(self) -> (Vec<String>, State) {
        let file = |size: usize| vec![format!("store file {INITIAL} {size}")];
        match self {
            Self::Names | Self::Links | Self::Holders => (
                vec!["mkdir p".to_owned(), "mkdir q".to_owned()],
                State::default(),
            ),
            Self::Versions => (Vec::new(), State::default()),
            Self::Appends => {
                let requests = ["open new file WRONLY CREAT EXCL", "fsync new", "close new"];
                (requests.map(String::from).to_vec(), State::default())
            }
            Self::Overwrites | Self::Flock | Self::Fcntl => (file(20_000), State::filled(INITIAL)),
            Self::Large => (file(2 << 20), State::filled(INITIAL)),
        }
    }

    pub(crate) fn program(self) -> Box<dyn Program> {
        match self {
            Self::Names | Self::Links => Box::new(names::Names::new(self == Self::Links)),
            Self::Holders => Box::new(holders::Holders::new()),
            Self::Versions => Box::<versions::Versions>::default(),
            Self::Appends => Box::new(appends::Appends),
            Self::Overwrites => Box::new(overwrites::Overwrites),
            Self::Flock | Self::Fcntl | Self::Large => Box::new(locks::Locks::new(self)),
        }
    }
}

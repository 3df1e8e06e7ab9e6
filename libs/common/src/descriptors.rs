//! The limit on the file descriptors of a process.

use std::io;

use rustix::process::{Resource, getrlimit, setrlimit};

/// The kernel's default maximum. Some container runtimes have a hard limit of a billion, which slows down child
/// processes that close every possible descriptor.
const WANTED: u64 = 1 << 20;

/// Raises the soft limit, which is often only 1,024, towards the hard limit.
pub fn raise_limit() -> io::Result<()> {
    let mut limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.map_or(WANTED, |hard| hard.min(WANTED));
    limit.current = limit.current.map(|soft| soft.max(wanted));
    Ok(setrlimit(Resource::Nofile, limit)?)
}

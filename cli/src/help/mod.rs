//! Help beyond the descriptions of arguments: examples, mount options, and the references of the manual.

mod examples;
pub(crate) mod generate_docs;
mod mount_options;
#[cfg(test)]
mod references;

use clap::{Command, CommandFactory};

pub(crate) use self::mount_options::describe_mount_options;

/// The command line of `ozone`, with its examples.
pub(crate) fn command() -> Command {
    examples::add(crate::Args::command(), "")
}

//! Output and exit codes. Standard output is written off the async threads, and flushed before a command ends.

pub mod json;
pub(crate) mod progress;
pub(crate) mod size;

use std::io::Write;
use std::process::ExitCode;

use serde::Serialize;
use tokio::io::AsyncWriteExt;

use crate::error::{CliError, Result};
use crate::output::json::Array;

/// Writes `text` to stdout and flushes.
pub(crate) async fn print(text: &[u8]) -> Result<()> {
    let mut out = tokio::io::stdout();
    out.write_all(text).await.map_err(CliError::Output)?;
    out.flush().await.map_err(CliError::Output)
}

pub(crate) async fn print_line(line: &str) -> Result<()> {
    print(format!("{line}\n").as_bytes()).await
}

pub(crate) async fn print_json(value: &impl Serialize) -> Result<()> {
    let mut text = json::pretty(value)?;
    text.push(b'\n');
    print(&text).await
}

/// Streams a JSON array to stdout. Output starts with the first element or the end of the array, so a listing that
/// fails immediately prints only its error.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    array: Array,
}

impl Listing {
    /// Prints the next elements.
    pub(crate) async fn print<T: Serialize>(
        &mut self,
        elements: impl IntoIterator<Item = T>,
    ) -> Result<()> {
        let text = self.array.more(elements)?;
        print(&text).await
    }

    /// Closes the array.
    pub(crate) async fn end(self) -> Result<()> {
        print(self.array.end()).await
    }
}

/// Prints the error, if any, to stderr and returns the exit code.
pub(crate) fn exit(outcome: Result<()>) -> ExitCode {
    let Err(error) = outcome else {
        return ExitCode::SUCCESS;
    };
    print_stderr(&error.report());
    ExitCode::from(error.exit_code())
}

/// Prints a line to stderr. Unlike `eprintln!`, ignores write errors.
pub(crate) fn print_stderr(line: &str) {
    let _ = writeln!(std::io::stderr(), "{}", line.trim_end());
}

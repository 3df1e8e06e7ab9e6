//! Output and exit codes. Standard output is written off the async threads, and flushed before a command ends.

pub mod json;
pub(crate) mod progress;
pub(crate) mod size;
pub(crate) mod table;

use std::io::IsTerminal;
use std::process::ExitCode;

use ozone_common::report;
use ozone_common::terminal;
use serde::Serialize;
use tokio::io::AsyncWriteExt;

use crate::error::{CliError, Result};
use crate::output::json::Array;

/// Writes `text` to stdout and flushes.
pub(crate) async fn print(text: &str) -> Result<()> {
    let (mut out, text) = (tokio::io::stdout(), terminal::lines(text));
    out.write_all(text.as_bytes())
        .await
        .map_err(CliError::Output)?;
    out.flush().await.map_err(CliError::Output)
}

pub async fn print_line(line: &str) -> Result<()> {
    print(&format!("{line}\n")).await
}

pub async fn print_json(value: &impl Serialize) -> Result<()> {
    print_line(&json::pretty(value)?).await
}

/// The choice between a table and JSON. A pipe gets JSON, which scripts have parsed since before the option existed.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct Format {
    /// Print JSON instead of a table (default unless the output is a terminal)
    #[arg(long)]
    json: bool,
}

impl Format {
    fn is_table(self) -> bool {
        !self.json && std::io::stdout().is_terminal()
    }

    /// Prints an object, or an array of objects.
    pub(crate) async fn print(self, value: &impl Serialize) -> Result<()> {
        if self.is_table() {
            return print_table(value).await;
        }
        print_json(value).await
    }

    /// Starts a listing in this format.
    pub(crate) fn listing(self) -> Listing {
        if self.is_table() {
            return Listing::Tables { is_empty: true };
        }
        Listing::default()
    }
}

async fn print_table(value: &impl Serialize) -> Result<()> {
    let text = table::of_json(&serde_json::to_value(value)?);
    print_line(&text).await
}

/// Streams an array to stdout. Output starts with the first element or the end of the array, so a listing that
/// fails immediately prints only its error.
#[derive(Debug)]
pub(crate) enum Listing {
    Json(Array),
    /// One table for each page, so that a long listing need not fit in memory.
    Tables {
        is_empty: bool,
    },
}

impl Default for Listing {
    fn default() -> Self {
        Self::Json(Array::default())
    }
}

impl Listing {
    /// Prints the next elements.
    pub(crate) async fn print<T: Serialize>(
        &mut self,
        elements: impl IntoIterator<Item = T>,
    ) -> Result<()> {
        match self {
            Self::Json(array) => print(&array.more(elements)?).await,
            Self::Tables { is_empty } => {
                let rows = Vec::from_iter(elements);
                if rows.is_empty() {
                    return Ok(());
                }
                *is_empty = false;
                print_table(&rows).await
            }
        }
    }

    /// Closes the array.
    pub(crate) async fn end(self) -> Result<()> {
        match self {
            Self::Json(array) => print(array.end()).await,
            Self::Tables { is_empty: true } => print_line(table::EMPTY).await,
            Self::Tables { is_empty: false } => Ok(()),
        }
    }
}

/// Whether the reader of the output has left, as `head` does. The command then fails without a message.
pub fn is_closed_pipe(error: &std::io::Error) -> bool {
    error.kind() == std::io::ErrorKind::BrokenPipe
}

/// Prints the error, if any, to stderr and returns the exit code.
pub fn exit(outcome: Result<()>) -> ExitCode {
    let Err(error) = outcome else {
        return ExitCode::SUCCESS;
    };
    if !matches!(&error, CliError::Output(cause) if is_closed_pipe(cause)) {
        print_stderr(&error.report());
    }
    ExitCode::from(error.exit_code())
}

/// Prints a line to stderr.
pub fn print_stderr(line: &str) {
    report!("{}", line.trim_end());
}

//! Fallible standard output. `println!` panics on a full disk or a closed pipe.

use std::fmt::Display;
use std::io::{IsTerminal, Write};

use anyhow::Result;
use ozone_common::terminal;
pub(crate) use ozone_shell::table;

/// Standard output cannot be written.
#[derive(Debug, thiserror::Error)]
#[error("standard output: {0}")]
pub(crate) struct OutputError(pub(crate) std::io::Error);

/// Prints a line.
pub(crate) fn line(text: impl Display) -> Result<()> {
    write_line(
        &mut std::io::stdout().lock(),
        terminal::lines(&text.to_string()),
    )
}

/// Clears the screen, if standard output is a terminal.
pub(crate) fn clear() -> Result<()> {
    let mut out = std::io::stdout();
    if out.is_terminal() {
        out.write_all(b"\x1b[H\x1b[2J").map_err(OutputError)?;
    }
    Ok(())
}

/// Prints `text`, or else `json` if `as_json`.
pub(crate) fn either(as_json: bool, json: serde_json::Value, text: impl Display) -> Result<()> {
    match as_json {
        true => line(format_args!("{json:#}")),
        false => line(text),
    }
}

fn write_line(out: &mut impl Write, text: impl Display) -> Result<()> {
    let written = writeln!(out, "{text}").and_then(|()| out.flush());
    Ok(written.map_err(OutputError)?)
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    #[test]
    fn output_that_cannot_be_written_is_an_error() {
        let mut full = File::options().write(true).open("/dev/full").unwrap();
        let refused = crate::error::describe(&write_line(&mut full, "value").unwrap_err());
        assert!(refused.contains("No space left on device"), "{refused}");
        let mut out = Vec::new();
        write_line(&mut out, "value").unwrap();
        assert_eq!(out, b"value\n");
    }
}

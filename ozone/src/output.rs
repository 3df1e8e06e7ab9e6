//! Fallible standard output. `println!` panics on a full disk or a closed pipe.

use std::fmt::Display;
use std::io::Write;

use anyhow::{Context, Result};
use comfy_table::{CellAlignment, Table, presets};

/// Prints a line.
pub(crate) fn line(text: impl Display) -> Result<()> {
    write_line(&mut std::io::stdout().lock(), text)
}

/// Prints `text`, or else `json` if `as_json`.
pub(crate) fn either(as_json: bool, json: serde_json::Value, text: impl Display) -> Result<()> {
    match as_json {
        true => line(format_args!("{json:#}")),
        false => line(text),
    }
}

/// Aligns the cells of `rows` under `header`: the first `numbers` columns to the right, the others to the left.
/// Control characters are replaced.
pub(crate) fn table<const N: usize>(
    header: [&str; N],
    numbers: usize,
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let rows = rows
        .into_iter()
        .map(|row| row.map(|cell| ozone_common::names::printable(&cell)));
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_header(header)
        .add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
        if column.index < numbers {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table.trim_fmt()
}

fn write_line(out: &mut impl Write, text: impl Display) -> Result<()> {
    let written = writeln!(out, "{text}").and_then(|()| out.flush());
    written.context("standard output")
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    #[test]
    fn numbers_align_to_the_right_and_names_to_the_left() {
        let rows = [["7", "a"], ["1000", "longer"]].map(|row| row.map(str::to_owned));
        assert_eq!(
            table(["N", "NAME"], 1, rows),
            "   N  NAME\n   7  a\n1000  longer"
        );
    }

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

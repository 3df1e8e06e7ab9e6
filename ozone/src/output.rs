//! Fallible standard output. `println!` panics on a full disk or a closed pipe.

use std::fmt::Display;
use std::io::Write;

/// Prints a line.
pub(crate) fn line(text: impl Display) -> Result<(), String> {
    write_line(&mut std::io::stdout().lock(), text)
}

/// Prints `text`, or else `json` if `as_json`.
pub(crate) fn either(
    as_json: bool,
    json: serde_json::Value,
    text: impl Display,
) -> Result<(), String> {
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
        .map(|row| row.map(|cell| ozone_recon::doctor::printable(&cell)));
    let rows: Vec<_> = [header.map(str::to_owned)]
        .into_iter()
        .chain(rows)
        .collect();
    let widths: [usize; N] = std::array::from_fn(|at| {
        rows.iter()
            .map(|row| row[at].chars().count())
            .max()
            .unwrap_or(0)
    });
    let line = |row: &[String; N]| {
        let cells = row
            .iter()
            .zip(widths)
            .enumerate()
            .map(|(at, (cell, width))| match at < numbers {
                true => format!("{cell:>width$}"),
                false => format!("{cell:<width$}"),
            });
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

fn write_line(out: &mut impl Write, text: impl Display) -> Result<(), String> {
    let written = writeln!(out, "{text}").and_then(|()| out.flush());
    written.map_err(|error| format!("standard output: {error}"))
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    #[test]
    fn output_that_cannot_be_written_is_an_error() {
        let mut full = File::options().write(true).open("/dev/full").unwrap();
        let refused = write_line(&mut full, "value").unwrap_err();
        assert!(refused.contains("No space left on device"), "{refused}");
        let mut out = Vec::new();
        write_line(&mut out, "value").unwrap();
        assert_eq!(out, b"value\n");
    }
}

//! The `--table` format of Apache Ozone's `admin` commands.

/// Formats a title, a header and rows. Each cell is centred in its column.
pub(crate) fn format_table<const N: usize>(
    title: &str,
    header: [&str; N],
    rows: &[[String; N]],
) -> String {
    let header = header.map(str::to_owned);
    let width = |column: usize| {
        let cells = rows.iter().chain([&header]);
        cells.map(|row| row[column].len()).max().unwrap_or(0) + 2
    };
    let widths: [usize; N] = std::array::from_fn(width);
    let rule = format!("+{}+", widths.map(|width| "-".repeat(width)).join("+"));
    let line = |row: &[String; N]| {
        let cells = std::iter::zip(row, widths).map(|(cell, width)| format!("{cell:^width$}"));
        format!("|{}|", cells.collect::<Vec<_>>().join("|"))
    };
    let inner = rule.len() - 2;
    let mut lines = vec![
        format!("+{}+", "-".repeat(inner)),
        format!("|{title:^inner$}|"),
        rule.clone(),
        line(&header),
        rule.clone(),
    ];
    lines.extend(rows.iter().map(line));
    lines.push(rule);
    lines.join("\n")
}

//! Aligned tables, for the commands that Apache Ozone lacks.

use comfy_table::{CellAlignment, Table, presets};
use ozone_common::terminal::printable;
use serde_json::Value;

/// Stands for a table without rows.
pub(super) const EMPTY: &str = "None.";

/// Aligns the cells of `rows` under `header`: the first `numbers` columns to the right, the others to the left.
/// Control characters are replaced.
pub fn table<const N: usize>(
    header: [&str; N],
    numbers: usize,
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let header = Vec::from(header.map(str::to_owned));
    align(header, numbers, rows.into_iter().map(Vec::from))
}

fn align(header: Vec<String>, numbers: usize, rows: impl Iterator<Item = Vec<String>>) -> String {
    let rows = rows.map(|row| Vec::from_iter(row.iter().map(|cell| printable(cell))));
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

/// Formats an array of objects with a column for each field, and a single object with a row for each field.
pub fn of_json(value: &Value) -> String {
    match value {
        Value::Object(fields) => {
            let rows = fields.iter().map(|(name, it)| [words(name), cell(it)]);
            table(["FIELD", "VALUE"], 0, rows)
        }
        Value::Array(rows) if !rows.is_empty() => {
            let mut names: Vec<&String> = Vec::new();
            for (name, _) in rows.iter().filter_map(Value::as_object).flatten() {
                if !names.contains(&name) {
                    names.push(name);
                }
            }
            let header = names.iter().map(|name| words(name).to_uppercase());
            let cells =
                |row: &Value| Vec::from_iter(names.iter().map(|it| cell(&row[it.as_str()])));
            align(header.collect(), 0, rows.iter().map(cells))
        }
        Value::Array(_) | Value::Null => EMPTY.to_owned(),
        scalar => printable(&cell(scalar)),
    }
}

/// Turns `dataSize` into `data size`.
fn words(name: &str) -> String {
    let mut text = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() {
            text.push(' ');
        }
        text.push(letter.to_ascii_lowercase());
    }
    text
}

fn cell(value: &Value) -> String {
    let text = match value {
        Value::Null => String::new(),
        Value::Bool(true) => "yes".to_owned(),
        Value::Bool(false) => "no".to_owned(),
        Value::Number(number) => number.to_string(),
        Value::String(text) => text.clone(),
        Value::Array(items) => Vec::from_iter(items.iter().map(cell)).join(","),
        Value::Object(fields) => {
            let pairs = fields
                .iter()
                .map(|(name, it)| format!("{name}={}", cell(it)));
            Vec::from_iter(pairs).join(",")
        }
    };
    if text.is_empty() {
        "-".to_owned()
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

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
    fn a_table_has_every_field_of_its_json() {
        let rules = json!([{"id": "a"}, {"id": "b", "abortUploads": {"days": 7}}]);
        assert_eq!(of_json(&rules), "ID  ABORT UPLOADS\na   -\nb   days=7");
        assert_eq!(of_json(&json!({"isOn": true})), "FIELD  VALUE\nis on  yes");
        assert_eq!(of_json(&json!([])), EMPTY);
        assert!(!of_json(&json!([{"name": "\x1b[2J"}])).contains('\x1b'));
    }
}

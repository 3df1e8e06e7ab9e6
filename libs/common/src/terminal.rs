//! Keeps the text that users choose, such as the names of files, from controlling a terminal.
//!
//! A name can contain an escape sequence that rewrites the screen or sets the clipboard. All messages and results of the
//! commands therefore pass through this module. A pipe or a file gets the exact text, and file content is never changed.

use std::borrow::Cow;
use std::fmt;
use std::io::{IsTerminal, Write, stderr, stdout};

/// Prints a line to standard error, like `eprintln!`, but safely for a terminal and without a panic if that fails.
#[macro_export]
macro_rules! report {
    ($($argument:tt)*) => {
        $crate::terminal::report(format_args!($($argument)*))
    };
}

/// See [`report!`](crate::report!).
pub fn report(message: fmt::Arguments<'_>) {
    let text = format!("{message}\n");
    let text = replace_controls(&text, "\n\t", || stderr().is_terminal());
    let _ = stderr().write_all(text.as_bytes());
}

/// Prepares any number of lines for standard output.
pub fn lines(text: &str) -> Cow<'_, str> {
    replace_controls(text, "\n\t", || stdout().is_terminal())
}

/// Prepares a single line, or a part of one, for standard output. A line feed in a name then forges no further line.
pub fn line(text: &str) -> Cow<'_, str> {
    replace_controls(text, "\t", || stdout().is_terminal())
}

/// Replaces all control characters, wherever the text goes. That suits a cell of a table, or a report that is printed later.
pub fn printable(text: &str) -> String {
    replace_controls(text, "", || true).into_owned()
}

/// `is_needed` may be a system call, so it runs only for a text that has such a character.
fn replace_controls<'a>(
    text: &'a str,
    kept: &str,
    is_needed: impl FnOnce() -> bool,
) -> Cow<'a, str> {
    let is_unsafe = |it: char| it.is_control() && !kept.contains(it);
    match text.contains(is_unsafe) && is_needed() {
        true => text.replace(is_unsafe, "\u{fffd}").into(),
        false => text.into(),
    }
}

//! The state of a running command, and directory traversal.

use std::collections::VecDeque;

use ozone_client::ofs::FileStatus;
use ozone_common::terminal;

use super::error::{FsError, Result};
use super::filesystem::Entries;
use super::item::Item;
use super::resolver::Resolver;
use crate::output::{print, print_stderr};

/// Output is flushed once this many bytes are buffered.
const BUFFER_SIZE: usize = 64 << 10;
/// Directory entries per batch of a recursive listing.
pub(super) const BATCH_SIZE: usize = 100;

/// A running command's filesystems, buffered output and error state.
pub(super) struct Run<'a> {
    name: &'static str,
    pub resolver: Resolver<'a>,
    /// The exit code if no error was reported.
    pub code: u8,
    failed: bool,
    out: String,
}

impl<'a> Run<'a> {
    pub(super) fn new(name: &'static str, resolver: Resolver<'a>) -> Self {
        Self {
            name,
            resolver,
            code: 0,
            failed: false,
            out: String::new(),
        }
    }

    pub(super) fn failed(&self) -> bool {
        self.failed
    }

    pub(super) async fn line(&mut self, line: &str) -> Result<()> {
        self.lines(&terminal::line(line)).await
    }

    /// Like [`line`](Self::line), for a text with line feeds. Its names must have passed [`terminal::line`].
    pub(super) async fn lines(&mut self, text: &str) -> Result<()> {
        self.out.push_str(text);
        self.out.push('\n');
        self.flush_at(BUFFER_SIZE).await
    }

    /// Like [`lines`](Self::lines), without a final line feed.
    pub(super) async fn text(&mut self, text: &str) -> Result<()> {
        self.out.push_str(text);
        self.flush_at(BUFFER_SIZE).await
    }

    /// Writes the buffered output to stdout.
    pub(super) async fn flush(&mut self) -> Result<()> {
        self.flush_at(1).await
    }

    async fn flush_at(&mut self, min: usize) -> Result<()> {
        if self.out.len() < min {
            return Ok(());
        }
        let printed = print(&self.out).await;
        self.out.clear();
        Ok(printed?)
    }

    /// Prints a message to stderr. Flushes stdout first to keep the two in order.
    async fn notify(&mut self, text: &str) -> Result<()> {
        self.flush().await?;
        print_stderr(text);
        Ok(())
    }

    /// Like [`notify`](Self::notify), but only on a terminal: scripts take any output on stderr for a failure.
    pub(super) async fn remark(&mut self, text: &str) -> Result<()> {
        match std::io::IsTerminal::is_terminal(&std::io::stderr()) {
            true => self.notify(text).await,
            false => Ok(()),
        }
    }

    /// Prints an error and marks the command as failed. A fatal error is returned instead.
    pub(super) async fn report_error(&mut self, error: FsError) -> Result<()> {
        if error.is_fatal() {
            return Err(error);
        }
        self.failed = true;
        let text = error.to_string();
        let line = text.lines().next().unwrap_or_default();
        self.notify(&format!("{}: {line}", self.name)).await
    }

    /// Expands globs in the arguments. Reports an error for each pattern without a match.
    pub(super) async fn expand(&mut self, arguments: &[String]) -> Result<Vec<Item>> {
        let mut items = Vec::new();
        for text in arguments {
            match self.resolver.expand(text).await {
                Ok(found) if found.is_empty() => self.report_error(FsError::missing(text)).await?,
                Ok(mut found) => items.append(&mut found),
                Err(error) => self.report_error(error.of_argument()).await?,
            }
        }
        Ok(items)
    }

    /// Calls `work` for each expanded argument. Reports missing paths and non-fatal errors, and continues.
    pub(super) async fn each(
        &mut self,
        arguments: &[String],
        mut work: impl AsyncFnMut(&mut Self, Item) -> Result<()>,
    ) -> Result<()> {
        for item in self.expand(arguments).await? {
            let done = match item.exists() {
                true => work(self, item).await,
                false => Err(item.missing()),
            };
            if let Err(error) = done {
                self.report_error(error.of_argument()).await?;
            }
        }
        Ok(())
    }
}

/// A depth-first traversal: a stack of open directories, each with one page of entries in memory.
#[derive(Default)]
pub(super) struct Walk {
    open: Vec<Frame>,
}

struct Frame {
    dir: Item,
    entries: Entries,
    page: VecDeque<FileStatus>,
}

/// An event of a [`Walk`].
pub(super) enum Step {
    /// An entry of the innermost directory.
    Entry(Item),
    /// All entries of this directory have been visited.
    Leave(Item),
}

impl Walk {
    /// Returns the number of open directories.
    pub(super) fn depth(&self) -> usize {
        self.open.len()
    }

    /// Descends into a directory.
    pub(super) async fn enter(&mut self, dir: Item) -> Result<()> {
        let entries = dir.system.list(&dir.path).await;
        self.open.push(Frame {
            entries: entries.map_err(|error| error.at(&dir.text))?,
            dir,
            page: VecDeque::new(),
        });
        Ok(())
    }

    /// Returns the next step, or `None` at the end. After an error, the rest of the failed directory is skipped.
    pub(super) async fn next(&mut self) -> Result<Option<Step>> {
        let Some(frame) = self.open.last_mut() else {
            return Ok(None);
        };
        if frame.page.is_empty() {
            let page = frame.entries.next_page().await;
            match page.map_err(|error| error.at(&frame.dir.text)) {
                Ok(page) => frame.page.extend(page),
                Err(error) => {
                    self.open.pop();
                    return Err(error);
                }
            }
        }
        match frame.page.pop_front() {
            Some(status) => {
                let name = status.name.clone();
                Ok(Some(Step::Entry(frame.dir.child(&name, Some(status)))))
            }
            None => Ok(self.open.pop().map(|frame| Step::Leave(frame.dir))),
        }
    }
}

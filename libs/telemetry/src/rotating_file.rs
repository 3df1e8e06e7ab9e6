//! A log file of bounded size.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The file `path`, and its predecessors `path.1`, `path.2`, … from new to old.
pub struct RotatingFile {
    path: PathBuf,
    max_bytes: u64,
    /// The number of files, with the current one.
    count: u64,
    /// The open file and its length. `None` after a failure.
    current: Option<(File, u64)>,
}

impl RotatingFile {
    pub fn new(path: PathBuf, max_bytes: u64, count: u64) -> Self {
        Self {
            path,
            max_bytes,
            count,
            current: None,
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    fn open(&self) -> io::Result<(File, u64)> {
        self.path.parent().map(fs::create_dir_all).transpose()?;
        let file = OpenOptions::new()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(&self.path)?;
        let length = file.metadata()?.len();
        Ok((file, length))
    }

    fn rotate(&self) -> io::Result<()> {
        let name = |age: u64| match age {
            0 => self.path.clone(),
            _ => self.path.with_extension(format!("log.{age}")),
        };
        let free = (1..self.count).find(|age| !name(*age).exists());
        match free.unwrap_or(self.count.saturating_sub(1)) {
            0 => fs::remove_file(&self.path),
            oldest => (1..=oldest)
                .rev()
                .try_for_each(|age| fs::rename(name(age - 1), name(age))),
        }
    }

    pub fn append(&mut self, text: &str) -> io::Result<()> {
        let (mut file, mut length) = self.current.take().map_or_else(|| self.open(), Ok)?;
        if length >= self.max_bytes {
            self.rotate()?;
            (file, length) = self.open()?;
        }
        if let Err(error) = file.write_all(text.as_bytes()) {
            // Half a line would spoil the next one.
            return file.set_len(length).and(Err(error));
        }
        self.current = Some((file, length + text.len() as u64));
        Ok(())
    }
}

impl Write for RotatingFile {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        self.append(&String::from_utf8_lossy(lines))
            .map(|()| lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

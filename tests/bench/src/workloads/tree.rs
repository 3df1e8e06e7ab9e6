//! Source trees: `tar x` and `git clone` of crates from the cargo registry, then walking and removing them.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ozone_tests::shell::run;

use super::{Scenario, WorkDir};
use crate::error::{BenchError, Result, io_error};
use crate::measure::{Results, Workload};
use crate::targets::Targets;

const TAR: Workload = Workload::files("tar x");
const CLONE: Workload = Workload::files("git clone");
const REMOVE: Workload = Workload::files("rm -rf");
/// Programs that run twice in the clone. The second run counts.
const WALKS: [(Workload, &str, &[&str]); 3] = [
    (
        Workload::files("git status, second run"),
        "git",
        &["status", "--short"],
    ),
    (
        Workload::files("find, second run"),
        "find",
        &[".", "-size", "+1G"],
    ),
    (Workload::files("ls -lR, second run"), "ls", &["-lR"]),
];

/// An archive and a repository of the same files, on the raw disk.
pub(crate) struct SourceTree {
    pub(super) files: usize,
    pub(super) archive: PathBuf,
    repository: PathBuf,
}

impl SourceTree {
    /// Creates the archive and repository in `dir` from the first `files` files in `sources`, with one commit per
    /// crate.
    pub(crate) fn create(dir: &Path, sources: &Path, files: usize) -> Result<Self> {
        let tree = Self {
            files,
            archive: dir.join("tree.tar"),
            repository: dir.join("repository"),
        };
        let repository = &tree.repository;
        fs::create_dir(repository).map_err(io_error("create", repository))?;
        git(repository, &["init", "-q"]);
        let mut left = files;
        for source in sorted(sources)? {
            let Some(name) = source.file_name().filter(|_| source.is_dir()) else {
                continue;
            };
            if name.as_encoded_bytes().starts_with(b".") {
                continue;
            }
            if left == 0 {
                break;
            }
            let before = left;
            copy(&source, &repository.join(name), &mut left)?;
            if left < before {
                let name = name.to_string_lossy();
                git(repository, &["add", "-f", &name]);
                git(repository, &["commit", "-q", "-m", &name]);
            }
        }
        if left == files {
            return Err(BenchError::NoFiles(sources.to_owned()));
        }
        let archive = tree.archive.to_string_lossy().into_owned();
        run(
            repository,
            "tar",
            &["cf", &archive, "--exclude=./.git", "."],
        );
        Ok(Self {
            files: files - left,
            ..tree
        })
    }
}

fn git(dir: &Path, args: &[&str]) {
    let identity = ["-c", "user.name=bench", "-c", "user.email=bench@localhost"];
    // Disable background repacking, which would overlap with the measurement.
    let quiet = ["-c", "gc.auto=0", "-c", "maintenance.auto=false"];
    run(dir, "git", &[&identity[..], &quiet, args].concat());
}

fn sorted(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(dir).map_err(io_error("list", dir))?;
    let paths: std::io::Result<Vec<_>> = entries.map(|e| e.map(|e| e.path())).collect();
    let mut paths = paths.map_err(io_error("list", dir))?;
    paths.sort();
    Ok(paths)
}

/// Copies regular files, at most `left` of them.
fn copy(from: &Path, to: &Path, left: &mut usize) -> Result<()> {
    fs::create_dir_all(to).map_err(io_error("create", to))?;
    for path in sorted(from)? {
        if *left == 0 {
            return Ok(());
        }
        let Some(name) = path.file_name() else {
            continue;
        };
        let info = fs::symlink_metadata(&path).map_err(io_error("stat", &path))?;
        if info.is_dir() {
            copy(&path, &to.join(name), left)?;
        } else if info.is_file() {
            fs::copy(&path, to.join(name)).map_err(io_error("copy", &path))?;
            *left -= 1;
        }
    }
    Ok(())
}

impl Scenario for SourceTree {
    fn name(&self) -> &'static str {
        "source tree"
    }

    fn run(&self, at: WorkDir, targets: &mut Targets, results: &mut Results) -> Result<()> {
        let unpacked = at.dir.join("unpacked");
        fs::create_dir(&unpacked).map_err(io_error("create", &unpacked))?;
        let [archive, repository] =
            [&self.archive, &self.repository].map(|path| path.to_string_lossy().into_owned());
        let (files, mut step) = (self.files, at.steps(targets, results));
        step.run(TAR, files, &unpacked, "tar", &["xf", &archive])?;
        // Use the transfer protocol. A local clone would only create hard links where it can.
        let clone = ["clone", "-q", "--no-local", &repository, "clone"];
        step.run(CLONE, files, &at.dir, "git", &clone)?;
        let clone = at.dir.join("clone");
        // Git reads all files again while they are as new as its index, by the second.
        std::thread::sleep(Duration::from_secs(1));
        for (workload, program, args) in WALKS {
            run(&clone, program, args);
            step.run(workload, files, &clone, program, args)?;
        }
        step.run(REMOVE, files, &at.dir, "rm", &["-rf", "unpacked"])
    }
}

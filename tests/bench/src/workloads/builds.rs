//! Developer tools, offline: `npm ci` of one large package, and `cargo build` of a workspace of small crates.

use std::fs;
use std::path::{Path, PathBuf};

use ozone_tests::shell::run;

use super::{Scenario, SourceTree, WorkDir};
use crate::error::{Result, io_error};
use crate::measure::{Results, Workload};
use crate::targets::Targets;

const NPM: Workload = Workload::files("npm ci");
const CARGO: Workload = Workload {
    name: "cargo build",
    unit: "crates/s",
    goal: None,
};
const CRATES: usize = 16;

const NPM_OPTIONS: [&str; 4] = ["--offline", "--no-audit", "--no-fund", "--ignore-scripts"];

/// An npm project with its cache, on the raw disk.
pub(crate) struct Builds {
    files: usize,
    dir: PathBuf,
}

impl Builds {
    /// Packs the files of `tree` as the only dependency of a project in `dir`.
    pub(crate) fn create(dir: &Path, tree: &SourceTree) -> Result<Self> {
        let builds = Self {
            files: tree.files,
            dir: dir.join("npm"),
        };
        let dir = &builds.dir;
        let manifest = r#"{"name": "tree", "version": "1.0.0"}"#;
        write(&dir.join("package/package.json"), manifest)?;
        let (archive, packed) = (tree.archive.to_string_lossy(), dir.join("tree.tgz"));
        run(&dir.join("package"), "tar", &["xf", &archive]);
        run(dir, "tar", &["czf", "tree.tgz", "package"]);
        let packed = packed.display();
        let project = format!(r#"{{"name": "app", "dependencies": {{"tree": "file:{packed}"}}}}"#);
        write(&dir.join("package.json"), &project)?;
        Ok(builds)
    }

    fn npm(&self, dir: &Path, command: &[&str]) {
        let cache = format!("--cache={}", self.dir.join("cache").display());
        run(dir, "npm", &[command, &NPM_OPTIONS, &[&cache]].concat());
    }
}

fn write(path: &Path, content: &str) -> Result<()> {
    let dir = path.parent().unwrap_or(path);
    fs::create_dir_all(dir).map_err(io_error("create", dir))?;
    fs::write(path, content).map_err(io_error("write", path))
}

fn write_workspace(dir: &Path) -> Result<()> {
    let workspace = "[workspace]\nresolver = \"2\"\nmembers = [\"crates/*\"]\n";
    write(&dir.join("Cargo.toml"), workspace)?;
    for n in 0..CRATES {
        let package = dir.join(format!("crates/c{n}"));
        let manifest = format!("[package]\nname = \"c{n}\"\nedition = \"2021\"\n");
        write(&package.join("Cargo.toml"), &manifest)?;
        let source = "pub fn sorted(words: &str) -> std::collections::BTreeSet<String> {
            words.split(' ').map(str::to_owned).collect()
        }";
        write(&package.join("src/lib.rs"), source)?;
    }
    Ok(())
}

impl Scenario for Builds {
    fn name(&self) -> &'static str {
        "builds"
    }

    fn run(&self, at: WorkDir, targets: &mut Targets, results: &mut Results) -> Result<()> {
        let (app, workspace) = (at.dir.join("app"), at.dir.join("workspace"));
        let project = self.dir.join("package.json");
        let project = fs::read_to_string(&project).map_err(io_error("read", &project))?;
        write(&app.join("package.json"), &project)?;
        self.npm(&app, &["install", "--package-lock-only"]);
        let mut step = at.steps(targets, results);
        step.measure(NPM, self.files, || {
            self.npm(&app, &["ci"]);
            Ok(())
        })?;
        write_workspace(&workspace)?;
        let build = ["build", "--offline", "--quiet", "--target-dir", "target"];
        step.run(CARGO, CRATES, &workspace, "cargo", &build)
    }
}

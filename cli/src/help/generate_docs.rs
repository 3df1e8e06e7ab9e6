//! `ozone generate-docs`: man pages and shell completions, which `make dist` packs.

use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::{Command, CommandFactory};
use clap_complete::Shell;
use clap_mangen::Man;

use crate::mount::helper::HelperArgs;

/// The completions, under the names that each shell looks for.
const COMPLETIONS: [(Shell, &str); 3] = [
    (Shell::Bash, "ozone.bash"),
    (Shell::Zsh, "_ozone"),
    (Shell::Fish, "ozone.fish"),
];

/// A file or directory that cannot be written.
#[derive(Debug, thiserror::Error)]
#[error("cannot write {}: {source}", path.display())]
pub(crate) struct WriteError {
    path: PathBuf,
    source: io::Error,
}

fn fail(path: &Path) -> impl FnOnce(io::Error) -> WriteError {
    let path = path.to_owned();
    move |source| WriteError { path, source }
}

/// Writes one man page for each command of `ozone`, one for `mount.ozone`, and the completions into `dir`.
pub(crate) fn run(ozone: Command, dir: &Path) -> Result<(), WriteError> {
    fs::create_dir_all(dir).map_err(fail(dir))?;
    let mut visible = without_hidden(&ozone);
    for (shell, name) in COMPLETIONS {
        // In memory first: the generator panics on write errors.
        let mut script: Vec<u8> = Vec::new();
        clap_complete::generate(shell, &mut visible, "ozone", &mut script);
        let path = dir.join(name);
        fs::write(&path, script).map_err(fail(&path))?;
    }
    clap_mangen::generate_to(ozone, dir).map_err(fail(dir))?;
    let helper = Man::new(HelperArgs::command()).section("8");
    helper.generate_to(dir).map(drop).map_err(fail(dir))
}

/// The command without its hidden subcommands: completions would offer them.
fn without_hidden(command: &Command) -> Command {
    let subcommands = command.get_subcommands().filter(|sub| !sub.is_hide_set());
    Command::new("ozone")
        .version(env!("CARGO_PKG_VERSION"))
        .propagate_version(true)
        .args(command.get_arguments().cloned())
        .subcommands(subcommands.cloned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_visible_command_has_a_man_page_and_completions() {
        let dir = tempfile::tempdir().unwrap();
        run(crate::help::command(), dir.path()).unwrap();
        let read = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();
        for (name, words) in [
            ("ozone.1", "POSIX filesystem"),
            ("ozone-fs.1", "Hadoop"),
            ("ozone-sh-key-put.1", "ozone sh key put"),
            ("ozone-mount.1", "Examples:"),
            ("ozone-mount.1", "Mount options:"),
            ("mount.ozone.8", "/etc/fstab"),
            ("ozone.bash", "volume"),
            ("_ozone", "volume"),
            ("ozone.fish", "volume"),
        ] {
            let text = read(name);
            assert!(text.contains(words), "{name}: {text}");
            assert!(!text.contains("mount-reaper"), "{name}: {text}");
        }
        assert!(!dir.path().join("ozone-mount-reaper.1").exists());
    }

    #[test]
    fn a_directory_that_cannot_be_written_is_named() {
        let error = run(crate::Args::command(), Path::new("/proc/docs")).unwrap_err();
        assert!(error.to_string().contains("/proc/docs"), "{error}");
    }
}

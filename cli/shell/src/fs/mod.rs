//! `ozone fs`: a Hadoop-compatible filesystem shell for `ofs://`, `o3fs://` and `file://` paths.
//!
//! Scripts written for `hadoop fs` and `ozone fs` run unchanged: commands, options, output, error lines and exit codes
//! are the same. An invalid command line prints the usage and exits with 255. If one argument fails, the command
//! processes the others and exits with 1.
//!
//! [`commands`] lists the commands; each group of commands has its own module. File content is streamed, and
//! directories are read page by page.

mod acl;
mod attributes;
mod commands;
mod copy;
mod create;
mod disk_usage;
mod display;
mod error;
mod filesystem;
mod find;
mod glob;
mod help;
mod identity;
mod item;
mod list;
mod local;
mod location;
mod merge;
mod options;
mod remove;
mod resolver;
mod run;
mod show;
mod snapshots;
mod stat;
mod text;
mod xattr;

use std::process::ExitCode;

use futures::future::LocalBoxFuture;
use ozone_config::Config;
use ozone_telemetry::request;

use crate::output::{is_closed_pipe, print_stderr};
use error::{FsError, Result};
use resolver::Resolver;
use run::Run;

/// Exit code for an invalid command line.
const EXIT_USAGE: u8 = 255;
/// Exit code if any part of a command failed.
const EXIT_FAILURE: u8 = 1;

/// The arguments of `ozone fs`.
#[derive(Debug, Clone, clap::Args)]
pub struct FsArgs {
    /// [-conf FILE] [-D KEY=VALUE] [-fs URI] -COMMAND [OPTIONS] [ARGUMENTS]
    #[arg(
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "COMMAND"
    )]
    words: Vec<String>,
}

/// Hadoop's generic options, which precede the command and change the configuration.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Generic {
    /// Configuration file.
    pub conf: Option<String>,
    /// Configuration overrides, each as `key=value`.
    pub sets: Vec<String>,
}

impl FsArgs {
    /// Returns the text of `ozone fs -help`.
    pub fn help() -> String {
        help::all_described()
    }

    /// Removes and returns the generic options. An option without a value is left in place, and is later rejected as an
    /// unknown command.
    pub fn take_generic(&mut self) -> Generic {
        let mut generic = Generic::default();
        while self.words.len() >= 2 {
            if let Some((option @ ("--set" | "--conf"), value)) = self.words[0].split_once('=') {
                let pair = [option.to_owned(), value.to_owned()];
                self.words.splice(..1, pair);
            }
            match self.words[0].as_str() {
                "-conf" | "--conf" => generic.conf = Some(self.words[1].clone()),
                "-D" | "--set" => generic.sets.push(self.words[1].clone()),
                "-fs" => generic.sets.push(format!("fs.defaultFS={}", self.words[1])),
                _ => break,
            }
            self.words.drain(..2);
        }
        generic
    }
}

/// Runs a command. Prints its output to stdout and errors to stderr.
pub fn run_fs(args: FsArgs, config: &Config) -> LocalBoxFuture<'_, ExitCode> {
    Box::pin(async move {
        let mut words = args.words.into_iter();
        let Some(word) = words.next() else {
            print_stderr(&help::all());
            return ExitCode::from(EXIT_USAGE);
        };
        let outcome = request::begin("fs", run(&word, words.collect(), config)).await;
        match outcome {
            Ok(code) => ExitCode::from(code),
            Err(FsError::Output(error)) if is_closed_pipe(&error) => ExitCode::from(EXIT_FAILURE),
            Err(error @ FsError::Output(_)) => {
                print_stderr(&format!("{}: {error}", word.trim_start_matches('-')));
                ExitCode::from(EXIT_FAILURE)
            }
            Err(error) => {
                print_stderr(&help::usage_error(&word, &error));
                ExitCode::from(EXIT_USAGE)
            }
        }
    })
}

/// Runs a command and returns its exit code, or the error that aborted it.
async fn run(word: &str, words: Vec<String>, config: &Config) -> Result<u8> {
    let command = word.strip_prefix('-').and_then(commands::find);
    let Some(command) = command else {
        return Err(FsError::Argument("Unknown command".to_owned()));
    };
    let mut run = Run::new(command.name, Resolver::new(config, &words)?);
    let done = commands::run(command, &mut run, words).await;
    let reported = match done {
        Err(error) => run.report_error(error.of_argument()).await,
        Ok(()) => Ok(()),
    };
    let flushed = run.flush().await;
    run.resolver.close().await;
    reported?;
    flushed?;
    Ok(match run.failed() {
        true => EXIT_FAILURE,
        false => run.code,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(line: &str) -> FsArgs {
        FsArgs {
            words: line.split_whitespace().map(str::to_owned).collect(),
        }
    }

    #[test]
    fn generic_options_precede_the_command() {
        let mut words = args("-D a=b -fs ofs://om -conf f.xml -ls -D x");
        let expected = Generic {
            conf: Some("f.xml".to_owned()),
            sets: vec!["a=b".to_owned(), "fs.defaultFS=ofs://om".to_owned()],
        };
        assert_eq!(words.take_generic(), expected);
        assert_eq!(words.words, ["-ls", "-D", "x"]);
        let mut long = args("--set a=b --set=fs.defaultFS=ofs://om --conf f.xml -ls");
        assert_eq!(long.take_generic(), expected);
    }

    #[tokio::test]
    async fn an_invalid_command_line_is_rejected_before_connecting() {
        let config = Config::default();
        for (line, expected) in [
            ("-nothing", "Unknown command"),
            ("ls /", "Unknown command"),
            ("-ls -z /", "Illegal option -z"),
            ("-mkdir", "Not enough arguments: expected 1 but got 0"),
            ("-test /a", "No test flag given"),
            ("-test -d -e /a", "Only one test flag is allowed"),
            ("-cat", "Not enough arguments: expected 1 but got 0"),
            ("-createSnapshot", "<snapshotDir> is missing."),
            ("-deleteSnapshot /v/b", "Incorrect number of arguments."),
            ("-ls o3fs://bucket/x", "Ozone file system URL"),
        ] {
            let mut words = line.split_whitespace().map(str::to_owned);
            let word = words.next().unwrap();
            let error = run(&word, words.collect(), &config).await.unwrap_err();
            assert!(error.to_string().starts_with(expected), "{line}: {error}");
        }
    }

    #[tokio::test]
    async fn moving_or_removing_a_symlink_preserves_its_target() {
        for (line, removed, copied) in [
            (
                "-moveFromLocal @/tree @/to",
                "tree",
                Some("to/link/sub/file"),
            ),
            (
                "-moveFromLocal @/tree/link/ @/to",
                "tree/link",
                Some("to/sub/file"),
            ),
            ("-rm -r @/tree", "tree", None),
            ("-rm -r @/tree/link/", "tree/link", None),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let path = |name| dir.path().join(name);
            for name in ["outside/sub", "tree/sub"] {
                std::fs::create_dir_all(path(name)).unwrap();
                std::fs::write(path(name).join("file"), "data").unwrap();
            }
            std::os::unix::fs::symlink(path("outside"), path("tree/link")).unwrap();

            let uri = format!("file://{}", dir.path().display());
            let mut words = line.split(' ').map(|word| word.replace('@', &uri));
            let command = words.next().unwrap();
            let code = run(&command, words.collect(), &Config::default()).await;

            assert_eq!(code.unwrap(), 0, "{line}");
            assert!(path(removed).symlink_metadata().is_err(), "{line}");
            for name in copied.into_iter().chain(["outside/sub/file"]) {
                assert_eq!(std::fs::read(path(name)).unwrap(), b"data", "{line}");
            }
        }
    }
}

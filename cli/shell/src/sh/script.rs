//! `ozone sh --execute` and `--interactive`: several commands in one process.

use std::io::IsTerminal;
use std::process::ExitCode;

use clap::Parser;
use ozone_config::Config;
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::args::single_dash::expand_options;
use crate::error::{CliError, EXIT_FAILURE, Result};
use crate::output::{exit, print, print_stderr};
use crate::sh::{ShArgs, run_command};

const PROMPT: &str = "ozone sh> ";

/// Runs a command that is quoted as in a shell. Returns whether it succeeded.
async fn run_line(line: &str, config: &Config) -> bool {
    let Some(words) = shlex::split(line) else {
        print_stderr(&format!("Unmatched quote in: {line}"));
        return false;
    };
    if words.is_empty() {
        return true;
    }
    let words = ["ozone sh".to_owned()].into_iter().chain(words);
    match ShArgs::try_parse_from(expand_options(words.map(Into::into).collect())) {
        Ok(args) => run_command(args, config).await == ExitCode::SUCCESS,
        // Help counts as an error too.
        Err(error) => error.print().is_ok() && !error.use_stderr(),
    }
}

/// Runs the commands until one fails.
pub(crate) async fn execute(lines: &[String], config: &Config) -> ExitCode {
    for line in lines {
        if !run_line(line, config).await {
            return ExitCode::from(EXIT_FAILURE);
        }
    }
    ExitCode::SUCCESS
}

/// Runs the lines of standard input. If that is not a terminal, the first failure ends the script.
pub(crate) async fn interact(config: &Config) -> ExitCode {
    read_and_run(config)
        .await
        .unwrap_or_else(|error| exit(Err(error)))
}

async fn read_and_run(config: &Config) -> Result<ExitCode> {
    let is_terminal = std::io::stdin().is_terminal();
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    loop {
        if is_terminal {
            print(PROMPT).await?;
        }
        match lines
            .next_line()
            .await
            .map_err(CliError::Input)?
            .as_deref()
            .map(str::trim)
        {
            None | Some("exit" | "quit") => return Ok(ExitCode::SUCCESS),
            Some(line) if run_line(line, config).await || is_terminal => {}
            Some(_) => return Ok(ExitCode::from(EXIT_FAILURE)),
        }
    }
}

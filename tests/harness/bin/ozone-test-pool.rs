//! `ozone-test-pool COMMAND...` runs a command whose tests share clusters. `scripts/with-pool.sh` starts it.

use std::process::{Command, ExitCode};

use ozone_tests::cluster::run_with_pool;

fn main() -> ExitCode {
    let mut args = std::env::args_os().skip(1);
    let Some(program) = args.next() else {
        eprintln!("usage: ozone-test-pool COMMAND...");
        return ExitCode::FAILURE;
    };
    match run_with_pool(Command::new(program).args(args)) {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    }
}

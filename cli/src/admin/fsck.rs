//! `ozone admin fsck`: connects to the cluster, runs the check of [`ozone_fsck`], and prints its report.

use std::process::ExitCode;

use ozone_client::{Client, ClientConfig};
use ozone_common::report;
use ozone_config::Config;
use ozone_fsck::{FsckArgs, Report};

use crate::admin::target::{self, DEADLINE};
use crate::daemon::blocking;
use crate::error::describe;
use crate::{doctor, output};

pub(super) async fn run(mut args: FsckArgs, config: Config) -> ExitCode {
    let mut report = Report::new(&args);
    let checked = async {
        let scm = target::connect(&config, None, DEADLINE).await?;
        let mut config = blocking(move || ClientConfig::from_config(&config)).await??;
        config.first_deadline = DEADLINE;
        let client = Client::connect(config).await?;
        args.path = ozone_shell::cluster_path(&args.path, &client).await?;
        report = Report::new(&args);
        ozone_fsck::check(&args, &client, scm, &mut report).await
    };
    if let Err(error) = checked.await {
        let error = describe(&error);
        report!("ozone: {error}");
        report.set_incomplete(error);
    }
    match output::either(args.json, report.to_json(), &report) {
        Ok(()) => report.exit_code(),
        Err(error) => doctor::unknown(error),
    }
}

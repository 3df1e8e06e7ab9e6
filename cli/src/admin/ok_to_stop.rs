//! `ozone admin datanode ok-to-stop`.

use std::process::ExitCode;

use anyhow::Result;
use clap::Args;
use ozone_config::Config;
use ozone_proto::scm::SurveyRequest;
use ozone_recon::hosts::data_obstacles;
use serde_json::json;

use super::target::{Admin, Target, call};

#[derive(Args)]
#[command(
    after_help = "Checks only the data: `ozone host ok-to-stop` also checks the OMs and SCMs.\n\
                  Exit code: 0 they may stop, 1 they must not, 3 the check itself has failed."
)]
pub(super) struct OkToStopArgs {
    /// UUIDs, hosts with an optional port, or zones and racks such as /hall1.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
}

pub(super) async fn run(
    args: OkToStopArgs,
    target: &Target,
    config: Config,
    json: bool,
) -> ExitCode {
    let checked = async { check(args.names, &target.admin(config, json).await?).await };
    checked.await.unwrap_or_else(crate::doctor::unknown)
}

async fn check(stopping: Vec<String>, admin: &Admin) -> Result<ExitCode> {
    let names = stopping.join(", ");
    let survey = call!(admin.run_survey(SurveyRequest {
        allow_recent: false,
        stopping
    }))?;
    let obstacles = data_obstacles(&survey);
    let is_ok = obstacles.is_empty();
    let (code, verdict, reasons) = if is_ok {
        let reason = "Each affected container and pipeline keeps a majority of its replicas, or a unit to spare.";
        (ExitCode::SUCCESS, "ok", vec![reason.to_owned()])
    } else {
        (ExitCode::FAILURE, "not ok", obstacles)
    };
    let containers = survey.blocking_containers.unwrap_or_default();
    let json = json!({
        "okToStop": is_ok,
        "reasons": reasons,
        "containerCount": containers.count,
        "containers": containers.ids,
        "pipelines": survey.blocking_pipelines,
    });
    let headline = format!("It is {verdict} to stop {names}.");
    admin.print(json, std::iter::once(headline).chain(reasons))?;
    Ok(code)
}

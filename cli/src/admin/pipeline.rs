//! `ozone admin pipeline`. Options and output are those of Apache Ozone.

use anyhow::Result;
use clap::{Args, Subcommand};
use ozone_model::Redundancy;
use ozone_proto::hdds::{Pipeline, PipelineState};
use ozone_proto::scm::{CreatePipelineRequest, SetPipelineStateRequest};
use ozone_scm::AdminError;

use super::target::{Admin, call};
use super::view::{ReplicationArgs, pipeline_json, pipeline_line, pipeline_state};

#[derive(Subcommand)]
pub(super) enum Command {
    /// Lists pipelines.
    List(Filter),
    /// Creates a pipeline, if the limits allow another one. SCM normally creates pipelines automatically.
    Create(ReplicationArgs),
    /// Closes pipelines and their containers. SCM replaces them.
    Close {
        /// UUID of the pipeline.
        #[arg(required_unless_present = "all", conflicts_with_all = ["all", "replication", "state"])]
        id: Option<String>,
        /// Closes all pipelines that match the filters.
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        filter: Filter,
    },
    /// Lets a dormant pipeline take new blocks again.
    Activate {
        /// UUID of the pipeline.
        id: String,
    },
    /// Makes a pipeline dormant: it takes no new blocks.
    Deactivate {
        /// UUID of the pipeline.
        id: String,
    },
}

#[derive(Args)]
pub(super) struct Filter {
    #[command(flatten)]
    replication: ReplicationArgs,
    /// Only pipelines in this state.
    #[arg(short, long, alias = "filter-by-state", ignore_case = true, value_parser = ["ALLOCATED", "OPEN", "DORMANT", "CLOSED"])]
    state: Option<String>,
}

impl Filter {
    async fn pipelines(&self, admin: &Admin) -> Result<Vec<Pipeline>> {
        let mut all = admin.status().await?.pipelines;
        all.retain(|it| self.replication.matches(Redundancy::of_pipeline(it)));
        all.retain(|it| {
            self.state
                .as_ref()
                .is_none_or(|state| state.eq_ignore_ascii_case(pipeline_state(it)))
        });
        Ok(all)
    }
}

async fn set_state(pipeline_id: String, state: PipelineState, admin: &Admin) -> Result<()> {
    let state = state.into();
    call!(admin.set_pipeline_state(SetPipelineStateRequest { pipeline_id, state })).map(drop)
}

pub(super) async fn run(command: Command, admin: &Admin) -> Result<()> {
    match command {
        Command::List(filter) => {
            let all = filter.pipelines(admin).await?;
            admin.print(
                all.iter().map(pipeline_json).collect(),
                all.iter().map(pipeline_line),
            )
        }
        Command::Create(replication) => {
            let redundancy = replication.redundancy()?;
            let new = call!(admin.create_pipeline(CreatePipelineRequest {
                factor: redundancy.factor().into(),
                scheme: redundancy.ec_config()
            }))?;
            admin.print(
                pipeline_json(&new),
                [format!(
                    "{} is created. {}",
                    new.id.text(),
                    pipeline_line(&new)
                )],
            )
        }
        Command::Close { id: Some(id), .. } => {
            set_state(id, PipelineState::PipelineClosed, admin).await
        }
        Command::Close { filter, .. } => {
            let mut all = filter.pipelines(admin).await?;
            all.retain(|it| it.state() != PipelineState::PipelineClosed);
            admin.confirm(&format!(
                "Sending close command for {} pipelines...",
                all.len()
            ))?;
            for pipeline in all {
                let closed = set_state(pipeline.id.text(), PipelineState::PipelineClosed, admin);
                // SCM may have closed and removed it since the listing.
                if let Err(error) = closed.await
                    && !matches!(error.downcast_ref(), Some(AdminError::NotFound(_)))
                {
                    return Err(error);
                }
            }
            Ok(())
        }
        Command::Activate { id } => set_state(id, PipelineState::PipelineOpen, admin).await,
        Command::Deactivate { id } => set_state(id, PipelineState::PipelineDormant, admin).await,
    }
}

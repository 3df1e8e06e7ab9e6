//! Formats an empty SCM for an existing cluster. Its first epoch adopts the containers of the datanodes.

use std::path::PathBuf;

use ozone_disk::{kept_path, set_aside};

use crate::authority::{Authority, CertificatePolicy, record_serial};
use crate::config::members::Members;
use crate::config::options::{ScmOptions, blocking};
use crate::config::storage_dirs::{Layout, NewScm, group_of, prepare};
use crate::epoch::request_epoch;
use crate::error::StartError;
use crate::setup::{check_stopped, find_running};

/// A checked plan to rebuild SCM.
pub struct Rebuild {
    options: ScmOptions,
    members: Members,
    new: NewScm,
    now_ms: u64,
    replaced: Vec<PathBuf>,
    keeps_authority: bool,
}

impl Rebuild {
    /// Plans for the cluster that was created at `c_time`, in ms since 1970. Changes nothing, and fails if an SCM runs.
    pub async fn plan(
        options: ScmOptions,
        cluster_id: String,
        c_time: u64,
    ) -> Result<Self, StartError> {
        let plan = blocking(move || Self::inspect(options, cluster_id, c_time)).await?;
        match find_running(&plan.options, &plan.members).await? {
            Some(address) => Err(StartError::ClusterExists { address }),
            None => Ok(plan),
        }
    }

    fn inspect(options: ScmOptions, cluster_id: String, c_time: u64) -> Result<Self, StartError> {
        let members = Members::find(&options.config)?;
        let layout = Layout::new(&options.config, &members)?;
        check_stopped(&layout)?;
        let log = layout.ratis.join(group_of(&cluster_id)?.to_string());
        let checkpoints = layout.checkpoints(options.disk.as_ref())?;
        // `VERSION` goes first and returns last, so that SCM cannot start after an interrupted run.
        let mut replaced = vec![layout.version, layout.db, checkpoints, log];
        replaced.retain(|dir| dir.exists());
        let mut keeps_authority = false;
        for (dir, cluster) in Authority::clusters(&layout.authority)? {
            if cluster == cluster_id {
                keeps_authority = true;
            } else {
                replaced.push(dir);
            }
        }
        let scm_id = options.rng.uuid();
        Ok(Self {
            new: NewScm {
                cluster_id,
                c_time,
                scm_id,
                primary: scm_id.to_string(),
            },
            now_ms: options.clock.wall_ms(),
            options,
            members,
            replaced,
            keeps_authority,
        })
    }

    /// Returns the paths at which the replaced directories are kept.
    pub fn kept(&self) -> Vec<PathBuf> {
        self.replaced
            .iter()
            .map(|dir| kept_path(dir, self.now_ms))
            .collect()
    }

    /// Whether a CA of the cluster is left, so that all certificates stay valid.
    pub fn keeps_authority(&self) -> bool {
        self.keeps_authority
    }

    /// Formats the SCM. After an error, a new plan can be run. Blocking.
    pub fn run(self) -> Result<(), StartError> {
        let (config, disk) = (&self.options.config, &*self.options.disk);
        let policy = CertificatePolicy::from_config(config)?;
        for path in self.replaced {
            set_aside(disk, &path, self.now_ms)
                .map_err(|source| StartError::Io { path, source })?;
        }
        let layout = prepare(config, &self.members)?;
        request_epoch(config, "SCM was rebuilt from the datanodes")?;
        ozone_raft::force_sole_member(
            disk,
            &layout.ratis,
            group_of(&self.new.cluster_id)?,
            self.now_ms,
        )?;
        let identity = self.new.write(&layout, disk)?;
        if Authority::load(&layout.authority, policy)?.is_none() {
            Authority::create(&layout.authority, &identity, policy, self.now_ms)?;
        }
        record_serial(&layout, policy, disk)
    }
}

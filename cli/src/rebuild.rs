//! `ozone scm --rebuild`: formats an SCM that takes its state from the datanodes.

use std::path::PathBuf;

use anyhow::{Context, Result};
use ozone_datanode::storage_dirs::VolumeVersion;
use ozone_disk::RealDisk;
use ozone_scm::{Rebuild, ScmOptions};

use crate::daemon::blocking;
use crate::{output, recover};

const KEPT_AUTHORITY: &str = "The certificate authority is kept.";
const NEW_AUTHORITY: &str = "A new certificate authority is created. With security on, every host then needs new certificates: \
                             see docs/operations/recovery.md. A copy of scm/ca or scm/sub-ca avoids that.";

/// `data_dir`: a data directory of any datanode.
pub(crate) async fn scm(options: ScmOptions, data_dir: PathBuf, dry_run: bool) -> Result<()> {
    let missing = format!(
        "{} has no hdds/VERSION: name a data directory of a datanode (hdds.datanode.dir), or a directory with a copy of that file",
        data_dir.display()
    );
    let version = blocking(move || VolumeVersion::read(&RealDisk, &data_dir))
        .await??
        .context(missing)?;
    let plan = Rebuild::plan(options, version.cluster_id.clone(), version.c_time).await?;
    let authority = if plan.keeps_authority() {
        KEPT_AUTHORITY
    } else {
        NEW_AUTHORITY
    };
    output::line(format_args!(
        "This SCM starts empty as the only SCM of cluster {}, and adopts the containers of the datanodes.\n\
         A new epoch begins, and the deletion of blocks is suspended.\n{authority}",
        version.cluster_id
    ))?;
    for dir in plan.kept() {
        output::line(format_args!(
            "A replaced directory is kept as {}",
            dir.display()
        ))?;
    }
    if dry_run {
        return output::line("Dry run: nothing was changed.");
    }
    blocking(move || plan.run()).await??;
    recover::print_next_steps("scm")
}

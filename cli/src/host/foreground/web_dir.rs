//! Gives the gateway and the console of a container a directory of their own, to which they are [confined](crate::host::confinement).

use std::io;
use std::path::Path;

use anyhow::{Context, Result};
use ozone_disk::{Disk, RealDisk};
use ozone_security::https::PUBLIC_FILE;

use crate::host::account::Tier;
use crate::host::credentials::{self, Holder};
use crate::host::public::BUNDLE;
use crate::host::service::Service;
use crate::host::site::{Plan, WEB_DIR_KEY};
use crate::host::{control, files};

/// Adds that directory to the generated settings, and moves the certificates of an earlier setup there. The settings follow
/// the files, so the next start completes an interrupted move. Earlier releases know these keys, so a rollback still works.
pub(super) fn separate(plan: &mut Plan) -> Result<()> {
    let host = &plan.host;
    if !host.runs_any(Tier::Web) || host.config.is_set(WEB_DIR_KEY) {
        return Ok(());
    }
    // It is inside that of the servers, because a volume may be mounted right there.
    let (old, web) = (&host.dir, host.dir.join("web"));
    let mut settings = vec![(WEB_DIR_KEY, web.display().to_string())];
    let holders = [Holder::Gateway, Holder::Recon];
    let mut moves = Vec::from(holders.map(|it| (it.file(old), it.file(&web))));
    if host.config.get(PUBLIC_FILE).map(Path::new) == Some(old.join(BUNDLE).as_path()) {
        settings.push((PUBLIC_FILE, web.join(BUNDLE).display().to_string()));
        moves.push((old.join(BUNDLE), web.join(BUNDLE)));
    }
    if let Some(earlier) = &plan.earlier {
        control::stop(earlier, &[Service::S3g, Service::Recon])?;
        let dirs = [web.clone(), web.join(credentials::DIR)];
        for dir in &dirs {
            files::create_dir(dir, 0o700)?;
            earlier.account(Tier::Servers)?.take(dir)?;
        }
        let move_all = || -> io::Result<()> {
            for (from, to) in moves.iter().filter(|it| it.0.exists()) {
                RealDisk.rename(from, to)?;
            }
            let mut changed = dirs.iter().chain([old]);
            changed.try_for_each(|dir| RealDisk.sync_dir(dir))
        };
        move_all().with_context(|| format!("cannot move certificates to {}", web.display()))?;
    }
    plan.add_generated(settings)
}

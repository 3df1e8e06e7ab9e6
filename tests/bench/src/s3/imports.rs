//! An import from MinIO beside `rclone sync`. Each copies the same bucket into a new one, and they take turns.

use std::path::Path;
use std::process::Command;

use ozone_tests::cluster::binary;
use ozone_tests::minio::Minio;
use ozone_tests::s3::S3;
use ozone_tests::{Cluster, content};

use super::table::Table;
use super::{Amounts, Store, Target};
use crate::deployed::output;
use crate::error::Result;
use crate::measure::timed;
use crate::targets::sync_disk;

const LARGE_MIB: usize = 32;

pub(super) fn compare(
    cluster: &Cluster,
    minio: &Minio,
    amounts: &Amounts,
    rounds: usize,
    dir: &Path,
) -> Result<Table> {
    let gateway = S3::of(cluster, "bench");
    let mut table = Table::new(vec!["rclone", "ozone"]);
    let large = (amounts.mib as usize).div_ceil(LARGE_MIB);
    // rclone gets as many objects in transit as the import has.
    for (row, bucket, count, size, transfers) in [
        (
            "import of 16 KiB objects /s",
            "/small",
            amounts.objects,
            16 << 10,
            32,
        ),
        (
            "import of 32 MiB objects /s",
            "/large",
            large,
            LARGE_MIB << 20,
            4,
        ),
    ] {
        let object = content::bytes(3, size);
        Store::in_bucket("minio", bucket, minio.s3.clone(), &object, &[])?
            .put("old", count, transfers)?;
        for round in 0..rounds {
            for at in [round % 2, 1 - round % 2] {
                let target = format!("{bucket}-{round}-{at}");
                let remotes = [format!("old:{bucket}"), format!("s3:{target}")];
                let mut sync = rclone(&minio.s3, &gateway);
                sync.args(["sync", "--checkers=16", &format!("--transfers={transfers}")])
                    .args(&remotes);
                let mut import = Command::new(binary());
                import
                    .envs(minio.env())
                    .arg("--conf")
                    .arg(cluster.site_file());
                import.args(["mirror", "import", "--interim"]);
                import.args([format!("s3:/{bucket}"), format!("/s3v{target}")]);

                sync_disk(dir)?;
                let (_, time) = timed(|| output(&mut [sync, import][at]))?;
                table.record(row, at, count as f64 / time.as_secs_f64());
                output(
                    rclone(&minio.s3, &gateway)
                        .args(["check", "--size-only"])
                        .args(&remotes),
                )?;
            }
        }
    }
    Ok(table)
}

/// Returns a command with the remotes `old:` for the source, and `s3:` for the gateway.
fn rclone(source: &S3, gateway: &S3) -> Command {
    let mut command = gateway.rclone_command();
    command
        .env("RCLONE_CONFIG_S3_PROVIDER", "Minio")
        .env("RCLONE_CONFIG_OLD_TYPE", "s3")
        .env("RCLONE_CONFIG_OLD_PROVIDER", "Minio")
        .env(
            "RCLONE_CONFIG_OLD_ENDPOINT",
            format!("http://{}", source.endpoint),
        )
        .env("RCLONE_CONFIG_OLD_ACCESS_KEY_ID", &source.id)
        .env("RCLONE_CONFIG_OLD_SECRET_ACCESS_KEY", &source.secret);
    command
}

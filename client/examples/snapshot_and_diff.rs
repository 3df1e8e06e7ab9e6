//! Changes the bucket `examples/history` between two snapshots and prints their diff. With `ozone up` running:
//!
//! ```sh
//! cargo run --example snapshot_and_diff -- 127.0.0.1:9862
//! ```

mod support;

use std::error::Error;
use std::time::Duration;

use ozone_client::objects::{BucketName, DiffPage, KeyName, NewKey, NewSnapshot, SnapshotPair};
use ozone_client::wire::om::snapshot_diff_response::JobStatusProto as JobStatus;
use ozone_client::{Client, ClientConfig, Objects};

const BUCKET: BucketName<'_> = BucketName {
    volume: "examples",
    bucket: "history",
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let om = std::env::args()
        .nth(1)
        .ok_or("usage: snapshot_and_diff OM_HOST:PORT")?;
    let client = Client::connect(ClientConfig::new(vec![om])).await?;
    let objects = client.objects();
    support::ensure_bucket(objects, BUCKET.volume, BUCKET.bucket).await?;

    // Remove the results of an earlier run.
    ignore_not_found(objects.delete_snapshot(BUCKET, "before").await)?;
    ignore_not_found(objects.delete_snapshot(BUCKET, "after").await)?;
    ignore_not_found(objects.delete_key(key("final.txt")).await)?;

    let put =
        |name, text: &'static str| objects.put_key(key(name), text.as_bytes(), NewKey::default());
    let snapshot = |name| {
        objects.create_snapshot(
            BUCKET,
            NewSnapshot {
                name,
                no_flush: false,
            },
        )
    };
    put("draft.txt", "first draft").await?;
    snapshot("before").await?;
    objects.delete_key(key("draft.txt")).await?;
    put("final.txt", "final text").await?;
    snapshot("after").await?;
    print_diff(objects, "before", "after").await?;

    let (info, reader) = objects.get_key(key(".snapshot/before/draft.txt")).await?;
    let content = reader.read(0, info.data_size.try_into()?).await?;
    println!("recovered: {}", String::from_utf8_lossy(&content));

    client.close().await;
    Ok(())
}

/// Submits a diff job, polls until the OM has finished it, and prints all pages of its report.
async fn print_diff(objects: &Objects, from: &str, to: &str) -> Result<(), Box<dyn Error>> {
    let pair = SnapshotPair {
        of: BUCKET,
        from,
        to,
    };
    objects.submit_snapshot_diff(pair).await?;
    let mut page = DiffPage::default();
    loop {
        let response = objects.snapshot_diff(pair, &page).await?;
        match response.job_status() {
            JobStatus::Queued | JobStatus::InProgress => {
                let delay = Duration::from_millis(response.wait_time_in_ms().try_into()?);
                tokio::time::sleep(delay).await;
            }
            JobStatus::Done => {
                let report = response.snapshot_diff_report.unwrap_or_default();
                for entry in &report.diff_list {
                    println!("{:?} {}", entry.diff_type(), entry.source_path());
                }
                match report.token {
                    Some(token) => page.token = token,
                    None => return Ok(()),
                }
            }
            status => return Err(format!("diff {status:?}: {}", response.reason()).into()),
        }
    }
}

fn key(key: &str) -> KeyName<'_> {
    KeyName {
        volume: BUCKET.volume,
        bucket: BUCKET.bucket,
        key,
    }
}

fn ignore_not_found(result: ozone_client::Result<()>) -> ozone_client::Result<()> {
    match result {
        Err(error) if error.is_not_found() => Ok(()),
        other => other,
    }
}

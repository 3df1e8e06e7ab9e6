//! All changes except uploads. The OM checks the visitor's rights; SCM sees only Recon, so Recon checks for it.

use std::time::Duration;

use axum::body::Bytes;
use ozone_client::objects::{BucketName, KeyName, NewBucket, NewSnapshot, QuotaChange};
use ozone_client::ofs::{OfsPath, Trash, TrashOutcome};
use ozone_client::{Client, Ofs};
use ozone_proto::hdds::NodeOperationalState;
use ozone_proto::om::CreateS3KeyRequest;
use ozone_proto::scm::{
    SetOperationalStateRequest, SetReplicationManagerRequest, SetSafeModeRequest,
    StopBalancerRequest,
};
use ozone_telemetry::audit::{Event, shortened};
use ozone_telemetry::request::begin_traced;
use serde_json::json;

use super::replies::Empty;
use super::replies::actions::{Outcome, Trashed};
use super::{
    ApiError, Call, Json, Result, bucket, key_name, parse_body, restore, settings, share, undelete,
    users, versions, within_deadline,
};
use crate::Action;
use crate::doctor::set_muted;

const HOUR_MS: f64 = 3_600_000.0;

/// Omits the value of a setting, because a refused one may hold a password. SCM's history has the accepted ones.
fn audit_text(action: &Action) -> String {
    match action {
        Action::ChangeSetting { key, .. } => format!("ChangeSetting {{ key: {key:?} }}"),
        _ => format!("{action:?}"),
    }
}

pub(super) async fn run(call: Call, body: Bytes) -> Result<Json<Outcome>> {
    let action: Action = parse_body(&body)?;
    let line = call.app.audit.as_ref().map(|log| {
        let (user, params) = (
            call.visitor.name().unwrap_or_default().to_owned(),
            json!({ "request": shortened(&audit_text(&action)) }),
        );
        log.begin(Event {
            user,
            ip: None,
            op: "ACTION".to_owned(),
            params,
            failure: None,
        })
    });
    let outcome = begin_traced("console", "action", perform(&call, action)).await;
    line.into_iter()
        .for_each(|line| line.finish(outcome.as_ref().err().map(ToString::to_string)));
    call.app.recon.refresh().await;
    outcome.map(Json)
}

async fn perform(call: &Call, action: Action) -> Result<Outcome> {
    use NodeOperationalState::{Decommissioning, EnteringMaintenance, InService};
    let scm = || call.visitor.check_administrator().and_then(|()| call.scm());
    let set_state = async |datanode, state: NodeOperationalState, hours: Option<f64>| {
        if hours.is_some_and(|hours| hours <= 0.0) {
            return Err(ApiError::invalid(
                "hours must be above 0: leave it out for a maintenance without an end",
            ));
        }
        let duration_ms = (hours.unwrap_or(0.0) * HOUR_MS).ceil() as u64;
        let request = SetOperationalStateRequest {
            datanodes: vec![datanode],
            state: state.into(),
            duration_ms,
            ..Default::default()
        };
        within_deadline(scm()?.set_operational_state(request))
            .await
            .map(drop)
    };
    if matches!(action, Action::CreateKey { .. } | Action::DeleteKey { .. }) {
        call.visitor.check_console_key()?;
    }
    if matches!(action, Action::CreateKey { .. } | Action::AddUser { .. }) {
        call.visitor.check_may_make_keys()?;
    }
    match action {
        Action::Decommission { datanode } => set_state(datanode, Decommissioning, None).await?,
        Action::Maintain { datanode, hours } => {
            set_state(datanode, EnteringMaintenance, hours).await?
        }
        Action::Recommission { datanode } => set_state(datanode, InService, None).await?,
        Action::Mute { rule } => mute(call, &rule, true).await?,
        Action::Unmute { rule } => mute(call, &rule, false).await?,
        Action::ChangeSetting {
            revision,
            key,
            value,
        } => settings::change(call, revision, key, value).await?,
        Action::AddUser { user, bucket } => {
            let added = Box::pin(users::add(call, &user, bucket.as_deref())).await?;
            return Ok(Outcome::User(added));
        }
        Action::SetUser {
            user,
            disabled,
            space,
            names,
        } => Box::pin(users::change(call, user, disabled, [space, names])).await?,
        Action::LeaveSafeMode {} => {
            within_deadline(scm()?.set_safe_mode(SetSafeModeRequest { on: false }))
                .await
                .map(drop)?
        }
        Action::StartReplication {} => within_deadline(
            scm()?.set_replication_manager(SetReplicationManagerRequest { stopped: false }),
        )
        .await
        .map(drop)?,
        Action::StopBalancer {} => {
            within_deadline(scm()?.stop_balancer(StopBalancerRequest::default()))
                .await
                .map(drop)?
        }
        Action::Share {
            path,
            snapshot,
            seconds,
        } => {
            let link = share::create(call, path, snapshot, seconds).await?;
            return Ok(Outcome::Link(link));
        }
        Action::Undelete { path, id, to } => {
            let restored = undelete::restore(call, key_name(&path), id.as_deref(), &to);
            return restored.await.map(Outcome::Undeleted);
        }
        Action::PurgeDeleted { path, id } => {
            let purged = undelete::purge(call, key_name(&path), id.as_deref());
            return purged.await.map(Outcome::Undeleted);
        }
        action => return at_om(&call.client().await?, action).await,
    }
    Ok(Outcome::Done(Empty {}))
}

async fn mute(call: &Call, rule: &str, is_muted: bool) -> Result<()> {
    call.visitor.check_administrator()?;
    let user = call.visitor.name().unwrap_or_default();
    set_muted(&call.app.recon.probe, &call.seen(), rule, is_muted, user).await?;
    Ok(())
}

fn bucket_of(path: &str) -> BucketName<'_> {
    let KeyName { volume, bucket, .. } = key_name(path);
    BucketName { volume, bucket }
}

async fn at_om(client: &Client, action: Action) -> Result<Outcome> {
    let objects = client.objects();
    match action {
        Action::Create { path } => create(client, key_name(&path)).await?,
        Action::Rename { path, to } => objects.rename_key(key_name(&path), &to).await?,
        Action::Trash { path } => return trash(client, key_name(&path)).await,
        Action::Delete { path } => match key_name(&path) {
            KeyName {
                volume, bucket: "", ..
            } => objects.delete_volume(volume).await?,
            KeyName {
                volume,
                bucket,
                key: "",
            } => objects.delete_bucket(volume, bucket).await?,
            name => objects.delete_key(name).await?,
        },
        Action::Restore {
            path,
            snapshot,
            replace,
        } => restore::file(client, key_name(&path), &snapshot, replace).await?,
        Action::StartRestore { path, snapshot } => {
            return restore::start(client, key_name(&path), snapshot)
                .await
                .map(Outcome::Restore);
        }
        Action::RestoreFromTrash { path, to } => {
            restore::from_trash(client, key_name(&path), &to).await?
        }
        Action::RestoreVersion { path, version } => {
            let id = versions::parse_id(&version)?;
            objects.restore_version(key_name(&path), id).await?;
        }
        Action::CreateSnapshot { path, name } => drop(
            objects
                .create_snapshot(
                    bucket_of(&path),
                    NewSnapshot {
                        name: &name,
                        no_flush: false,
                    },
                )
                .await?,
        ),
        Action::DeleteSnapshot { path, name } => {
            objects.delete_snapshot(bucket_of(&path), &name).await?
        }
        Action::SetQuota { path, space, names } => {
            objects
                .set_quota(key_name(&path), QuotaChange { space, names })
                .await?
        }
        Action::CreateKey { user } => {
            let key = objects
                .accounts()
                .create_s3_key(CreateS3KeyRequest {
                    user,
                    ..Default::default()
                })
                .await?;
            return Ok(Outcome::Key(key.into()));
        }
        Action::DeleteKey { user, key } => objects.accounts().delete_s3_key(&user, &key).await?,
        other => Box::pin(bucket::change(objects, other)).await?,
    }
    Ok(Outcome::Done(Empty {}))
}

fn ofs_path(name: KeyName<'_>) -> Result<OfsPath> {
    Ok(OfsPath::in_bucket(name.volume, name.bucket, name.key)?)
}

async fn create(client: &Client, name: KeyName<'_>) -> Result<()> {
    match name {
        KeyName {
            volume, bucket: "", ..
        } => Ok(client.objects().create_volume(volume, None).await?),
        KeyName {
            volume,
            bucket,
            key: "",
        } => Ok(client
            .objects()
            .create_bucket(volume, bucket, NewBucket::default())
            .await?),
        _ => Ok(Ofs::new(client.clone(), true)
            .mkdirs(&ofs_path(name)?)
            .await?),
    }
}

async fn trash(client: &Client, name: KeyName<'_>) -> Result<Outcome> {
    let ofs = Ofs::new(client.clone(), true);
    match Trash::of_caller(&ofs, Duration::ZERO)
        .move_to_trash(&ofs, &ofs_path(name)?)
        .await?
    {
        TrashOutcome::To(place) => Ok(Outcome::Trashed(Trashed {
            path: place.to_string(),
        })),
        TrashOutcome::InTrash => Err(ApiError::invalid(
            "it is in the trash already: `ozone fs -expunge -immediate` empties that",
        )),
        TrashOutcome::ContainsTrash => Err(ApiError::invalid(
            "it contains the trash, so it cannot be moved there",
        )),
    }
}

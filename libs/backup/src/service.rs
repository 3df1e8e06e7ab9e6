//! The gRPC service of a member's backups.

use std::sync::Arc;

use ozone_macros::boxed_async;
use ozone_proto::backup::backup_service_server::{BackupService, BackupServiceServer};
use ozone_proto::backup::{
    BackupInfo, BackupList, Coverage, CreateRequest, GetCoverageRequest, ListRequest, VerifyRequest,
};
use ozone_telemetry::audit::Pending;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::error::BackupError;
use crate::member::Backups;

/// A server's check of callers.
#[boxed_async]
pub trait Admission: Send + Sync + 'static {
    /// Fails unless the caller administers backups.
    async fn admit_to_backups(&self, request: &Request<()>) -> Result<(), Status>;

    /// Begins the line of `request`, if the server has an audit log.
    fn audit_backup(&self, op: &str, request: &Request<CreateRequest>) -> Option<Pending>;
}

/// Adds the service to `routes`.
pub fn serve(routes: Routes, backups: Arc<Backups>, admission: Arc<dyn Admission>) -> Routes {
    routes.add_service(BackupServiceServer::new(Service { backups, admission }))
}

struct Service {
    backups: Arc<Backups>,
    admission: Arc<dyn Admission>,
}

impl Service {
    async fn admit<T: Send>(&self, request: Request<T>) -> Result<T, Status> {
        let (metadata, extensions, message) = request.into_parts();
        self.admission
            .admit_to_backups(&Request::from_parts(metadata, extensions, ()))
            .await?;
        Ok(message)
    }
}

impl From<BackupError> for Status {
    fn from(error: BackupError) -> Self {
        Self::failed_precondition(error.to_string())
    }
}

#[boxed_async]
impl BackupService for Service {
    async fn create(
        &self,
        request: Request<CreateRequest>,
    ) -> Result<Response<BackupInfo>, Status> {
        let line = self.admission.audit_backup("CREATE_BACKUP", &request);
        let outcome = match self.admit(request).await {
            Ok(request) => self
                .backups
                .create(request.reason())
                .await
                .map_err(Status::from),
            Err(refusal) => Err(refusal),
        };
        if let Some(line) = line {
            line.finish(outcome.as_ref().err().map(|it| it.message().to_owned()));
        }
        outcome.map(Response::new)
    }

    async fn get_coverage(
        &self,
        request: Request<GetCoverageRequest>,
    ) -> Result<Response<Coverage>, Status> {
        self.admit(request).await?;
        Ok(Response::new(self.backups.coverage().await?))
    }

    async fn list(&self, request: Request<ListRequest>) -> Result<Response<BackupList>, Status> {
        self.admit(request).await?;
        let backups = self.backups.list().await?;
        let backups = self.backups.with_losses(backups).await?;
        Ok(Response::new(BackupList { backups }))
    }

    async fn verify(
        &self,
        request: Request<VerifyRequest>,
    ) -> Result<Response<BackupList>, Status> {
        let id = self.admit(request).await?.id;
        let backups = self.backups.verify(id).await?;
        let backups = self.backups.with_losses(backups).await?;
        Ok(Response::new(BackupList { backups }))
    }
}

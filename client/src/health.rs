//! The `/health` of gateways and mounts.

use std::sync::Arc;
use std::time::Duration;

use ozone_http::{Health, HealthCheck, health_check};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::Client;

/// Longer than an election.
const OM_TIMEOUT: Duration = Duration::from_secs(3);
/// The route needs no authentication, so this bounds the load that its callers put on the OM.
const MAX_AGE: Duration = Duration::from_secs(1);

impl Client {
    /// Returns a check that passes while the leading OM accepts and answers this client.
    pub fn health_check(&self) -> HealthCheck {
        let client = self.clone();
        let last = Arc::new(Mutex::new(None::<(Instant, Health)>));
        health_check(move || {
            let (client, last) = (client.clone(), last.clone());
            async move {
                let mut last = last.lock().await;
                if let Some((at, health)) = &*last
                    && at.elapsed() < MAX_AGE
                {
                    return health.clone();
                }
                let health = client.health().await;
                *last = Some((Instant::now(), health.clone()));
                health
            }
        })
    }

    async fn health(&self) -> Health {
        let (healthy, om) = match timeout(OM_TIMEOUT, self.objects().service_list()).await {
            Ok(Ok(_)) => (true, "answers".to_owned()),
            Ok(Err(error)) => (false, error.to_string()),
            Err(_) => (false, "no leader answers: run `ozone doctor`".to_owned()),
        };
        let details = [("om", om)].into_iter().collect();
        Health { healthy, details }
    }
}

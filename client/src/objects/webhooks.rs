//! The receivers of the events of buckets.

use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::webhook::{ListWebhooksRequest, SetWebhookRequest, Webhook, WebhookReport};

use super::{Objects, call};
use crate::error::{ClientError, Result};

impl Objects {
    /// Adds or replaces a webhook, or with `None` removes it. Returns the number of its buckets. Needs an administrator.
    pub async fn set_webhook(&self, name: &str, webhook: Option<Webhook>) -> Result<u64> {
        let request = SetWebhookRequest {
            name: name.to_owned(),
            webhook,
        };
        call!(self, SetWebhook, SetWebhook, request).map(|reply| reply.buckets)
    }

    /// Returns all webhooks, with the state of their deliveries. Needs an administrator.
    pub async fn list_webhooks(&self) -> Result<Vec<WebhookReport>> {
        call!(self, ListWebhooks, ListWebhooks, ListWebhooksRequest {}).map(|reply| reply.webhooks)
    }
}

//! The receivers of the events of buckets.

use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::webhook::{ListWebhooksRequest, SetWebhookRequest, Webhook, WebhookReport};

use crate::error::{ClientError, Result};
use crate::objects::{Objects, call};

/// The administration of webhooks.
#[derive(Debug, Clone, Copy)]
pub struct Webhooks<'a>(pub(crate) &'a Objects);

impl Webhooks<'_> {
    /// Adds or replaces a webhook, or with `None` removes it. Returns the number of its buckets. Needs an administrator.
    pub async fn set(self, name: &str, webhook: Option<Webhook>) -> Result<u64> {
        let request = SetWebhookRequest {
            name: name.to_owned(),
            webhook,
        };
        call!(self.0, SetWebhook, SetWebhook, request).map(|reply| reply.buckets)
    }

    /// Returns all webhooks, with the state of their deliveries. Needs an administrator.
    pub async fn list(self) -> Result<Vec<WebhookReport>> {
        call!(self.0, ListWebhooks, ListWebhooks, ListWebhooksRequest {})
            .map(|reply| reply.webhooks)
    }
}

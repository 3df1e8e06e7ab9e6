//! Put- and GetBucketNotificationConfiguration (docs/guide/events.md).

use ozone_client::wire::settings::notification_rule::Form;
use ozone_client::wire::settings::{NotificationRule, Notifications};
use s3s::dto::*;
use s3s::{S3Error, S3ErrorCode, S3Request, S3Response, S3Result, s3_error};

use crate::auth::region::REGION;
use crate::body::xml_digests;
use crate::error::error_with_message;
use crate::gateway::{Gateway, HandlerResult};

fn invalid(message: String) -> S3Error {
    error_with_message(S3ErrorCode::InvalidArgument, message)
}

/// Returns the name in an ARN of MinIO's form, or of Amazon's, on which tools such as Terraform insist.
fn webhook_of(arn: &str) -> Option<&str> {
    match Vec::from_iter(arn.split(':'))[..] {
        ["arn", "minio", "sqs" | "sns" | "lambda", _, name, "webhook"]
        | ["arn", "aws", "sqs" | "sns", _, _, name]
        | ["arn", "aws", "lambda", _, _, "function", name] => Some(name),
        _ => None,
    }
}

fn parse(
    form: Form,
    arn: String,
    id: Option<String>,
    events: EventList,
    filter: Option<NotificationConfigurationFilter>,
) -> S3Result<NotificationRule> {
    let webhook = webhook_of(&arn).ok_or_else(|| {
        invalid(format!(
            "The ARN {arn:?} names no webhook: expected arn:minio:sqs::NAME:webhook, as in `ozone webhook list`"
        ))
    })?;
    let (mut prefix, mut suffix) = (None, None);
    let conditions = filter.and_then(|it| it.key?.filter_rules);
    for condition in conditions.unwrap_or_default() {
        let name = condition.name.as_ref().map_or("", FilterRuleName::as_str);
        let part = match name.to_ascii_lowercase().as_str() {
            FilterRuleName::PREFIX => &mut prefix,
            FilterRuleName::SUFFIX => &mut suffix,
            _ => {
                return Err(invalid(format!(
                    "A filter rule must be named prefix or suffix, not {name:?}"
                )));
            }
        };
        if part.replace(condition.value.unwrap_or_default()).is_some() {
            return Err(invalid(format!(
                "A filter can have only one {name}: add a further configuration"
            )));
        }
    }
    Ok(NotificationRule {
        id: id.unwrap_or_default(),
        webhook: webhook.to_owned(),
        events: events.into_iter().map(String::from).collect(),
        prefix: prefix.unwrap_or_default(),
        suffix: suffix.unwrap_or_default(),
        form: form.into(),
        arn,
    })
}

fn parse_all(document: NotificationConfiguration) -> S3Result<Vec<NotificationRule>> {
    if document.event_bridge_configuration.is_some() {
        return Err(s3_error!(
            NotImplemented,
            "EventBridge is not implemented: name a webhook in a QueueConfiguration"
        ));
    }
    let queues = document.queue_configurations.into_iter().flatten();
    let topics = document.topic_configurations.into_iter().flatten();
    let functions = document
        .lambda_function_configurations
        .into_iter()
        .flatten();
    queues
        .map(|it| parse(Form::Queue, it.queue_arn, it.id, it.events, it.filter))
        .chain(topics.map(|it| parse(Form::Topic, it.topic_arn, it.id, it.events, it.filter)))
        .chain(functions.map(|it| {
            parse(
                Form::Function,
                it.lambda_function_arn,
                it.id,
                it.events,
                it.filter,
            )
        }))
        .collect()
}

fn describe_filter(rule: &NotificationRule) -> Option<NotificationConfigurationFilter> {
    let parts = [
        (FilterRuleName::PREFIX, &rule.prefix),
        (FilterRuleName::SUFFIX, &rule.suffix),
    ];
    let set = parts.into_iter().filter(|(_, value)| !value.is_empty());
    let conditions = Vec::from_iter(set.map(|(name, value)| FilterRule {
        name: Some(FilterRuleName::from_static(name)),
        value: Some(value.clone()),
    }));
    (!conditions.is_empty()).then_some(NotificationConfigurationFilter {
        key: Some(S3KeyFilter {
            filter_rules: Some(conditions),
        }),
    })
}

fn describe(rules: Vec<NotificationRule>) -> GetBucketNotificationConfigurationOutput {
    let (mut queues, mut topics, mut functions) = (Vec::new(), Vec::new(), Vec::new());
    for rule in rules {
        let (form, filter) = (rule.form(), describe_filter(&rule));
        let (id, arn) = (Some(rule.id), rule.arn);
        let events = rule.events.into_iter().map(Event::from).collect();
        match form {
            Form::Queue => queues.push(QueueConfiguration {
                events,
                filter,
                id,
                queue_arn: arn,
            }),
            Form::Topic => topics.push(TopicConfiguration {
                events,
                filter,
                id,
                topic_arn: arn,
            }),
            Form::Function => functions.push(LambdaFunctionConfiguration {
                events,
                filter,
                id,
                lambda_function_arn: arn,
            }),
        }
    }
    GetBucketNotificationConfigurationOutput {
        event_bridge_configuration: None,
        lambda_function_configurations: Some(functions),
        queue_configurations: Some(queues),
        topic_configurations: Some(topics),
    }
}

impl Gateway {
    /// An empty document removes the configuration.
    pub(crate) async fn notification_put(
        &self,
        mut request: S3Request<PutBucketNotificationConfigurationInput>,
    ) -> HandlerResult<PutBucketNotificationConfigurationOutput> {
        let rules = parse_all(std::mem::take(
            &mut request.input.notification_configuration,
        ))?;
        let bucket = &request.input.bucket;
        if rules.is_empty() {
            xml_digests::verify(&request)?;
            self.remove_setting::<Notifications>(&request, bucket)
                .await?;
        } else {
            // Consumers compare the region of an event with their own.
            let region = request.region.as_ref().map_or(REGION, |it| it.as_str());
            let value = Notifications {
                rules,
                region: region.to_owned(),
                ..Notifications::default()
            };
            self.set_setting(&request, bucket, value).await?;
        }
        Ok(S3Response::new(PutBucketNotificationConfigurationOutput {}))
    }

    pub(crate) async fn notification_get(
        &self,
        request: S3Request<GetBucketNotificationConfigurationInput>,
    ) -> HandlerResult<GetBucketNotificationConfigurationOutput> {
        let found = self
            .setting::<Notifications>(&request, &request.input.bucket)
            .await?;
        Ok(S3Response::new(describe(found.unwrap_or_default().rules)))
    }
}

//! Put-, Get- and DeleteBucketCors.

use http::{HeaderName, StatusCode};
use ozone_client::wire::settings::{Cors, CorsRule};
use s3s::dto::*;
use s3s::{S3ErrorCode, S3Request, S3Response, S3Result, s3_error};

use crate::error::{custom, error_with_message};
use crate::gateway::{Gateway, HandlerResult};

const MAX_RULES: usize = 100;
const METHODS: [&str; 5] = ["GET", "HEAD", "PUT", "POST", "DELETE"];

fn parse(rule: CORSRule) -> S3Result<CorsRule> {
    let rule = CorsRule {
        id: rule.id,
        origins: rule.allowed_origins,
        methods: rule.allowed_methods,
        headers: rule.allowed_headers.unwrap_or_default(),
        exposed_headers: rule.expose_headers.unwrap_or_default(),
        max_age_seconds: rule.max_age_seconds,
    };
    let invalid = |message: String| Err(error_with_message(S3ErrorCode::InvalidRequest, message));
    if let Some(method) = rule
        .methods
        .iter()
        .find(|it| !METHODS.contains(&it.as_str()))
    {
        return invalid(format!(
            "A CORS rule cannot allow {method:?}: use {}",
            METHODS.join(", ")
        ));
    }
    if let Some(pattern) = rule
        .origins
        .iter()
        .chain(&rule.headers)
        .find(|it| it.matches('*').count() > 1)
    {
        return invalid(format!("{pattern:?} has more than one wildcard"));
    }
    if let Some(name) = rule
        .exposed_headers
        .iter()
        .find(|it| it.contains('*') || it.parse::<HeaderName>().is_err())
    {
        return invalid(format!(
            "ExposeHeader must be the name of one header, not {name:?}"
        ));
    }
    Ok(rule)
}

fn describe(rule: CorsRule) -> CORSRule {
    CORSRule {
        id: rule.id,
        allowed_origins: rule.origins,
        allowed_methods: rule.methods,
        allowed_headers: Some(rule.headers),
        expose_headers: Some(rule.exposed_headers),
        max_age_seconds: rule.max_age_seconds,
    }
}

impl Gateway {
    pub(crate) async fn cors_put(
        &self,
        mut request: S3Request<PutBucketCorsInput>,
    ) -> HandlerResult<PutBucketCorsOutput> {
        let rules = std::mem::take(&mut request.input.cors_configuration.cors_rules);
        if !(1..=MAX_RULES).contains(&rules.len()) {
            return Err(s3_error!(
                MalformedXML,
                "A CORS configuration has 1 to {} rules",
                MAX_RULES
            ));
        }
        let rules = rules.into_iter().map(parse).collect::<S3Result<_>>()?;
        self.set_setting(&request, &request.input.bucket, Cors { rules })
            .await?;
        Ok(S3Response::new(PutBucketCorsOutput {}))
    }

    pub(crate) async fn cors_get(
        &self,
        request: S3Request<GetBucketCorsInput>,
    ) -> HandlerResult<GetBucketCorsOutput> {
        let Some(cors) = self
            .setting::<Cors>(&request, &request.input.bucket)
            .await?
        else {
            let message = "The CORS configuration does not exist".to_owned();
            return Err(custom(
                "NoSuchCORSConfiguration",
                StatusCode::NOT_FOUND,
                message,
            ));
        };
        let cors_rules = Some(cors.rules.into_iter().map(describe).collect());
        Ok(S3Response::new(GetBucketCorsOutput { cors_rules }))
    }

    pub(crate) async fn cors_delete(
        &self,
        request: S3Request<DeleteBucketCorsInput>,
    ) -> HandlerResult<DeleteBucketCorsOutput> {
        self.remove_setting::<Cors>(&request, &request.input.bucket)
            .await?;
        Ok(S3Response::new(DeleteBucketCorsOutput {}))
    }
}

//! A route is a handler with its description. The router and the OpenAPI document are built from the same list.

use std::sync::Arc;

use axum::handler::Handler;
use axum::routing::{MethodFilter, MethodRouter, on};
use axum::{Extension, Router};
use utoipa::openapi::path::{Operation, Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::request_body::RequestBodyBuilder;
use utoipa::openapi::schema::AnyOf;
use utoipa::openapi::security::{ApiKey, ApiKeyValue, Http, HttpAuthScheme, SecurityScheme};
use utoipa::openapi::{
    Components, Content, HttpMethod, InfoBuilder, OpenApi, OpenApiBuilder, Paths, Ref, RefOr,
    Required, Response, ResponseBuilder, Schema, SecurityRequirement, Server,
};
use utoipa::{PartialSchema, ToSchema};

use super::replies::Failure;

/// The prefix of all routes.
pub(crate) const ROOT: &str = "/api/v1";
pub(crate) const SESSION_COOKIE: &str = "ozone-session";
const JSON: &str = "application/json";
const BYTES: &str = "application/octet-stream";
const INTRODUCTION: &str = "Sizes are in bytes, and times in ms since the epoch, unless a field says otherwise. \
    Each request other than GET needs the header `X-CSRF-Token`. \
    With security on, only administrators may use the operations with the tag `operators`.";

/// The HTTP methods of the API.
#[derive(Clone, Copy)]
pub(crate) enum Verb {
    Get,
    Put,
    Post,
    Delete,
}

/// The names of the parameters that a route declares. Its requests carry them as an extension.
#[derive(Clone, Default)]
pub(super) struct Parameters(Arc<[String]>);

impl Parameters {
    pub(super) fn contains(&self, name: &str) -> bool {
        self.0.iter().any(|declared| declared == name)
    }
}

/// One operation of the API, for a router with the state `S`.
pub(crate) struct Route<S> {
    method: HttpMethod,
    path: &'static str,
    handler: MethodRouter<S>,
    operation: Operation,
    parameters: Vec<Parameter>,
    /// The named schemas to which `operation` refers.
    schemas: Vec<(String, RefOr<Schema>)>,
}

impl<S: Clone + Send + Sync + 'static> Route<S> {
    pub(crate) fn new<T: 'static>(
        verb: Verb,
        path: &'static str,
        handler: impl Handler<T, S>,
    ) -> Self {
        let (method, filter) = match verb {
            Verb::Get => (HttpMethod::Get, MethodFilter::GET),
            Verb::Put => (HttpMethod::Put, MethodFilter::PUT),
            Verb::Post => (HttpMethod::Post, MethodFilter::POST),
            Verb::Delete => (HttpMethod::Delete, MethodFilter::DELETE),
        };
        let mut operation = Operation::new();
        operation.responses.responses.insert(
            "default".to_owned(),
            Ref::from_response_name(Failure::name()).into(),
        );
        Self {
            method,
            path,
            handler: on(filter, handler),
            operation,
            parameters: Vec::new(),
            schemas: Vec::new(),
        }
    }

    pub(crate) fn about(mut self, summary: &str) -> Self {
        self.operation.summary = Some(summary.to_owned());
        self
    }

    pub(super) fn tagged(mut self, tag: &str) -> Self {
        self.operation.tags = Some(vec![tag.to_owned()]);
        self
    }

    /// Declares a placeholder of the path, or else a parameter of the query.
    pub(super) fn with<T: ToSchema>(mut self, name: &str, description: &str) -> Self {
        let (place, required) = if self.path.contains(&format!("{{{name}}}")) {
            (ParameterIn::Path, Required::True)
        } else {
            (ParameterIn::Query, Required::False)
        };
        let parameter = ParameterBuilder::new()
            .name(name)
            .parameter_in(place)
            .required(required)
            .description(Some(description))
            .schema(Some(T::schema()));
        self.parameters.push(parameter.build());
        self
    }

    /// Declares the JSON body of the request.
    pub(crate) fn takes<T: ToSchema>(mut self) -> Self {
        T::schemas(&mut self.schemas);
        self.schemas.push((T::name().into(), T::schema()));
        self.request(JSON, Content::new(Some(Ref::from_schema_name(T::name()))))
    }

    pub(super) fn takes_bytes(self) -> Self {
        self.request(BYTES, Content::default())
    }

    /// Declares the JSON body of the reply.
    pub(crate) fn replies<T: ToSchema>(mut self) -> Self {
        T::schemas(&mut self.schemas);
        self.reply(JSON, Content::new(Some(as_any_of(T::schema()))))
    }

    pub(super) fn replies_bytes(self) -> Self {
        self.reply("*/*", Content::default())
    }

    fn request(mut self, kind: &str, content: Content) -> Self {
        let body = RequestBodyBuilder::new()
            .required(Some(Required::True))
            .content(kind, content);
        self.operation.request_body = Some(RefOr::T(body.build()));
        self
    }

    fn reply(mut self, kind: &str, content: Content) -> Self {
        self.operation
            .responses
            .responses
            .insert("200".to_owned(), response("Success", kind, content));
        self
    }
}

fn response(description: &str, kind: &str, content: Content) -> RefOr<Response> {
    ResponseBuilder::new()
        .description(description)
        .content(kind, content)
        .into()
}

/// `utoipa` describes each enum by `oneOf`, which rejects a value that fits several variants of an untagged one.
fn as_any_of(schema: RefOr<Schema>) -> RefOr<Schema> {
    let RefOr::T(Schema::OneOf(variants)) = schema else {
        return schema;
    };
    let mut any = AnyOf::new();
    (any.items, any.description) = (variants.items, variants.description);
    RefOr::T(Schema::AnyOf(any))
}

pub(crate) fn router<S: Clone + Send + Sync + 'static>(routes: Vec<Route<S>>) -> Router<S> {
    routes.into_iter().fold(Router::new(), |router, route| {
        let declared = Parameters(route.parameters.into_iter().map(|it| it.name).collect());
        router.route(route.path, route.handler.route_layer(Extension(declared)))
    })
}

pub(crate) fn describe<S>(routes: Vec<Route<S>>) -> OpenApi {
    let (mut paths, mut components) = (Paths::new(), Components::new());
    for mut route in routes {
        if !route.parameters.is_empty() {
            route.operation.parameters = Some(route.parameters.into_iter().map(RefOr::T).collect());
        }
        paths.add_path_operation(route.path, vec![route.method], route.operation);
        for (name, schema) in route.schemas {
            let schema = as_any_of(schema);
            debug_assert!(
                components.schemas.get(&name).is_none_or(|it| *it == schema),
                "two types of the API have the name {name}"
            );
            components.schemas.insert(name, schema);
        }
    }
    let failure = response(
        "A refusal or a failure",
        JSON,
        Content::new(Some(Failure::schema())),
    );
    components.responses.insert(Failure::name().into(), failure);
    let schemes = [
        (
            "key",
            SecurityScheme::Http(Http::new(HttpAuthScheme::Basic)),
        ),
        (
            "session",
            SecurityScheme::ApiKey(ApiKey::Cookie(ApiKeyValue::new(SESSION_COOKIE))),
        ),
    ];
    // The empty requirement stands for a guest.
    let mut security = vec![SecurityRequirement::default()];
    for (name, scheme) in schemes {
        components.add_security_scheme(name, RefOr::T(scheme));
        security.push(SecurityRequirement::new(name, [""; 0]));
    }
    OpenApiBuilder::new()
        .info(
            InfoBuilder::new()
                .title("Ozone Recon")
                .version("1")
                .description(Some(INTRODUCTION)),
        )
        .servers(Some([Server::new(ROOT)]))
        .paths(paths)
        .components(Some(components))
        .security(Some(security))
        .build()
}

//! Hadoop RPC, for Apache Ozone's Java client (docs/design/data-path.md). [`dispatch`] translates each request into native ones.

mod authentication;
mod call;
mod dispatch;
mod errors;
mod in_flight;
mod lease;
mod namespace;
mod reads;
mod service;
mod service_list;
mod tokens;
mod write;

pub(crate) use self::authentication::Methods;
pub(crate) use self::reads::MapService;
pub(crate) use self::service::HadoopService;

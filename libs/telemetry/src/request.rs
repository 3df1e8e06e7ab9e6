//! Request ids, which trace one operation from its frontend through all processes. Logs show them as the field
//! `request_id`.
//!
//! A frontend starts an operation with [`begin`]. A sender puts [`current_context`] into its messages, and the receiving
//! server continues with [`proceed`]. [`carry`] propagates the id to a spawned task. For a sampled request, each of
//! these steps is a span of a [trace](crate::trace).

use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use crate::trace::{self, OpenSpan};
use ozone_common::preemption;

/// Longer contexts from other processes are not traced, so that they take no memory.
const MAX_TRACED_CONTEXT: usize = 80;

tokio::task_local! {
    /// The task that has begun the step also holds its open span.
    static CURRENT: (Step, Option<Box<OpenSpan>>);
}

/// The work of one service for a request.
#[derive(Clone)]
struct Step {
    service: &'static str,
    op: &'static str,
    id: Id,
    /// The id of its span if the request is sampled, or 0.
    span: u64,
}

/// A request id, which is formatted only when it is needed.
#[derive(Clone)]
enum Id {
    /// The number of the request in this process.
    Own(u64),
    Received(Arc<str>),
}

impl Step {
    fn first(service: &'static str, op: &'static str, always_sampled: bool) -> Self {
        let number = LAST.fetch_add(1, Ordering::Relaxed) + 1;
        // The offset gives the only request of a command its chance.
        let sampled = always_sampled || trace::is_sampled(number + u64::from(*PROCESS));
        let span = if sampled { new_span_id() } else { 0 };
        Self {
            service,
            op,
            id: Id::Own(number),
            span,
        }
    }

    fn request_id(&self) -> String {
        match &self.id {
            Id::Own(number) => format!("{:08x}-{number}", *PROCESS),
            Id::Received(id) => id.to_string(),
        }
    }

    fn open(self, parent: &str) -> (Self, Option<Box<OpenSpan>>) {
        let open = || {
            OpenSpan::new(
                self.request_id(),
                (&format!("{:016x}", self.span), parent),
                (self.service, self.op),
            )
        };
        let open = (self.span != 0).then(|| Box::new(open()));
        (self, open)
    }
}

/// Random prefix that makes ids unique across processes.
static PROCESS: LazyLock<u32> = LazyLock::new(rand::random);
static LAST: AtomicU64 = AtomicU64::new(0);

fn new_span_id() -> u64 {
    rand::random::<u64>().max(1)
}

/// Runs `work` under a new request id. `frontend` is the name of the interface, such as `s3`.
pub fn begin<F: Future>(frontend: &'static str, work: F) -> impl Future<Output = F::Output> {
    within(Step::first(frontend, frontend, false), "", work)
}

/// Like [`begin`], for a request that is always sampled.
pub fn begin_traced<F: Future>(
    frontend: &'static str,
    op: &'static str,
    work: F,
) -> impl Future<Output = F::Output> {
    within(Step::first(frontend, op, true), "", work)
}

/// Like [`begin`], for work that is already boxed, and has the name `op`.
pub fn begin_boxed<F: Future + Unpin>(
    frontend: &'static str,
    op: &'static str,
    work: F,
) -> impl Future<Output = F::Output> {
    scope(Step::first(frontend, op, false), "", work)
}

/// Runs `work` under a [context](current_context) from another process, or under a new id if there is none.
pub fn proceed<F: Future>(
    (service, op): (&'static str, &'static str),
    context: Option<&str>,
    work: F,
) -> impl Future<Output = F::Output> + use<F> {
    let Some(context) = context.filter(|context| !context.is_empty()) else {
        return within(Step::first(service, op, false), "", work);
    };
    let (id, parent) = split(context);
    let span = if parent.is_empty() { 0 } else { new_span_id() };
    within(
        Step {
            service,
            op,
            id: Id::Received(id.into()),
            span,
        },
        parent,
        work,
    )
}

/// Returns the request id in a context, and the span that has sent it, or an empty text.
pub fn split(context: &str) -> (&str, &str) {
    let is_span =
        |span: &str| span.len() == 16 && span.bytes().all(|digit| digit.is_ascii_hexdigit());
    let parts = context
        .split_once(':')
        .filter(|(_, span)| is_span(span) && context.len() <= MAX_TRACED_CONTEXT);
    parts.unwrap_or((context, ""))
}

/// Returns the request id of the current task.
pub fn current_id() -> Option<String> {
    CURRENT.try_with(|(step, _)| step.request_id()).ok()
}

/// Returns the operation and the request id of the current task.
pub(crate) fn current() -> Option<(&'static str, String)> {
    CURRENT
        .try_with(|(step, _)| (step.op, step.request_id()))
        .ok()
}

/// Returns the text that messages carry: the request id, and for a sampled request a colon and the current span.
pub fn current_context() -> Option<String> {
    let context = |(step, _): &(Step, _)| match step.span {
        0 => step.request_id(),
        span => format!("{}:{span:016x}", step.request_id()),
    };
    CURRENT.try_with(context).ok()
}

/// Returns the frontend or server for which the current task works.
pub fn current_service() -> Option<&'static str> {
    CURRENT.try_with(|(step, _)| step.service).ok()
}

/// Attaches the current request id and span to `work`, which will run in another task.
pub fn carry<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let step = CURRENT.try_with(|(step, _)| step.clone()).ok();
    async move {
        match step {
            Some(step) => CURRENT.scope((step, None), work).await,
            None => work.await,
        }
    }
}

fn within<F: Future>(
    step: Step,
    parent: &str,
    work: F,
) -> impl Future<Output = F::Output> + use<F> {
    // Boxed, because the future can be kilobytes in size and each wrapper would move it.
    scope(step, parent, Box::pin(work))
}

fn scope<F: Future + Unpin>(
    step: Step,
    parent: &str,
    mut work: F,
) -> impl Future<Output = F::Output> + use<F> {
    let op = step.op;
    let work =
        std::future::poll_fn(move |context| preemption::poll(op, Pin::new(&mut work), context));
    CURRENT.scope(step.open(parent), work)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_step_of_a_sampled_request_is_a_child_of_its_sender() {
        let id = begin_traced("console", "upload", async {
            let context = current_context();
            proceed(("om", "PutKey"), context.as_deref(), async {
                current_id().unwrap()
            })
            .await
        })
        .await;
        let mut spans = trace::recent();
        spans.retain(|span| span.request_id == id);
        let [child, root] = &spans[..] else {
            panic!("{spans:?}")
        };
        assert_eq!((&*root.parent, &*root.op), ("", "upload"));
        assert_eq!((&child.parent, &*child.service), (&root.id, "om"));
        assert_eq!(split("a:b"), ("a:b", ""));
    }

    #[tokio::test]
    async fn an_operation_keeps_its_id_over_messages_and_tasks() {
        assert_eq!(current_id(), None);
        let id = begin("put", async { current_id().unwrap() }).await;
        let other = begin("put", async { current_id().unwrap() }).await;
        assert_ne!(id, other);
        let there = proceed(("datanode", "PutBlock"), Some(&id), async {
            let plain = tokio::spawn(async { current_id() });
            let carried = tokio::spawn(carry(async { current_id() }));
            (plain.await.unwrap(), carried.await.unwrap())
        });
        assert_eq!(there.await, (None, Some(id)));
        assert!(
            proceed(("datanode", "PutBlock"), None, async { current_id() })
                .await
                .is_some()
        );
    }
}

//! A tower layer that refuses requests which the access rules don't allow.
//!
//! It stands before all services, so that no method can be forgotten: one that is not in the table of
//! [`crate`] is refused. In an open cluster it accepts every request. In a `mixed` cluster it only refuses
//! calls of internal methods that don't come from a node.
//!
//! Streams outlast changes of the rules, and of the cluster's mode. So each one ends as soon as a call like the one that
//! opened it would be refused, also if it was opened in an open cluster.

use std::{
    convert::Infallible,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::future::{BoxFuture, Either, FutureExt};
use http_body::{Body as _, Frame};
use quorus_node_request::caller::{CallerKind, Serving};
use tokio_util::{
    sync::{CancellationToken, WaitForCancellationFutureOwned},
    task::AbortOnDropHandle,
};
use tonic::{
    Status,
    body::Body,
    codegen::http::{HeaderMap, Request, Response},
};
use tower::{Layer, Service};

use crate::{Access, Admitted, Opened, Refused};

/// Adds the check to a service.
#[derive(Clone)]
pub struct CheckAccess(pub Access);

/// A service behind the check.
#[derive(Clone)]
pub struct AccessChecked<S> {
    inner: S,
    access: Access,
}

impl<S> Layer<S> for CheckAccess {
    type Service = AccessChecked<S>;

    fn layer(&self, inner: S) -> AccessChecked<S> {
        AccessChecked { inner, access: self.0.clone() }
    }
}

impl<S> Service<Request<Body>> for AccessChecked<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, Infallible>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let is_secure = self.access.is_secure();
        if !is_secure && let Err(refusal) = self.access.check_node_call(&request) {
            return Either::Right(std::future::ready(Ok(refusal.into_http())).boxed());
        }
        if !is_secure && !crate::is_stream(request.uri().path().trim_start_matches('/')) {
            return Either::Left(self.inner.call(request));
        }
        // Only `self.inner` has reported that it is ready, so it handles the request. Its clone replaces it.
        let ready = self.inner.clone();
        let inner = std::mem::replace(&mut self.inner, ready);
        let access = self.access.clone();
        Either::Right(if is_secure { pass(access, inner, request).boxed() } else { pass_unbound(access, inner, request).boxed() })
    }
}

async fn pass<S>(access: Access, mut inner: S, request: Request<Body>) -> Result<Response<Body>, Infallible>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    let Admitted { request, serving, opened } = match access.admit(request).await {
        Ok(admitted) => admitted,
        Err(Refused { status, caller }) => {
            let mut answer: Response<Body> = status.into_http();
            // Name the caller in the answer, for the audit log.
            if let Some(caller) = caller {
                answer.extensions_mut().insert(caller);
            }
            return Ok(answer);
        }
    };
    let (request, ending) = bounded(access, opened, request);
    let answer = serving.clone().run(inner.call(request)).await?;
    let serving = Some(serving).filter(|serving| !matches!(serving.caller.kind, CallerKind::Node | CallerKind::Stranger));
    // An error response has no body to wrap.
    if answer.body().is_end_stream() || (serving.is_none() && ending.is_none()) {
        return Ok(answer);
    }
    Ok(answer.map(|inner| Body::new(Answer { inner, serving, ending })))
}

/// Passes on a request that opens a stream while no access rules apply to it.
async fn pass_unbound<S>(access: Access, mut inner: S, request: Request<Body>) -> Result<Response<Body>, Infallible>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    let (request, opened) = match access.note(request).await {
        Ok(noted) => noted,
        Err(status) => return Ok(status.into_http()),
    };
    let (request, ending) = bounded(access, opened, request);
    let answer = inner.call(request).await?;
    if answer.body().is_end_stream() || ending.is_none() {
        return Ok(answer);
    }
    Ok(answer.map(|inner| Body::new(Answer { inner, serving: None, ending })))
}

/// Lets a stream end when its caller would be refused. A request that opens no stream stays as it is.
fn bounded(access: Access, opened: Option<Opened>, request: Request<Body>) -> (Request<Body>, Option<Ending>) {
    let Some(opened) = opened else { return (request, None) };
    let (messages, answer) = endings(access.refusal(opened));
    (request.map(|inner| Body::new(Messages { inner, ending: messages })), Some(answer))
}

/// Signals the end of a stream to one of its directions.
struct Ending {
    /// The refusal that ends the stream. It is set before `ended` resolves, and checked for each message, because that
    /// is cheaper than polling `ended`.
    refusal: Arc<OnceLock<Status>>,
    ended: Pin<Box<WaitForCancellationFutureOwned>>,
    _task: Option<AbortOnDropHandle<()>>,
}

/// Makes both directions of a stream end with the refusal that `refused` resolves to. Returns the signal for the
/// caller's messages, and the one for the answer.
///
/// A separate task waits for the refusal, because the caller may stop reading the answer or sending messages. The
/// task ends when the second signal is dropped.
fn endings(refused: impl Future<Output = Status> + Send + 'static) -> (Ending, Ending) {
    let (token, refusal) = (CancellationToken::new(), Arc::new(OnceLock::new()));
    let ending = |task| Ending { refusal: refusal.clone(), ended: Box::pin(token.clone().cancelled_owned()), _task: task };
    let messages = ending(None);
    let (cancelled, told) = (token.clone(), refusal.clone());
    let task = quorus_tasks::short("stream-access", async move {
        // This can't fail, because the refusal is set only here.
        told.set(refused.await).ok();
        cancelled.cancel();
    });
    (messages, ending(Some(AbortOnDropHandle::new(task))))
}

type PolledFrame = Poll<Option<Result<Frame<Bytes>, Status>>>;

impl Ending {
    /// Asks a body for its next frame. Returns the refusal if the stream has to end.
    fn poll(&mut self, context: &mut Context<'_>, body: impl FnOnce(&mut Context<'_>) -> PolledFrame) -> Result<PolledFrame, Status> {
        if self.refusal.get().is_none() {
            let polled = body(context);
            if polled.is_ready() || self.ended.poll_unpin(context).is_pending() {
                return Ok(polled);
            }
        }
        Err(self.refusal.get().cloned().unwrap_or_else(|| Status::cancelled("the stream has to end")))
    }
}

/// Asks a body for its next frame. If `serving` is set, the body is the answer to this request.
fn next_frame(body: &mut Body, serving: Option<&Arc<Serving>>, context: &mut Context<'_>) -> PolledFrame {
    match serving {
        // Streams are converted for the caller while they are read.
        Some(serving) => serving.call(|| Pin::new(body).poll_frame(context)),
        None => Pin::new(body).poll_frame(context),
    }
}

/// The messages of a stream's caller. They end when the stream must end. Otherwise, a worker that has lost its
/// permission could still report outcomes.
struct Messages {
    inner: Body,
    ending: Ending,
}

impl http_body::Body for Messages {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> PolledFrame {
        let Self { inner, ending } = &mut *self;
        let polled = ending.poll(context, |context| next_frame(inner, None, context));
        polled.unwrap_or_else(|refusal| Poll::Ready(Some(Err(refusal))))
    }
}

/// The body of an answer. That of a stream ends with the refusal of its caller.
struct Answer {
    inner: Body,
    /// The request, if access rules apply to it.
    serving: Option<Arc<Serving>>,
    /// `None` if the request opens no stream, or if the stream has ended.
    ending: Option<Ending>,
}

impl http_body::Body for Answer {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> PolledFrame {
        let Self { inner, serving, ending } = &mut *self;
        let Some(bound) = ending else { return next_frame(inner, serving.as_ref(), context) };
        let polled = bound.poll(context, |context| next_frame(inner, serving.as_ref(), context));
        polled.unwrap_or_else(|refusal| {
            // Dropping the body tells the service that the stream has ended.
            (*ending, *inner) = (None, Body::empty());
            let mut trailers = HeaderMap::new();
            // Messages are encoded for headers, so this can't fail.
            refusal.add_header(&mut trailers).ok();
            Poll::Ready(Some(Ok(Frame::trailers(trailers))))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use quorus_node_request::wire::errors;
    use tonic::Code;

    use super::*;

    /// A request body that never sends data and never ends.
    fn silent() -> Body {
        Body::new(axum::body::Body::from_stream(futures::stream::pending::<Result<Bytes, Status>>()))
    }

    #[tokio::test]
    async fn both_directions_of_a_stream_end_when_its_caller_is_refused() {
        let (refuse, refused) = tokio::sync::oneshot::channel();
        let (sent, answered) = endings(async move { refused.await.unwrap() });
        let mut messages = Messages { inner: silent(), ending: sent };
        let mut answer = Answer { inner: silent(), serving: None, ending: Some(answered) };
        assert!(futures::poll!(poll_fn(|context| Pin::new(&mut messages).poll_frame(context))).is_pending());
        assert!(futures::poll!(poll_fn(|context| Pin::new(&mut answer).poll_frame(context))).is_pending());
        refuse.send(errors::tls_required()).unwrap();
        let message = poll_fn(|context| Pin::new(&mut messages).poll_frame(context)).await;
        assert!(matches!(message, Some(Err(_))), "what the caller still sends counts for nothing");
        let last = poll_fn(|context| Pin::new(&mut answer).poll_frame(context)).await.unwrap().unwrap();
        let status = Status::from_header_map(last.trailers_ref().unwrap()).unwrap();
        assert_eq!(status.code(), Code::FailedPrecondition);
        assert!(poll_fn(|context| Pin::new(&mut answer).poll_frame(context)).await.is_none());
    }
}

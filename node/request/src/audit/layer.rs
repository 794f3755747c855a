//! Tower layers that write calls into the audit log.
//!
//! [`WriteCalls`] wraps all layers that may refuse a call, so it also writes refusals of unknown senders.
//! [`AttributeCalls`] comes after these layers, where the sender is known.

use std::{
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::{
    FutureExt,
    future::{Either, Join, Map, Ready, join, ready as at_once},
};
use http_body::{Frame, SizeHint};
use quorus_node_base::connection::ConnectedPeer;
use tokio::task::futures::TaskLocalFuture;
use tonic::{
    Code, Status,
    body::Body,
    codegen::http::{HeaderMap, Request, Response},
};
use tower::{Layer, Service};

use super::{
    AuditLog, Line, Verdict,
    message::Reader,
    methods::{Care, Method, method, other},
};
use crate::{
    caller::Caller,
    origin,
    origin::{Call, Sender},
    wire::{errors, given_reason, is_sent_on},
};

/// Writes calls into the audit log.
#[derive(Clone)]
pub struct WriteCalls(pub AuditLog);

/// A service whose calls are written into the audit log.
#[derive(Clone)]
pub struct Written<S> {
    inner: S,
    log: AuditLog,
}

/// Tells [`WriteCalls`] who sent a request.
#[derive(Clone, Copy)]
pub struct AttributeCalls;

/// A service whose calls have a known sender.
#[derive(Clone)]
pub struct Attributed<S>(S);

/// A call that is written only if it is refused.
#[derive(Clone)]
pub struct Watched {
    log: AuditLog,
    method: &'static Method,
    address: Option<SocketAddr>,
}

/// The response to a call, together with a value that the next function needs.
type With<T, F, Out, E> = Map<Join<F, Ready<T>>, fn((Result<Response<Out>, E>, T)) -> Result<Response<Out>, E>>;

type Answer<Out, E> = Pin<Box<dyn Future<Output = Result<Response<Out>, E>> + Send>>;

impl<S> Layer<S> for WriteCalls {
    type Service = Written<S>;

    fn layer(&self, inner: S) -> Written<S> {
        Written { inner, log: self.0.clone() }
    }
}

impl<S, Out> Service<Request<Body>> for Written<S>
where
    S: Service<Request<Body>, Response = Response<Out>>,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
    Out: Default + Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<With<Watched, S::Future, Out, S::Error>, Answer<Out, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        // A node without an audit log does not need the table of methods.
        let method = if self.log.is_kept() { method(request.uri().path()) } else { other() };
        let peer = request.extensions().get::<ConnectedPeer>();
        let address = peer.and_then(|peer| peer.address);
        let log = self.log.clone();
        if method.care == Care::Refusals {
            let watched = Watched { log, method, address };
            return Either::Left(join(self.inner.call(request), at_once(watched)).map(write_refusal as fn(_) -> _));
        }
        // A forwarded request is already in the audit log of the node that forwarded it.
        let needs_log =
            matches!(method.care, Care::Guarded | Care::Synced) && !(is_sent_on(request.headers()) && peer.is_none_or(may_be_node));
        if let Some(fault) = log.fault().filter(|_| needs_log) {
            let refusal = errors::audit_unavailable(&fault).into_http();
            let refused: Answer<Out, S::Error> = Box::pin(at_once(Ok(refusal)));
            return Either::Right(refused);
        }
        let call = Arc::new(Call::from(address));
        if let Some(reason) = given_reason(request.headers()) {
            call.tell(|told| told.reason = reason);
        }
        let reader = Reader::new(&method.fields);
        let mut request = request.map(|body| Body::new(Overheard { body, reader, call: call.clone() }));
        request.extensions_mut().insert(call.clone());
        let answer = self.inner.call(request);
        let mut open = Open(Some((log, method, call)));
        let answer: Answer<Out, S::Error> = Box::pin(async move {
            let answer = answer.await;
            if let Some((log, method, call)) = open.take() {
                // A request that was refused never reached `AttributeCalls`. Then the refusal names the
                // caller.
                if let Some(caller) = answer.as_ref().ok().and_then(|answer| answer.extensions().get::<Arc<Caller>>()) {
                    call.sent_by(caller.clone());
                }
                let status =
                    answer.as_ref().map_or_else(|_| Some(Status::internal("")), |answer| Status::from_header_map(answer.headers()));
                let line = judged(line(method, &call), status.as_ref());
                if method.care == Care::Synced {
                    // The change was already carried out, so its answer is sent even if the audit log line can't be
                    // written. Group 0 records the change, too.
                    log.append_synced(line).await;
                } else {
                    log.append(line);
                }
            }
            answer
        });
        Either::Right(answer)
    }
}

/// A call that is not answered yet. If the client cancels it, the call is written when this is dropped.
struct Open(Option<(AuditLog, &'static Method, Arc<Call>)>);

impl Open {
    /// `None` if the call is written already.
    fn take(&mut self) -> Option<(AuditLog, &'static Method, Arc<Call>)> {
        self.0.take().filter(|(_, _, call)| call.set_written())
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        if let Some((log, method, call)) = self.take() {
            log.append(line(method, &call));
        }
    }
}

/// Writes the call that this task handles as a successful one of the method with this path, before it is answered. Its
/// answer then adds no line.
pub fn write_success(log: &AuditLog, path: &str) {
    if let Some(call) = origin::current() {
        call.set_written();
        log.append(judged(line(method(path), &call), None));
    }
}

/// Writes the call that this task handles as a refused one, although its answer is no error.
pub fn write_denial(log: &AuditLog, path: &str, caller: &Caller, refusal: &Status) {
    log.append(judged(sent_by(method(path), Sender::checked(caller)), Some(refusal)));
}

/// Builds the audit log line of a call whose result is not known.
fn line(method: &Method, call: &Call) -> Line {
    let told = call.told();
    let line = Line {
        object: told.object.into_iter().map(|(name, text)| (name.to_owned(), text)).collect(),
        reason: told.reason,
        forwarded: call.is_forwarded(),
        ..sent_by(method, call.sender())
    };
    let address = call.address().filter(|_| line.address.is_empty()).map(|address| address.to_string());
    Line { address: address.unwrap_or(line.address), ..line }
}

fn sent_by(method: &Method, sender: Sender) -> Line {
    Line {
        method: method.name.clone(),
        subject: sender.subject,
        issuer: sender.issuer,
        credential: sender.credential,
        claimed: sender.claimed,
        address: sender.address.map(|address| address.to_string()).unwrap_or_default(),
        ..Line::default()
    }
}

/// Adds the result of a call to its audit log line. `status` is `None` if the call succeeded.
fn judged(line: Line, status: Option<&Status>) -> Line {
    let Some(status) = status.filter(|status| status.code() != Code::Ok) else { return Line { verdict: Verdict::Ok, ..line } };
    let verdict = if is_refusal(status.code()) { Verdict::Denied } else { Verdict::Failed };
    let error = errors::reason_of(status).unwrap_or_else(|| format!("{:?}", status.code()));
    Line { verdict, error, ..line }
}

/// False if the connection is encrypted, and the other end has not shown the certificate of a node. Without
/// encryption there are no certificates, so any caller may be a node.
fn may_be_node(peer: &ConnectedPeer) -> bool {
    !peer.encrypted || peer.certificate.as_ref().is_some_and(|certificate| quorus_tls::node_of(&certificate.name).is_some())
}

fn is_refusal(code: Code) -> bool {
    matches!(code, Code::PermissionDenied | Code::Unauthenticated)
}

fn is_refused(headers: &HeaderMap) -> bool {
    headers.get("grpc-status").is_some_and(|status| is_refusal(Code::from_bytes(status.as_bytes())))
}

fn write_refusal<Out, E>((answer, watched): (Result<Response<Out>, E>, Watched)) -> Result<Response<Out>, E> {
    if let Some(answer) = answer.as_ref().ok().filter(|answer| is_refused(answer.headers())) {
        let Watched { log, method, address } = watched;
        let sender = answer.extensions().get::<Arc<Caller>>().map(|caller| Sender::checked(caller)).unwrap_or_default();
        let sender = Sender { address: sender.address.or(address), ..sender };
        log.append(judged(sent_by(method, sender), Status::from_header_map(answer.headers()).as_ref()));
    }
    answer
}

impl<S> Layer<S> for AttributeCalls {
    type Service = Attributed<S>;

    fn layer(&self, inner: S) -> Attributed<S> {
        Attributed(inner)
    }
}

impl<S, In, Out> Service<Request<In>> for Attributed<S>
where
    S: Service<Request<In>, Response = Response<Out>>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<TaskLocalFuture<Arc<Call>, S::Future>, With<Option<Arc<Caller>>, S::Future, Out, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        let caller = request.extensions().get::<Arc<Caller>>().cloned();
        let Some(call) = request.extensions().get::<Arc<Call>>().cloned() else {
            return Either::Right(join(self.0.call(request), at_once(caller)).map(name_refused as fn(_) -> _));
        };
        if is_sent_on(request.headers()) {
            call.set_forwarded();
        }
        if let Some(caller) = caller {
            call.sent_by(caller);
        }
        Either::Left(origin::answering(call, self.0.call(request)))
    }
}

/// If the answer is a refusal, adds the caller to it, so that [`write_refusal`] can name the caller.
fn name_refused<Out, E>((answer, caller): (Result<Response<Out>, E>, Option<Arc<Caller>>)) -> Result<Response<Out>, E> {
    answer.map(|mut answer| {
        if let Some(caller) = caller.filter(|_| is_refused(answer.headers())) {
            answer.extensions_mut().insert(caller);
        }
        answer
    })
}

/// The body of a request. The audit log reads names and ids from it while the service receives it.
struct Overheard {
    body: Body,
    reader: Reader,
    call: Arc<Call>,
}

impl http_body::Body for Overheard {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        let frame = ready!(Pin::new(&mut this.body).poll_frame(context));
        if let Some(data) = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()) {
            this.reader.read(data, &this.call);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests;

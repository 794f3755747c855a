//! Handles `POST /hooks/{namespace}/{name}`: events start runs, or are sent to runs as signals.
//!
//! | answer | when |
//! |---|---|
//! | 202 | at least one run was started or signalled |
//! | 200 | all events had started their runs before, or the filter ignores them |
//! | 401 | the signature or token is missing or wrong |
//! | 404 | the trigger does not exist |
//! | 409 | a run with this id exists, and the policy forbids another one |
//! | 413 | the body is too large |
//! | 422 | the body is not what the trigger expects, or the run can't be started |
//! | 503 | the sender should repeat the request later; no event starts a run twice |
//!
//! `OPTIONS` tells a sender whether it may post events. The specification for web hooks of
//! CloudEvents has senders ask this before their first event.
//!
//! In a secure cluster, only senders who may start runs in the namespace learn whether a trigger exists. All others get
//! 401 for an unknown trigger, as for a wrong signature, and `OPTIONS` always allows them to post.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::{
    Router,
    body::Body,
    extract::{Path, Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
    routing::post,
};
use futures::{StreamExt, future::BoxFuture, stream};
use parking_lot::Mutex;
use quorus_node_access::{Permission, Where, decide};
use quorus_node_base::{aside, net::charset, observe::names};
use quorus_node_request::{
    definitions::{trigger, trigger::Definition},
    wire::{errors::reason, limits::short_reason, to_proto},
};
use quorus_node_service::{Owned, ServiceContext};
use quorus_proto::log::{Principal, StoredTrigger};
use tokio::{sync::Semaphore, time::Instant};
use tonic::Code;

use super::deliver::start;
use super::{
    answer::{Answer, HookError, Outcome, answer},
    auth::{self, AuthError},
    body,
    compiled::CompiledTriggers,
    event::{Event, Events, events},
    map::{Mapped, Owner, map_aside},
    post::Post,
    refresh::Refresh,
};

/// Permits for POST requests. Each request takes one for each MiB of its body. Without a free
/// permit, the answer is 503.
const POSTS_MAX: usize = 256;
/// How many events of a request are handled at a time.
const SIDE_BY_SIDE: usize = 16;
/// How long it may take to start or signal a run.
const START_WITHIN: Duration = Duration::from_secs(8);
/// How long it may take to start or signal a run, once another event of the request has got a 503.
const START_SOON: Duration = Duration::from_millis(250);
/// After this time, no further event of a request is begun.
const POST_WITHIN: Duration = Duration::from_secs(30);
/// How many failed events of a request are logged one by one.
const LOGGED_MAX: usize = 10;

/// The part of the HTTP port that takes events. It exists from the start of the process, and
/// answers 503 until the node belongs to a cluster.
#[derive(Clone)]
pub struct Hooks {
    context: Arc<OnceLock<Arc<ServiceContext>>>,
    room: Arc<Semaphore>,
    refresh: Arc<Refresh>,
    compiled: Arc<CompiledTriggers>,
    /// The folder in which files with secrets must be. `None`: they may be anywhere.
    secrets: Option<Arc<std::path::Path>>,
    /// The triggers whose last event was refused because of their owner, by namespace and name.
    refused: Arc<Mutex<BTreeSet<(String, String)>>>,
}

impl Default for Hooks {
    fn default() -> Self {
        Self {
            context: Arc::default(),
            room: Arc::new(Semaphore::new(POSTS_MAX)),
            refresh: Arc::default(),
            compiled: Arc::default(),
            secrets: None,
            refused: Arc::default(),
        }
    }
}

/// The trigger as an [`Owned`] definition, for the check of its owner's permissions.
pub fn owned<'a>((namespace, name): (&'a str, &'a str), applied_by: Option<&'a Principal>, definition: &Definition) -> Owned<'a> {
    Owned { kind: "trigger", namespace, name, applied_by, ends_runs: definition.ends_runs() }
}

impl Hooks {
    /// Creates the routes for events. If `secrets` is a folder, all files with secrets must be inside of it.
    pub fn new(secrets: Option<&std::path::Path>) -> Self {
        Self { secrets: secrets.map(Arc::from), ..Self::default() }
    }

    /// Begins to take events, now that the node belongs to a cluster.
    pub fn open(&self, context: Arc<ServiceContext>) {
        // If the context is already set, it stays. It is the same, because a process has one node.
        drop(self.context.set(context));
    }

    /// The routes for the HTTP port.
    pub fn router(&self) -> Router {
        Router::new().route("/hooks/{namespace}/{name}", post(take).options(consent)).with_state(self.clone())
    }

    /// Refuses events of a trigger whose owner may not start runs. The status makes senders try again later, because
    /// the permission can be granted.
    fn check_owner(&self, context: &ServiceContext, owned: &Owned<'_>) -> Result<(), HookError> {
        let trigger = (owned.namespace.to_owned(), owned.name.to_owned());
        let Err(refusal) = owned.decide(context) else {
            self.refused.lock().remove(&trigger);
            return Ok(());
        };
        let is_first = self.refused.lock().insert(trigger);
        owned.report_refusal(context, refusal.message(), is_first);
        let message = "the owner of the trigger may not start runs; `quorus triggers describe` says more";
        Err(HookError::new(StatusCode::SERVICE_UNAVAILABLE, reason::PERMISSION_DENIED, message))
    }

    /// Chooses what the sender learns about the refusal of a request that was not authenticated.
    async fn shown(&self, namespace: &str, head: &Parts, refusal: HookError) -> HookError {
        let tells = [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN, StatusCode::NOT_FOUND].contains(&refusal.status);
        let Some(context) = self.context.get().filter(|context| tells && context.access.is_secure()) else { return refusal };
        match check_sender(context, namespace, head).await {
            Ok(_) => refusal,
            Err(stranger) if stranger.reason == reason::TLS_REQUIRED => stranger,
            Err(_) => HookError::new(
                StatusCode::UNAUTHORIZED,
                reason::UNAUTHENTICATED,
                "there is no such trigger, or the signature, token or key is missing or wrong; a key with the role `starter`, as \
                 `Authorization: Bearer KEY`, gets the reason",
            ),
        }
    }

    /// True if strangers must not learn whether a trigger exists.
    fn hides_triggers(&self) -> bool {
        self.context.get().is_some_and(|context| context.access.is_secure())
    }

    fn context(&self) -> Result<&Arc<ServiceContext>, HookError> {
        self.context.get().ok_or_else(|| HookError::new(StatusCode::SERVICE_UNAVAILABLE, reason::NO_LEADER, "the node starts"))
    }
}

/// Tells a sender whether it may post events. The address in `WebHook-Request-Callback` is never
/// called.
async fn consent(State(hooks): State<Hooks>, Path((namespace, name)): Path<(String, String)>, headers: HeaderMap) -> Response {
    let known = async {
        let _room = hooks.room.try_acquire().map_err(|_| HookError::busy())?;
        find(&hooks, &namespace, &name).await
    };
    match known.await {
        Err(error) if error.status != StatusCode::NOT_FOUND || !hooks.hides_triggers() => Answer::from(error).into_response(),
        _ => permission(headers.get("webhook-request-origin")),
    }
}

/// Allows every origin and any rate. This is safe because each request is authenticated by itself,
/// and overload is answered with 503.
fn permission(origin: Option<&HeaderValue>) -> Response {
    let mut response = [(header::ALLOW, "OPTIONS, POST")].into_response();
    if let Some(origin) = origin {
        response.headers_mut().insert("webhook-allowed-origin", origin.clone());
        response.headers_mut().insert("webhook-allowed-rate", HeaderValue::from_static("*"));
    }
    response
}

async fn take(State(hooks): State<Hooks>, Path((namespace, name)): Path<(String, String)>, request: Request) -> Response {
    // A request is dropped when its sender leaves. Its run may have been started by then, and has to be counted.
    let taken = quorus_tasks::short("webhook", take_and_count(hooks, namespace, name, request));
    taken.await.unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response())
}

async fn take_and_count(hooks: Hooks, namespace: String, name: String, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let answer = match take_event(&hooks, &namespace, &name, &head, body).await {
        Ok(answer) => answer,
        Err(error) => {
            let (status, reason) = (error.status.as_u16(), &error.reason);
            tracing::debug!(namespace, trigger = name, status, reason, "a request with events is refused: {}", error.message);
            Answer::from(hooks.shown(&namespace, &head, error).await)
        }
    };
    metrics::counter!(names::TRIGGER_EVENTS, "outcome" => answer.outcome).increment(1);
    answer.into_response()
}

async fn take_event(hooks: &Hooks, namespace: &str, name: &str, head: &Parts, body: Body) -> Result<Answer, HookError> {
    let mut room = hooks.room.try_acquire().map_err(|_| HookError::busy())?;
    let context = hooks.context()?;
    let state = match find(hooks, namespace, name).await {
        Err(unknown) if unknown.status == StatusCode::NOT_FOUND && hooks.hides_triggers() => {
            // The body is read as for a known trigger. Otherwise, the refusal of a large one would tell which exist.
            body::read(&head.headers, body, &hooks.room, &mut room).await?;
            return Err(unknown);
        }
        found => found?,
    };
    let definition = hooks.compiled.get(&state).await.map_err(|error| {
        tracing::error!(namespace, trigger = name, error, "a trigger's definition can't be read");
        HookError::new(StatusCode::INTERNAL_SERVER_ERROR, reason::INTERNAL, "the trigger can't be read; the node's log says more")
    })?;
    if !matches!(definition.source, trigger::Source::Posts) {
        body::read(&head.headers, body, &hooks.room, &mut room).await?;
        let message = format!("trigger {name:?} takes no posted events: it has `after` or `poll`");
        return Err(HookError::new(StatusCode::NOT_FOUND, reason::TRIGGER_NOT_FOUND, message));
    }
    let sender = if definition.auth.unsigned { check_sender(context, namespace, head).await } else { Ok(None) };
    let body = body::read(&head.headers, body, &hooks.room, &mut room).await?;
    let sender = sender?;
    if context.system.has_strict_rules()
        && let Some(why) =
            super::secret::not_allowed(context, &context.system.secrets(), namespace, state.applied_by.as_ref(), &definition.auth)
    {
        tracing::error!(namespace, trigger = name, "a trigger may not use its secret: {why}");
        let message = "the trigger may not use its secret; `quorus triggers describe` says more";
        return Err(HookError::new(StatusCode::SERVICE_UNAVAILABLE, reason::SECRET_UNAVAILABLE, message));
    }
    let headers = head.headers.iter().map(|(name, value)| (name.as_str().to_owned(), charset::header(value)));
    let mut post = Post::new(headers, body).with_query(head.uri.query().unwrap_or_default());
    let checked = auth::check(&definition.auth, definition.format, hooks.secrets.as_deref(), &post, context.clock.now()).await;
    checked.map_err(|error| match error {
        AuthError::Unauthorized(message) => HookError::new(StatusCode::UNAUTHORIZED, reason::UNAUTHENTICATED, message),
        AuthError::Secret(error) => {
            tracing::error!(namespace, trigger = name, error = &error as &dyn std::error::Error, "a trigger's secret is missing");
            HookError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                reason::SECRET_UNAVAILABLE,
                "this node can't read the trigger's secret, so it can't verify the request; the node's log has the details",
            )
        }
    })?;
    auth::forget_proofs(&definition.auth, &mut post);
    if let Some(pause) = &state.pause {
        let why = if pause.reason.is_empty() { String::new() } else { format!(": {}", short_reason(&pause.reason)) };
        return Err(HookError::new(StatusCode::SERVICE_UNAVAILABLE, reason::TRIGGER_PAUSED, format!("the trigger is paused{why}")));
    }
    hooks.check_owner(context, &owned((namespace, name), state.applied_by.as_ref(), &definition))?;
    // A signature covers the bytes that were sent. And only a known sender may make the node unpack a body.
    let read = aside::EVENTS
        .run(async {
            post.body = body::unpack(&head.headers, std::mem::take(&mut post.body), &hooks.room, &mut room)?;
            Ok::<_, HookError>(events(definition.format, definition.per, &post))
        })
        .await?;
    let poster = sender.unwrap_or_default();
    let principal = Some(quorus_proto::v1::Principal { poster, ..state.applied_by.map(to_proto::stored_principal).unwrap_or_default() });
    let owner = Owner { namespace, name, principal: principal.as_ref() };
    let outcomes = match read {
        Ok(events) => carry_out(context, owner, &definition, events, post.header("traceparent").unwrap_or_default()).await,
        Err(message) => vec![Outcome { index: 0, event_id: None, result: Err(HookError::invalid(message)) }],
    };
    report(owner, &outcomes);
    Ok(answer(&outcomes))
}

/// Authenticates the sender of an event to a trigger without a secret. In a secure cluster, the sender needs the role
/// to start runs, and is returned as `ISSUER:SUBJECT`.
async fn check_sender(context: &ServiceContext, namespace: &str, head: &Parts) -> Result<Option<String>, HookError> {
    let caller = context.access.http_caller(&head.extensions, &head.headers).await;
    let decided = caller.and_then(|caller| {
        caller.map(|caller| decide(&caller, Permission::Start, Where::Namespace(namespace)).map(|()| caller.who())).transpose()
    });
    decided.map_err(|refusal| match refusal.code() {
        Code::Unauthenticated => HookError::new(
            StatusCode::UNAUTHORIZED,
            reason::UNAUTHENTICATED,
            "this trigger has no secret, so the request needs a key with the role `starter`, as `Authorization: Bearer KEY`",
        ),
        _ => refusal.into(),
    })
}

/// Logs which events failed and why, because many senders don't show the answer.
fn report(owner: Owner<'_>, outcomes: &[Outcome]) {
    let Owner { namespace, name: trigger, .. } = owner;
    let failures = outcomes.iter().filter_map(|outcome| Some((outcome, outcome.result.as_ref().err()?)));
    let mut failed = 0;
    for (Outcome { index, event_id, .. }, HookError { reason, message, .. }) in failures {
        metrics::counter!(names::TRIGGER_FAILURES, "reason" => reason.clone()).increment(1);
        failed += 1;
        if failed <= LOGGED_MAX {
            tracing::warn!(namespace, trigger, index, event_id, reason, "an event failed: {message}");
        }
    }
    if failed > LOGGED_MAX {
        tracing::warn!(namespace, trigger, failed, events = outcomes.len(), "more events of the request failed than are logged one by one");
    }
}

/// Finds a trigger in this node's replica of group 0. If the replica has no such trigger, or a
/// paused one, it is first brought up to date.
async fn find(hooks: &Hooks, namespace: &str, name: &str) -> Result<StoredTrigger, HookError> {
    let context = hooks.context()?;
    let read = || {
        context.system.trigger(namespace, name).map_err(|error| {
            tracing::error!(%error, "triggers can't be read");
            HookError::new(StatusCode::INTERNAL_SERVER_ERROR, reason::INTERNAL, "the node has a fault; its log says more")
        })
    };
    if let Some(found) = read()?.filter(|found| found.pause.is_none()) {
        return Ok(found);
    }
    let unavailable = || HookError::new(StatusCode::SERVICE_UNAVAILABLE, reason::NO_LEADER, "no majority of the cluster can be reached");
    let group = context.system_group().map_err(|_| unavailable())?;
    if !hooks.refresh.wait(async { group.read_barrier().await.is_ok() }).await {
        return Err(unavailable());
    }
    read()?.ok_or_else(|| {
        let message = format!("there is no trigger {name:?} in namespace {namespace:?}");
        HookError::new(StatusCode::NOT_FOUND, reason::TRIGGER_NOT_FOUND, message)
    })
}

/// Handles the events, several at a time: maps each one, and starts or signals its run.
async fn carry_out(
    context: &Arc<ServiceContext>,
    owner: Owner<'_>,
    definition: &Definition,
    events: Events,
    traceparent: &str,
) -> Vec<Outcome> {
    let until = Instant::now() + POST_WITHIN;
    // If a shard has no leader, its events must not use up the time for the others. So after the
    // first 503, each event gets less time.
    let refused = &AtomicBool::new(false);
    let map = |(index, event): (usize, Result<Event, String>)| async move {
        let event_id = event.as_ref().ok().and_then(|event| event.id.clone());
        let mapped = match event {
            _ if Instant::now() >= until => Err(too_late()),
            // An event is only mapped when its turn comes. Otherwise a long request would be in
            // memory once for each of its events.
            Ok(event) => map_aside(&owner, definition, &event).await.map_err(HookError::invalid),
            Err(why) => Err(HookError::invalid(why)),
        };
        (index, event_id, mapped)
    };
    let one = |(index, event_id, mapped): (usize, Option<String>, Result<Mapped, HookError>)| async move {
        // An event that the filter ignores never waits. Thousands of them would block the
        // thread without this.
        tokio::task::yield_now().await;
        let (event_id, result) = match mapped {
            Err(error) => (event_id, Err(error)),
            Ok(mapped) => {
                let within = if refused.load(Ordering::Relaxed) { START_SOON } else { START_WITHIN };
                (mapped.event_id.clone(), start(context, mapped, traceparent, within).await.map_err(HookError::from))
            }
        };
        if result.as_ref().is_err_and(|error| error.status == StatusCode::SERVICE_UNAVAILABLE) {
            refused.store(true, Ordering::Relaxed);
        }
        Outcome { index, event_id, result }
    };
    let all: BoxFuture<'_, Vec<Outcome>> =
        Box::pin(stream::iter(events.enumerate()).then(map).map(one).buffer_unordered(SIDE_BY_SIDE).collect::<Vec<_>>());
    let mut outcomes = all.await;
    outcomes.sort_unstable_by_key(|outcome| outcome.index);
    outcomes
}

fn too_late() -> HookError {
    HookError::new(StatusCode::SERVICE_UNAVAILABLE, reason::OVERLOADED, "the time for the post was over before this event was begun")
}

#[cfg(test)]
mod tests {
    use tower::ServiceExt;

    use super::*;

    #[test]
    fn a_sender_that_asks_may_post() {
        let header = |response: &Response, name: &str| response.headers().get(name).map(charset::header);
        let asked = permission(Some(&HeaderValue::from_static("eventgrid.example.org")));
        assert_eq!(asked.status(), StatusCode::OK);
        assert_eq!(header(&asked, "webhook-allowed-origin").as_deref(), Some("eventgrid.example.org"));
        assert_eq!(header(&asked, "webhook-allowed-rate").as_deref(), Some("*"));
        let other = permission(None);
        assert_eq!((header(&other, "allow").as_deref(), header(&other, "webhook-allowed-origin")), (Some("OPTIONS, POST"), None));
    }

    #[tokio::test]
    async fn a_node_that_starts_or_is_full_is_asked_again() {
        let hooks = Hooks::default();
        let answered = async |method: &str| {
            let request = axum::http::Request::builder().method(method).uri("/hooks/default/alerts").body(Body::empty()).unwrap();
            let response = hooks.router().oneshot(request).await.unwrap();
            let body = axum::body::to_bytes(response.into_body(), 1000).await.unwrap();
            serde_json::from_slice::<serde_json::Value>(&body).unwrap()["error"]["reason"].as_str().unwrap().to_owned()
        };
        assert_eq!((answered("POST").await, answered("OPTIONS").await), ("NO_LEADER".to_owned(), "NO_LEADER".to_owned()));
        let _room = hooks.room.try_acquire_many(256).unwrap();
        assert_eq!((answered("POST").await, answered("OPTIONS").await), ("OVERLOADED".to_owned(), "OVERLOADED".to_owned()));
    }
}

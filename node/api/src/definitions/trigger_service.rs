//! The service for triggers: apply, read, list, delete, pause, resume, test. Changes go to the
//! leader of group 0. Events are not received here, but at the HTTP port of any node.

use std::time::Duration;

use prost::Message;
use quorus_engine::Timestamp;
use quorus_node_access::{Permission, Where, decide};
use quorus_node_automation::triggers::poll::{self, Fetched};
use quorus_node_automation::triggers::secret;
use quorus_node_automation::triggers::{
    auth,
    event::{Event, events},
    hook::owned,
    map::{Owner, map},
    post::Post,
};
use quorus_node_request::definitions::trigger::Source;
use quorus_node_request::{
    admission::Admission,
    caller,
    definitions::{resource, trigger, trigger::Definition},
    wire::{MESSAGE_BYTES_MAX, RequestContext, SizeLimit, errors, errors::reason, from_proto, limits, to_proto},
};
use quorus_node_service::system::{policies, recursion};
use quorus_node_service::{
    LeaderCall,
    system::change::{named, propose, refused},
};
use quorus_node_service::{ServiceContext, quotas, system::STRICT_RULES};
use quorus_node_state::{
    codec,
    system::{Draft, SecretBook, SystemAnswer, SystemCommand},
};
use quorus_proto::{
    log::{
        self, ApplyTrigger, ChangeTrigger, DeleteTrigger, PauseTrigger, ResumeTrigger, StoredTrigger, TriggerChanged,
        change_trigger::Change,
    },
    v1::{self, trigger_service_client::TriggerServiceClient, trigger_service_server::TriggerService},
};
use quorus_raft::Group;
use tonic::{Code, Request, Response, Status, transport::Channel};

use crate::{Api, Reply};

/// Bytes of event documents in the response to a test. The document of each alert contains the
/// whole notification, so a few alerts can make a large response.
const SHOWN_BYTES_MAX: usize = 2 * 1024 * 1024;
/// After this time, a test only counts the remaining events. A real post has no more.
const TEST_WITHIN: Duration = Duration::from_secs(30);

fn client(channel: Channel) -> TriggerServiceClient<Channel> {
    TriggerServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX)
}

#[quorus_macros::service]
impl TriggerService for Api {
    async fn apply_trigger(&self, request: Request<v1::ApplyTriggerRequest>) -> Reply<v1::ApplyTriggerResponse> {
        let request_context = RequestContext::of(&request);
        let message = request.into_inner();
        let _permit = self.context.admission.change()?;
        let checked = Checked::of(&self.context, message.trigger.clone().unwrap_or_default(), principal(message.principal.clone())).await?;
        self.context.port.read_barrier().await?;
        let warnings = checked.judge(&self.context, &self.context.draft(&[])?)?;
        let follows_runs = matches!(checked.definition.source, Source::Ends(_));
        let ApplyTrigger { namespace, name, definition: bytes, digest, .. } = checked.apply.clone();
        let command = SystemCommand::ApplyTrigger(checked.apply);
        quotas::check_command(&self.context, &namespace, &command)?;
        if message.dry_run {
            let known = self.fresh_trigger(&namespace, &name).await?;
            let changed = known.as_ref().is_none_or(|known| known.digest != digest);
            let state = StoredTrigger { definition: bytes, digest, ..known.unwrap_or_default() };
            let trigger = Some(self.view_trigger(&namespace, &name, &state)?);
            return Ok(Response::new(v1::ApplyTriggerResponse { trigger, changed, warnings }));
        }
        let group = self.context.system_group()?;
        let here = || async {
            let answer = self.ask_trigger(&request_context, &group, &namespace, &name, &command).await?;
            let mut warnings = warnings.clone();
            if let Some(state) = answer.as_ref().ok().and_then(|answer| answer.state.as_ref()).filter(|_| follows_runs) {
                warnings.extend(policies::confirm(&self.context, &request_context, state.revision).await.unwrap_or_default());
            }
            Some(answer.and_then(|answer| {
                let trigger = self.view_trigger(&namespace, &name, &answer.state.unwrap_or_default())?;
                Ok(v1::ApplyTriggerResponse { trigger: Some(trigger), changed: answer.changed, warnings })
            }))
        };
        LeaderCall::new(&self.context, &request_context, &message)
            .with_permit()
            .of_group(&group, here, |channel, request| async move { client(channel).apply_trigger(request).await })
            .await
    }

    async fn get_trigger(&self, request: Request<v1::GetTriggerRequest>) -> Reply<v1::GetTriggerResponse> {
        let v1::GetTriggerRequest { mut namespace, name } = request.into_inner();
        named(&mut namespace, &name)?;
        let _permit = self.context.admission.read()?;
        let state = self.existing_trigger(&namespace, &name).await?;
        Ok(Response::new(v1::GetTriggerResponse { trigger: Some(self.view_trigger(&namespace, &name, &state)?) }))
    }

    async fn list_triggers(&self, request: Request<v1::ListTriggersRequest>) -> Reply<v1::ListTriggersResponse> {
        let size_limit = SizeLimit::of(request.metadata())?;
        let v1::ListTriggersRequest { mut namespace, page_size, page_token } = request.into_inner();
        named(&mut namespace, "any")?;
        let _permit = self.context.admission.read()?;
        let after = Some(page_token.as_str()).filter(|token| !token.is_empty());
        let page =
            self.context.system.list_triggers(&namespace, after, limits::page_size(page_size)).map_err(|error| errors::internal(&error))?;
        let one = |(name, state): &(String, StoredTrigger)| self.view_trigger(&namespace, name, state);
        let mut triggers = page.triggers.iter().map(one).collect::<Result<Vec<_>, _>>()?;
        let is_cut = size_limit.cut(&mut triggers) > 0;
        let next = if is_cut { page.triggers.get(triggers.len() - 1).map(|(name, _)| name.clone()) } else { page.next };
        Ok(Response::new(v1::ListTriggersResponse { triggers, next_page_token: next.unwrap_or_default() }))
    }

    async fn delete_trigger(&self, request: Request<v1::DeleteTriggerRequest>) -> Reply<v1::DeleteTriggerResponse> {
        let (request_context, message, _permit) = self.admit(request, Admission::change)?;
        let (namespace, name) = (&message.namespace, &message.name);
        let command = change(namespace, name, message.principal.clone(), Change::Delete(DeleteTrigger {}));
        let group = self.context.system_group()?;
        let here = || async {
            Some(self.ask_trigger(&request_context, &group, namespace, name, &command).await?.map(|_| v1::DeleteTriggerResponse {}))
        };
        // A repeated deletion would find nothing to delete. So it is not repeated after an unknown
        // outcome, and the caller gets that error.
        LeaderCall::new(&self.context, &request_context, &message)
            .with_permit()
            .at_most_once()
            .of_group(&group, here, |channel, request| async move { client(channel).delete_trigger(request).await })
            .await
    }

    async fn pause_trigger(&self, request: Request<v1::PauseTriggerRequest>) -> Reply<v1::PauseTriggerResponse> {
        let (request_context, message, _permit) = self.admit(request, Admission::change)?;
        let (namespace, name) = (&message.namespace, &message.name);
        limits::check_reason(&message.reason)?;
        let pause = Change::Pause(PauseTrigger { reason: message.reason.clone() });
        let command = change(namespace, name, message.principal.clone(), pause);
        let group = self.context.system_group()?;
        let here = || async {
            let trigger = self.changed_trigger(&request_context, &group, namespace, name, &command).await?;
            Some(trigger.map(|trigger| v1::PauseTriggerResponse { trigger: Some(trigger) }))
        };
        LeaderCall::new(&self.context, &request_context, &message)
            .with_permit()
            .of_group(&group, here, |channel, request| async move { client(channel).pause_trigger(request).await })
            .await
    }

    async fn resume_trigger(&self, request: Request<v1::ResumeTriggerRequest>) -> Reply<v1::ResumeTriggerResponse> {
        let (request_context, message, _permit) = self.admit(request, Admission::change)?;
        let (namespace, name) = (&message.namespace, &message.name);
        let command = change(namespace, name, message.principal.clone(), Change::Resume(ResumeTrigger {}));
        let group = self.context.system_group()?;
        let here = || async {
            let trigger = self.changed_trigger(&request_context, &group, namespace, name, &command).await?;
            Some(trigger.map(|trigger| v1::ResumeTriggerResponse { trigger: Some(trigger) }))
        };
        LeaderCall::new(&self.context, &request_context, &message)
            .with_permit()
            .of_group(&group, here, |channel, request| async move { client(channel).resume_trigger(request).await })
            .await
    }

    async fn test_trigger(&self, request: Request<v1::TestTriggerRequest>) -> Reply<v1::TestTriggerResponse> {
        let size_limit = SizeLimit::of(request.metadata())?;
        let v1::TestTriggerRequest { mut namespace, mut name, trigger, body, headers } = request.into_inner();
        let _permit = self.context.admission.read()?;
        let (definition, principal) = match trigger {
            Some(trigger) => {
                let metadata = trigger.metadata.clone().unwrap_or_default();
                (namespace, name) = (metadata.namespace, metadata.name);
                (trigger::compile(&trigger).map_err(|problems| refused(&problems))?, None)
            }
            None => {
                named(&mut namespace, &name)?;
                let state = self.existing_trigger(&namespace, &name).await?;
                (compiled(&state)?.1, state.applied_by.map(to_proto::stored_principal))
            }
        };
        named(&mut namespace, &name)?;
        let owner = Owner { namespace: &namespace, name: &name, principal: principal.as_ref() };
        let mut post = Post::new(headers, body);
        auth::forget_proofs(&definition.auth, &mut post);
        let found: Result<Box<dyn Iterator<Item = Result<Event, String>> + Send>, String> = match &definition.source {
            Source::Posts => events(definition.format, definition.per, &post).map(|found| Box::new(found) as _),
            Source::Ends(_) => post.json().map(|body| Box::new([Ok(Event::of_end(body))].into_iter()) as _),
            Source::Polls(_) => post.json().and_then(Fetched::of).map(|fetched| Box::new(fetched.events.into_iter().map(Ok)) as _),
        };
        let found = found.map_err(|message| errors::status(Code::InvalidArgument, reason::INVALID_EVENT, message))?;
        let mut documents = SHOWN_BYTES_MAX;
        let mut shown = |event: &Event| {
            if documents == 0 {
                return None;
            }
            let json = event.document.to_string();
            documents = documents.saturating_sub(json.len());
            Some(v1::Payload { data: json.into(), encoding: String::new() })
        };
        let mut mapped = |event: Result<Event, String>| match event {
            Err(error) => v1::MappedEvent { error, ..v1::MappedEvent::default() },
            Ok(event) => match map(&owner, &definition, &event) {
                Ok(mapped) => v1::MappedEvent {
                    event_id: mapped.event_id.clone().unwrap_or_default(),
                    passes: mapped.passes(),
                    start: mapped.start,
                    signal: mapped.signal,
                    error: String::new(),
                    event: shown(&event),
                },
                Err(error) => v1::MappedEvent {
                    event_id: event.id.clone().unwrap_or_default(),
                    error,
                    event: shown(&event),
                    ..v1::MappedEvent::default()
                },
            },
        };
        let mut answer = v1::TestTriggerResponse::default();
        let mut bytes = 0;
        let began = tokio::time::Instant::now();
        for event in found {
            tokio::task::yield_now().await;
            if bytes >= size_limit.bytes() || began.elapsed() >= quorus_language::scale::time(TEST_WITHIN) {
                answer.left_out += 1;
                continue;
            }
            let mut event = mapped(event);
            if !size_limit.holds(std::slice::from_ref(&event)) {
                event.event = None;
            }
            bytes += event.encoded_len();
            answer.events.push(event);
        }
        answer.left_out += size_limit.cut(&mut answer.events);
        Ok(Response::new(answer))
    }
}

impl Api {
    /// Proposes a change of a trigger. Fails if the trigger does not exist.
    async fn ask_trigger(
        &self,
        request_context: &RequestContext,
        group: &Group,
        namespace: &str,
        name: &str,
        command: &SystemCommand,
    ) -> Option<Result<TriggerChanged, Status>> {
        Some(match propose(&self.context, request_context, group, command).await? {
            Ok(SystemAnswer::Trigger(changed)) if changed.existed || changed.state.is_some() => Ok(*changed),
            Ok(SystemAnswer::Trigger(_)) => Err(not_found(namespace, name)),
            Ok(_) => Err(errors::outcome_unknown()),
            Err(status) => Err(status),
        })
    }

    async fn changed_trigger(
        &self,
        request_context: &RequestContext,
        group: &Group,
        namespace: &str,
        name: &str,
        command: &SystemCommand,
    ) -> Option<Result<v1::TriggerState, Status>> {
        let answer = self.ask_trigger(request_context, group, namespace, name, command).await?;
        Some(answer.and_then(|answer| self.view_trigger(namespace, name, &answer.state.unwrap_or_default())))
    }

    /// Converts the state of a trigger.
    fn view_trigger(&self, namespace: &str, name: &str, state: &StoredTrigger) -> Result<v1::TriggerState, Status> {
        let exists = state.revision > 0;
        let (trigger, definition) = compiled(state)?;
        let warning = owned((namespace, name), state.applied_by.as_ref(), &definition).warning(&self.context).filter(|_| exists);
        let of_secret = secret_problem(&self.context, &self.context.system.secrets(), namespace, state.applied_by.as_ref(), &definition)
            .filter(|_| exists);
        let pause = state.pause.clone().map(|pause| v1::TriggerPause {
            since: Some(to_proto::time(Timestamp(pause.since_ms))),
            principal: pause.principal.map(to_proto::stored_principal),
            reason: pause.reason,
        });
        Ok(v1::TriggerState {
            trigger: Some(trigger),
            digest: data_encoding::HEXLOWER.encode(&state.digest),
            created_by: state.created_by.clone().map(to_proto::stored_principal),
            created_at: exists.then(|| to_proto::time(Timestamp(state.created_at_ms))),
            applied_by: state.applied_by.clone().map(to_proto::stored_principal),
            applied_at: exists.then(|| to_proto::time(Timestamp(state.applied_at_ms))),
            pause,
            path: if matches!(definition.source, Source::Posts) { format!("/hooks/{namespace}/{name}") } else { String::new() },
            poll: matches!(definition.source, Source::Polls(_)).then(|| {
                let log::StoredPoll { polls, cursor, polled_at_ms, events, .. } = state.poll.clone().unwrap_or_default();
                v1::PollState {
                    cursor: if cursor.is_empty() || sees_data(namespace) { cursor } else { r#""[redacted]""#.to_owned() },
                    polls,
                    polled_at: (polls > 0).then(|| to_proto::time(Timestamp(polled_at_ms))),
                    events,
                    run_id: poll::run_id(name),
                }
            }),
            failure: state
                .failure
                .clone()
                .filter(|_| !matches!(definition.source, Source::Posts))
                .map(|failure| v1::TriggerFailure { since: Some(to_proto::time(Timestamp(failure.since_ms))), message: failure.message }),
            warnings: warning.into_iter().chain(of_secret.map(quorus_language::Problem::as_warning)).map(resource::wire).collect(),
        })
    }

    /// Reads a trigger after a read barrier, so that it includes all acknowledged changes.
    async fn fresh_trigger(&self, namespace: &str, name: &str) -> Result<Option<StoredTrigger>, Status> {
        self.context.system_group()?.read_barrier().await.map_err(|_| errors::no_leader(0))?;
        self.context.system.trigger(namespace, name).map_err(|error| errors::internal(&error))
    }

    async fn existing_trigger(&self, namespace: &str, name: &str) -> Result<StoredTrigger, Status> {
        self.fresh_trigger(namespace, name).await?.ok_or_else(|| not_found(namespace, name))
    }
}

/// A trigger whose fields are valid.
pub(super) struct Checked {
    pub(super) apply: ApplyTrigger,
    definition: Definition,
}

impl Checked {
    pub(super) async fn of(context: &ServiceContext, mut trigger: v1::Trigger, principal: log::Principal) -> Result<Self, Status> {
        let definition = trigger::compile(&trigger).map_err(|problems| refused(&problems))?;
        let metadata = trigger.metadata.get_or_insert_default();
        named(&mut metadata.namespace, &metadata.name)?;
        let (namespace, name) = (metadata.namespace.clone(), metadata.name.clone());
        owned((&namespace, &name), Some(&principal), &definition).decide_when_applied(context).await?;
        let (bytes, digest) = trigger::canonical(&trigger);
        Ok(Self { apply: ApplyTrigger { namespace, name, definition: bytes, digest, principal: Some(principal) }, definition })
    }

    /// Judges the trigger among the workflows and secrets of `state`. Returns the warnings.
    pub(super) fn judge(&self, context: &ServiceContext, state: &Draft<'_>) -> Result<Vec<v1::Problem>, Status> {
        let Self { apply: ApplyTrigger { namespace, principal, .. }, definition } = self;
        let mut warnings: Vec<_> = secret_problem(context, &state.secrets, namespace, principal.as_ref(), definition).into_iter().collect();
        if !warnings.is_empty() && context.system.has_strict_rules() {
            return Err(refused(&warnings));
        }
        if let Some(start) = definition.start.as_ref().map(|start| &start.run)
            && state.workflow(namespace, &start.workflow, start.workflow_version).map_err(|error| errors::internal(&error))?.is_none()
        {
            let path = if definition.signal.is_some() { "spec.signal.start.workflow" } else { "spec.start.workflow" };
            let message = format!("workflow `{}` is not applied yet; events are refused until it is", start.workflow);
            warnings.push(quorus_language::Problem::error(path, "unknown-workflow", message));
        }
        let others = match &definition.source {
            Source::Posts => &[],
            Source::Ends(workflows) => workflows.as_slice(),
            Source::Polls(polls) => std::slice::from_ref(&polls.workflow),
        };
        for workflow in others {
            if state.workflow(namespace, workflow, 0).map_err(|error| errors::internal(&error))?.is_none() {
                let message = format!("workflow `{workflow}` is not applied yet, so the trigger gets no events from it");
                warnings.push(quorus_language::Problem::error("spec", "unknown-workflow", message));
            }
        }
        warnings.extend(recursion::trigger_cycle(context, state, (namespace, &self.apply.name), definition)?);
        if definition.auth.unsigned && !context.access.is_secure() {
            let message = "whoever reaches the HTTP port can start or signal runs";
            warnings.push(quorus_language::Problem::error("spec.auth.unsigned", "unsigned", message));
        }
        warnings.extend(self.consequences(context)?);
        Ok(warnings.into_iter().map(|problem| resource::wire(problem.as_warning())).collect())
    }

    fn consequences(&self, context: &ServiceContext) -> Result<Vec<quorus_language::Problem>, Status> {
        let ApplyTrigger { namespace, name, definition, digest, .. } = &self.apply;
        let known = context.system.trigger(namespace, name).map_err(|error| errors::internal(&error))?;
        if known.as_ref().is_some_and(|known| known.digest == *digest) {
            return Ok(Vec::new());
        }
        let spec = |bytes| trigger::decode(bytes).ok().and_then(|(trigger, _)| trigger.spec);
        let old = known.as_ref().and_then(|known| spec(known.definition.clone()));
        Ok(super::consequences::of_trigger(known.as_ref().zip(old.as_ref()), &spec(definition.clone()).unwrap_or_default()))
    }
}

/// What the strict rules have against a secret of a trigger. In an open cluster that matters only if they are on.
fn secret_problem(
    context: &ServiceContext,
    rules: &SecretBook,
    namespace: &str,
    applied_by: Option<&log::Principal>,
    definition: &Definition,
) -> Option<quorus_language::Problem> {
    let is_strict = context.system.has_strict_rules();
    let why =
        secret::not_allowed(context, rules, namespace, applied_by, &definition.auth).filter(|_| is_strict || context.access.is_secure())?;
    let effect = if is_strict {
        "so the trigger takes no events".to_owned()
    } else {
        format!("so the trigger takes no events after {STRICT_RULES}")
    };
    let hint = "a cluster-admin can write such a rule, see `quorus secrets apply --help`, or apply the trigger";
    Some(quorus_language::Problem::error("spec.auth", "secret-not-allowed", format!("{why}, {effect}")).with_hint(hint))
}

/// A cursor is a part of a run's output. Changes of a trigger return it, too, so the permission of the method says nothing.
fn sees_data(namespace: &str) -> bool {
    caller::serving(|serving| decide(&serving.caller, Permission::Data, Where::Namespace(namespace)).is_ok()).unwrap_or(true)
}

fn compiled(state: &StoredTrigger) -> Result<(v1::Trigger, Definition), Status> {
    trigger::decode(state.definition.clone())
        .map_err(|error| errors::status(Code::Internal, reason::INTERNAL, format!("the definition can't be read: {error}")))
}

fn change(namespace: &str, name: &str, who: Option<v1::Principal>, change: Change) -> SystemCommand {
    let (namespace, name) = (namespace.to_owned(), name.to_owned());
    SystemCommand::ChangeTrigger(ChangeTrigger { namespace, name, principal: Some(principal(who)), change: Some(change) })
}

/// Converts a client's principal. `verified` is always false, because a client can claim anything.
fn principal(principal: Option<v1::Principal>) -> log::Principal {
    codec::principal_to_proto(&from_proto::principal(principal))
}

fn not_found(namespace: &str, name: &str) -> Status {
    let message = format!("there is no trigger {name:?} in namespace {namespace:?}");
    errors::status(Code::NotFound, reason::TRIGGER_NOT_FOUND, message)
}

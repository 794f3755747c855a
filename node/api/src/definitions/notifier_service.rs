//! The gRPC service for notifiers: apply, list, delete and test. Changes go to the leader of group 0.

use futures::StreamExt as _;
use quorus_engine::Principal;
use quorus_node_automation::notifiers::{format::shown, message::Message, sender::Sender};
use quorus_node_request::wire::{RequestContext, errors, errors::reason, to_proto};
use quorus_node_service::ServiceContext;
use quorus_node_service::system::policies;
use quorus_node_state::system::SystemCommand;
use quorus_node_state::system::notifier_entry;
use quorus_proto::v1::{self, notifier_receiver::Receiver, notifier_service_server::NotifierService};
use tonic::{Code, Request, Response, Status};

use super::kind::{self, Key, Kind};
use crate::{Api, Reply};

/// Each receiver needs a connection.
const TESTED_AT_ONCE: usize = 32;

impl Kind for v1::Notifier {
    fn check(&self, _: &ServiceContext) -> Result<(), Status> {
        kind::refuse(quorus_language::notifier_problems(self))
    }

    fn command(key: &Key, definition: Option<Self>, principal: &Principal) -> Result<SystemCommand, Status> {
        Ok(kind::resource_command(notifier_entry(&key.name), definition, principal))
    }

    fn not_found(key: &Key) -> Status {
        errors::status(Code::NotFound, reason::NOTIFIER_NOT_FOUND, format!("there is no notifier with the name {:?}", key.name))
    }
}

#[quorus_macros::service]
impl NotifierService for Api {
    async fn apply_notifier(&self, request: Request<v1::ApplyNotifierRequest>) -> Reply<v1::ApplyNotifierResponse> {
        let request_context = RequestContext::of(&request);
        let (changed, revision) = kind::apply(&self.context, request, |request| (request.notifier, request.principal)).await?;
        let warnings = Box::pin(policies::confirm(&self.context, &request_context, revision)).await?.into_iter().collect();
        Ok(Response::new(v1::ApplyNotifierResponse { changed, revision, warnings }))
    }

    async fn delete_notifier(&self, request: Request<v1::DeleteNotifierRequest>) -> Reply<v1::DeleteNotifierResponse> {
        let (revision, _) =
            kind::delete::<v1::Notifier, _>(&self.context, request, |request| (Key::shared(request.name), request.principal)).await?;
        Ok(Response::new(v1::DeleteNotifierResponse { revision }))
    }

    async fn list_notifiers(&self, request: Request<v1::ListNotifiersRequest>) -> Reply<v1::ListNotifiersResponse> {
        let select = |key: &Key| {
            let book = self.context.system.resources();
            let listed = book.notifiers.iter().filter(|(name, _)| key.selects(name)).map(|(_, notifier)| v1::NotifierStatus {
                notifier: Some(notifier.resource.message.clone()),
                changed_at: Some(to_proto::time(notifier.changed_at)),
                changed_by: Some(to_proto::principal(&notifier.changed_by)),
            });
            Ok(listed.collect())
        };
        let (notifiers, left_out) =
            kind::list::<v1::Notifier, _, _>(&self.context, request, |request| Key::shared(request.name), select).await?;
        Ok(Response::new(v1::ListNotifiersResponse { notifiers, left_out }))
    }

    async fn test_notifier(&self, request: Request<v1::TestNotifierRequest>) -> Reply<v1::TestNotifierResponse> {
        let name = request.into_inner().name;
        let _permit = self.context.admission.change()?;
        self.context.port.read_barrier().await?;
        let book = self.context.system.resources();
        let notifier = book
            .notifiers
            .get(&name)
            .map(|notifier| notifier.resource.clone())
            .ok_or_else(|| v1::Notifier::not_found(&Key::shared(name.clone())))?;
        let sender = Sender::new(&self.context);
        let message = Message::test(&name, self.context.clock.now());
        let test = |receiver: v1::NotifierReceiver| {
            let (sender, message) = (sender.clone(), message.clone());
            async move {
                let mut answer = sender.send(&receiver, &message).await;
                // PagerDuty keeps an alert open until it is resolved, so the test resolves it.
                if answer.is_ok() && matches!(receiver.receiver, Some(Receiver::Pagerduty(_))) {
                    answer = sender.send(&receiver, &Message { over: true, ..message }).await;
                }
                let error = answer.err().map(|error| error.to_string()).unwrap_or_default();
                v1::TestedReceiver { receiver: shown(receiver.receiver.as_ref()), error }
            }
        };
        let receivers = futures::stream::iter(notifier.receivers().to_vec()).map(test).buffered(TESTED_AT_ONCE).collect().await;
        Ok(Response::new(v1::TestNotifierResponse { receivers }))
    }
}

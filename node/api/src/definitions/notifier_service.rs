//! The gRPC service for notifiers: apply, list, delete and test. Changes go to the leader of group 0.

use bytes::Bytes;
use prost::Message as _;
use quorus_engine::Formula;
use quorus_node_automation::notifiers::{format::shown, message::Message, sender::Sender};
use quorus_node_request::wire::{RequestContext, SizeLimit, errors, errors::reason, to_proto};
use quorus_node_service::system::change::{change_resource, check_extension, require_format};
use quorus_node_state::{formats::Format, system::notifier_entry};
use quorus_proto::v1::{self, notifier_receiver::Receiver, notifier_service_server::NotifierService};
use tonic::{Code, Request, Response, Status};

use crate::Api;

#[tonic::async_trait]
impl NotifierService for Api {
    async fn apply_notifier(&self, request: Request<v1::ApplyNotifierRequest>) -> Result<Response<v1::ApplyNotifierResponse>, Status> {
        let request_context = RequestContext::of(&request);
        let v1::ApplyNotifierRequest { notifier, principal } = request.into_inner();
        let _permit = self.context.admission.change()?;
        let notifier = notifier.ok_or_else(|| errors::invalid(vec![("notifier".into(), "is required".into())]))?;
        let problems = quorus_spec::notifier_problems(&notifier);
        if !problems.is_empty() {
            return Err(errors::invalid(problems));
        }
        let condition = notifier.spec.as_ref().and_then(|spec| Formula::compile(&spec.r#match, quorus_spec::NOTIFIER_ROOTS).ok());
        check_extension(&self.context, condition.and_then(|condition| condition.extension())).await?;
        if notifier.spec.as_ref().is_some_and(|spec| spec.group_by != 0) {
            require_format(&self.context, Format::V4, "the field `group_by` can be used").await?;
        }
        let name = notifier.metadata.as_ref().map(|metadata| metadata.name.clone()).unwrap_or_default();
        let (changed, revision) =
            change_resource(&self.context, &request_context, notifier_entry(&name), notifier.encode_to_vec().into(), principal).await?;
        Ok(Response::new(v1::ApplyNotifierResponse { changed, revision }))
    }

    async fn delete_notifier(&self, request: Request<v1::DeleteNotifierRequest>) -> Result<Response<v1::DeleteNotifierResponse>, Status> {
        let request_context = RequestContext::of(&request);
        let v1::DeleteNotifierRequest { name, principal } = request.into_inner();
        let _permit = self.context.admission.change()?;
        let (existed, revision) = change_resource(&self.context, &request_context, notifier_entry(&name), Bytes::new(), principal).await?;
        if existed { Ok(Response::new(v1::DeleteNotifierResponse { revision })) } else { Err(not_found(&name)) }
    }

    async fn list_notifiers(&self, request: Request<v1::ListNotifiersRequest>) -> Result<Response<v1::ListNotifiersResponse>, Status> {
        let size_limit = SizeLimit::of(request.metadata())?;
        let name = request.into_inner().name;
        let _permit = self.context.admission.read()?;
        self.context.port.read_barrier().await?;
        let book = self.context.system.resources();
        if !name.is_empty() && !book.notifiers.contains_key(&name) {
            return Err(not_found(&name));
        }
        let listed = book.notifiers.iter().filter(|(known, _)| name.is_empty() || **known == name);
        let mut notifiers: Vec<_> = listed
            .map(|(_, notifier)| v1::NotifierStatus {
                notifier: Some(notifier.resource.message.clone()),
                changed_at: Some(to_proto::time(notifier.changed_at)),
                changed_by: Some(to_proto::principal(&notifier.changed_by)),
            })
            .collect();
        let left_out = size_limit.cut(&mut notifiers);
        Ok(Response::new(v1::ListNotifiersResponse { notifiers, left_out }))
    }

    async fn test_notifier(&self, request: Request<v1::TestNotifierRequest>) -> Result<Response<v1::TestNotifierResponse>, Status> {
        let name = request.into_inner().name;
        let _permit = self.context.admission.change()?;
        self.context.port.read_barrier().await?;
        let book = self.context.system.resources();
        let notifier = book.notifiers.get(&name).map(|notifier| notifier.resource.clone()).ok_or_else(|| not_found(&name))?;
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
        let receivers = futures::future::join_all(notifier.receivers().iter().cloned().map(test)).await;
        Ok(Response::new(v1::TestNotifierResponse { receivers }))
    }
}

fn not_found(name: &str) -> Status {
    errors::status(Code::NotFound, reason::NOTIFIER_NOT_FOUND, format!("there is no notifier with the name {name:?}"))
}

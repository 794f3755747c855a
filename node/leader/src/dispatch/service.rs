//! The gRPC service that accepts links from the gateways of other nodes.

use futures::{Stream, StreamExt};
use quorus_node_base::backlog::without_yield;
use quorus_node_state::system::Marks;
use quorus_proto::peer::{LinkRequest, LinkResponse, dispatch_service_server::DispatchService, link_request, link_response};
use tonic::{Request, Response, Status, Streaming};

use super::{Dispatcher, link};

/// Accepts links from gateways.
pub struct LinkService {
    dispatcher: Dispatcher,
    marks: Marks,
}

impl LinkService {
    /// Creates the service for a dispatcher.
    pub fn new(dispatcher: Dispatcher, marks: Marks) -> Self {
        Self { dispatcher, marks }
    }
}

#[tonic::async_trait]
impl DispatchService for LinkService {
    type LinkStream = std::pin::Pin<Box<dyn Stream<Item = Result<LinkResponse, Status>> + Send>>;

    async fn link(&self, request: Request<Streaming<LinkRequest>>) -> Result<Response<Self::LinkStream>, Status> {
        let (sender, receiver) = tokio::sync::mpsc::unbounded_channel();
        // The first error ends the link. The gateway then opens a new link, and reports all its worker sessions again.
        let requests =
            request.into_inner().take_while(|item| std::future::ready(item.is_ok())).filter_map(|item| std::future::ready(item.ok()));
        let marks = self.marks.clone();
        let requests = requests.inspect(move |request| {
            if let Some(link_request::Message::Mark(mark)) = request.message {
                marks.learn(mark);
            }
        });
        quorus_tasks::short("link-stream", link::serve(self.dispatcher.clone(), requests, sender));
        let tell_mark = |mark| LinkResponse { message: Some(link_response::Message::Mark(mark)) };
        let responses = self.marks.clone().announce(without_yield(receiver), tell_mark);
        Ok(Response::new(Box::pin(responses.map(Ok))))
    }
}

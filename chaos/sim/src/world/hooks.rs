//! Brings posted events to the routes of a node's HTTP port. They don't pass the simulated network, so they also reach a node
//! that is cut off. An answer is lost if its node dies.

use std::time::Duration;

use parking_lot::Mutex;
use quorus_chaos_base::random::Rng;
use quorus_node::node::HttpParts;
use quorus_node_base::connection::ConnectedPeer;
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};
use tonic::codegen::http::Request;
use tower::ServiceExt as _;

use crate::features::secure;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// A request, and the way back for the status of its answer.
type Post = (Request<String>, oneshot::Sender<u16>);

/// The ports of all processes. Global, since a process has only one simulated world.
static PORTS: Mutex<Vec<mpsc::UnboundedSender<Post>>> = Mutex::new(Vec::new());

/// Opens the port of a node. It serves until the host that calls this goes down.
pub(crate) fn open() -> HttpParts {
    let parts = HttpParts::default();
    let (router, (port, mut posts)) = (parts.hooks.router(), mpsc::unbounded_channel::<Post>());
    PORTS.lock().push(port);
    tokio::task::spawn_local(async move {
        while let Some((request, status)) = posts.recv().await {
            let answer = router.clone().oneshot(request);
            tokio::task::spawn_local(async move { answer.await.map(|answer| status.send(answer.status().as_u16())) });
        }
    });
    parts
}

/// Posts an event for a trigger of the namespace `default` to any node. Returns the status, if there is an answer.
pub(crate) async fn post(trigger: &str, event: &Value, dice: &mut Rng) -> Option<u16> {
    let mut request = Request::post(format!("/hooks/default/{trigger}")).header("content-type", "application/json");
    if let Some(credentials) = secure::credentials() {
        let peer = ConnectedPeer { encrypted: true, ..ConnectedPeer::default() };
        request = request.header("authorization", format!("Bearer {}", credentials.clients)).extension(peer);
    }
    let (status, answer) = oneshot::channel();
    PORTS.lock().retain(|port| !port.is_closed());
    dice.pick(&PORTS.lock())?.send((request.body(event.to_string()).ok()?, status)).ok()?;
    tokio::time::timeout(ANSWER_WITHIN, answer).await.ok()?.ok()
}

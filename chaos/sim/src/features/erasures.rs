//! An operator who lets the nodes erase removed data again and again during the faults. That purges logs which other replicas
//! still need.

use std::{sync::Arc, time::Duration};

use quorus_sdk::{Client, Options, v1};

use super::{Feature, secure};
use crate::{
    scene::Scene,
    story::{self, Story},
};

/// The host of the operator.
pub(crate) const HOST: &str = "eraser";
/// The time between two erasures, and between two scrubs.
pub(crate) const EVERY: Duration = Duration::from_secs(9);

/// True if a seed has erasures and scrubs. In a secure cluster, the key of clients may not erase.
pub(crate) fn is_active(scene: &Scene) -> bool {
    scene.features.has(Feature::EarlyPurges) && !scene.features.has(Feature::Secure)
}

/// Asks for erasures until the faults end.
pub(crate) async fn run(scene: Arc<Scene>, story: Story) -> turmoil::Result {
    let client = Client::new(Options { endpoints: scene.endpoints(0), ..secure::client_options() })?;
    while story::now() < scene.turmoil {
        let started = client.start_erasure(v1::StartErasureRequest::default()).await;
        tokio::time::sleep(EVERY).await;
        if let (Ok(_), Ok(erasure)) = (started, client.get_erasure(v1::GetErasureRequest {}).await) {
            story.note(format_args!("erasure: {:?}", erasure.nodes.iter().map(v1::NodeErasure::state).collect::<Vec<_>>()));
            story.count("erasures.done", erasure.nodes.iter().filter(|node| node.state() == v1::ErasureState::Done).count());
        }
    }
    std::future::pending().await
}

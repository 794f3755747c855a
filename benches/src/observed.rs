//! What `--observed` applies to the cluster: an objective and a notifier for the runs of the load.

use anyhow::Context as _;
use quorus_proto::v1::{self, NotifierEvent, notifier_receiver::Receiver};
use quorus_sdk::Client;

use crate::workload::Applied;

/// The name of the objective and of the notifier.
const NAME: &str = "bench";
/// The receiver of the notifier. All measured runs succeed, so nothing is sent there.
const RECEIVER: &str = "http://127.0.0.1:9";

/// Applies both to the cluster. `workflows` are those of the load.
pub(crate) async fn apply(client: &Client, namespace: &str, workflows: &[Applied]) -> anyhow::Result<()> {
    let (api_version, metadata) = ("quorus/v1".to_owned(), v1::Metadata { name: NAME.to_owned(), ..v1::Metadata::default() });
    let in_namespace = v1::Metadata { namespace: namespace.to_owned(), ..metadata.clone() };
    let workflows = workflows.iter().map(|applied| applied.name.clone()).collect();
    let spec = v1::SloSpec { workflows, objective: 99.0, ..v1::SloSpec::default() };
    let slo = v1::Slo { api_version: api_version.clone(), kind: "Slo".to_owned(), metadata: Some(in_namespace), spec: Some(spec) };
    client.apply_slo(v1::ApplySloRequest { slo: Some(slo), principal: None }).await.context("applying the objective")?;

    let events = [NotifierEvent::Failed, NotifierEvent::Late, NotifierEvent::NeedsAttention, NotifierEvent::ApprovalWaits];
    let http = v1::HttpReceiver { url: RECEIVER.to_owned(), ..v1::HttpReceiver::default() };
    let spec = v1::NotifierSpec {
        on: events.map(i32::from).to_vec(),
        to: vec![v1::NotifierReceiver { receiver: Some(Receiver::Http(http)) }],
        ..v1::NotifierSpec::default()
    };
    let notifier = v1::Notifier { api_version, kind: "Notifier".to_owned(), metadata: Some(metadata), spec: Some(spec) };
    client.apply_notifier(v1::ApplyNotifierRequest { notifier: Some(notifier), principal: None }).await.context("applying the notifier")?;
    Ok(())
}

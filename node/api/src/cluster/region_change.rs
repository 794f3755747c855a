//! Drains regions, ends that, and says where leaders should be.

use std::collections::BTreeSet;

use quorus_node_request::wire::{RequestContext, errors, errors::reason, from_proto, limits};
use quorus_node_state::system::{ClusterInfo, MembersChange, SystemCommand};
use quorus_proto::v1;
use quorus_text::shell_word;
use tonic::{Code, Status};

use super::node_change::cluster_changed;
use crate::Api;

/// How many regions can be drained at a time. One record has all of them, with their reasons.
const DRAINED_MAX: usize = 32;

impl Api {
    /// Drains a region. Returns false if it was drained already.
    pub(super) async fn drain_a_region(&self, request_context: &RequestContext, request: v1::DrainRegionRequest) -> Result<bool, Status> {
        let (context, v1::DrainRegionRequest { region, reason, dry_run, principal }) = (&self.context, request);
        let _permit = context.admission.change()?;
        check_name(&region)?;
        errors::must(limits::short_reason(&reason) == reason, "reason", "has more than 4096 characters")?;
        if !self.needs_drain(&region).await? {
            return Ok(false);
        }
        let change =
            MembersChange::SetRegionDrained { region: region.clone(), drained: true, principal: from_proto::principal(principal), reason };
        if dry_run || cluster_changed(&context.port.propose_for(request_context, &SystemCommand::ChangeMembers(change)).await?)? {
            return Ok(true);
        }
        // Another request came first. It drained this region, or the last other one.
        if self.needs_drain(&region).await? { Err(errors::outcome_unknown()) } else { Ok(false) }
    }

    /// False if a region is drained already. Fails if it can't be drained.
    async fn needs_drain(&self, region: &str) -> Result<bool, Status> {
        let context = &self.context;
        context.port.read_barrier().await?;
        let cluster = context.system.cluster().ok_or_else(|| errors::no_leader(0))?;
        if cluster.drained_regions.contains_key(region) {
            return Ok(false);
        }
        errors::must(cluster.drained_regions.len() < DRAINED_MAX, "region", "can't be drained: 32 regions are drained already")?;
        if context.planner.stopped_without(&cluster, &context.host, region).is_empty() {
            return Ok(true);
        }
        let message = format!("the cluster would not survive the loss of {region}: {}", remedy(&cluster, region));
        Err(errors::status(Code::FailedPrecondition, reason::NEEDS_MAJORITY, message))
    }

    /// Ends the drain of a region. Returns false if it was not drained.
    pub(super) async fn undrain_a_region(
        &self,
        request_context: &RequestContext,
        request: v1::UndrainRegionRequest,
    ) -> Result<bool, Status> {
        let (context, v1::UndrainRegionRequest { region, principal }) = (&self.context, request);
        let _permit = context.admission.change()?;
        check_name(&region)?;
        let change =
            MembersChange::SetRegionDrained { region, drained: false, principal: from_proto::principal(principal), reason: String::new() };
        cluster_changed(&context.port.propose_for(request_context, &SystemCommand::ChangeMembers(change)).await?)
    }

    /// Changes the regions in which leaders should be.
    pub(super) async fn change_leader_regions(
        &self,
        request_context: &RequestContext,
        mut regions: Vec<String>,
    ) -> Result<v1::SetLeaderRegionsResponse, Status> {
        let context = &self.context;
        // An empty name stands for no region: `quorus cluster set leader-regions ""`. A region counts where it is named first.
        let mut named = BTreeSet::new();
        regions.retain(|region| !region.is_empty() && named.insert(region.clone()));
        let _permit = context.admission.change()?;
        context.port.read_barrier().await?;
        let cluster = context.system.cluster().ok_or_else(|| errors::no_leader(0))?;
        let is_known = |region: &String| cluster.nodes.values().any(|node| node.labels.get("region") == Some(region));
        let unknown = regions.iter().filter(|region| !is_known(region)).cloned().collect();
        let change = MembersChange::SetLeaderRegions { regions };
        let changed = cluster_changed(&context.port.propose_for(request_context, &SystemCommand::ChangeMembers(change)).await?)?;
        Ok(v1::SetLeaderRegionsResponse { changed, unknown })
    }
}

fn check_name(region: &str) -> Result<(), Status> {
    errors::must(!region.is_empty() && region.len() <= 256, "region", "is required, at most 256 characters")
}

/// What would let the cluster survive the loss of a region.
fn remedy(cluster: &ClusterInfo, region: &str) -> String {
    let with_nodes = |drained: &&String| cluster.nodes.values().any(|node| node.region() == *drained);
    if let Some(drained) = cluster.drained_regions.keys().find(with_nodes) {
        return format!("{drained} is drained, too; use `quorus regions undrain {}` first", shell_word(drained));
    }
    if cluster.nodes.values().all(|node| node.region() == region) {
        return "all nodes are there; let nodes of other regions join first".to_owned();
    }
    match cluster.two_regions().into_iter().flatten().find(|other| *other != region && cluster.majority_region() != Some(other)) {
        Some(other) => format!("move the majorities first, with `quorus regions switch {}`", shell_word(other)),
        None => "`quorus cluster status` shows the silent nodes, and the replicas that still have to move".to_owned(),
    }
}

//! Lists the namespaces, and serves a request in each of them.

use std::{collections::BTreeSet, sync::Arc};

use futures::future::try_join_all;
use quorus_node_access::{Permission, Where, decide};
use quorus_node_request::{
    caller::{self, Serving},
    wire::{RequestContext, errors},
};
use quorus_node_state::query::{self, RunFilter};
use quorus_proto::v1::{self, index_service_client::IndexServiceClient};
use tonic::Status;

use crate::{ServiceContext, route::spread::Spread};

/// The namespaces that are in use, and that the caller may read.
pub async fn list(context: &ServiceContext, request_context: &RequestContext) -> Result<BTreeSet<String>, Status> {
    let Spread { here, elsewhere } = Spread::of(context, request_context, &RunFilter::default())?;
    let mut names = context.system.namespaces().map_err(|error| errors::internal(&error))?;
    for &shard in &here {
        names.extend(context.store(shard).namespaces().map_err(|error| errors::internal(&error))?);
    }
    context.check_still_here(&here, request_context)?;
    let mut asked = Vec::new();
    for (node, shards) in elsewhere {
        let channel = context.peers.channel(node).map_err(errors::no_address)?;
        let forwarded = Spread::forward(request_context, &shards, v1::ListNamespacesRequest {});
        asked.push(async move { IndexServiceClient::new(channel).list_namespaces(forwarded).await });
    }
    for answer in try_join_all(asked).await.map_err(errors::of_other_node)? {
        names.extend(answer.into_inner().namespaces.into_iter().map(|namespace| namespace.name));
    }
    names.retain(|name| may(Permission::Read, name));
    Ok(names)
}

/// The namespaces in which the caller may search with this filter. If it is refused in all, the result has them all, so that
/// the search fails with the reason.
pub async fn to_search(context: &ServiceContext, request_context: &RequestContext, filter: &str) -> Result<BTreeSet<String>, Status> {
    let filter = query::parse("", filter, context.clock.now()).map_err(|error| errors::invalid_field("filter", error.to_string()))?;
    let mut names = list(context, request_context).await?;
    if filter.without_search_values().is_none() && names.iter().any(|name| may(Permission::Data, name)) {
        names.retain(|name| may(Permission::Data, name));
    }
    Ok(names)
}

/// Does a part of the current request with the permissions that its caller has in this namespace.
pub async fn within<T>(namespace: &str, part: impl Future<Output = T>) -> T {
    let Some(caller) = caller::serving(|serving| serving.caller.clone()) else { return part.await };
    let serving = Serving { caller, namespace: namespace.to_owned(), hides_data: !may(Permission::Data, namespace), ..Serving::default() };
    Arc::new(serving).run(part).await
}

fn may(permission: Permission, namespace: &str) -> bool {
    caller::serving(|serving| decide(&serving.caller, permission, Where::Namespace(namespace)).is_ok()).unwrap_or(true)
}

//! Finds out how a node gets into its cluster, if its settings allow both ways: to make it, and to join it.

use quorus_node_base::{
    config::Config,
    folder::identity::{self, Identity, IdentityError},
    observe::Readiness,
    trust::{JoinToken, Trust},
};
use quorus_node_cluster::{
    founding::{Founding, Role},
    restore,
};
use quorus_raft::Peers;

use super::{Error, notice::absolute, open::open_system};
use crate::{platform, platform::Platform};

/// The number of the node that makes a cluster. No node that joins gets it.
const FOUNDER: u64 = 1;

/// Returns the settings for one of the two ways. With an empty data folder, this waits for the other nodes.
pub(super) async fn choose(platform: &Platform, config: Config, peers: &Peers, readiness: &Readiness) -> Result<Config, Error> {
    let disk = &*platform.disk;
    if !identity::is_empty(disk).map_err(IdentityError::from)? {
        // A node that was stopped while it made the cluster goes on with that.
        let is_founder = Identity::stored(disk)?.is_some_and(|own| own.node_id == FOUNDER);
        let goes_on = restore::is_interrupted(disk)? || (is_founder && open_system(platform, &config)?.cluster().is_none());
        return Ok(if goes_on { of_founder(config) } else { of_member(config) });
    }
    let token = join_token(&config, &platform.trust)?;
    let founding = Founding {
        nodes: &config.join,
        advertise: &config.advertise,
        token: token.as_ref(),
        trust: &platform.trust,
        peers,
        clock: &*platform.clock,
    };
    let role = founding.role(&*platform.listener, &readiness.check("cluster")).await;
    Ok(match role.map_err(|source| platform::listen_error(config.listen, source))? {
        Role::Founder => {
            tracing::info!("makes a new cluster in the data folder {}, because no node has one", absolute(&config.node.data_dir).display());
            of_founder(config)
        }
        Role::Member => Config { restore: None, ..of_member(config) },
    })
}

/// The token with which this node joins, if it has one.
pub(super) fn join_token(config: &Config, trust: &Trust) -> Result<Option<JoinToken>, Error> {
    Ok(match trust.credentials() {
        Some(credentials) => Some(credentials.token()?),
        None => JoinToken::given(config.token_file.as_deref())?,
    })
}

fn of_founder(mut config: Config) -> Config {
    config.node.id = FOUNDER;
    Config { join: Vec::new(), peers: [(FOUNDER, config.advertise.clone())].into(), bootstrap_expect: 1, ..config }
}

fn of_member(config: Config) -> Config {
    Config { secure: false, asks_for_cluster: false, ..config }
}

//! Tells the operator if a start makes a cluster, or makes none although the settings are about a new one.

use std::path::{self, Path, PathBuf};

use quorus_node_base::{config::Config, trust::Security};

/// A line for the log.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Notice {
    Info(String),
    Warning(String),
}

impl Notice {
    /// The notice for a start, if it needs one. `cluster` is the security of the cluster that the data folder belongs to, and
    /// `None` if it belongs to none yet.
    pub(super) fn of(config: &Config, cluster: Option<Security>) -> Option<Self> {
        let folder = absolute(&config.node.data_dir);
        let folder = folder.display();
        match cluster {
            // The node joins, or restores, or must not make a cluster. Each of these has log lines of its own.
            None if config.bootstrap_expect == 0 || config.restore.is_some() => None,
            None if config.asks_for_cluster => Some(Self::Info(format!("makes a new cluster in the data folder {folder}"))),
            None => Some(Self::Warning(format!(
                "MAKES A NEW CLUSTER, because the data folder {folder} is new and --join is not given. If this node is to be part of an \
                 existing cluster, stop it and delete that folder. Then start it with its former folder (--data-dir), or with --join. \
                 --init silences this warning"
            ))),
            Some(security) if config.secure && security < Security::Secure => Some(Self::Warning(format!(
                "--secure has no effect, because the cluster in the data folder {folder} exists and is {security}. `quorusd trust adopt` \
                 and `quorus cluster set security` protect an existing cluster"
            ))),
            Some(_) if config.secure && config.peers.len() == 1 && config.credentials_dir.is_none() => Some(Self::Info(format!(
                "the cluster in the data folder {folder} exists, and only its first start prints a join token. For a new token, make a \
                 key with `quorusd trust admin --data-dir {folder}`, and use it for `quorus nodes token` on this machine"
            ))),
            Some(_) => None,
        }
    }

    pub(super) fn log(self) {
        match self {
            Self::Info(text) => tracing::info!("{text}"),
            Self::Warning(text) => tracing::warn!("{text}"),
        }
    }
}

/// The path of a data folder for the log. A relative one follows the working folder, which the reader of a log does not know.
pub(crate) fn absolute(folder: &Path) -> PathBuf {
    path::absolute(folder).unwrap_or_else(|_| folder.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_that_nobody_asked_for_is_a_warning_with_the_absolute_path() {
        let plain = Config::alone(1, "quorus-data");
        let path = std::env::current_dir().unwrap().join("quorus-data").display().to_string();
        assert!(matches!(Notice::of(&plain, None), Some(Notice::Warning(text)) if text.contains("NEW CLUSTER") && text.contains(&path)));
        assert!(matches!(Notice::of(&Config { asks_for_cluster: true, ..plain.clone() }, None), Some(Notice::Info(_))));
        assert_eq!(Notice::of(&Config { bootstrap_expect: 0, ..plain.clone() }, None), None, "it joins");
        assert_eq!(Notice::of(&plain, Some(Security::Open)), None);
    }

    #[test]
    fn a_repeated_start_with_secure_says_how_to_get_a_token_or_that_the_cluster_is_open() {
        let secure = Config { asks_for_cluster: true, secure: true, ..Config::alone(1, "/data") };
        let Some(Notice::Info(hint)) = Notice::of(&secure, Some(Security::Secure)) else { panic!("there is no hint") };
        assert!(hint.contains("`quorusd trust admin --data-dir /data`") && hint.contains("`quorus nodes token`"), "{hint}");
        assert!(matches!(Notice::of(&secure, Some(Security::Open)), Some(Notice::Warning(text)) if text.contains("is open")));
    }
}

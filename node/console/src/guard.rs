//! Protects the console against requests that other sites make a browser send. [`quorus_node_access::browser`]
//! recognises them.

use quorus_node_access::browser::is_looked_up;
use quorus_node_base::config::ConsoleMode;

/// The facts about a request that the guard checks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Circumstances<'r> {
    /// True if the cluster has access rules and knows who sends the request.
    pub(super) secure: bool,
    /// True if the request comes from this machine.
    pub(super) local: bool,
    /// The header `Host`. Empty if there is none.
    pub(super) host: &'r str,
}

impl Circumstances<'_> {
    /// Why the request is refused. `None` if it is not.
    pub(super) fn refusal(&self) -> Option<String> {
        let is_safe = self.secure || !self.local || !is_looked_up(self.host);
        (!is_safe).then(|| {
            format!(
                "The browser opened this machine under the name {}. That could be an attack by another site. Open the console at http://localhost. \
                 If a proxy on this machine sent the request, configure it to set the header Host to localhost.",
                self.host
            )
        })
    }

    /// Why the console allows no changes for this request. `None` if it allows them.
    pub(super) fn read_only(&self, mode: ConsoleMode) -> Option<&'static str> {
        match mode {
            ConsoleMode::Write if self.secure || self.local => None,
            ConsoleMode::Write => Some("In an open cluster, the console allows changes only from the machine of the node."),
            ConsoleMode::Off | ConsoleMode::Read => {
                Some("This console is read-only. The node's setting `console = \"write\"` allows changes.")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_foreign_host_name_for_this_machine_is_refused_in_an_open_cluster() {
        let here = |host| Circumstances { secure: false, local: true, host };
        for host in ["localhost:8401", "127.0.0.1:8401", "[::1]:8401", "dev.localhost", "LOCALHOST", "10.0.0.7", ""] {
            assert_eq!(here(host).refusal(), None, "{host}");
        }
        for host in ["evil.example.org:8401", "localhost.example.org"] {
            assert!(here(host).refusal().is_some_and(|why| why.contains(host)), "{host}");
            assert_eq!(Circumstances { secure: true, ..here(host) }.refusal(), None);
            assert_eq!(Circumstances { local: false, ..here(host) }.refusal(), None);
        }
    }

    #[test]
    fn changes_need_a_secure_cluster_or_the_same_machine() {
        let of = |secure, local| Circumstances { secure, local, host: "localhost" };
        assert!(of(true, false).read_only(ConsoleMode::Write).is_none() && of(false, true).read_only(ConsoleMode::Write).is_none());
        assert!(of(false, false).read_only(ConsoleMode::Write).is_some());
        assert!(of(true, true).read_only(ConsoleMode::Read).is_some());
    }
}

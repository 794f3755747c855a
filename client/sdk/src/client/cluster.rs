//! Calls about the cluster as a whole, which build their request themselves.

use quorus_proto::v1;

use super::{Client, plain::rpc};
use crate::Error;

impl Client {
    /// Returns the status of the cluster, as the answering node sees it.
    pub async fn cluster_status(&self) -> Result<v1::GetClusterStatusResponse, Error> {
        let request = v1::GetClusterStatusRequest {};
        self.call(request, rpc!(cluster_service_client::ClusterServiceClient::get_cluster_status)).await
    }

    /// Compares the replicas of a shard at one entry of its log. Each of them reads the whole shard for that.
    pub async fn compare_replicas(&self, shard: u32) -> Result<v1::CompareReplicasResponse, Error> {
        let request = v1::CompareReplicasRequest { shard, index: 0 };
        self.call(request, rpc!(cluster_service_client::ClusterServiceClient::compare_replicas)).await
    }

    /// Returns what a bug report needs of one node.
    pub async fn diagnostics(&self, node_id: u64) -> Result<v1::GetDiagnosticsResponse, Error> {
        let request = v1::GetDiagnosticsRequest { node_id };
        self.call(request, rpc!(cluster_service_client::ClusterServiceClient::get_diagnostics)).await
    }

    /// Returns the nodes of the cluster with their addresses and labels, as the answering node knows
    /// them. Costs much less than [`Client::cluster_status`].
    pub async fn list_nodes(&self) -> Result<v1::ListNodesResponse, Error> {
        let request = v1::ListNodesRequest {};
        self.call(request, rpc!(cluster_service_client::ClusterServiceClient::list_nodes)).await
    }

    /// Lists the keys, without what is secret.
    pub async fn list_keys(&self) -> Result<v1::ListKeysResponse, Error> {
        self.call(v1::ListKeysRequest {}, rpc!(access_service_client::AccessServiceClient::list_keys)).await
    }

    /// Says who the caller is for the cluster.
    pub async fn who_am_i(&self) -> Result<v1::WhoAmIResponse, Error> {
        self.call(v1::WhoAmIRequest {}, rpc!(access_service_client::AccessServiceClient::who_am_i)).await
    }

    /// Returns which permission each method needs, and which roles have it.
    pub async fn access_matrix(&self) -> Result<v1::GetAccessMatrixResponse, Error> {
        let request = v1::GetAccessMatrixRequest {};
        self.call(request, rpc!(access_service_client::AccessServiceClient::get_access_matrix)).await
    }

    /// Returns where people can log in.
    pub async fn login_issuers(&self) -> Result<v1::GetLoginResponse, Error> {
        self.call(v1::GetLoginRequest {}, rpc!(access_service_client::AccessServiceClient::get_login)).await
    }

    /// Returns how connections are protected, and which nodes have a certificate.
    pub async fn trust(&self) -> Result<v1::GetTrustResponse, Error> {
        let request = v1::GetTrustRequest {};
        self.call(request, rpc!(trust_service_client::TrustServiceClient::get_trust)).await
    }

    /// Returns all hashes of audit logs that the cluster has noted.
    pub async fn audit_hashes(&self) -> Result<Vec<v1::AuditHash>, Error> {
        let (mut hashes, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = v1::ListAuditHashesRequest { node_id: 0, page_token };
            let page = self.call(request, rpc!(audit_log_service_client::AuditLogServiceClient::list_audit_hashes)).await?;
            hashes.extend(page.hashes);
            if page.next_page_token.is_empty() {
                return Ok(hashes);
            }
            page_token = page.next_page_token;
        }
    }

    /// Returns how far the backup is.
    pub async fn backup_status(&self) -> Result<v1::GetBackupStatusResponse, Error> {
        let request = v1::GetBackupStatusRequest {};
        self.call(request, rpc!(backup_service_client::BackupServiceClient::get_backup_status)).await
    }

    /// Returns what can be restored from a backup; from that of the cluster if `url` is empty.
    pub async fn list_backups(&self, url: String) -> Result<v1::ListBackupsResponse, Error> {
        let request = v1::ListBackupsRequest { url };
        self.call(request, rpc!(backup_service_client::BackupServiceClient::list_backups)).await
    }

    /// Returns the backup from which the cluster was restored, and the steps that are in doubt.
    pub async fn restore_report(&self) -> Result<v1::GetRestoreReportResponse, Error> {
        let request = v1::GetRestoreReportRequest {};
        self.call(request, rpc!(restore_service_client::RestoreServiceClient::get_restore_report)).await
    }
}

//! Gives a restored cluster the protection that the old one had, at the restored mark or at the end of the backup.
//!
//! A held cluster can be read. So the mode of security and the access rules must be right before the node serves. Other
//! later changes, such as the rules of a secret, take effect only after the release. The report lists them.
//!
//! The rules at the end of the backup are not taken as they are, because a thief may have added keys. The new cluster
//! gives only the rights that both states give.

use bytes::Bytes;
use quorus_node_base::trust::{self, FROM_FILES, KeptRoot, Security};
use quorus_node_request::definitions::timing::rfc3339;
use quorus_node_state::system::{Certified, RootInfo, TrustInfo, Withdrawal};
use quorus_proto::log::{self, RestoreReport, StoredChange, UndoneChange};

use super::{RestoreError, Restoring, latest::Latest};

/// Maximum number of withdrawals, and of undone changes, that are listed. The others are only counted.
const CHANGES_LISTED_MAX: usize = 1_000;

impl Restoring<'_> {
    /// Makes the certificates of the new cluster, and returns what group 0 has to record of them. `restored` is the mode
    /// at the mark. Join tokens of the old cluster are dropped.
    pub(super) fn certificates(
        &self,
        restored: Security,
        latest: &TrustInfo,
        kept: Option<KeptRoot>,
        warnings: &mut Vec<String>,
    ) -> Result<TrustInfo, RestoreError> {
        let wanted = if self.config.secure { Security::Secure } else { Security::Open };
        let security = restored.max(latest.security).max(wanted);
        let last_issuer = latest.issuers.keys().last().copied();
        if security == Security::Open && last_issuer.is_none() {
            return Ok(TrustInfo::default());
        }
        let is_kept = kept.is_some();
        self.trust.found_restored(security, kept, last_issuer.unwrap_or(0) + 1, self.clock.now())?;
        let (held, _) = self.trust.progress();
        let number = if held == FROM_FILES { 1 } else { held };
        let issuer = self.trust.issuer(held).ok_or(trust::Error::NoIssuer)?;
        let mut record = TrustInfo {
            security,
            issuers: [(number, Bytes::from(issuer))].into(),
            certified: [(self.config.node.id, Certified { newest_issuer: held, signed_by: held, ..Certified::default() })].into(),
            ..TrustInfo::default()
        };
        if is_kept {
            record.roots.clone_from(&latest.roots);
        } else if let Some((roots, _)) = self.trust.share() {
            record.roots.insert(number, RootInfo { certificate: roots.newest().to_vec().into(), link: Bytes::new() });
            let how = if latest.roots.is_empty() { "tls.cert, tls.key and tls.ca" } else { "--restore-root-key" };
            let or_else = last_issuer.map(|_| format!(". To avoid that, restore again into an empty data folder, with {how}"));
            warnings.push(format!(
                "the cluster has a new root, so all clients and workers need the file {}{}",
                self.trust.ca_file().unwrap_or_default().display(),
                or_else.unwrap_or_default()
            ));
        }
        Ok(record)
    }
}

/// Adds to the report what happened in group 0 after the mark, and writes it to the log. `security` is the mode of the new
/// cluster.
pub(super) fn report(latest: &Latest, withdrawals: &[Withdrawal], security: Security, report: &mut RestoreReport) {
    report.known_until_ms = latest.until.0;
    report.withdrawn_count = withdrawals.len() as u64;
    for Withdrawal { name, what, .. } in withdrawals {
        tracing::info!(entry = name, "stays withdrawn: {what}");
        if report.withdrawn.len() < CHANGES_LISTED_MAX {
            report.withdrawn.push(log::Withdrawal { name: name.clone(), what: what.clone() });
        }
    }
    let undone: Vec<_> = latest.changes.iter().filter(|change| !is_carried_over(change, security)).collect();
    report.undone_count = undone.len() as u64;
    report.undone = undone.into_iter().take(CHANGES_LISTED_MAX).map(undone_change).collect();
    tracing::info!(undone = report.undone_count, "the backup has the revocations until {}; repeat later ones", rfc3339(latest.until));
    if latest.missing > 0 {
        report.warnings.push(format!(
            "{} records of group 0 after the restored time are missing or can't be read. If they revoked a credential or a role, it works \
             again: check `quorus auth keys list` and `quorus auth list`",
            latest.missing
        ));
    }
    for warning in &report.warnings {
        tracing::warn!("{warning}");
    }
}

fn is_carried_over(change: &StoredChange, security: Security) -> bool {
    match change.what.as_str() {
        "RevokeCredential" | "DeleteAccess" => true,
        "SetSecurity" => change.name == security.to_string(),
        _ => false,
    }
}

fn undone_change(change: &StoredChange) -> UndoneChange {
    let StoredChange { time_ms, what, namespace, name, origin, .. } = change.clone();
    UndoneChange { time_ms, what, namespace, name, subject: origin.unwrap_or_default().subject }
}

//! The definitions as they would be after some commands. The commands are applied by the code of the replicas, in memory. So a
//! dry run ends as the real change would.

use std::{fmt, ops::ControlFlow, sync::Arc};

use bytes::Bytes;
use prost::Message as _;
use quorus_engine::Timestamp;
use quorus_language::applying::{Kind, SET_LABEL};
use quorus_proto::{
    log::{self, access_entry, objective_entry},
    v1,
};

use super::{
    FlowState, ResourceBook, SYSTEM_GROUP, SecretBook, SystemAnswer, SystemCommand, SystemStore, WorkflowVersion, commit,
    replica::{AppliedAt, Pending, carry_out},
    resource, secret, workflow,
};
use crate::{
    codec::decode,
    store::{
        StoreError,
        definition::visit_versions,
        key::{Family, KeyReader, KeyWriter},
        overlay::Overlay,
        reader::Reader,
    },
};

/// The state of group 0 after some commands.
pub struct Draft<'a> {
    overlay: Overlay<'a>,
    /// The answer to each command.
    pub answers: Vec<SystemAnswer>,
    /// Notifiers, calendars and policies.
    pub resources: Arc<ResourceBook>,
    /// The rules for secrets.
    pub secrets: Arc<SecretBook>,
    /// The limits.
    pub flow: Arc<FlowState>,
}

/// Names a definition of any kind.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DefinitionKey {
    /// Its kind.
    pub kind: &'static Kind,
    /// Empty if the whole cluster shares the kind.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

/// Shows the kind and the name.
impl fmt::Display for DefinitionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} `{}`", self.kind, self.name)
    }
}

/// A definition of any kind. Of a workflow, the latest version.
#[derive(Clone, Debug)]
pub struct StoredDefinition {
    /// Its kind and name.
    pub key: DefinitionKey,
    /// The encoded message of its kind.
    pub encoded: Bytes,
}

/// All kinds have their metadata in the same field.
#[derive(Clone, PartialEq, prost::Message)]
struct OnlyMetadata {
    #[prost(message, optional, tag = "3")]
    metadata: Option<v1::Metadata>,
}

impl StoredDefinition {
    /// The label with its set.
    pub fn set_label(&self) -> Option<String> {
        OnlyMetadata::decode(self.encoded.clone()).ok()?.metadata?.labels.remove(SET_LABEL)
    }
}

impl SystemStore {
    /// The state after commands that apply and delete definitions. Without commands, it is the state of this replica.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn draft(&self, commands: &[SystemCommand], time: Timestamp) -> Result<Draft<'_>, StoreError> {
        let (mut overlay, mut pending) = (Overlay::new(self.disk()), Pending::default());
        let at = AppliedAt { index: self.revision() + 1, time, format: self.format() };
        let answers = commands.iter().map(|command| carry_out(self, &mut overlay, at, None, command.clone(), &mut pending));
        Ok(Draft {
            answers: answers.collect::<Result<_, _>>()?,
            resources: if pending.resources { Arc::new(resource::read(&overlay, &self.policies())?) } else { self.resources() },
            secrets: if pending.secrets { Arc::new(secret::read(&overlay)?) } else { self.secrets() },
            flow: if pending.flow.switched { Arc::new(FlowState::read(&overlay)?) } else { self.flow() },
            overlay,
        })
    }
}

impl Draft<'_> {
    /// A version of a workflow; 0 is the latest. Damage is no error: see [`WorkflowVersion::is_damaged`].
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn workflow(&self, namespace: &str, name: &str, version: u64) -> Result<Option<WorkflowVersion>, StoreError> {
        workflow::listed(&self.overlay, namespace, name, version)
    }

    /// A shared template.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn template(&self, namespace: &str, name: &str) -> Result<Option<super::StoredTemplate>, StoreError> {
        super::template::get(&self.overlay, namespace, name)
    }

    /// The shared templates of a namespace, or of all namespaces.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn templates(&self, namespace: Option<&str>) -> Result<Vec<super::StoredTemplate>, StoreError> {
        super::template::all(&self.overlay, namespace)
    }

    /// The bytes of all readable versions of a namespace's workflows, and of its templates.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn workflow_bytes(&self, namespace: &str) -> Result<u64, StoreError> {
        let mut bytes = 0;
        let mut count = |row: &[u8]| {
            bytes += row.len() as u64;
            Ok(ControlFlow::Continue(()))
        };
        visit_versions(&self.overlay, Some(namespace), |row| count(&row))?;
        self.overlay.visit(&KeyWriter::new(SYSTEM_GROUP, Family::Template, 0).text(namespace).range(), |_, row| count(row))?;
        Ok(bytes)
    }

    /// All sets that were applied in commits.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn sets(&self) -> Result<Vec<log::StoredSet>, StoreError> {
        commit::sets(&self.overlay)
    }

    /// The definitions of a namespace, or of all namespaces.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn definitions(&self, namespace: Option<&str>) -> Result<Vec<StoredDefinition>, StoreError> {
        self.read(&[Family::Workflow, Family::Schedule, Family::Trigger, Family::Objective, Family::Template], namespace, true)
    }

    /// The definitions that the whole cluster shares.
    ///
    /// # Errors
    /// If the disk fails, or has data that this version can't read.
    pub fn shared_definitions(&self) -> Result<Vec<StoredDefinition>, StoreError> {
        self.read(&[Family::Limit, Family::Secret, Family::Access, Family::Resource], None, false)
    }

    fn read(&self, families: &[Family], only: Option<&str>, has_namespace: bool) -> Result<Vec<StoredDefinition>, StoreError> {
        let mut found = Vec::new();
        for &family in families {
            let prefix = only.into_iter().fold(KeyWriter::new(SYSTEM_GROUP, family, 0), KeyWriter::text);
            self.overlay.visit(&prefix.range(), |key, value| {
                let mut key = KeyReader::new(key)?;
                let namespace = if has_namespace { key.text()? } else { String::new() };
                let entry = key.last_text()?;
                if let Some((kind, name, encoded)) = self.definition(family, &namespace, entry, Bytes::copy_from_slice(value))? {
                    found.push(StoredDefinition { key: DefinitionKey { kind, namespace, name: name.to_owned() }, encoded });
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(found)
    }

    /// The definition in a row. `None` if the row has something else, such as an override.
    fn definition<'e>(
        &self,
        family: Family,
        namespace: &str,
        entry: &'e str,
        row: Bytes,
    ) -> Result<Option<(&'static Kind, &'e str, Bytes)>, StoreError> {
        let prefixed = || entry.split_once('/').unwrap_or_default();
        let ((noun, name), encoded) = match family {
            Family::Workflow => (("workflow", entry), workflow::listed(&self.overlay, namespace, entry, 0)?.map(|latest| latest.workflow)),
            Family::Schedule => (("schedule", entry), Some(decode::<log::StoredSchedule>("schedule", row)?.definition)),
            Family::Trigger => (("trigger", entry), Some(decode::<log::StoredTrigger>("trigger", row)?.definition)),
            Family::Template => (("template", entry), Some(decode::<log::StoredResource>("template", row)?.resource)),
            Family::Limit => (("limit", entry), decode::<log::StoredLimit>("limit", row)?.limit),
            Family::Secret => (("secret", entry), decode::<log::StoredSecret>("secret", row)?.secret),
            Family::Objective => match decode::<log::StoredObjective>("objective", row)?.entry.and_then(|entry| entry.entry) {
                Some(objective_entry::Entry::Slo(encoded) | objective_entry::Entry::Maintenance(encoded)) => (prefixed(), Some(encoded)),
                _ => return Ok(None),
            },
            Family::Access => match decode::<log::StoredAccess>("access rule", row)?.entry.and_then(|entry| entry.entry) {
                Some(access_entry::Entry::Access(encoded)) => (prefixed(), Some(encoded)),
                _ => return Ok(None),
            },
            _ => (prefixed(), Some(decode::<log::StoredResource>("resource", row)?.resource)),
        };
        Ok(Kind::with_noun(noun).zip(encoded).map(|(kind, encoded)| (kind, name, encoded)))
    }
}

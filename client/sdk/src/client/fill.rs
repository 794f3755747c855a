//! Fills in the fields that a caller has left empty. Each function has the name of its field.

use quorus_proto::v1;

use super::Client;

pub(super) fn namespace(client: &Client, namespace: &mut String) {
    if namespace.is_empty() {
        namespace.clone_from(&client.options().namespace);
    }
}

pub(super) fn principal(client: &Client, principal: &mut Option<v1::Principal>) {
    if principal.is_none() {
        principal.clone_from(&client.options().principal);
    }
}

/// With an id, the repetitions of a request take no effect twice.
pub(super) fn request_id(_: &Client, id: &mut String) {
    if id.is_empty() {
        *id = uuid::Uuid::new_v4().to_string();
    }
}

/// Defines the functions for definitions that belong to a namespace.
macro_rules! definitions {
    ($($field:ident: $kind:ident),*) => { $(
        pub(super) fn $field(client: &Client, definition: &mut Option<v1::$kind>) {
            if let Some(definition) = definition {
                namespace(client, &mut definition.metadata.get_or_insert_default().namespace);
            }
        }
    )* };
}

definitions!(schedule: Schedule, trigger: Trigger, slo: Slo, maintenance: Maintenance, template: StepTemplate);

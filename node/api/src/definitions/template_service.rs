//! The service for shared templates, and the search for those that a workflow uses.
//!
//! Invariant: a template reaches only callers who may read its namespace, and the namespaces that it is shared with.

use prost::Message as _;
use quorus_engine::Principal;
use quorus_language::{Library, Problem, copy_digest, copy_of};
use quorus_node_access::{Permission, Where, decide};
use quorus_node_request::{
    caller,
    definitions::resource,
    wire::{
        SizeLimit,
        errors::{self, reason},
        limits, to_proto,
    },
};
use quorus_node_service::{
    ServiceContext,
    system::change::{named, refused},
};
use quorus_node_state::{
    codec,
    system::{Draft, StoredTemplate, SystemCommand},
};
use quorus_proto::{
    log::ChangeTemplate,
    v1::{self, StepTemplate, template_service_server::TemplateService},
};
use quorus_text::plural;
use tonic::{Code, Request, Response, Status};

use super::kind::{self, HasMetadata, Key, Kind};
use crate::{Api, Reply};

/// How many workflows a warning names.
const NAMED_MAX: usize = 5;

impl Kind for StepTemplate {
    fn check(&self, _: &ServiceContext) -> Result<(), Status> {
        let library = Library::default().partial();
        let problems = library.problems(self);
        if problems.iter().any(|problem| !problem.warning) {
            return Err(refused(&problems));
        }
        Ok(())
    }

    fn command(key: &Key, definition: Option<Self>, principal: &Principal) -> Result<SystemCommand, Status> {
        Ok(SystemCommand::ChangeTemplate(ChangeTemplate {
            namespace: key.namespace.clone(),
            name: key.name.clone(),
            template: definition.as_ref().map(quorus_language::canonical_template).unwrap_or_default().into(),
            principal: Some(codec::principal_to_proto(principal)),
        }))
    }

    fn not_found(key: &Key) -> Status {
        let message = format!("there is no template {:?} that namespace {:?} may use", key.name, key.namespace);
        errors::status(Code::NotFound, reason::TEMPLATE_NOT_FOUND, message)
    }
}

#[quorus_macros::service]
impl TemplateService for Api {
    async fn apply_template(&self, request: Request<v1::ApplyTemplateRequest>) -> Reply<v1::ApplyTemplateResponse> {
        let mut template = request.get_ref().template.clone().unwrap_or_default();
        let metadata = template.metadata();
        named(&mut metadata.namespace, &metadata.name)?;
        template.check(&self.context)?;
        self.context.port.read_barrier().await?;
        let warnings = judge(&template, &self.context.draft(&[])?)?;
        let (changed, revision) = kind::apply(&self.context, request, |request| (request.template, request.principal)).await?;
        Ok(Response::new(v1::ApplyTemplateResponse { changed, revision, warnings }))
    }

    async fn delete_template(&self, request: Request<v1::DeleteTemplateRequest>) -> Reply<v1::DeleteTemplateResponse> {
        let parts = |request: v1::DeleteTemplateRequest| (Key { namespace: request.namespace, name: request.name }, request.principal);
        let (mut key, _) = parts(request.get_ref().clone());
        named(&mut key.namespace, &key.name)?;
        let (revision, _) = kind::delete::<StepTemplate, _>(&self.context, request, parts).await?;
        let warnings = still_copied(&self.context.draft(&[])?, &key)?;
        Ok(Response::new(v1::DeleteTemplateResponse { revision, warnings }))
    }

    async fn list_templates(&self, request: Request<v1::ListTemplatesRequest>) -> Reply<v1::ListTemplatesResponse> {
        let size_limit = SizeLimit::of(request.metadata())?;
        let v1::ListTemplatesRequest { mut namespace, name, with_copies, with_shared } = request.into_inner();
        limits::check_namespace(&mut namespace)?;
        let _permit = self.context.admission.read()?;
        self.context.port.read_barrier().await?;
        let state = self.context.draft(&[])?;
        let found = if name.is_empty() {
            let all = state.templates((!with_shared).then_some(namespace.as_str())).map_err(|error| errors::internal(&error))?;
            all.into_iter().filter(|stored| may_use(&namespace, &stored.template)).collect()
        } else {
            vec![usable(&state, &namespace, &name)?.ok_or_else(|| StepTemplate::not_found(&Key { namespace, name }))?]
        };
        let copies = if with_copies { all_copies(&state, "")? } else { Vec::new() };
        let status = |StoredTemplate { template, changed_at, changed_by }| v1::TemplateStatus {
            copies: copies_of(&copies, &template).into_iter().filter(|copy| may_read(&copy.namespace)).collect(),
            template: Some(template),
            changed_at: Some(to_proto::time(changed_at)),
            changed_by: Some(to_proto::principal(&changed_by)),
        };
        let mut templates: Vec<_> = found.into_iter().map(status).collect();
        let left_out = size_limit.cut(&mut templates);
        Ok(Response::new(v1::ListTemplatesResponse { templates, left_out }))
    }
}

fn may_read(namespace: &str) -> bool {
    caller::serving(|serving| decide(&serving.caller, Permission::Read, Where::Namespace(namespace)).is_ok()) != Some(false)
}

fn key_of(template: &StepTemplate) -> Key {
    let v1::Metadata { namespace, name, .. } = template.metadata.clone().unwrap_or_default();
    Key { namespace, name }
}

/// True if the caller may use a template in a namespace.
fn may_use(namespace: &str, template: &StepTemplate) -> bool {
    let mut shared_with = template.spec.iter().flat_map(|spec| &spec.shared_with);
    may_read(&key_of(template).namespace) || shared_with.any(|named| named == "*" || (named == namespace && may_read(namespace)))
}

/// The template that a `use` in a namespace names, if the caller may use it there.
fn usable(state: &Draft<'_>, namespace: &str, name: &str) -> Result<Option<StoredTemplate>, Status> {
    let (home, name) = name.split_once('/').unwrap_or((namespace, name));
    if !limits::is_name(home) {
        return Ok(None);
    }
    Ok(state.template(home, name).map_err(|error| errors::internal(&error))?.filter(|stored| may_use(namespace, &stored.template)))
}

/// Adds to a library the templates of `state` that a workflow needs, and gives the workflow its copies.
pub(super) fn complete(library: &mut Library, state: &Draft<'_>, workflow: &mut v1::Workflow) -> Result<(), Status> {
    let mut namespace = workflow.metadata.clone().unwrap_or_default().namespace;
    if limits::check_namespace(&mut namespace).is_err() {
        return Ok(());
    }
    loop {
        let found = library.complete(workflow).into_iter().filter_map(|name| usable(state, &namespace, &name).transpose());
        let found = found.collect::<Result<Vec<_>, _>>()?;
        if found.is_empty() {
            return Ok(());
        }
        found.into_iter().for_each(|stored| library.add(stored.template));
    }
}

/// Judges a template among those of `state`, and returns the warnings.
pub(super) fn judge(template: &StepTemplate, state: &Draft<'_>) -> Result<Vec<v1::Problem>, Status> {
    let mut library = Library::default();
    let mut user = library.user_of(template);
    complete(&mut library, state, &mut user)?;
    let problems = library.problems(template);
    if problems.iter().any(|problem| !problem.warning) {
        return Err(refused(&problems));
    }
    let key = key_of(template);
    let behind: Vec<_> = copies_of(&all_copies(state, &key.name)?, template).into_iter().filter(|copy| copy.behind).collect();
    let message = format!("an older copy of template `{}` is in {}", key.name, listed(&behind));
    let warning = Problem::error("spec", "behind", message).with_hint("a workflow gets the new one when it is applied again").as_warning();
    Ok((!behind.is_empty()).then(|| resource::wire(warning)).into_iter().collect())
}

/// A warning if workflows have a copy of a template that is deleted.
pub(super) fn still_copied(state: &Draft<'_>, key: &Key) -> Result<Vec<v1::Problem>, Status> {
    let full_name = format!("{}/{}", key.namespace, key.name);
    let copies: Vec<_> = all_copies(state, &key.name)?.into_iter().filter(|(of, _)| *of == full_name).map(|(_, copy)| copy).collect();
    let warning = Problem::error("metadata.name", "still-used", format!("template `{}` is still used by {}", key.name, listed(&copies)));
    let warning = warning.with_hint("they keep their copies, but their files can't be applied without it").as_warning();
    Ok((!copies.is_empty()).then(|| resource::wire(warning)).into_iter().collect())
}

/// Names some workflows, as far as the caller may see them.
fn listed(copies: &[v1::TemplateCopy]) -> String {
    let visible = copies.iter().filter(|copy| may_read(&copy.namespace)).take(NAMED_MAX);
    let names: Vec<String> = visible.map(|copy| format!("{}/{}", copy.namespace, copy.workflow)).collect();
    let more = if names.len() < copies.len() { ", …" } else { "" };
    format!(
        "{}{}",
        plural(copies.len(), "workflow"),
        if names.is_empty() { String::new() } else { format!(": {}{more}", names.join(", ")) }
    )
}

/// The copies in the latest versions of the workflows that mention a name, each after the full name of its template.
fn all_copies(state: &Draft<'_>, name: &str) -> Result<Vec<(String, v1::TemplateCopy)>, Status> {
    let mut found = Vec::new();
    for definition in state.definitions(None).map_err(|error| errors::internal(&error))? {
        if definition.key.kind.is_workflow() && String::from_utf8_lossy(&definition.encoded).contains(name) {
            let templates = v1::Workflow::decode(definition.encoded).ok().and_then(|workflow| workflow.spec).unwrap_or_default().templates;
            for copy in templates.into_values().filter(|copy| !copy.copied_from.is_empty()) {
                let (namespace, workflow) = (definition.key.namespace.clone(), definition.key.name.clone());
                found.push((copy.copied_from.clone(), v1::TemplateCopy { namespace, workflow, behind: false, digest: copy_digest(&copy) }));
            }
        }
    }
    // A workflow may name one template in two ways.
    found.sort_by(|(one, first), (two, second)| (one, &first.namespace, &first.workflow).cmp(&(two, &second.namespace, &second.workflow)));
    found.dedup();
    Ok(found)
}

fn copies_of(all: &[(String, v1::TemplateCopy)], template: &StepTemplate) -> Vec<v1::TemplateCopy> {
    let Key { namespace, name } = key_of(template);
    let full_name = format!("{namespace}/{name}");
    let own = all.iter().filter(|(of, _)| *of == full_name);
    let digest = copy_digest(&copy_of(&full_name, template));
    own.map(|(_, copy)| v1::TemplateCopy { behind: copy.digest != digest, ..copy.clone() }).collect()
}

//! `quorus templates`, and the search for the templates that definitions use.

use std::collections::BTreeSet;

use clap::Subcommand;
use quorus_language::{Library, SHIPPED, SHIPPED_NAMESPACE, TEMPLATE_KIND, copy_digest, copy_of, render, shipped_templates};
use quorus_proto::v1;
use quorus_sdk::Client;

use tonic::Code;

use super::{
    definition::{Name, Resource},
    resource,
    source::Source,
};
use crate::{
    base::{Failure, Format, Globals, client},
    output::{table::table, term},
};

pub(crate) const EXAMPLE: &str = "\
Example of a definition, for `quorus apply -f FILE`:
  api_version: quorus/v1
  kind: Template
  metadata: {name: greet}
  spec:
    input_schema: {required: [who]}
    steps: [{id: say, task: {type: exec}, with: {command: [echo, \"hello ${input.who}\"]}}]

A workflow uses it in a step: {id: hello, use: greet, with: {who: world}}";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the templates that the namespace may use, and the workflows that have an older copy
    #[command(visible_alias = "ls")]
    List {
        /// Only those that come with Quorus; needs no cluster
        #[arg(long)]
        shipped: bool,
    },
    /// Print a template
    #[command(visible_alias = "describe")]
    Get {
        /// NAME, NAMESPACE/NAME, or quorus/NAME for one that comes with Quorus
        #[arg(value_name = "TEMPLATE")]
        name: String,
    },
    /// Delete templates; workflows keep their copies
    #[command(visible_alias = "rm")]
    Delete {
        /// Names of the templates
        #[arg(required = true, value_name = "TEMPLATE")]
        names: Vec<String>,
    },
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    match command {
        Command::List { shipped } => list(shipped, globals).await,
        Command::Get { name } => get(name, globals).await,
        Command::Delete { names } => resource::delete_all::<v1::StepTemplate>(globals, names, "deleted").await,
    }
}

async fn list(only_shipped: bool, globals: &Globals) -> Result<(), Failure> {
    let request = v1::ListTemplatesRequest { with_copies: true, with_shared: true, ..Default::default() };
    let mut answer = if only_shipped { Default::default() } else { client::connect(globals)?.list_templates(request).await? };
    if answer.left_out > 0 {
        term::remark(globals, &format!("{} more templates did not fit into the answer", answer.left_out));
    }
    answer
        .templates
        .extend(shipped_templates().map(|template| v1::TemplateStatus { template: Some(template.clone()), ..Default::default() }));
    let row = |status: &v1::TemplateStatus| {
        let metadata = status.template.clone().unwrap_or_default().metadata.unwrap_or_default();
        let behind: Vec<String> = status.copies.iter().filter(|copy| copy.behind).map(workflow_name).collect();
        let used_by = if metadata.namespace == SHIPPED_NAMESPACE { String::new() } else { status.copies.len().to_string() };
        [format!("{}/{}", metadata.namespace, metadata.name), used_by, behind.join(", "), metadata.description]
    };
    term::print_as(
        globals,
        || render::value(&answer),
        || table(["NAME", "USED BY", "BEHIND", "DESCRIPTION"], answer.templates.iter().map(row)),
    )
}

async fn get(name: String, globals: &Globals) -> Result<(), Failure> {
    let Some(short) = name.strip_prefix(SHIPPED_NAMESPACE).and_then(|rest| rest.strip_prefix('/')) else {
        let found = client::connect(globals)?.list_templates(v1::ListTemplatesRequest { name, ..Default::default() }).await?;
        let written = quorus_language::to_json_value(&found.templates.into_iter().find_map(|status| status.template).unwrap_or_default());
        return term::print_as(globals, || written.clone(), || quorus_language::value_to_yaml(&written));
    };
    let Some(((_, text), template)) = SHIPPED.iter().zip(shipped_templates()).find(|((known, _), _)| *known == short) else {
        let unknown = Failure::new(quorus_sdk::exit_code::NOT_FOUND, format!("there is no template `{name}`"));
        return Err(unknown.hint("see `quorus templates list --shipped`"));
    };
    if globals.output == Format::Json { term::print(&term::json(&quorus_language::to_json_value(template))) } else { term::print(text) }
}

fn workflow_name(copy: &v1::TemplateCopy) -> String {
    format!("{}/{}", copy.namespace, copy.workflow)
}

/// The templates in some files.
pub(crate) fn of_files(sources: &[Source], globals: &Globals) -> Library {
    let mut library = Library::new(globals.namespace.as_deref().unwrap_or_default());
    sources.iter().for_each(|source| library.add_text(&source.text, &source.name));
    library
}

/// The templates in some files, and those of the cluster that the files use. The cluster is asked only if a template is missing.
pub(crate) async fn with_cluster(sources: &[Source], globals: &Globals) -> Result<Library, Failure> {
    let (mut library, mut asked, mut connected) = (of_files(sources, globals).warning_of_repeats(), BTreeSet::new(), None);
    loop {
        let missing = sources.iter().flat_map(|source| library.missing_in(&source.text));
        let missing: Vec<_> = missing.filter(|wanted| asked.insert(wanted.clone())).collect();
        if missing.is_empty() {
            return Ok(library);
        }
        let client = match &connected {
            Some(client) => client,
            None => connected.insert(client::connect(globals)?),
        };
        for (namespace, name) in missing {
            if let Some(template) = find(client, &namespace, &name, false).await?.and_then(|status| status.template) {
                // This is the text that `templates get` prints, so the lines in messages fit it.
                library.add_text(&quorus_language::value_to_yaml(&quorus_language::to_json_value(&template)), &name);
            }
        }
    }
}

/// The template that a namespace may use under a name. `None` if the cluster has none.
async fn find(client: &Client, namespace: &str, name: &str, with_copies: bool) -> Result<Option<v1::TemplateStatus>, Failure> {
    let request = v1::ListTemplatesRequest { namespace: namespace.to_owned(), name: name.to_owned(), with_copies, with_shared: false };
    match client.list_templates(request).await {
        Err(error) if error.api().is_some_and(|api| api.code == Code::NotFound) => Ok(None),
        answer => Ok(answer?.templates.into_iter().next()),
    }
}

/// The workflows of the cluster whose copy differs from this template, except for the `named` ones, which would get a new copy.
/// `None` for other kinds.
pub(crate) async fn behind(client: &Client, resource: &Resource, named: &[Name]) -> Result<Option<Vec<String>>, Failure> {
    let definition = resource.definition();
    let (Some(namespace), true) = (definition.namespace(), definition.kind.name == TEMPLATE_KIND) else { return Ok(None) };
    let Some(v1::any_definition::Definition::Template(template)) = definition.any().definition else { return Ok(None) };
    let name = format!("{namespace}/{}", definition.metadata.name);
    let digest = copy_digest(&copy_of(&name, &template));
    let is_named = |copy: &v1::TemplateCopy| {
        named.iter().any(|one| one.kind.is_workflow() && one.namespace == copy.namespace && one.name == copy.workflow)
    };
    let copies = find(client, &namespace, &name, true).await?.unwrap_or_default().copies;
    Ok(Some(copies.iter().filter(|copy| copy.digest != digest && !is_named(copy)).map(workflow_name).collect()))
}

//! `quorus auth`: who may do what.

use std::time::{Duration, SystemTime};

use clap::Subcommand;
use data_encoding::HEXLOWER;
use quorus_sdk::{Client, exit_code, v1};
use sha2::{Digest, Sha256};

use crate::{
    base::{
        Failure, Globals,
        args::{self, Suggested},
        client,
    },
    output::{render, table::table, term, text::time},
};

/// How long a key lives if nobody says otherwise.
const KEY_LIFE: &str = "90d";
/// Roles that are about the whole cluster begin like this.
const CLUSTER: &str = "cluster-";
const ALL: &str = "*";
/// The roles that have permissions, as nodes know them.
const ROLES: &[&str] =
    &["viewer", "starter", "approver", "operator", "author", "owner", "cluster-viewer", "cluster-operator", "cluster-admin"];
/// The permissions, as nodes know them.
const PERMISSIONS: &[&str] =
    &["read", "data", "start", "repair", "approve", "define", "purge", "cluster.read", "cluster.operate", "cluster.admin", "work"];
/// How many schedules and triggers without an owner a warning lists by name.
const UNOWNED_NAMED: usize = 10;

const CREATE_EXAMPLES: &str = "\
Examples:
  quorus auth keys create deployer --role starter -n shop
  quorus auth keys create builders --queue build --queue test --for 720h";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create, list and revoke keys of programs and workers
    #[command(subcommand, visible_alias = "key")]
    Keys(KeyCommand),
    /// Give a role to somebody
    #[command(after_help = "Example:\n  quorus auth grant corp:ada@example.org author -n shop")]
    Grant(Grant),
    /// Take a role away that `grant` gave
    #[command(after_help = "Example:\n  quorus auth ungrant corp:ada@example.org author -n shop")]
    Ungrant(Grant),
    /// List the granted roles; `keys list` shows the roles of keys
    #[command(visible_alias = "ls", after_help = "Example:\n  quorus auth list")]
    List,
    /// Say whether somebody may do something, and what is missing; exit code 4 if not. --as names somebody else
    #[command(after_help = "Example:\n  quorus auth can start -n shop --as key:deployer")]
    Can {
        /// Permission such as `start`, or method such as StartRun
        #[arg(value_parser = Suggested(PERMISSIONS))]
        verb: String,
    },
    /// Show which permission each method needs, and which roles have it
    #[command(after_help = "Example:\n  quorus auth matrix")]
    Matrix,
    /// Show who you are for the cluster, and your roles
    #[command(after_help = "Example:\n  quorus auth whoami")]
    Whoami,
}

#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Create a key, and print it; it can't be shown again
    #[command(after_help = CREATE_EXAMPLES)]
    Create(Create),
    /// List keys
    #[command(visible_alias = "ls", after_help = "Example:\n  quorus auth keys list")]
    List,
    /// Refuse keys from now on, and close their connections; also takes ids of tokens and certificates
    #[command(after_help = "Example:\n  quorus auth keys revoke 0123456789abcdef --reason 'left in a log'")]
    Revoke {
        /// Ids of the keys
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
        /// The reason, which others can read
        #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
        reason: String,
        /// The ids are of certificates, which the cluster need not have seen
        #[arg(long)]
        certificate: bool,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Create {
    /// Name of the program, or of the workers
    owner: String,
    /// Role of the program in the namespace (-n); may be repeated
    #[arg(long, value_name = "ROLE", value_parser = Suggested(ROLES))]
    role: Vec<String>,
    /// Give the roles in all namespaces
    #[arg(long)]
    all_namespaces: bool,
    /// Queue that workers with the key may serve; may be repeated
    #[arg(long, value_name = "QUEUE", conflicts_with_all = ["role", "all_namespaces"])]
    queue: Vec<String>,
    /// Namespace whose steps these workers may execute; may be repeated [default: all]
    #[arg(long, value_name = "NAMESPACE", requires = "queue")]
    steps_of: Vec<String>,
    /// How the names of these workers have to begin [default: the owner]
    #[arg(long, value_name = "PREFIX", requires = "queue")]
    name_prefix: Option<String>,
    /// How long the key works, at most a year
    #[arg(long = "for", default_value = KEY_LIFE, value_name = "DURATION", value_parser = args::duration)]
    life: Duration,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Grant {
    /// Who: ISSUER:SUBJECT for people, key:OWNER or certificate:NAME for programs
    who: String,
    /// The role. Any other name is a role for approvals only
    #[arg(value_parser = Suggested(ROLES))]
    role: String,
    /// In all namespaces, not only in that of -n
    #[arg(long)]
    all_namespaces: bool,
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    match command {
        Command::Keys(KeyCommand::Create(create)) => create_key(create, globals).await,
        Command::Keys(KeyCommand::List) => {
            let answer = client::connect(globals)?.list_keys().await?;
            term::remark_if_empty(globals, &answer.keys, "no keys; see `quorus auth keys create --help`");
            let header = ["ID", "OWNER", "ROLES", "NAMESPACES", "QUEUES", "EXPIRES"];
            term::print_as(globals, || render::value(&answer), || table(header, answer.keys.iter().map(key_row)))
        }
        Command::Keys(KeyCommand::Revoke { ids, reason, certificate }) => revoke(&ids, &reason, certificate, globals).await,
        Command::Grant(grant) => {
            let access = Some(access(&grant, globals));
            let client = client::connect(globals)?;
            client.apply_access(v1::ApplyAccessRequest { access, principal: None }).await?;
            term::remark(globals, &format!("{} is {} in {}", grant.who, grant.role, place(&grant, globals)));
            // Any word can be a role for approvals, so a typing mistake is no error.
            let methods = client.access_matrix().await?.methods;
            if !methods.iter().any(|method| method.roles.contains(&grant.role)) {
                let what = "has no permissions: it only counts for steps that name it under `approvers`";
                term::remark(globals, &format!("the role {} {what}", grant.role));
            }
            if let Ok(Some(note)) = unknown(&client, &grant.who).await {
                term::remark(globals, &note);
            }
            Ok(())
        }
        Command::Ungrant(grant) => {
            let name = access(&grant, globals).metadata.unwrap_or_default().name;
            let deleted = client::connect(globals)?.delete_access(v1::DeleteAccessRequest { name, principal: None }).await;
            deleted.map_err(|error| {
                let is_unknown = error.reason() == "ACCESS_NOT_FOUND";
                let failure = Failure::from(error);
                let hint = "`quorus auth list` shows where the role was given: in a namespace (-n), in all of them (--all-namespaces), or \
                            by a definition; `quorus auth keys list` shows the roles of keys";
                if is_unknown { failure.hint(hint) } else { failure }
            })?;
            term::remark(globals, &format!("{} is no longer {} in {}", grant.who, grant.role, place(&grant, globals)));
            Ok(())
        }
        Command::List => {
            let answer = client::connect(globals)?.list_access(v1::ListAccessRequest::default()).await?;
            if !answer.unowned.is_empty() {
                term::remark(globals, &unowned(&answer.unowned));
            }
            term::remark_if_empty(
                globals,
                &answer.access,
                "no role was granted yet, see `quorus auth grant --help`; `quorus auth keys list` shows the roles of keys",
            );
            let header = ["WHO", "ROLES", "NAMESPACES", "NAME"];
            term::print_as(globals, || render::value(&answer), || table(header, answer.access.iter().flat_map(access_rows)))
        }
        Command::Can { verb } => {
            let who = globals.subject.clone().unwrap_or_default();
            let request = v1::CheckAccessRequest { verb, who, namespace: String::new() };
            let answer = client::connect(globals)?.check_access(request).await?;
            let text = || format!("{}: {}\n", if answer.allowed { "yes" } else { "no" }, answer.reason);
            term::print_as(globals, || render::value(&answer), text)?;
            if answer.allowed { Ok(()) } else { Err(Failure::silent(exit_code::DENIED)) }
        }
        Command::Matrix => {
            let answer = client::connect(globals)?.access_matrix().await?;
            let row = |method: &v1::MethodAccess| [method.method.clone(), method.needs.clone(), method.roles.join(",")];
            term::print_as(globals, || render::value(&answer), || table(["METHOD", "NEEDS", "ROLES"], answer.methods.iter().map(row)))
        }
        Command::Whoami => {
            let client = client::connect(globals)?;
            let answer = client.who_am_i().await?;
            term::print_as(globals, || render::value(&answer), || identity(&answer))?;
            check_identity(&client, &answer).await
        }
    }
}

/// Fails if the cluster does not accept the credential. `answer` is that of `who_am_i`, which answers everybody.
pub(crate) async fn check_identity(client: &Client, answer: &v1::WhoAmIResponse) -> Result<(), Failure> {
    if answer.enforced && answer.who.is_empty() {
        // `who_am_i` accepts any credential. This call needs a valid one, and its error says what is wrong.
        client.access_matrix().await?;
    }
    Ok(())
}

async fn create_key(create: Create, globals: &Globals) -> Result<(), Failure> {
    let Create { owner, role, all_namespaces, queue, steps_of, name_prefix, life } = create;
    if role.is_empty() && queue.is_empty() {
        return Err(Failure::usage("a key needs --role for a program, or --queue for workers"));
    }
    // The key is made here, so that it never travels: the cluster gets its hash.
    let id = HEXLOWER.encode(&rand::random::<[u8; 8]>());
    let key = format!("quorus_{id}_{}", HEXLOWER.encode(&rand::random::<[u8; 32]>()));
    let namespaces = if !queue.is_empty() {
        steps_of
    } else if all_namespaces || is_of_cluster(&role) {
        Vec::new()
    } else {
        vec![namespace(globals)]
    };
    let request = v1::CreateKeyRequest {
        key: Some(v1::AccessKey {
            id: id.clone(),
            owner: owner.clone(),
            expires_at: Some((SystemTime::now() + life).into()),
            roles: role,
            namespaces,
            queues: queue,
            name_prefix: name_prefix.unwrap_or_default(),
            created_by: None,
        }),
        hash: Sha256::digest(key.as_bytes()).to_vec().into(),
        principal: None,
    };
    let answer = client::connect(globals)?.create_key(request).await?;
    let until = time(answer.key.as_ref().and_then(|key| key.expires_at.as_ref()));
    let next = "give it to the program as QUORUS_KEY, it can't be shown again";
    term::remark(globals, &format!("key {id} of {owner}, valid until {until}; {next}:"));
    let value = || {
        let mut value = render::value(&answer);
        value["secret"] = key.clone().into();
        value
    };
    term::print_as(globals, value, || format!("{key}\n"))
}

/// Revokes all ids. Fails afterwards if nothing is known of one, because the credential that was meant still works.
async fn revoke(ids: &[String], reason: &str, of_certificates: bool, globals: &Globals) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    let mut unknown = Vec::new();
    for id in ids.iter().map(|id| credential_id(id)) {
        let request = v1::RevokeCredentialRequest { credential: id.to_owned(), reason: reason.to_owned(), principal: None };
        if client.revoke_credential(request).await?.unknown && !of_certificates && !is_in_audit_log(&client, id).await? {
            unknown.push(id);
        } else {
            term::remark(globals, &format!("{id} is revoked; each node refuses it within 10 s"));
        }
    }
    if unknown.is_empty() {
        return Ok(());
    }
    let message = format!("no key or token has the id {}, and no certificate in the audit log", unknown.join(" or "));
    let hint = "`quorus auth keys list` shows the ids of keys, and `quorus trust revoke NODE` takes a node out. \
                If the id is that of a certificate, it is refused from now on; say so with --certificate";
    Err(Failure::new(exit_code::NOT_FOUND, message).hint(hint))
}

/// True if a key with this id was created once, or if a caller has shown a credential with this id.
async fn is_in_audit_log(client: &Client, id: &str) -> Result<bool, Failure> {
    let created = v1::ListAuditEntriesRequest { changes: true, object: id.to_owned(), ..Default::default() };
    let shown = v1::ListAuditEntriesRequest { who: id.to_owned(), ..Default::default() };
    for mut request in [created, shown] {
        loop {
            let page = client.list_audit_entries(request.clone()).await?;
            if page.entries.iter().any(|entry| entry.method == "CreateKey" || entry.credential == id) {
                return Ok(true);
            }
            if page.next_page_token.is_empty() {
                break;
            }
            request.page_token = page.next_page_token;
        }
    }
    Ok(false)
}

/// A note if the cluster knows nobody with this name yet, because that may be a typing mistake.
async fn unknown(client: &Client, who: &str) -> Result<Option<String>, Failure> {
    let (issuer, subject) = who.split_once(':').unwrap_or((who, ""));
    Ok(match issuer {
        "certificate" => None,
        "key" => {
            let known = client.list_keys().await?;
            let is_known = known.left_out > 0 || known.keys.iter().any(|key| key.owner == subject);
            (!is_known).then(|| format!("no key of {subject} exists yet: `quorus auth keys create` makes one"))
        }
        _ => {
            let known = client.list_access(v1::ListAccessRequest::default()).await?;
            let is_known = known.left_out > 0 || known.access.iter().any(|status| is_issuer(status, issuer));
            (!is_known).then(|| format!("the cluster accepts no logins from an issuer {issuer} yet: see `quorus auth list`"))
        }
    })
}

/// True if these access rules define the issuer with this name.
fn is_issuer(status: &v1::AccessStatus, name: &str) -> bool {
    let Some(v1::Access { metadata: Some(metadata), spec: Some(spec), .. }) = &status.access else { return false };
    metadata.name == name && spec.issuer.is_some()
}

/// The resource that stands for one grant. Its name says all of it, so granting twice is the same as once.
fn access(grant: &Grant, globals: &Globals) -> v1::Access {
    let place = place(grant, globals);
    // Subjects can have spaces, and names of resources can't.
    let name = format!("{}/{}/{place}", grant.who.replace(' ', "%20"), grant.role);
    let namespaces = if place == ALL { Vec::new() } else { vec![place] };
    let granted = v1::AccessGrant { who: vec![grant.who.clone()], roles: vec![grant.role.clone()], namespaces };
    v1::Access {
        api_version: "quorus/v1".to_owned(),
        kind: "Access".to_owned(),
        metadata: Some(v1::Metadata { name, ..v1::Metadata::default() }),
        spec: Some(v1::AccessSpec { grants: vec![granted], issuer: None }),
    }
}

/// The namespace of a grant; `*` for all.
fn place(grant: &Grant, globals: &Globals) -> String {
    if grant.all_namespaces || grant.role.starts_with(CLUSTER) { ALL.to_owned() } else { namespace(globals) }
}

fn is_of_cluster(roles: &[String]) -> bool {
    !roles.is_empty() && roles.iter().all(|role| role.starts_with(CLUSTER))
}

fn namespace(globals: &Globals) -> String {
    globals.namespace.clone().unwrap_or_else(|| "default".to_owned())
}

/// The id in a credential. People paste whole keys where an id belongs.
fn credential_id(text: &str) -> &str {
    text.strip_prefix("quorus_").and_then(|key| key.split_once('_')).map_or(text, |(id, _)| id)
}

fn key_row(key: &v1::AccessKey) -> [String; 6] {
    let namespaces = list_or_all(&key.namespaces);
    [key.id.clone(), key.owner.clone(), key.roles.join(","), namespaces, key.queues.join(","), time(key.expires_at.as_ref())]
}

/// A row for each grant of a resource, and for each rule of its issuer.
fn access_rows(status: &v1::AccessStatus) -> Vec<[String; 4]> {
    let access = status.access.clone().unwrap_or_default();
    let (name, spec) = (access.metadata.unwrap_or_default().name, access.spec.unwrap_or_default());
    let row = |who: String, roles: &[String], namespaces: &[String]| [who, roles.join(","), list_or_all(namespaces), name.clone()];
    let grants = spec.grants.iter().map(|grant| row(grant.who.join(","), &grant.roles, &grant.namespaces));
    let rules = spec.issuer.iter().flat_map(|issuer| &issuer.rules);
    grants.chain(rules.map(|rule| row(format!("{name}: {}", rule.when), &rule.roles, &rule.namespaces))).collect()
}

/// A warning about schedules and triggers without an owner.
fn unowned(names: &[String]) -> String {
    let named = names.iter().take(UNOWNED_NAMED).cloned().collect::<Vec<_>>().join(", ");
    let more = names.len().saturating_sub(UNOWNED_NAMED);
    let more = if more == 0 { String::new() } else { format!(" and {more} more") };
    format!(
        "nobody owns {named}{more}: in a secure cluster, they start runs without a check of permissions until somebody applies them again"
    )
}

fn list_or_all(namespaces: &[String]) -> String {
    if namespaces.is_empty() { "all".to_owned() } else { namespaces.join(",") }
}

fn identity(answer: &v1::WhoAmIResponse) -> String {
    let who = if answer.who.is_empty() { "a stranger".to_owned() } else { format!("{} ({})", answer.who, answer.kind) };
    let mut text = format!("{}\n", crate::output::escape::first_line(&who));
    if !answer.enforced {
        text.push_str("this cluster enforces no rules: everybody may do everything\n");
    }
    for (namespace, roles) in &answer.roles {
        let place = if namespace == ALL { "all namespaces" } else { namespace };
        text.push_str(&format!("{place}: {}\n", roles.roles.join(", ")));
    }
    for note in &answer.notes {
        text.push_str(&format!("note: {}\n", crate::output::escape::first_line(note)));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_key_stands_for_its_id() {
        for text in ["abababababababab", "quorus_abababababababab_0707"] {
            assert_eq!(credential_id(text), "abababababababab");
        }
    }

    #[test]
    fn grants_and_rules_are_listed() {
        let grant = v1::AccessGrant { who: vec!["corp:ada".into()], roles: vec!["author".into()], namespaces: vec!["shop".into()] };
        let rule = v1::ClaimRule { when: "true".into(), roles: vec!["viewer".into()], namespaces: Vec::new() };
        let issuer = Some(v1::TokenIssuer { rules: vec![rule], ..Default::default() });
        let access = v1::Access {
            metadata: Some(v1::Metadata { name: "corp".into(), ..Default::default() }),
            spec: Some(v1::AccessSpec { grants: vec![grant], issuer }),
            ..Default::default()
        };
        let status = v1::AccessStatus { access: Some(access), ..Default::default() };
        assert!(is_issuer(&status, "corp") && !is_issuer(&status, "key"));
        let rows = access_rows(&status);
        assert_eq!(rows, [["corp:ada", "author", "shop", "corp"], ["corp: true", "viewer", "all", "corp"]]);
    }

    #[test]
    fn a_warning_names_some_of_many_definitions_without_an_owner() {
        let names: Vec<_> = (1..=12).map(|number| format!("schedule shop/s{number}")).collect();
        assert!(unowned(&names[..2]).starts_with("nobody owns schedule shop/s1, schedule shop/s2: "));
        assert!(unowned(&names).contains("schedule shop/s10 and 2 more: "));
    }

    #[test]
    fn who_somebody_is_can_be_read() {
        let roles = [(ALL.to_owned(), v1::RoleList { roles: vec!["viewer".into()] })].into();
        let answer = v1::WhoAmIResponse { kind: "person".into(), who: "corp:ada".into(), enforced: true, roles, ..Default::default() };
        assert_eq!(identity(&answer), "corp:ada (person)\nall namespaces: viewer\n");
        assert!(identity(&v1::WhoAmIResponse { notes: vec!["no groups".into()], ..answer }).ends_with("viewer\nnote: no groups\n"));
        assert!(identity(&v1::WhoAmIResponse::default()).contains("enforces no rules"));
    }
}

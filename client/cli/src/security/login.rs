//! `quorus login`: gets a token from an issuer that the cluster accepts, and keeps it for later commands.
//!
//! The user opens a page of the issuer in any browser, also on another machine. A token is valid for minutes or
//! hours. If the issuer allows it, each command renews the token before it expires.
//!
//! - `issuer.rs`: requests to the issuer.
//! - `stored.rs`: the file in which logins are stored.

mod issuer;
mod stored;

use std::{
    fmt,
    sync::Arc,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use quorus_sdk::{
    CredentialSource, exit_code,
    v1::{LoginIssuer, WhoAmIResponse},
};
use tokio::time::sleep;

use self::{
    issuer::Problem,
    stored::{Login, Logins, Renewal, claims, expiry},
};
use super::auth;
use crate::{
    base::{Failure, Globals, client},
    output::{term, text::shell_word},
};

/// Pause between two tries to renew a token, while a command runs.
const TRY_EVERY: Duration = Duration::from_secs(10);

pub(crate) const EXAMPLES: &str = "\
Examples:
  quorus login                     # prints the address of a page; open it in any browser
  quorus login --issuer corp       # if the cluster accepts several issuers
  quorus login --out";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the issuer, if the cluster accepts several
    #[arg(long, value_name = "NAME")]
    issuer: Option<String>,
    /// Forget the login at this cluster, and revoke it at the issuer
    #[arg(long, conflicts_with = "issuer")]
    out: bool,
}

/// The token of a login that a command sends to the cluster. It is renewed in the background.
#[derive(Clone)]
pub(crate) struct Session(Arc<Mutex<String>>);

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The token is a secret.
        f.write_str("Session")
    }
}

impl Session {
    /// The credential for each request.
    pub(crate) fn source(&self) -> CredentialSource {
        let token = self.0.clone();
        Arc::new(move || token.lock().clone())
    }

    /// Renews the token each time before it expires, until the login can't be renewed any further.
    async fn keep_renewed(self, mut renewer: Renewer) {
        while let Some(pause) = renewer.login.renewed_in(SystemTime::now()) {
            sleep(pause.max(TRY_EVERY)).await;
            renewer.renew().await;
            self.0.lock().clone_from(&renewer.login.token);
        }
    }
}

/// Renews the login of a command, and warns if that fails.
struct Renewer {
    cluster: String,
    login: Login,
    quiet: bool,
    /// Why the last try failed. The same cause is not printed again.
    failure: Option<String>,
}

impl Renewer {
    /// Renews the login if its token is about to expire. After a failure, the command goes on with the old token.
    async fn renew(&mut self) {
        let failure = renew(&self.cluster, &mut self.login).await.err().map(|failure| failure.text());
        if let Some(why) = failure.as_ref().filter(|_| !self.quiet && failure != self.failure) {
            term::note(&format!("warning: the login was not renewed: {why}\n"));
        }
        self.failure = failure;
    }
}

/// Loads the login for the cluster of a command. `None` if there is none, or if the environment sets a key, which
/// takes precedence.
pub(crate) async fn session(globals: &Globals) -> Option<Session> {
    if key_variable().is_some() {
        return None;
    }
    let cluster = cluster(globals);
    let login = stored::read(&cluster)?;
    let mut renewer = Renewer { cluster, login, quiet: globals.quiet, failure: None };
    renewer.renew().await;
    let session = Session(Arc::new(Mutex::new(renewer.login.token.clone())));
    tokio::spawn(session.clone().keep_renewed(renewer));
    Some(session)
}

/// The name of the environment variable that sets a key. `None` if there is none.
fn key_variable() -> Option<&'static str> {
    ["QUORUS_KEY", "QUORUS_KEY_FILE"].into_iter().find(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()))
}

/// What to do if the environment sets a token that has expired. A login would not help, because that token takes
/// precedence.
pub(crate) fn expired_token() -> Option<String> {
    let variable = key_variable()?;
    let value = std::env::var(variable).ok()?;
    let (token, place, remedy) = if variable == "QUORUS_KEY" {
        (value, variable.to_owned(), "if a command outlasts its token, name a file with the token in QUORUS_KEY_FILE, and replace it")
    } else {
        (quorus_secrets::read_text(value.as_ref()).ok()?, value, "replace the file")
    };
    (expiry(&token)? <= SystemTime::now()).then(|| format!("the token in {place} has expired: {remedy} before each token expires"))
}

/// The name under which the login for a cluster is stored.
fn cluster(globals: &Globals) -> String {
    globals.endpoints.join(",")
}

/// Renews a login if its token is about to expire, and stores the result. If another process has already renewed the
/// stored login, takes that one.
async fn renew(cluster: &str, login: &mut Login) -> Result<(), Failure> {
    if !login.is_due(SystemTime::now()) {
        return Ok(());
    }
    // Many issuers accept a refresh token only once, and end the login if it is used again. So only one process may
    // renew at a time.
    let mut logins = Logins::lock().await?;
    // A logout may have deleted the login.
    let Some(stored) = logins.get(cluster) else { return Ok(()) };
    login.clone_from(stored);
    let Some(renewal) = login.renewal.clone().filter(|_| login.is_due(SystemTime::now())) else { return Ok(()) };
    match issuer::renew(&renewal).await {
        Ok(next) => {
            *login = next;
            logins.set(cluster, Some(login.clone()))
        }
        // The refresh token is useless from here on.
        Err(refused @ Problem::Refused { .. }) => {
            login.renewal = None;
            logins.set(cluster, Some(login.clone()))?;
            Err(Failure::from(refused).hint("run `quorus login` again"))
        }
        // The pause is stored, so that the next commands keep it, too.
        Err(later @ Problem::Later { after, .. }) => {
            login.renewal = Some(Renewal { not_before: Some(SystemTime::now() + after), ..renewal });
            logins.set(cluster, Some(login.clone()))?;
            Err(Failure::from(later).hint("it is tried again after that"))
        }
        Err(silent @ Problem::Silent(_)) => Err(Failure::from(silent).hint("it is tried again later")),
    }
}

/// Deletes the login, and then revokes its refresh token. So the logout also works while the issuer is down.
async fn log_out(cluster: &str, globals: &Globals) -> Result<(), Failure> {
    let mut logins = Logins::lock().await?;
    let login = logins.get(cluster).cloned();
    logins.set(cluster, None)?;
    drop(logins);
    if let Some(Login { token, renewal: Some(renewal) }) = login {
        let url = claims(&token)["iss"].as_str().unwrap_or_default().to_owned();
        if let Err(why) = issuer::revoke(&url, &renewal).await {
            // A copy of the file could still be used, so `--quiet` does not hide this.
            term::note(&format!("warning: the refresh token is deleted here, but not revoked: {why}; end the session at the issuer\n"));
        }
    }
    term::remark(globals, "logged out");
    Ok(())
}

pub(crate) async fn run(args: Args, globals: &Globals) -> Result<(), Failure> {
    let cluster = cluster(globals);
    if args.out {
        return log_out(&cluster, globals).await;
    }
    let issuers = client::connect(globals)?.login_issuers().await?.issuers;
    let issuer = choose(issuers, args.issuer.as_deref())?;
    let login = issuer::log_in(&issuer).await?;
    let session = Some(Session(Arc::new(Mutex::new(login.token.clone()))));
    let client = client::connect(&Globals { session, ..globals.clone() })?;
    let identity = client.who_am_i().await?;
    let refused = |failure: Failure| failure.within(&format!("the issuer `{}` has accepted you, but the cluster does not", issuer.name));
    auth::check_identity(&client, &identity).await.map_err(refused)?;
    term::remark(globals, &welcome(&identity, &login));
    Logins::lock().await?.set(&cluster, Some(login))?;
    if let Some(variable) = key_variable() {
        term::remark(globals, &format!("{variable} is set and takes precedence over this login: unset it"));
    }
    Ok(())
}

/// The text that is shown after a login.
fn welcome(identity: &WhoAmIResponse, login: &Login) -> String {
    if !identity.enforced {
        return "logged in; this cluster is not secure, so it does not check logins".to_owned();
    }
    let who = &identity.who;
    if !identity.roles.is_empty() {
        return format!("logged in as {who}; `quorus auth whoami` shows your roles");
    }
    let claims = claims(&login.token);
    let claims: Vec<_> = claims.as_object().into_iter().flat_map(|claims| claims.keys().map(String::as_str)).collect();
    format!(
        "logged in as {who}, without any role. A cluster-admin can give one: `quorus auth grant {} ROLE -n NAMESPACE`. The access rules \
         can also take roles from these claims of your token: {}",
        shell_word(who),
        claims.join(", ")
    )
}

fn choose(mut issuers: Vec<LoginIssuer>, name: Option<&str>) -> Result<LoginIssuer, Failure> {
    let names: Vec<_> = issuers.iter().map(|issuer| issuer.name.clone()).collect();
    issuers.retain(|issuer| name.is_none_or(|name| issuer.name == name));
    match (issuers.len(), issuers.pop()) {
        (1, Some(issuer)) => Ok(issuer),
        _ if names.is_empty() => {
            let failure = Failure::new(exit_code::NOT_FOUND, "this cluster accepts no issuer at which people can log in");
            Err(failure.hint("an administrator names one with `quorus apply` and `kind: Access`, with its `client_id`"))
        }
        (0, _) => {
            let message = format!("this cluster accepts no issuer with the name {}", name.unwrap_or_default());
            Err(Failure::usage(message).hint(format!("name one with --issuer: {}", names.join(", "))))
        }
        _ => Err(Failure::usage("which issuer?").hint(format!("name one with --issuer: {}", names.join(", ")))),
    }
}

#[cfg(test)]
mod tests {
    use quorus_sdk::v1::RoleList;

    use super::*;

    #[test]
    fn the_only_issuer_needs_no_name() {
        let issuer = |name: &str| LoginIssuer { name: name.to_owned(), ..LoginIssuer::default() };
        assert_eq!(choose(vec![issuer("corp")], None).unwrap().name, "corp");
        assert_eq!(choose(vec![issuer("corp"), issuer("ci")], Some("ci")).unwrap().name, "ci");
        assert_eq!(choose(vec![issuer("corp"), issuer("ci")], None).unwrap_err().code(), exit_code::USAGE);
        assert_eq!(choose(Vec::new(), None).unwrap_err().code(), exit_code::NOT_FOUND);
    }

    #[test]
    fn a_login_without_a_role_shows_how_to_get_one() {
        // The payload is {"groups":["x"],"sub":"ada"}.
        let login = Login { token: "e30.eyJncm91cHMiOlsieCJdLCJzdWIiOiJhZGEifQ.AA".into(), renewal: None };
        let mut identity = WhoAmIResponse { who: "corp:auth0|ada".into(), enforced: true, ..WhoAmIResponse::default() };
        let told = welcome(&identity, &login);
        assert!(told.contains("`quorus auth grant 'corp:auth0|ada' ROLE -n NAMESPACE`") && told.ends_with("token: groups, sub"), "{told}");
        identity.roles = [("shop".to_owned(), RoleList { roles: vec!["viewer".into()] })].into();
        assert!(welcome(&identity, &login).starts_with("logged in as corp:auth0|ada; "));
    }
}

//! The file with the logins of a user. It is in the same folder as the file of contexts, and only its owner can read
//! it. Each token is stored for certain endpoints, and sent to no others.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{
    base::{Failure, private},
    tools::context,
};

const FILE: &str = "logins.json";
/// A token is renewed when it expires in less than this time.
const RENEW_BEFORE: Duration = Duration::from_secs(60);

/// A login at an issuer.
#[derive(Clone, Deserialize, Serialize)]
pub(super) struct Login {
    /// The token that is sent to the cluster.
    pub(super) token: String,
    /// The data for the renewal. `None` if the token can't be renewed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) renewal: Option<Renewal>,
}

/// What the issuer needs to renew a token.
#[derive(Clone, Deserialize, Serialize)]
pub(super) struct Renewal {
    pub(super) refresh_token: String,
    pub(super) token_endpoint: String,
    pub(super) client: ClientId,
    /// The scopes that a renewal asks for, separated by spaces. If empty, it names none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) scope: String,
    /// The end of a pause that the issuer has asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) not_before: Option<SystemTime>,
}

/// `quorus login` as a client of an issuer.
#[derive(Clone, Deserialize, Serialize)]
pub(super) struct ClientId {
    pub(super) id: String,
    /// The client secret. Most issuers need none for logins from a command line, so it is empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) secret: String,
}

impl Login {
    /// How long the token can be used before it has to be renewed. `None` if it can't be renewed.
    pub(super) fn renewed_in(&self, now: SystemTime) -> Option<Duration> {
        let until = |time: SystemTime| time.duration_since(now).unwrap_or_default();
        let pause = self.renewal.as_ref()?.not_before.map(until).unwrap_or_default();
        Some(until(expiry(&self.token)?).saturating_sub(RENEW_BEFORE).max(pause))
    }

    /// True if the token has to be renewed now.
    pub(super) fn is_due(&self, now: SystemTime) -> bool {
        self.renewed_in(now) == Some(Duration::ZERO)
    }
}

/// The claims of a token, without any verification, which is the cluster's task. Null if the token can't be parsed.
pub(super) fn claims(token: &str) -> Value {
    let payload = token.split('.').nth(1).and_then(|payload| BASE64URL_NOPAD.decode(payload.as_bytes()).ok());
    payload.and_then(|payload| serde_json::from_slice::<Map<_, _>>(&payload).ok()).map_or(Value::Null, Value::Object)
}

/// When a token expires. `None` if the text is no token, or names no such time.
pub(super) fn expiry(token: &str) -> Option<SystemTime> {
    UNIX_EPOCH.checked_add(Duration::from_secs(claims(token)["exp"].as_u64()?))
}

/// The login for a cluster. `cluster` is the text of its endpoints.
pub(super) fn read(cluster: &str) -> Option<Login> {
    all(&context::beside(FILE)?).remove(cluster)
}

/// All stored logins, locked against changes by other processes.
pub(super) struct Logins {
    path: PathBuf,
    all: BTreeMap<String, Login>,
    /// The lock, which is released when this file is closed.
    _lock: File,
}

impl Logins {
    /// Locks the logins and reads them. Waits while another process has the lock.
    pub(super) async fn lock() -> Result<Self, Failure> {
        let Some(path) = context::beside(FILE) else {
            return Err(Failure::error("there is no folder for the login").hint("set HOME, XDG_CONFIG_HOME or QUORUS_CONTEXTS"));
        };
        let file = path.with_extension("lock");
        let locked = tokio::task::spawn_blocking(move || -> io::Result<File> {
            private::create_folder_of(&file)?;
            let lock = File::options().write(true).create(true).truncate(false).mode(private::FILE_MODE).open(&file)?;
            // Some network file systems have no locks. There, two commands may renew the same login at the same time.
            lock.lock().ok();
            Ok(lock)
        });
        let lock = locked.await.map_err(io::Error::other).flatten().map_err(|error| unwritable(&path, &error))?;
        Ok(Self { all: all(&path), path, _lock: lock })
    }

    pub(super) fn get(&self, cluster: &str) -> Option<&Login> {
        self.all.get(cluster)
    }

    /// Stores the login for a cluster, or deletes it.
    pub(super) fn set(&mut self, cluster: &str, login: Option<Login>) -> Result<(), Failure> {
        match login {
            Some(login) => drop(self.all.insert(cluster.to_owned(), login)),
            None => drop(self.all.remove(cluster)),
        }
        let written = serde_json::to_string(&self.all).map_err(io::Error::other).and_then(|text| private::replace(&self.path, &text));
        written.map_err(|error| unwritable(&self.path, &error))
    }
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::error(format!("can't write `{}`: {error}", path.display()))
}

fn all(path: &Path) -> BTreeMap<String, Login> {
    fs::read(path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_token_is_renewed_before_it_expires() {
        let now = UNIX_EPOCH + Duration::from_secs(1_000_000);
        let client = ClientId { id: "cli".into(), secret: String::new() };
        let renewal = Some(Renewal {
            refresh_token: "r".into(),
            token_endpoint: "https://id.test/token".into(),
            client,
            scope: String::new(),
            not_before: None,
        });
        let login = |exp: u64| {
            let payload = BASE64URL_NOPAD.encode(json!({"exp": exp}).to_string().as_bytes());
            Login { token: format!("head.{payload}.signature"), renewal: renewal.clone() }
        };
        assert_eq!(login(1_000_300).renewed_in(now), Some(Duration::from_secs(240)));
        for exp in [1_000_059, 999_000] {
            assert!(login(exp).is_due(now), "{exp}");
        }
        let pausing = renewal.clone().map(|renewal| Renewal { not_before: Some(now + Duration::from_secs(30)), ..renewal });
        assert_eq!(Login { renewal: pausing, ..login(999_000) }.renewed_in(now), Some(Duration::from_secs(30)));
        assert!(!Login { renewal: None, ..login(999_000) }.is_due(now), "only the person can get another one");
        assert!(!Login { token: "no token".into(), ..login(0) }.is_due(now));
    }
}

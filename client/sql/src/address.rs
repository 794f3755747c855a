//! Reads `database`. The options of TLS are the same for both servers; all else is for the driver.
//!
//! No message repeats the address, because it may have a password.

use url::form_urlencoded;

use crate::{failure::Failure, tokens::Dialect};

pub(crate) struct Address {
    pub(crate) dialect: Dialect,
    /// The URL without the options of TLS, or the path of a file of SQLite.
    pub(crate) rest: String,
    pub(crate) tls: Tls,
}

#[derive(Default)]
pub(crate) struct Tls {
    mode: Option<TlsMode>,
    /// The file with the only authorities that count.
    pub(crate) roots: Option<String>,
    /// The files with the client's certificate and its key.
    pub(crate) identity: Option<(String, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TlsMode {
    Disable,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

impl Address {
    pub(crate) fn read(text: &str) -> Result<Self, Failure> {
        let (scheme, after) = text.split_once(':').unwrap_or_default();
        let dialect = match scheme {
            "postgresql" | "postgres" if after.starts_with("//") => Dialect::Postgres,
            "mysql" | "mariadb" if after.starts_with("//") => Dialect::Mysql,
            "sqlite" if !after.trim_start_matches('/').is_empty() => {
                let rest = after.strip_prefix("//").unwrap_or(after).to_owned();
                return Ok(Self { dialect: Dialect::Sqlite, rest, tls: Tls::default() });
            }
            _ => return Err(Failure::mistake("`database` must be postgresql://USER@HOST/NAME, mysql://USER@HOST/NAME or sqlite:PATH")),
        };
        let (base, query) = text.trim_end().split_once('?').unwrap_or((text.trim_end(), ""));
        let (mut mode, mut roots, mut certificate, mut key, mut others) = (None, None, None, None, Vec::new());
        for option in query.split('&') {
            let Some((name, value)) = form_urlencoded::parse(option.as_bytes()).next() else { continue };
            match &*name {
                "sslmode" => mode = Some(TlsMode::read(&value)?),
                "sslrootcert" => roots = Some(value.into_owned()),
                "sslcert" => certificate = Some(value.into_owned()),
                "sslkey" => key = Some(value.into_owned()),
                _ => others.push(option),
            }
        }
        mode = match (mode, &roots) {
            (None, Some(_)) => Some(TlsMode::VerifyFull),
            (Some(TlsMode::Require), Some(_)) => Some(TlsMode::VerifyCa),
            (Some(TlsMode::Disable | TlsMode::Prefer), Some(_)) => {
                return Err(Failure::mistake("`sslrootcert` has no effect with this `sslmode`; remove one of them"));
            }
            _ => mode,
        };
        let roots = roots.filter(|roots| roots != "system");
        if mode == Some(TlsMode::VerifyCa) && roots.is_none() {
            return Err(Failure::mistake(
                "anybody can get a certificate from a public authority; add `sslrootcert=FILE`, or use `verify-full`",
            ));
        }
        if certificate.is_some() != key.is_some() {
            return Err(Failure::mistake("`sslcert` and `sslkey` must both be in `database`, or none of them"));
        }
        let rest = if others.is_empty() { base.to_owned() } else { format!("{base}?{}", others.join("&")) };
        Ok(Self { dialect, rest, tls: Tls { mode, roots, identity: certificate.zip(key) } })
    }
}

impl Tls {
    /// By default, only a server on this machine is trusted without a check. `hosts` has no sockets.
    pub(crate) fn mode<'h>(&self, mut hosts: impl Iterator<Item = &'h str>) -> TlsMode {
        let is_here =
            |host: &str| host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback());
        self.mode.unwrap_or(if hosts.all(is_here) { TlsMode::Prefer } else { TlsMode::VerifyFull })
    }
}

impl TlsMode {
    fn read(text: &str) -> Result<Self, Failure> {
        Ok(match text {
            "disable" => Self::Disable,
            "prefer" => Self::Prefer,
            "require" => Self::Require,
            "verify-ca" => Self::VerifyCa,
            "verify-full" => Self::VerifyFull,
            _ => return Err(Failure::mistake("`sslmode` must be verify-full, verify-ca, require, prefer or disable")),
        })
    }
}

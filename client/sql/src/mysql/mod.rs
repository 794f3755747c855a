//! Executes a script in MySQL or MariaDB.
//!
//! A rollback undoes nothing in a table of an engine such as MyISAM, nor what a procedure has committed. So a failure only says that
//! nothing has changed if the server has confirmed that.

mod values;

use futures::TryStreamExt as _;
use sqlx::{
    AssertSqlSafe, Column as _, ConnectOptions as _, Connection as _, Either, Executor as _, MySqlConnection, Row as _, SqlSafeStr as _,
    Statement as _,
    mysql::{MySqlConnectOptions, MySqlDatabaseError, MySqlSslMode},
};
use url::Url;

use crate::{
    address::{Address, TlsMode},
    answer::Answer,
    failure::{Failure, Kind},
    script::{Mode, Script, Statement},
    server,
};

/// The error for a statement that can't be prepared, such as `create trigger`.
const NOT_PREPARABLE: u16 = 1295;
/// The warning of a rollback that has not undone everything.
const NOT_ROLLED_BACK: u64 = 1196;

pub(crate) async fn run(address: &Address, password: &str, script: &Script<'_>, answer: &mut Answer) -> Result<(), Failure> {
    let options = options(address, password)?;
    let mut connection = server::connected(async { Ok(options.connect().await?) }).await?;
    let id: u64 = connection.fetch_one("select connection_id()").await?.try_get_unchecked(0)?;
    let begin = match script.mode {
        // The setting of the session also holds after a procedure has committed.
        Mode::ReadOnly => "set session transaction read only; start transaction",
        Mode::Transaction => "set autocommit = 0; start transaction",
        Mode::Separate => "set autocommit = 1",
    };
    connection.execute(begin).await?;
    let (mut has_called, mut is_stopped) = (false, false);
    let work = async {
        for statement in &script.statements {
            has_called |= statement.verb == "call";
            execute(&mut connection, statement, answer).await.map_err(|failure| failure.at(statement.line))?;
        }
        Ok(())
    };
    let cancel = async {
        is_stopped = true;
        options.connect().await?.execute(AssertSqlSafe(format!("kill {id}"))).await?;
        Ok(())
    };
    let mut result = server::unless_stopped(work, cancel).await;
    if script.mode == Mode::Transaction && result.is_ok() {
        result = connection.execute("commit").await.map(drop).map_err(|error| Failure::from(error).of_commit());
    }
    let Err(failure) = result else {
        // The server would log a connection that just ends.
        drop(connection.close().await);
        return Ok(());
    };
    Err(match script.mode {
        Mode::ReadOnly => failure,
        Mode::Transaction if !is_stopped && !has_called && roll_back(&mut connection).await.unwrap_or(false) => failure,
        _ => failure.after_changes(),
    })
}

fn options(address: &Address, password: &str) -> Result<MySqlConnectOptions, Failure> {
    let url = Url::parse(&address.rest).map_err(|error| Failure::mistake(format!("`database` is no URL: {error}")))?;
    // The driver ignores options that it does not know.
    if let Some((name, _)) = url.query_pairs().find(|(name, _)| name != "socket") {
        return Err(Failure::mistake(format!(
            "`database` has the option `{name}`; it takes: sslmode, sslrootcert, sslcert, sslkey, socket"
        )));
    }
    // Statements mean the same as in other clients of this server.
    let mut options = MySqlConnectOptions::from_url(&url)?.pipes_as_concat(false).no_engine_substitution(false).timezone(None);
    if !password.is_empty() {
        options = options.password(password);
    }
    if let Some((certificate, key)) = &address.tls.identity {
        options = options.ssl_client_cert(certificate).ssl_client_key(key);
    }
    let mode = match address.tls.mode(options.get_socket().is_none().then(|| options.get_host()).into_iter()) {
        TlsMode::Disable => MySqlSslMode::Disabled,
        TlsMode::Prefer => MySqlSslMode::Preferred,
        TlsMode::Require => MySqlSslMode::Required,
        TlsMode::VerifyCa => MySqlSslMode::VerifyCa,
        TlsMode::VerifyFull => MySqlSslMode::VerifyIdentity,
    };
    Ok(options.ssl_mode(mode))
}

async fn execute(connection: &mut MySqlConnection, statement: &Statement<'_>, answer: &mut Answer) -> Result<(), Failure> {
    let text = AssertSqlSafe(statement.text.clone()).into_sql_str();
    let prepared = match connection.prepare(text.clone()).await {
        Err(error) if statement.values.is_empty() && answer_of(&error).is_some_and(|error| error.number() == NOT_PREPARABLE) => None,
        prepared => Some(prepared?),
    };
    let columns = prepared.as_ref().map_or(&[][..], |prepared| prepared.columns());
    let (mut has_begun, mut count) = (!columns.is_empty(), 0);
    if has_begun {
        answer.begin(columns.iter().map(|column| column.name()))?;
    }
    let mut results = match prepared {
        Some(_) => connection.fetch_many(statement.values.iter().fold(sqlx::query(text), |query, value| values::bind(query, value))),
        None => connection.fetch_many(text),
    };
    while let Some(result) = results.try_next().await? {
        match result {
            Either::Left(done) => (has_begun, count) = (false, count.max(done.rows_affected())),
            Either::Right(row) => {
                // The columns of a procedure are only known with its rows.
                if !std::mem::replace(&mut has_begun, true) {
                    answer.begin(row.columns().iter().map(|column| column.name()))?;
                }
                answer.row(|index| values::cell(&row, index).map_err(|error| error.to_string()))?;
                count += 1;
            }
        }
    }
    drop(results);
    // Some say that a value was cut. A statement without tables may leave those of earlier ones.
    for (code, message) in warnings(connection).await? {
        eprintln!("line {}: warning: {message} ({code})", statement.line);
    }
    answer.end(statement, count)
}

async fn warnings(connection: &mut MySqlConnection) -> Result<Vec<(u64, String)>, sqlx::Error> {
    let rows = connection.fetch_all("show warnings").await?;
    rows.iter().map(|row| Ok((row.try_get_unchecked(1)?, String::from_utf8_lossy(row.try_get_unchecked(2)?).into_owned()))).collect()
}

/// True if nothing has changed.
async fn roll_back(connection: &mut MySqlConnection) -> Result<bool, sqlx::Error> {
    connection.execute("rollback").await?;
    Ok(warnings(connection).await?.iter().all(|(code, _)| *code != NOT_ROLLED_BACK))
}

fn answer_of(error: &sqlx::Error) -> Option<&MySqlDatabaseError> {
    error.as_database_error()?.try_downcast_ref()
}

impl From<sqlx::Error> for Failure {
    fn from(error: sqlx::Error) -> Self {
        let Some(answer) = answer_of(&error) else {
            if matches!(&error, sqlx::Error::Configuration(why) if why.to_string().contains("RSA")) {
                return Self::new(Kind::Denied, "the server only takes this password over TLS; remove `sslmode=disable` from `database`");
            }
            return Self::of_driver(&error);
        };
        let kind = match (answer.number(), answer.code().unwrap_or_default()) {
            (1205 | 3572, _) | (_, "40001") => Kind::Conflict,
            // A column's name is ambiguous, which has the state of constraints.
            (1052, _) => Kind::Mistake,
            (1364 | 3819, _) | (_, "23000") => Kind::Constraint,
            (1044 | 1130 | 1142 | 1143 | 1227 | 1290 | 1370 | 3159, _) | (_, "28000" | "25006") => Kind::Denied,
            // A full disk, too many connections, a shutdown, a killed statement or connection, or a time limit.
            (1021 | 1040 | 1041 | 1053 | 1114 | 1180 | 1203 | 1226 | 3024, _) | (_, "70100") => Kind::Unavailable,
            // A packet is too large, which has the state of a lost connection.
            (1153, _) => Kind::Mistake,
            (_, state) if state.starts_with("08") => Kind::Unavailable,
            _ => Kind::Mistake,
        };
        Self::of_database(kind, &answer.number().to_string(), answer.message())
    }
}

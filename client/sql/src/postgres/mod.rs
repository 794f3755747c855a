//! Executes a script in PostgreSQL.
//!
//! Values travel as text in both directions, so the server converts each type, also those of extensions. The driver only reads
//! the rows of a bound statement in binary. So they are fetched from its portal with `fetch`, which answers in text.

mod tls;
mod values;

use std::{future::poll_fn, pin::pin, time::Duration};

use futures::TryStreamExt as _;
use tokio_postgres::{
    AsyncMessage, Client, Config, SimpleQueryMessage, Transaction,
    config::{Host, SslMode},
    error::ErrorPosition,
    types::Type,
};

use self::values::Bound;
use crate::{
    address::{Address, TlsMode},
    answer::Answer,
    failure::{Failure, Kind},
    script::{Mode, Script, Statement},
    server,
};

/// The forms of texts that `tokens` and `values` expect.
const SETTINGS: &str = "set datestyle = iso; set bytea_output = hex; set extra_float_digits = 3; set standard_conforming_strings = on";
const KEEPALIVE_AFTER: Duration = Duration::from_secs(60);

pub(crate) async fn run(address: &Address, password: &str, script: &Script<'_>, answer: &mut Answer) -> Result<(), Failure> {
    let (config, mode) = config(address, password)?;
    let tls = tls::connector(mode, &address.tls)?;
    let (mut client, mut connection) = server::connected(async { Ok(config.connect(tls.clone()).await?) }).await?;
    tokio::spawn(async move {
        while let Some(message) = poll_fn(|context| connection.poll_message(context)).await {
            match message {
                Ok(AsyncMessage::Notice(notice)) => eprintln!("{notice}"),
                Ok(_) => {}
                Err(error) => {
                    return eprintln!("the connection has ended: {}", error.as_db_error().map_or(error.to_string(), ToString::to_string));
                }
            }
        }
    });
    let token = client.cancel_token();
    let cancel = async { Ok(token.cancel_query(tls).await?) };
    if script.mode == Mode::Separate {
        client.batch_execute(SETTINGS).await?;
        return server::unless_stopped(separately(&mut client, script, answer), cancel).await.map_err(Failure::after_changes);
    }
    let transaction = client.transaction().await?;
    // A pooler gives the session to others afterwards. After a query, no statement can make the transaction writable.
    let read_only = if script.mode == Mode::ReadOnly { "; set transaction read only; select" } else { "" };
    transaction.batch_execute(&(SETTINGS.replace("set ", "set local ") + read_only)).await?;
    let work = async {
        for statement in &script.statements {
            execute(&transaction, statement, answer).await.map_err(|failure| failure.at(statement.line))?;
        }
        Ok(())
    };
    server::unless_stopped(work, cancel).await?;
    match script.mode {
        Mode::ReadOnly => Ok(transaction.rollback().await?),
        _ => transaction.commit().await.map_err(|error| Failure::from(error).of_commit()),
    }
}

fn config(address: &Address, password: &str) -> Result<(Config, TlsMode), Failure> {
    let mut config: Config = address.rest.parse()?;
    if !password.is_empty() {
        config.password(password);
    }
    if config.get_application_name().is_none() {
        config.application_name("quorus");
    }
    if !address.rest.contains("keepalives") {
        config.keepalives_idle(KEEPALIVE_AFTER);
    }
    let hosts = config.get_hosts().iter().filter_map(|host| if let Host::Tcp(name) = host { Some(name.clone()) } else { None });
    let hosts: Vec<_> = hosts.chain(config.get_hostaddrs().iter().map(ToString::to_string)).collect();
    let mode = address.tls.mode(hosts.iter().map(String::as_str));
    config.ssl_mode(match mode {
        TlsMode::Disable => SslMode::Disable,
        TlsMode::Prefer => SslMode::Prefer,
        TlsMode::Require | TlsMode::VerifyCa | TlsMode::VerifyFull => SslMode::Require,
    });
    Ok((config, mode))
}

async fn separately(client: &mut Client, script: &Script<'_>, answer: &mut Answer) -> Result<(), Failure> {
    for statement in &script.statements {
        let work = async {
            let prepared = prepare(client, statement, false).await?;
            if prepared.columns().is_empty() {
                return answer.end(statement, client.execute_raw(&prepared, bound(statement)).await?);
            }
            // A portal needs a transaction.
            let transaction = client.transaction().await?;
            fetch(&transaction, statement, &prepared, answer).await?;
            Ok(transaction.commit().await?)
        };
        work.await.map_err(|failure: Failure| failure.at(statement.line))?;
    }
    Ok(())
}

async fn execute(transaction: &Transaction<'_>, statement: &Statement<'_>, answer: &mut Answer) -> Result<(), Failure> {
    let prepared = prepare(transaction.client(), statement, true).await?;
    if prepared.columns().is_empty() {
        answer.end(statement, transaction.execute_raw(&prepared, bound(statement)).await?)
    } else {
        fetch(transaction, statement, &prepared, answer).await
    }
}

fn bound<'s>(statement: &'s Statement<'_>) -> Vec<Bound<'s>> {
    statement.values.iter().map(|value| Bound(value)).collect()
}

/// Without a type, the server would take both numbers in `:a > :b` for texts. So each number and boolean has its own type, unless its
/// place refuses that, as in `name = :number`.
async fn prepare(client: &Client, statement: &Statement<'_>, in_transaction: bool) -> Result<tokio_postgres::Statement, Failure> {
    let own: Vec<Type> = statement.values.iter().map(|value| values::literal_type(value)).collect();
    let mut types = vec![Type::UNKNOWN; own.len()];
    if own != types {
        if let Some(prepared) = try_prepare(client, (statement, &own), in_transaction).await? {
            return Ok(prepared);
        }
        for (index, own) in own.into_iter().enumerate().filter(|(_, own)| *own != Type::UNKNOWN) {
            types[index] = own;
            if try_prepare(client, (statement, &types), in_transaction).await?.is_none() {
                types[index] = Type::UNKNOWN;
            }
        }
    }
    client.prepare_typed(&statement.text, &types).await.map_err(|error| {
        let before = match error.as_db_error().and_then(|error| error.position()) {
            Some(ErrorPosition::Original(position)) => (*position as usize).saturating_sub(1),
            _ => 0,
        };
        Failure::from(error).at(statement.line + statement.text.chars().take(before).filter(|c| *c == '\n').count())
    })
}

/// `None` if the server finds a mistake in the statement. The transaction then goes on.
async fn try_prepare(
    client: &Client,
    (statement, types): (&Statement<'_>, &[Type]),
    in_transaction: bool,
) -> Result<Option<tokio_postgres::Statement>, Failure> {
    if in_transaction {
        client.batch_execute("savepoint quorus_types").await?;
    }
    let prepared = match client.prepare_typed(&statement.text, types).await {
        Err(error) if error.code().is_some_and(|code| code.code().starts_with("42")) => None,
        prepared => Some(prepared?),
    };
    if in_transaction {
        client
            .batch_execute(if prepared.is_some() { "release quorus_types" } else { "rollback to quorus_types; release quorus_types" })
            .await?;
    }
    Ok(prepared)
}

async fn fetch(
    transaction: &Transaction<'_>,
    statement: &Statement<'_>,
    prepared: &tokio_postgres::Statement,
    answer: &mut Answer,
) -> Result<(), Failure> {
    const PORTAL: &str = "select pg_catalog.quote_ident(name) from pg_catalog.pg_cursors where statement = $1";
    const ROWS_AT_ONCE: u64 = 5000;

    let columns = prepared.columns();
    answer.begin(columns.iter().map(|column| column.name()))?;
    let _portal = transaction.bind_raw(prepared, bound(statement)).await?;
    let name: String = transaction.query_typed_one(PORTAL, &[(&statement.text, Type::TEXT)]).await?.try_get(0)?;
    let mut count = 0;
    loop {
        let before = count;
        let mut messages = pin!(transaction.client().simple_query_raw(&format!("fetch {ROWS_AT_ONCE} from {name}")).await?);
        while let Some(message) = messages.try_next().await? {
            if let SimpleQueryMessage::Row(row) = message {
                answer.row(|index| values::cell(columns[index].type_(), row.try_get(index).map_err(|error| error.to_string())?))?;
                count += 1;
            }
        }
        if count - before < ROWS_AT_ONCE {
            return answer.end(statement, count);
        }
    }
}

impl From<tokio_postgres::Error> for Failure {
    fn from(error: tokio_postgres::Error) -> Self {
        let Some(answer) = error.as_db_error() else {
            return if error.is_closed() {
                Self::new(Kind::Unavailable, "the connection to the server has ended")
            } else {
                Self::of_driver(&error)
            };
        };
        let code = answer.code().code();
        let kind = match (code.get(..2).unwrap_or_default(), code) {
            ("23", _) => Kind::Constraint,
            ("28", _) | (_, "42501" | "25006") => Kind::Denied,
            (_, "40001" | "40P01" | "55P03") => Kind::Conflict,
            ("08" | "53" | "57" | "58", _) | (_, "40003") => Kind::Unavailable,
            _ => Kind::Mistake,
        };
        let remedy = match code {
            "25001" | "2D000" => Some("write `transaction: false`"),
            "42P18" | "42P08" => Some("cast the parameter, as in `:name::text`"),
            _ => None,
        };
        let parts = [Some(answer.message()), answer.detail(), answer.hint(), remedy];
        Self::of_database(kind, code, parts.into_iter().flatten().map(|part| part.trim_end_matches('.')).collect::<Vec<_>>().join("; "))
    }
}

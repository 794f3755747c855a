//! `quorus-sql`: executes the statements of the template `quorus/sql` in PostgreSQL, MySQL or SQLite.
//!
//! It reads the template's parameters from stdin, as JSON. Each member of the answer is a result of its step. Started by hand, it
//! prints the answer. What it says on stderr is the step's log.
//!
//! It is a program of its own, so that `quorus` compiles no driver. PostgreSQL does not use sqlx, which binds only
//! binary values: a text could not be bound to a date or a decimal.
//!
//! - `address` reads `database`. `script` splits `sql` into statements with bound parameters, from the `tokens` of the dialect.
//! - `postgres`, `mysql` and `sqlite` execute them. `answer` collects the rows, whose values are `cell`s.
//! - `failure` tells the worker what kind of error it was, and whether something may have changed.
//!
//! All that can fail for an answer happens before the commit.

mod address;
mod answer;
mod cell;
mod failure;
mod mysql;
mod postgres;
mod script;
mod server;
mod sqlite;
mod tokens;

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::Parser;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::{
    address::Address,
    answer::Answer,
    failure::{Failure, Kind},
    script::{Mode, Script},
    tokens::Dialect,
};

/// Executes SQL for the template `quorus/sql`. It reads the parameters of that template from stdin, as JSON.
#[derive(Parser)]
#[command(version)]
struct Args {}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    database: String,
    sql: String,
    #[serde(default)]
    parameters: Map<String, Value>,
    #[serde(default)]
    password: String,
    #[serde(default)]
    read_only: bool,
    transaction: Option<bool>,
    #[serde(default)]
    file: String,
}

#[expect(clippy::print_stdout, reason = "the answer of the program")]
fn main() -> ExitCode {
    Args::parse();
    let results = env::var_os("QUORUS_RESULTS").map(PathBuf::from);
    let written = run().and_then(|answer| match &results {
        Some(folder) => (["rows", "count", "changed"]
            .into_iter()
            .try_for_each(|name| fs::write(folder.join(name), answer[name].to_string())))
        .map_err(|error| Failure::new(Kind::InDoubt, format!("the statements are done, but their answer can't be written: {error}"))),
        None => {
            println!("{answer}");
            Ok(())
        }
    });
    match written {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            failure.report(results.as_deref());
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<Value, Failure> {
    let request: Request =
        serde_json::from_reader(io::stdin().lock()).map_err(|error| Failure::mistake(format!("the request can't be read: {error}")))?;
    let address = Address::read(&request.database)?;
    let mode = match (request.read_only, request.transaction) {
        (true, _) => Mode::ReadOnly,
        (false, Some(false)) => Mode::Separate,
        (false, _) => Mode::Transaction,
    };
    let script = Script::read(address.dialect, &request.sql, &request.parameters, mode)?;
    for name in &script.unused {
        eprintln!("no statement has the parameter `:{name}`");
    }
    let mut answer = Answer::new(&request.file, Path::new(&env::var_os("QUORUS_OUT").unwrap_or_default()))?;
    match address.dialect {
        Dialect::Postgres => server::block_on(&address.tls, postgres::run(&address, &request.password, &script, &mut answer)),
        Dialect::Mysql => server::block_on(&address.tls, mysql::run(&address, &request.password, &script, &mut answer)),
        Dialect::Sqlite if !request.password.is_empty() => Err(Failure::mistake("SQLite takes no `password`")),
        Dialect::Sqlite => sqlite::run(&address.rest, &script, &mut answer),
    }?;
    Ok(answer.into_value())
}

//! `quorus api`: describes the API, and calls any of its methods. Answers are in the JSON form of protobuf.

use clap::Subcommand;
use prost_reflect::{DynamicMessage, MethodDescriptor};
use quorus_language::json::{DynamicCodec, methods, openapi, read};
use quorus_sdk::{Client, Error};
use serde_json::json;

use crate::{
    base::{Failure, Globals, args::json_text, client},
    output::{table, term},
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List services and methods
    List,
    /// Call a method, and print each message of the answer as it arrives
    Call {
        /// SERVICE/METHOD, for example RunService/GetRun
        #[arg(value_name = "METHOD")]
        method: String,
        /// The request, in the JSON of protobuf or of the HTTP API: JSON, @FILE, or - for stdin
        #[arg(long, short, default_value = "{}", value_name = "JSON")]
        data: String,
    },
    /// Print the OpenAPI file of the HTTP API
    Openapi,
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    match command {
        Command::List => term::print_as(globals, || json!(methods().map(|method| path(&method)).collect::<Vec<_>>()), list),
        Command::Call { method, data } => call(globals, &method, &data).await,
        Command::Openapi => term::print_as(globals, openapi, || term::json(&openapi())),
    }
}

fn path(method: &MethodDescriptor) -> String {
    format!("{}/{}", method.parent_service().full_name(), method.name())
}

fn list() -> String {
    let stream = |streams: bool| if streams { "stream " } else { "" };
    let row = |method: MethodDescriptor| {
        let request = format!("{}{}", stream(method.is_client_streaming()), method.input().name());
        let response = format!("{}{}", stream(method.is_server_streaming()), method.output().name());
        [path(&method), request, response]
    };
    table::table(["METHOD", "REQUEST", "RESPONSE"], methods().map(row))
}

/// Finds a method by its full or shortened name: `quorus.v1.RunService/GetRun`, `RunService/GetRun`
/// or `GetRun`.
fn find(name: &str) -> Result<MethodDescriptor, Failure> {
    let wanted = name.trim_start_matches('/');
    let fits = |method: &MethodDescriptor| {
        let path = path(method);
        path == wanted || path.ends_with(&format!(".{wanted}")) || path.ends_with(&format!("/{wanted}"))
    };
    methods().find(fits).ok_or_else(|| {
        let all: Vec<_> = methods().map(|method| format!("  {}", path(&method))).collect();
        Failure::usage(format!("there is no method `{name}`; there are:\n{}", all.join("\n")))
    })
}

async fn call(globals: &Globals, name: &str, data: &str) -> Result<(), Failure> {
    let method = find(name)?;
    if method.is_client_streaming() {
        return Err(Failure::usage(format!("{} takes a stream of requests, which this command can't send", path(&method))));
    }
    let text = json_text("--data", data)?;
    let mut deserializer = serde_json::Deserializer::from_str(&text);
    // Protobuf's form comes first. In both forms, `{"input": {"data": "MQ=="}}` is valid, but with different meanings.
    let request = DynamicMessage::deserialize(method.input(), &mut deserializer)
        .or_else(|_| read(&method.input(), &text))
        .map_err(|error| Failure::usage(format!("--data is no {}: {error}", method.input().full_name())))?;
    let client = client::connect(globals)?;
    exchange(globals, &client, &method, request).await
}

async fn exchange(globals: &Globals, client: &Client, method: &MethodDescriptor, request: DynamicMessage) -> Result<(), Failure> {
    let codec = DynamicCodec { response: method.output() };
    let path = format!("/{}", path(method));
    if !method.is_server_streaming() {
        return print(globals, &client.unary(&path, request, codec).await?);
    }
    let mut stream = client.server_streaming(&path, request, codec).await?;
    loop {
        match stream.message().await {
            Ok(Some(message)) => print(globals, &message)?,
            Ok(None) => return Ok(()),
            Err(status) => return Err(Error::from(status).into()),
        }
    }
}

fn print(globals: &Globals, message: &DynamicMessage) -> Result<(), Failure> {
    // Use the field names of the .proto files, which are also those of definitions.
    let options = prost_reflect::SerializeOptions::new().use_proto_field_name(true);
    let value = message.serialize_with_options(serde_json::value::Serializer, &options);
    let value = value.map_err(|error| Failure::error(format!("can't print the answer: {error}")))?;
    match globals.output {
        crate::base::Format::Yaml => term::print(&format!("---\n{}", quorus_language::value_to_yaml(&value))),
        _ => term::print(&term::json(&value)),
    }
}

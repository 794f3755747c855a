//! The service that the peer calls. It executes the requested number of steps one after another, in
//! one of three ways.

use std::net::SocketAddr;

use restate_sdk::prelude::*;

use crate::payload;

struct Bench;

#[service]
impl Bench {
    /// Executes the steps in this handler. The peer records each result before the next step
    /// begins.
    #[handler(name = "run")]
    async fn run(&self, ctx: Context<'_>, steps: u32) -> Result<u32, HandlerError> {
        for _ in 0..steps {
            ctx.run(|| async { Ok(true) }).await?;
        }
        Ok(steps)
    }

    /// Like `run`, but each step receives the result of the step before, and returns a new value of
    /// the same size.
    #[handler(name = "relay")]
    async fn relay(&self, ctx: Context<'_>, input: Json<(u32, String)>) -> Result<u32, HandlerError> {
        let (steps, mut value) = input.into_inner();
        for _ in 0..steps {
            value = ctx.run(|| async move { Ok(payload::like(&value)) }).await?;
        }
        Ok(steps)
    }

    /// Lets another service execute each step, like a task that Quorus dispatches to a worker.
    #[handler(name = "call")]
    async fn call(&self, ctx: Context<'_>, steps: u32) -> Result<u32, HandlerError> {
        for step in 0..steps {
            ctx.service_client::<StepClient>().step(step).call().await?;
        }
        Ok(steps)
    }
}

struct Step;

#[service]
impl Step {
    /// Does nothing, like the tasks in the load of Quorus.
    #[handler(name = "step")]
    async fn step(&self, _ctx: Context<'_>, _number: u32) -> Result<bool, HandlerError> {
        Ok(true)
    }
}

/// Serves requests until the process is killed.
pub(crate) async fn serve(listen: SocketAddr) -> anyhow::Result<()> {
    HttpServer::new(Endpoint::builder().bind(Bench).bind(Step).build()).listen_and_serve(listen).await;
    Ok(())
}

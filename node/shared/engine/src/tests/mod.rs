//! Tests of the engine as a whole: recorded scripts, random runs and large plans.

pub(crate) mod builtin;
mod captions;
mod children;
mod commands;
mod constants;
mod definition;
mod functions;
mod hints;
mod language;
mod laws;
mod oracle;
mod plans;
mod properties;
mod routes;
mod scale;
mod script;
mod scripts;
mod show;
mod world;

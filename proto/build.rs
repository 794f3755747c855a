//! Compiles the `.proto` files without protoc, and keeps the descriptors (with comments) for reflection and for the spec reader.

use std::{env, error::Error, fs, path::PathBuf};

use protox::prost_reflect::prost::Message as _;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    let mut files = Vec::new();
    collect(&PathBuf::from("proto"), &mut files)?;
    files.sort();

    let mut compiler = protox::Compiler::new(["proto"])?;
    compiler.include_source_info(true).include_imports(true).open_files(&files)?;
    let descriptors = PathBuf::from(env::var("OUT_DIR")?).join("descriptors.bin");
    let mut set = compiler.file_descriptor_set();
    // Each start of a program decodes the descriptors. Most of their messages would be positions of tokens, which nothing reads.
    for source in set.file.iter_mut().filter_map(|file| file.source_code_info.as_mut()) {
        source.location.retain(|location| location.leading_comments.is_some() || location.trailing_comments.is_some());
    }
    fs::write(&descriptors, set.encode_to_vec())?;

    let mut prost = tonic_prost_build::Config::new();
    prost.bytes(["."]).btree_map(["."]).enable_type_names();
    // Few steps have a journal, a repair or a route, and all others would pay for their size in each copy of these messages.
    for field in [
        "log.v1.Event.kind.step_journaled",
        "log.v1.Event.kind.function_changed",
        "log.v1.Outcome.kind.suspended",
        "log.v1.StepLeased.route",
        "log.v1.StepQueued.route",
        "log.v1.StepState.journal",
        "log.v1.StepState.route",
        "v1.HistoryEvent.journal",
        "v1.StepState.journal",
        "v1.StepState.repair",
        "v1.TaskOutcome.result.suspended",
    ] {
        prost.boxed(format!(".quorus.{field}"));
    }
    tonic_prost_build::configure().compile_fds_with_config(compiler.file_descriptor_set(), prost)?;
    for name in ["quorus.v1.rs", "quorus.peer.v1.rs"] {
        let path = descriptors.with_file_name(name);
        fs::write(&path, share_unary_calls(&fs::read_to_string(&path)?))?;
    }
    Ok(())
}

/// Makes unary calls use `src/unary.rs`. If tonic generates other text, the result does not compile, or that module is dead code.
fn share_unary_calls(code: &str) -> String {
    let calls = code.split_inclusive("let codec = ").map(|call| match call.contains(".unary(") {
        true => call.replace("tonic_prost::ProstCodec::default()", "crate::unary::Codec"),
        false => call.to_owned(),
    });
    let of_client = "crate::unary::decoded(self.inner.unary(req.map(crate::unary::outgoing), path, codec).await?)";
    let code = calls.collect::<String>().replace("self.inner.unary(req, path, codec).await", of_client);
    code.replace("grpc.unary(method, req)", "grpc.unary(crate::unary::method(method), req)")
}

fn collect(dir: &PathBuf, files: &mut Vec<PathBuf>) -> Result<(), Box<dyn Error>> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    Ok(())
}

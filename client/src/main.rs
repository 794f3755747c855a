//! `quorus`, the command line of Quorus.

fn main() -> std::process::ExitCode {
    quorus_cli::main()
}

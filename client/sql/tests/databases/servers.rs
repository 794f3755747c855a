//! Starts PostgreSQL and MariaDB on loopback, with TLS. Their user `ann` needs a password.

use std::{
    fs,
    os::unix::{
        fs::{MetadataExt as _, PermissionsExt as _, chown},
        process::CommandExt as _,
    },
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::json;
use tokio::net::TcpSocket;

use crate::Database;

const PASSWORD: &str = "-p \"b\" :@/?# é";
/// The servers refuse to run as root.
const NOBODY: u32 = 65_534;

pub(crate) struct Server {
    pub(crate) database: Database,
    /// The process, and the signal that ends it at once, together with its own processes.
    process: Option<(Child, &'static str)>,
    dir: tempfile::TempDir,
    /// Keeps the port from other tests. A server can still listen at it.
    port: TcpSocket,
}

impl Server {
    pub(crate) fn postgres() -> Self {
        let mut server = Self::prepare("postgresql", "postgres");
        server.write("password", PASSWORD);
        let settings =
            ["--no-sync", "--no-locale", "--encoding=UTF8", "--username=ann", "--pwfile=password", "--auth=scram-sha-256", "data"];
        succeed(server.program("initdb").args(settings));
        let mut command = server.program("postgres");
        command.args(["-D", "data", "-h", "127.0.0.1", "-p", &server.port(), "-k", "", "-F", "-l", "--timezone=UTC"]);
        server.serve(command.args(["--ssl_cert_file=../server.pem", "--ssl_key_file=../key.pem"]), "QUIT");
        server
    }

    pub(crate) fn mariadb() -> Self {
        let mut server = Self::prepare("mysql", "shop");
        let first =
            format!("create user ann identified by '{PASSWORD}';\ngrant all on *.* to ann;\ncreate database shop charset utf8mb4;\n");
        server.write("first.sql", &format!("set names utf8mb4;\n{first}"));
        let settings = ["--no-defaults".to_owned(), format!("--datadir={}", server.path("data")), "--innodb-log-file-size=4M".to_owned()];
        succeed(server.program("mariadb-install-db").args(&settings).arg("--skip-test-db"));
        let mut command = server.program("mariadbd");
        command.args(settings).args(["--bind-address=127.0.0.1", "--skip-name-resolve", &format!("--port={}", server.port())]);
        let files = [("socket", "socket"), ("init-file", "first.sql"), ("ssl-cert", "server.pem"), ("ssl-key", "key.pem")];
        command.args(files.map(|(option, name)| format!("--{option}={}", server.path(name))));
        server.serve(&mut command, "KILL");
        server
    }

    fn prepare(scheme: &str, name: &str) -> Self {
        let (dir, port) = (tempfile::tempdir().unwrap(), TcpSocket::new_v4().unwrap());
        port.set_reuseaddr(true).unwrap();
        port.bind(([127, 0, 0, 1], 0).into()).unwrap();
        if dir.path().metadata().unwrap().uid() == 0 {
            chown(&dir, Some(NOBODY), None).unwrap();
        }
        let database = Database(json!({"database": format!("{scheme}://ann@{}/{name}", port.local_addr().unwrap()), "password": PASSWORD}));
        let server = Self { database, process: None, dir, port };
        let [authority, _] = ["authority.pem", "other.pem"].map(|name| {
            let mut parameters = CertificateParams::default();
            parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            parameters.distinguished_name.push(DnType::CommonName, name);
            let authority = CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap();
            server.write(name, &authority.pem());
            authority
        });
        let key = KeyPair::generate().unwrap();
        server.write("server.pem", &CertificateParams::new(["127.0.0.1".to_owned()]).unwrap().signed_by(&key, &authority).unwrap().pem());
        server.write("key.pem", &key.serialize_pem());
        server
    }

    fn serve(&mut self, command: &mut Command, signal: &'static str) {
        self.process = Some((command.stdin(Stdio::null()).spawn().unwrap(), signal));
        self.database.until("select 1", true);
    }

    pub(crate) fn stop(&mut self) {
        if let Some((mut process, signal)) = self.process.take() {
            succeed(Command::new("sh").args(["-c", &format!("kill -{signal} {}", process.id())]));
            process.wait().unwrap();
        }
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    pub(crate) fn port(&self) -> String {
        self.port.local_addr().unwrap().port().to_string()
    }

    fn owner(&self) -> u32 {
        self.dir.path().metadata().unwrap().uid()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
        fs::set_permissions(self.path(name), fs::Permissions::from_mode(0o600)).unwrap();
        chown(self.path(name), Some(self.owner()), None).unwrap();
    }

    fn program(&self, name: &str) -> Command {
        // Debian keeps the programs of servers out of PATH.
        let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().map(|version| version.unwrap().path().join("bin"));
        let found = versions.chain([PathBuf::from("/usr/sbin")]).map(|folder| folder.join(name)).filter(|path| path.exists()).max();
        let mut command = Command::new(found.unwrap_or_else(|| name.into()));
        command.current_dir(&self.dir).uid(self.owner());
        command
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop();
    }
}

fn succeed(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {output:?}");
}

//! A real etcd member on loopback.

use std::fs::File;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tempfile::TempDir;
use thalweg_config::{Store, StoreKind, StoreSource};
use thalweg_security::CipherSuites;
use thalweg_security::client::TlsOptions;

use super::*;

pub fn programs() -> PathBuf {
    std::env::var_os("THALWEG_ETCD_PROGRAMS")
        .expect("set THALWEG_ETCD_PROGRAMS=$(scripts/install-etcd)")
        .into()
}

pub struct Member {
    pub address: SocketAddr,
    pub peer: SocketAddr,
    /// The working directory of the member and its tools.
    directory: TempDir,
    flags: String,
    scheme: &'static str,
    ctl_flags: String,
    initial_cluster: String,
    process: Option<Child>,
}

impl Member {
    /// A cluster of one, which does not run yet.
    pub fn new(flags: &str) -> Member {
        let peer = free_address();
        Member {
            address: free_address(),
            peer,
            directory: tempfile::tempdir().unwrap(),
            flags: flags.to_owned(),
            scheme: "http",
            ctl_flags: String::new(),
            initial_cluster: format!("{}=http://{peer}", peer.ip()),
            process: None,
        }
    }

    pub async fn started(flags: &str) -> Member {
        let mut member = Member::new(flags);
        member.start().await;
        member
    }

    /// A running cluster, with its leader first.
    pub async fn three() -> [Member; 3] {
        let mut members = [""; 3].map(Member::new);
        let all = members.each_ref().map(|member| member.initial_cluster.clone()).join(",");
        for member in &mut members {
            member.initial_cluster.clone_from(&all);
            member.spawn();
        }
        for at in 0..3 {
            members[at].await_quorum().await;
            let status = members[at].status().await;
            if status["leader"] == status["header"]["member_id"] {
                members.swap(0, at);
            }
        }
        members
    }

    /// A member that requires a certificate from `ca.crt`. Of these, `named.pem` has a common name, and `plain.pem` has none.
    pub async fn with_mutual_tls() -> Member {
        let mut member = Member::new(
            "--client-cert-auth --trusted-ca-file ca.crt --cert-file member.crt --key-file member.key",
        );
        member.issue_certificates().await;
        member.scheme = "https";
        member.ctl_flags = "--cacert ca.crt --cert plain.crt --key plain.key".to_owned();
        member.start().await;
        member
    }

    /// Writes a new authority, and the certificates of [`with_mutual_tls`](Self::with_mutual_tls).
    pub async fn issue_certificates(&self) {
        for (name, subject) in
            [("ca", "/CN=ca"), ("member", "/O=test"), ("plain", "/O=test"), ("named", "/CN=broker")]
        {
            self.issue(name, subject, "").await;
        }
    }

    pub async fn issue(&self, name: &str, subject: &str, flags: &str) {
        let signed = format!(
            "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{}",
            self.address.ip()
        );
        let issuer = if name == "ca" { "" } else { &signed };
        let key = format!("-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key");
        self.openssl(&format!("req -x509 {key} -out {name}.crt -subj {subject} {issuer} {flags}")).await;
        let file = |ending| self.file(name).with_extension(ending);
        let parts = ["key", "crt"].map(|ending| std::fs::read(file(ending)).unwrap());
        std::fs::write(file("pem"), parts.concat()).unwrap();
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn config(&self) -> EtcdConfig {
        config(&[self.address])
    }

    pub fn tls_config(&self, keystore: Option<&str>) -> EtcdConfig {
        let tls = TlsOptions {
            keystore: keystore.map(|name| self.key_store(name)),
            truststore: Some(self.key_store("ca.crt")),
            versions: (true, true),
            cipher_suites: CipherSuites::parse(""),
            checks_names: true,
        };
        EtcdConfig { tls: Some(tls), ..self.config() }
    }

    pub fn key_store(&self, name: &str) -> Store {
        let source = StoreSource::File(self.file(name));
        Store { kind: StoreKind::Pem, source, password: None, key_password: None }
    }

    pub async fn start(&mut self) {
        self.spawn();
        self.await_quorum().await;
    }

    fn spawn(&mut self) {
        let (url, identity, peer, flags) = (self.url(), self.identity(), self.peer, &self.flags);
        let flags = format!(
            "{identity} --listen-client-urls {url} --advertise-client-urls {url} --listen-peer-urls http://{peer} --bcrypt-cost 4 {flags}"
        );
        // It ends with this thread, even if the tests are killed.
        let mut command = self.command("setpriv".into(), "--pdeathsig KILL");
        command.arg(programs().join("etcd")).args(flags.split_whitespace());
        let log = File::create(self.directory.path().join("log")).unwrap();
        self.process = Some(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
    }

    async fn await_quorum(&mut self) {
        while TcpStream::connect(self.address).is_err() || self.try_ctl("get any").await.is_err() {
            let has_ended = self.process.as_mut().unwrap().try_wait().unwrap().is_some();
            assert!(!has_ended, "{}", std::fs::read_to_string(self.directory.path().join("log")).unwrap());
            io().sleep(POLL_INTERVAL).await;
        }
    }

    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().unwrap();
            process.wait().unwrap();
        }
    }

    pub fn set_frozen(&self, is_frozen: bool) {
        let process = Pid::from_raw(self.process.as_ref().unwrap().id().cast_signed());
        kill(process, if is_frozen { Signal::SIGSTOP } else { Signal::SIGCONT }).unwrap();
    }

    pub fn lose_disk(&mut self) {
        self.kill();
        std::fs::remove_dir_all(self.directory.path().join("data")).unwrap();
    }

    /// Replaces the data with that of `snapshot save snapshot`. The member stays down.
    pub async fn restore(&mut self, flags: &str) {
        self.lose_disk();
        let tool =
            ["etcdutl", "etcdctl"].into_iter().map(|name| programs().join(name)).find(|tool| tool.exists());
        let arguments = format!("snapshot restore snapshot {} {flags}", self.identity());
        execute(&mut self.command(tool.unwrap(), &arguments)).await.unwrap();
    }

    /// Adds the user of [`with_login`], who may use only the cluster's prefix.
    pub async fn enable_users(&mut self) {
        for command in [
            "user add root:root",
            "user grant-role root root",
            "role add broker",
            "role grant-permission broker --prefix readwrite /thalweg/",
            "user add broker:right",
            "user grant-role broker broker",
            "auth enable",
        ] {
            self.ctl(command).await;
        }
        self.ctl_flags += " --user root:root";
    }

    pub async fn revision(&self) -> i64 {
        self.status().await["header"]["revision"].as_i64().unwrap()
    }

    pub async fn compact(&self) {
        self.ctl(&format!("compact --physical {}", self.revision().await)).await;
    }

    pub async fn revoke(&self, session: &Session) {
        self.ctl(&format!("lease revoke {:x}", session.credentials().id)).await;
    }

    pub async fn ctl(&self, arguments: &str) -> String {
        self.try_ctl(arguments).await.unwrap()
    }

    pub async fn openssl(&self, arguments: &str) {
        execute(&mut self.command("openssl".into(), arguments)).await.unwrap();
    }

    async fn try_ctl(&self, arguments: &str) -> Result<String, String> {
        let (url, flags) = (self.url(), &self.ctl_flags);
        let arguments =
            format!("--endpoints {url} --dial-timeout 20s --command-timeout 20s {flags} {arguments}");
        execute(&mut self.command(programs().join("etcdctl"), &arguments)).await
    }

    async fn status(&self) -> Value {
        serde_json::from_str::<Value>(&self.ctl("endpoint status -w json").await).unwrap()[0]["Status"].take()
    }

    fn command(&self, program: PathBuf, arguments: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.directory).args(arguments.split_whitespace());
        // Variables could name another etcd or an HTTP proxy.
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
        command
    }

    fn url(&self) -> String {
        format!("{}://{}", self.scheme, self.address)
    }

    fn identity(&self) -> String {
        let (name, peer, all) = (self.peer.ip(), self.peer, &self.initial_cluster);
        format!(
            "--name {name} --data-dir data --initial-advertise-peer-urls http://{peer} --initial-cluster {all}"
        )
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
    }
}

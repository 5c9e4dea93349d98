//! Sends the same random requests to the model and to a real etcd, and compares the responses. It leaves out faults and the quota.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_sim::Prng;

use super::keyspace::Keyspace;
use super::request::{Request, Watch};

const REQUESTS: usize = 600;

struct Etcd {
    process: Child,
    address: SocketAddr,
    _data: tempfile::TempDir,
}

impl Etcd {
    fn start(version: &str) -> Etcd {
        let mut install = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/install-etcd"));
        let installed = install.arg(version).stderr(Stdio::inherit()).output().unwrap();
        assert!(installed.status.success(), "etcd {version} cannot be installed");
        let [address, peer] = [(); 2]
            .map(|()| TcpListener::bind("127.0.0.1:0").unwrap())
            .map(|free| free.local_addr().unwrap());
        let urls = [("listen-client", address), ("advertise-client", address), ("listen-peer", peer)];
        let data = tempfile::tempdir().unwrap();
        let mut command = Command::new(format!("{}/etcd", String::from_utf8_lossy(&installed.stdout).trim()));
        command.args(urls.map(|(option, at)| format!("--{option}-urls=http://{at}"))).current_dir(&data);
        let etcd = Etcd { process: command.stderr(Stdio::null()).spawn().unwrap(), address, _data: data };
        let listens = |_| {
            std::thread::sleep(Duration::from_millis(100));
            TcpStream::connect(address).is_ok()
        };
        assert!((0..600).any(listens), "etcd {version} does not start");
        etcd
    }

    /// The status and the first lines of the response. HTTP/1.0 has no chunks.
    fn post(&self, path: &str, json: &str, count: usize) -> (u16, Vec<Value>) {
        let mut socket = TcpStream::connect(self.address).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let request = format!("POST {path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{json}", json.len());
        socket.write_all(request.as_bytes()).unwrap();
        let mut lines = BufReader::new(socket).lines().map(Result::unwrap);
        let status = lines.next().unwrap().split(' ').nth(1).unwrap().parse().unwrap();
        (status, lines.filter(|line| line.starts_with('{')).take(count).map(comparable).collect())
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        let _has_ended = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// Without the member's identity, and what only etcd 3.4 adds: a copy of an error's message, and a lease despite `keys_only`.
fn comparable(line: String) -> Value {
    fn strip(value: &mut Value) {
        value.as_array_mut().into_iter().flatten().for_each(strip);
        if let Value::Object(fields) = value {
            if !fields.contains_key("value") {
                fields.remove("lease");
            }
            fields.retain(|name, _| {
                !["cluster_id", "member_id", "raft_term", "error"].contains(&name.as_str())
            });
            fields.values_mut().for_each(strip);
        }
    }
    let mut value = serde_json::from_str(&line).unwrap();
    strip(&mut value);
    value
}

fn number(prng: &mut Prng, most: i64) -> String {
    prng.between(0, most as u64).to_string()
}

fn key(prng: &mut Prng) -> String {
    BASE64_STANDARD.encode(prng.pick(&["a", "a/1", "a/2", "b", "c", "d"]))
}

/// Adds a key or a range to `fields`.
fn with_keys(prng: &mut Prng, mut fields: Value) -> Value {
    fields["key"] = key(prng).into();
    if prng.chance(0.3) {
        fields["range_end"] = BASE64_STANDARD.encode(prng.pick(&["d0", "z"])).into();
    }
    fields
}

fn range(prng: &mut Prng, revision: &str) -> Value {
    let fields = json!({"limit": number(prng, 2), "keys_only": prng.chance(0.5), "revision": revision});
    with_keys(prng, fields)
}

fn operation(prng: &mut Prng) -> Value {
    match prng.below(8) {
        0 => json!({"request_delete_range": with_keys(prng, json!({}))}),
        1..=3 => json!({"request_range": range(prng, "0")}),
        _ => json!({"request_put": {
            "key": key(prng),
            "value": prng.pick(&["", "eA=="]),
            "lease": prng.pick(&["0", "0", "0", "1", "2"]),
            "prev_kv": prng.chance(0.5),
            "ignore_lease": prng.chance(0.2),
        }}),
    }
}

fn compare(prng: &mut Prng) -> Value {
    let (target, field) = prng.pick(&[
        ("VERSION", "version"),
        ("CREATE", "create_revision"),
        ("MOD", "mod_revision"),
        ("LEASE", "lease"),
    ]);
    let result = prng.pick(&["EQUAL", "GREATER", "LESS", "NOT_EQUAL"]);
    let fields = json!({"target": target, "result": result, field: number(prng, 2)});
    with_keys(prng, fields)
}

fn several(prng: &mut Prng, item: fn(&mut Prng) -> Value) -> Vec<Value> {
    (0..prng.below(4)).map(|_| item(prng)).collect()
}

fn request(prng: &mut Prng, model: &Keyspace) -> (&'static str, Value) {
    let (lease, recent) = (prng.pick(&[1, 2]), (model.revision + 1 - prng.below(8) as i64).max(1));
    let (id, revision) = (lease.to_string(), recent.to_string());
    match prng.below(20) {
        0..=2 if !model.leases.contains_key(&lease) => ("/v3/lease/grant", json!({"ID": id, "TTL": "3600"})),
        3 => ("/v3/lease/revoke", json!({"ID": id})),
        4 => ("/v3/lease/keepalive", json!({"ID": id})),
        5 | 6 => ("/v3/kv/range", range(prng, &revision)),
        7 if recent > model.compacted => ("/v3/kv/compaction", json!({"revision": revision})),
        // Releases differ in the events of the compacted revision itself.
        8 if recent != model.compacted => {
            ("/v3/watch", json!({"create_request": with_keys(prng, json!({"start_revision": revision}))}))
        }
        9 => {
            let list = prng.pick(&["compare", "success", "failure"]);
            let item =
                if list == "compare" { compare(prng) } else { json!({"request_range": range(prng, "0")}) };
            ("/v3/kv/txn", json!({list: vec![item; prng.pick(&[128, 129])]}))
        }
        _ => {
            let [success, failure] = [(); 2].map(|()| several(prng, operation));
            ("/v3/kv/txn", json!({"compare": several(prng, compare), "success": success, "failure": failure}))
        }
    }
}

fn respond(model: &mut Keyspace, path: &str, json: &str) -> (u16, Vec<Value>) {
    if path == "/v3/watch" {
        let watch = &mut Watch::parse(json);
        return (
            200,
            [model.create_watch(watch)].into_iter().chain(model.poll_watch(watch)).map(comparable).collect(),
        );
    }
    match model.execute(&Request::parse(path, json), Monotonic(0), 0) {
        Ok(body) => (200, vec![comparable(body)]),
        Err(error) => (error.0, vec![comparable(error.json())]),
    }
}

#[test]
#[ignore = "installs and starts etcd"]
fn real_etcd_responds_as_the_model_does() {
    for version in ["3.4", "current"] {
        let (etcd, mut model, mut prng) = (Etcd::start(version), Keyspace::default(), Prng::new(1));
        let mut errors = BTreeSet::new();
        for _ in 0..REQUESTS {
            let (path, json) = request(&mut prng, &model);
            let expected = respond(&mut model, path, &json.to_string());
            assert_eq!(
                etcd.post(path, &json.to_string(), expected.1.len()),
                expected,
                "etcd {version}: {path} {json}"
            );
            errors.extend(expected.1[0].get("message").map(Value::to_string));
        }
        assert_eq!(errors.len(), 7, "the requests do not cause every error: {errors:?}");
    }
}

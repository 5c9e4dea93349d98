//! Random multis must have the same results, nodes and events in etcd as in the model of ZooKeeper.

use thalweg_config::EtcdConfig;
use thalweg_engine_sim::Prng;
use thalweg_node_store::Stat;
use thalweg_zookeeper::tree;

use crate::harness::*;

/// Names that sort next to the separator, or look like the client's own keys.
const PATHS: [&str; 10] =
    ["/a", "/a0", "/a.", "/@writes", "/a/a", "/a/é ", "/a/a/a", "/a/a/e", "/a0/e", "/e"];
const DATA: [&[u8]; 5] = [b"", b"{}", b"@", b"@12\nx", b"\xff\0\n"];
/// The folder of the sequential nodes. ZooKeeper would count other children in their numbers.
const QUEUE: &str = "/queue";
const STEPS: usize = 100;

fn pick<T: Copy>(random: &mut Prng, from: &[T]) -> T {
    from[random.below(from.len() as u64) as usize]
}

/// Operations of which none depends on another. Most are valid.
fn random_multi(random: &mut Prng, tree: &tree::Tree) -> Vec<Op> {
    let (mut ops, mut used) = (Vec::new(), Vec::<String>::new());
    for _ in 0..pick(random, &[1, 1, 2, 8]) {
        let (path, data) = (pick(random, &PATHS).to_owned(), pick(random, &DATA));
        let folder = format!("{path}/");
        if used.iter().any(|other| other.starts_with(&folder) || folder.starts_with(other)) {
            continue;
        }
        used.push(folder);
        let current = tree.get(&path).map(|(_, stat)| stat.version);
        let version = pick(random, &[-1, -1, current.unwrap_or(0), current.unwrap_or(0), 1]);
        let creates = current.is_none() != (random.below(10) == 0);
        ops.push(match random.below(4) {
            _ if creates && path.ends_with("/e") => Op::ephemeral(path, data),
            _ if creates => Op::create(path, data),
            0 => Op::Delete { path, version },
            1 => Op::check(path, version),
            _ => Op::set(path, data, version),
        });
    }
    if random.below(5) == 0 {
        let mode = CreateMode::PersistentSequential;
        ops.push(Op::Create { path: format!("{QUEUE}/n"), data: Vec::new(), mode });
    }
    ops
}

/// What every store reports.
fn comparable(mut replies: Vec<OpReply>) -> Vec<OpReply> {
    for reply in &mut replies {
        if let OpReply::Set(stat) = reply {
            *stat = Stat { version: stat.version, ..Stat::default() };
        }
    }
    replies
}

/// It also sets every watch.
async fn assert_same_nodes(session: &Session, tree: &tree::Tree) {
    let reads = PATHS.iter().chain(&["/", QUEUE]).map(|path| {
        (path, session.exists(path, true), session.get(path, true), session.children(path, true))
    });
    let view = |data: &[u8], stat: Stat| (data.to_vec(), stat.version, stat.owner, stat.czxid == stat.mzxid);
    for (path, stat, node, children) in reads.collect::<Vec<_>>() {
        let (node, expected) = (node.await.unwrap(), tree.get(path));
        assert_eq!(stat.await.unwrap(), node.as_ref().map(|(_, stat)| *stat), "{path}");
        assert_eq!(
            node.map(|(data, stat)| view(&data, stat)),
            expected.map(|(data, stat)| view(data, stat)),
            "{path}"
        );
        assert_eq!(children.await, expected.map(|_| tree.children(path)).ok_or(StoreError::NoNode), "{path}");
    }
}

async fn assert_same_events(session: &Session, tree: &mut tree::Tree) {
    let mut expected = std::mem::take(&mut tree.changes);
    expected.retain(|(path, _)| !path.starts_with(&format!("{QUEUE}/")));
    while !expected.is_empty() {
        let change = next_change(session).await;
        assert!(expected.contains(&change), "{change:?} is not in {expected:?}");
        expected.retain(|other| *other != change);
    }
}

pub async fn compare(config: EtcdConfig, seed: u64) {
    println!("THALWEG_FIRST_SEED={seed}");
    let (mut random, mut tree) = (Prng::new(seed), tree::Tree::default());
    let (reader, mut writer) = (connect(config.clone()).await, connect(config.clone()).await);
    for step in 0..STEPS {
        assert_same_nodes(&reader, &tree).await;
        if step % 30 == 29 {
            tree.end_session(writer.credentials().id);
            writer.close().await.unwrap();
            writer = connect(config.clone()).await;
        } else {
            let ops = if step == 0 { vec![Op::create(QUEUE, "")] } else { random_multi(&mut random, &tree) };
            let expected = tree.multi(writer.credentials().id, &ops);
            assert_eq!(writer.multi(&ops).await.map(comparable), expected.map(comparable), "{ops:?}");
        }
        assert_same_events(&reader, &mut tree).await;
    }
}

#[test]
#[ignore = "needs etcd"]
fn random_operations_behave_as_in_zookeeper() {
    run(async {
        let etcd = Member::started("").await;
        let first = std::env::var("THALWEG_FIRST_SEED").map_or(1, |seed| seed.parse().unwrap());
        for seed in first..first + 4 {
            compare(EtcdConfig { prefix: format!("/{seed}"), ..etcd.config() }, seed).await;
        }
    });
}

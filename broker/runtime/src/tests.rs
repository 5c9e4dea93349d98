//! Cross-shard calls between two shards on a simulated disk.

use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use thalweg_engine_core::id::ShardId;
use thalweg_engine_core::reactor::{MeshEnd, ShardGone};
use thalweg_engine_core::recovery::{RecoveryOptions, recover};
use thalweg_engine_core::runtime::{EngineOptions, ShardContext, seeds};
use thalweg_engine_core::storage::Storage;
use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};

use crate::{Shard, call_on, detached_call_on, on_all_shards, scatter};

/// The timeout of a test, in virtual time.
const LIMIT: Duration = Duration::from_secs(600);

/// A test service. Each `KIND` is a distinct type.
struct Service<const KIND: u8>(Rc<Shard>);

impl<const KIND: u8> Deref for Service<KIND> {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.0
    }
}

async fn identify<const KIND: u8>(service: Rc<Service<KIND>>) -> (u8, u16) {
    (KIND, service.id.0)
}

fn register<const KIND: u8>(shards: &[Rc<Shard>]) -> Vec<Rc<Service<KIND>>> {
    shards.iter().map(|shard| shard.register(Service(Rc::clone(shard)))).collect()
}

fn two_shards() -> (SimRunner, Vec<Rc<Shard>>) {
    let world = SimWorld::new(SimOptions::new(1));
    world.make_dirs("/data").unwrap();
    let options = EngineOptions {
        dirs: vec!["/data".into()],
        shards: 2,
        journals: 1,
        journal_bytes_max: 64 << 20,
        write_behind_bytes: None,
        direct_bytes_min: thalweg_engine_core::bounds::DIRECT_BYTES_MIN,
        shared_syncs: Default::default(),
        cache_bytes: 16 << 20,
        cold_read_rate: None,
        in_cluster: false,
        idle_poll: Duration::ZERO,
        default_log_options: Default::default(),
        retention_check_interval: LIMIT,
        cleaner: Default::default(),
    };
    let recovery = RecoveryOptions {
        dirs: options.dirs.clone(),
        failed_dirs: Vec::new(),
        journals: 1,
        options: Arc::default(),
        memory_bytes_max: options.cache_bytes,
    };
    let runner = SimRunner::new(&world, 2);
    let io = runner.io(0).clone();
    let recovered = runner.run(0, LIMIT, async move { recover(&io, &recovery).await.unwrap() }).unwrap();
    let mut shards = Vec::new();
    for (index, (seed, end)) in
        seeds(&options, &recovered).into_iter().zip(MeshEnd::for_shards(2)).enumerate()
    {
        let io = runner.io(index).clone();
        let open = async move {
            let (id, storage) = (seed.shard, Storage::open(&io, seed).await.unwrap());
            ShardContext { id, shards: 2, io, storage }
        };
        shards.push(Shard::attached(runner.run(index, LIMIT, open).unwrap(), end));
    }
    (runner, shards)
}

#[test]
fn a_call_reaches_the_service_of_the_callers_type_on_its_target() {
    let (runner, shards) = two_shards();
    let (first, second) = (register::<1>(&shards), register::<2>(&shards));
    let (one, two) = (Rc::clone(&first[0]), Rc::clone(&second[0]));
    let calls = async move {
        assert_eq!(call_on(&one, ShardId(1), identify).await, Ok((1, 1)));
        assert_eq!(detached_call_on(&two, ShardId(1), identify).await, Ok((2, 1)));
        assert_eq!(on_all_shards(&two, identify).await, [(2, 0), (2, 1)]);
        let requests = vec![(ShardId(1), 'a'), (ShardId(0), 'b'), (ShardId(1), 'c')];
        let responses = scatter(&one, requests, |there, items| async move {
            items.into_iter().map(|item| (there.id.0, item)).collect()
        });
        assert_eq!(responses.await, [Some((1, 'a')), Some((0, 'b')), Some((1, 'c'))]);
    };
    runner.run(0, LIMIT, calls).unwrap();
    shards.iter().for_each(|shard| shard.io.shutdown());
}

#[test]
fn a_shard_does_not_keep_its_services_alive_and_a_call_to_a_dropped_one_fails() {
    let (runner, shards) = two_shards();
    let caller = register::<1>(&shards).remove(0);
    let calls = async move {
        assert_eq!(call_on(&caller, ShardId(1), identify).await, Err(ShardGone));
        assert_eq!(detached_call_on(&caller, ShardId(1), identify).await, Err(ShardGone));
        assert_eq!(on_all_shards(&caller, identify).await, [(1, 0)]);
    };
    runner.run(0, LIMIT, calls).unwrap();
    shards.iter().for_each(|shard| shard.io.shutdown());
}

#[test]
fn a_detached_call_takes_one_cross_shard_call_and_fails_if_its_target_stops_meanwhile() {
    let (runner, shards) = two_shards();
    let services = register::<1>(&shards);
    let after = |delay| {
        let caller = Rc::clone(&services[0]);
        async move { detached_call_on(&caller, ShardId(1), move |there| there.io.sleep(delay)).await }
    };
    assert_eq!(runner.run(0, LIMIT, after(LIMIT / 10)).unwrap(), Ok(()));
    assert_eq!(Vec::from_iter(shards.iter().map(|shard| shard.mesh().sent_calls())), [1, 0]);
    let pending = shards[0].io.spawn("caller", after(10 * LIMIT));
    runner.run_for(LIMIT / 10).unwrap();
    shards[1].io.shutdown();
    assert_eq!(runner.run(0, LIMIT, pending).unwrap(), Err(ShardGone));
    shards[0].io.shutdown();
}

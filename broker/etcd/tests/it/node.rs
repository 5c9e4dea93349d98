//! Nodes and multis on keys and transactions.

use thalweg_etcd::Etcd;

use crate::harness::*;

fn sequential(path: &str) -> Op {
    Op::Create { path: path.to_owned(), data: b"data".to_vec(), mode: CreateMode::PersistentSequential }
}

async fn create_all(session: &Session, paths: &[String]) {
    for paths in paths.chunks(Etcd::KIND.nodes_at_once) {
        session.multi(&paths.iter().map(|path| Op::create(path, "")).collect::<Vec<_>>()).await.unwrap();
    }
}

#[test]
#[ignore = "needs etcd"]
fn versions_begin_at_zero_and_again_after_a_deletion() {
    run(async {
        let etcd = Member::started("").await;
        let session = connect(etcd.config()).await;
        for _ in 0..2 {
            session.create(Op::create("/n", "")).await.unwrap();
            let (created, revision) =
                (session.exists("/n", false).await.unwrap().unwrap(), etcd.revision().await);
            assert_eq!((created.version, created.czxid, created.mzxid), (0, revision, revision));
            assert_eq!(session.set("/n", b"", 0).await.unwrap().version, 1);
            let set = session.set("/n", b"", -1).await.unwrap();
            let found = session.exists("/n", false).await.unwrap().unwrap();
            assert_eq!((set.version, found.version, found.czxid, found.mzxid), (2, 2, revision, set.mzxid));
            session.delete("/n", 2).await.unwrap();
        }
    });
}

#[test]
#[ignore = "needs etcd"]
fn sequential_names_have_no_gaps_despite_rivals_and_failures() {
    run(async {
        let etcd = Member::started("").await;
        let session = connect(etcd.config()).await;
        let rival = connect(etcd.config()).await;
        session.ensure(&["/f"]).await.unwrap();
        let mut names = Vec::new();
        for _ in 0..10 {
            session.multi(&[sequential("/f/n_"), Op::check("/f", 7)]).await.unwrap_err();
            for created in [&session, &rival].map(|one| one.create(sequential("/f/n_"))) {
                names.push(created.await.unwrap().path);
                session.delete(names.last().unwrap(), 0).await.unwrap();
            }
        }
        names.sort();
        assert_eq!(names, (0..20).map(|number| format!("/f/n_{number:010}")).collect::<Vec<_>>());
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_sequential_node_has_its_creation_time() {
    run(async {
        let etcd = Member::started("").await;
        let session = connect(etcd.config()).await;
        let before = io().wall_clock_ms();
        let path = session.create(sequential("/n_")).await.unwrap().path;
        let (data, stat) = session.get(&path, false).await.unwrap().unwrap();
        assert_eq!(data, b"data");
        assert!((before..=io().wall_clock_ms()).contains(&stat.created_ms));
        assert_eq!(session.exists(&path, false).await, Ok(Some(stat)));
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_failed_multi_names_its_operation_and_changes_nothing() {
    run(async {
        let etcd = Member::started("").await;
        let session = connect(etcd.config()).await;
        session.ensure(&["/f/n"]).await.unwrap();
        let revision = etcd.revision().await;
        for (op, error) in [
            (Op::create("/f/n", ""), StoreError::NodeExists),
            (Op::create("/none/n", ""), StoreError::NoNode),
            (Op::set("/none", "", -1), StoreError::NoNode),
            (Op::set("/none", "", 0), StoreError::NoNode),
            (Op::delete("/none"), StoreError::NoNode),
            (Op::delete("/f"), StoreError::NotEmpty),
            (Op::check("/f", 1), StoreError::BadVersion),
        ] {
            for at in [0, 2, 100] {
                let mut ops: Vec<_> = (0..at).map(|number| Op::create(format!("/{number}"), "")).collect();
                ops.extend([op.clone(), Op::check("/fails-too", 0)]);
                assert_eq!(session.multi(&ops).await, Err(MultiFailure { at: Some(at), error }));
            }
        }
        assert_eq!(etcd.revision().await, revision);
    });
}

#[test]
#[ignore = "needs etcd"]
fn the_largest_batches_fit_into_128_operations_and_a_larger_multi_is_not_split() {
    run(async {
        let etcd = Member::started("").await;
        let session = connect(etcd.config()).await;
        let paths: Vec<_> = (0..129).map(|number| format!("/{number}")).collect();
        create_all(&session, &paths).await;
        let batch = |count: usize, op: fn(&String) -> Op| {
            session.multi(&paths[..count].iter().map(op).chain([Op::check("/128", 0)]).collect::<Vec<_>>())
        };
        let failure = batch(128, |path| Op::set(path, "", 0)).await.unwrap_err();
        assert!(matches!(failure.error, StoreError::TooLarge(_)));
        batch(Etcd::KIND.sets_at_once + 5, |path| Op::set(path, "", 0)).await.unwrap();
        batch(Etcd::KIND.nodes_at_once, |path| Op::create(format!("{path}/n"), "")).await.unwrap();
        batch(Etcd::KIND.nodes_at_once, |path| Op::delete(format!("{path}/n"))).await.unwrap();
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_mebibyte_fits_and_a_larger_request_fails_alone() {
    run(async {
        let etcd = Member::started("").await;
        let session = connect(etcd.config()).await;
        session.create(Op::create("/n", vec![b'x'; 1 << 20])).await.unwrap();
        for bytes in [1600 << 10, 3 << 20] {
            assert!(matches!(session.set("/n", &vec![0; bytes], 0).await, Err(StoreError::TooLarge(_))));
        }
        // Clients choose names. The read of this one broke the connection, and its caller repeated it for ever.
        let long = format!("/{}", "n".repeat(3 << 20));
        let [refused, beside] = [&long, "/n"].map(|path| session.get(path, false));
        assert!(matches!(refused.await, Err(StoreError::TooLarge(_))));
        assert_eq!(beside.await.unwrap().unwrap().0.len(), 1 << 20);
    });
}

/// The largest request gets the same gRPC code as a full database.
#[test]
#[ignore = "needs etcd"]
fn lowered_limits_fail_a_write_for_certain_and_no_read() {
    run(async {
        let etcd = Member::started("--max-txn-ops 8 --max-request-bytes 100000").await;
        let session = connect(etcd.config()).await;
        let paths: Vec<_> = (0..20).map(|number| format!("/{number}")).collect();
        for (count, bytes) in [(20, 0), (1, 200_000), (1, 1 << 20)] {
            let ops: Vec<_> = paths[..count].iter().map(|path| Op::create(path, vec![0; bytes])).collect();
            assert!(matches!(session.multi(&ops).await.unwrap_err().error, StoreError::TooLarge(_)));
        }
        assert_eq!(session.get_all(&paths, false).await, Ok(vec![None; 20]));
        assert_eq!(logged("etcd_disconnected") + logged("etcd_quota_exceeded"), 0);
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_key_is_written_once_per_transaction() {
    run(async {
        let etcd = Member::started("").await;
        let session = connect(etcd.config()).await;
        let ops = [Op::create("/f", ""), Op::ephemeral("/f/e", ""), Op::set("/f/e", "x", 0)];
        let OpReply::Set(set) = session.multi(&ops).await.unwrap()[2] else { panic!() };
        let (data, stat) = session.get("/f/e", false).await.unwrap().unwrap();
        assert_eq!((&data[..], stat.owner), (&b"x"[..], session.credentials().id));
        assert_eq!((stat.czxid, stat.version), (set.mzxid, set.version));
        // etcd's refusal passed for a connection loss, which callers retry.
        let twice = session.multi(&[Op::set("/f", "1", -1), Op::set("/f", "2", -1)]).await;
        assert_eq!(twice, Err(MultiFailure { at: Some(1), error: StoreError::Inconsistent }));
    });
}

#[test]
#[ignore = "needs etcd"]
fn the_pages_of_a_large_folder_show_one_revision() {
    run(async {
        let etcd = Member::started("").await;
        let proxy = Proxy::to(&etcd);
        let session = connect(proxy.config()).await;
        let other = connect(etcd.config()).await;
        let paths: Vec<_> = (0..8100).map(|number| format!("/{number:04}")).collect();
        create_all(&other, &paths).await;
        let is_page = |request: &str| request.contains("/v3/kv/range") && request.contains("limit");
        proxy.next(1, is_page, Action::Delay(secs(1)));
        let names = session.children("/", false);
        until(|| proxy.count(is_page) > 0).await;
        other.delete("/8099", 0).await.unwrap();
        assert!(names.await.unwrap().iter().eq(paths.iter().map(|path| &path[1..])));
    });
}

/// The gateway of early 3.4 releases refuses a response of more than 4 MiB, even that of a write which was applied.
#[test]
#[ignore = "needs etcd"]
fn responses_of_six_megabytes_lose_no_read_write_or_event() {
    run(async {
        let etcd = Member::started("").await;
        let proxy = Proxy::to(&etcd);
        let session = connect(proxy.config()).await;
        let other = connect(etcd.config()).await;
        let paths: Vec<_> = (0..6).map(|number| format!("/{number}")).collect();
        session.exists("/5", true).await.unwrap();
        proxy.cut();
        for path in &paths {
            other.create(Op::create(path, vec![0; 1 << 20])).await.unwrap();
        }
        proxy.heal();
        assert_eq!(next_change(&session).await.0, "/5");
        for found in other.get_all(&paths, false).await.unwrap() {
            assert_eq!(found.unwrap().0.len(), 1 << 20);
        }
        let set = other.multi(&paths.iter().map(|path| Op::set(path, "small", -1)).collect::<Vec<_>>()).await;
        assert_eq!(data(&other, "/0").await.unwrap(), "small");
        assert!(set.is_ok() || set == Err(StoreError::ConnectionLoss.into()), "{set:?}");
    });
}

#[test]
#[ignore = "needs etcd"]
fn queued_reads_share_linearizable_transactions() {
    run(async {
        let etcd = Member::started("").await;
        let proxy = Proxy::to(&etcd);
        let session = connect(proxy.config()).await;
        let before = proxy.count(|request| request.contains("/v3/kv/"));
        session.get_all(&vec!["/n".to_owned(); 1000], false).await.unwrap();
        assert_eq!(proxy.count(|request| request.contains("/v3/kv/")) - before, 8);
        assert_eq!(proxy.count(|request| request.contains("serializable")), 0);
    });
}

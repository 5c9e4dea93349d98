//! A member that answers at an endpoint, but is an etcd cluster of its own.

use crate::harness::*;

/// An etcd with the node `/n`, and a member that was restored alone from its earlier snapshot.
async fn with_restored_stray() -> (Member, Member) {
    let (etcd, mut stray) = (Member::started("").await, Member::started("").await);
    let session = connect(etcd.config()).await;
    session.ensure(&["/old"]).await.unwrap();
    etcd.ctl(&format!("snapshot save {}", stray.file("snapshot").display())).await;
    session.create(Op::create("/n", "new")).await.unwrap();
    stray.restore("").await;
    stray.start().await;
    (etcd, stray)
}

/// One contact with it passed for a restore of the whole etcd.
#[test]
#[ignore = "needs etcd"]
fn a_session_that_has_met_a_stray_member_returns_to_its_own_etcd() {
    run(async {
        let (mut etcd, mut stray) = with_restored_stray().await;
        stray.kill();
        let session = connect(config(&[etcd.address, stray.address])).await;
        stray.start().await;
        etcd.kill();
        until(|| logged("etcd_member_stray") > 0).await;
        etcd.start().await;
        assert!(!is_next_session_new(&session).await);
        assert_eq!((data(&session, "/n").await.unwrap().as_str(), logged("etcd_restored")), ("new", 0));
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_start_waits_while_only_an_empty_or_restored_member_responds() {
    run(async {
        let (mut etcd, restored) = with_restored_stray().await;
        let empty = Member::started("").await;
        etcd.kill();
        let sessions =
            [&empty, &restored].map(|stray| start(config(&[stray.address, etcd.address, etcd.peer])));
        until(|| logged("etcd_cluster_ambiguous") >= 2).await;
        etcd.start().await;
        for session in &sessions {
            assert_eq!(data(session, "/n").await.unwrap(), "new");
        }
        assert_eq!(empty.revision().await, 1);
    });
}

/// Of any three connections in a row, one reaches the stray, and so does the first.
#[test]
#[ignore = "needs etcd"]
fn a_session_works_behind_a_load_balancer_with_a_stray_member() {
    run(async {
        let (etcd, restored) = with_restored_stray().await;
        for stray in [Member::started("").await, restored] {
            let balancer = Proxy::balancing(&[&stray, &etcd, &etcd]);
            let session = connect(balancer.config()).await;
            assert_eq!(data(&session, "/n").await.unwrap(), "new");
            await_watch(&session).await;
            assert!(!stray.ctl("lease list").await.contains(&format!("{:x}", session.credentials().id)));
        }
    });
}

/// Its peer URL differs, and so does its cluster id.
#[test]
#[ignore = "needs etcd"]
fn a_restore_with_another_cluster_id_stops_running_sessions_and_admits_new_ones() {
    run(async {
        let (mut etcd, mut restored) = with_restored_stray().await;
        let session = connect(etcd.config()).await;
        etcd.kill();
        restored.kill();
        restored.address = etcd.address;
        restored.start().await;
        until(|| logged("etcd_restored") > 0).await;
        assert!(session.state().refusal.borrow().is_some());
        assert!(data(&connect(restored.config()).await, "/old").await.is_some());
    });
}
